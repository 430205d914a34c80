//! Plays plans, and shortens those that fail.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Once,
    time::Duration,
};

use longspan_proto::time::Time;

use crate::{
    Action, Op, Plan, Rng, Size, Tables, World,
    invariants::{
        BROKEN,
        classes::Classes,
        liveness::{Liveness, REDUNDANT_WITHIN},
    },
};

/// After the last repair: the longest pause before a redial (5 s) and a handshake (10 s).
const RECOVERY: Duration = Duration::from_secs(16);
/// An operator waits this long for a drained relay to be empty; real ones took 9 s at most.
const DRAIN_TIME: Duration = Duration::from_secs(10);
/// The neighbours of a relay that will close have this long.
const CLOSE_TIME: Duration = Duration::from_secs(5);
/// After the last viewer left: the edge keeps a track for 2 s, as does a relay whose neighbour vanished, and caches
/// for 10 s. Moves under way add to that.
const IDLE_AFTER: Duration = Duration::from_secs(40);
/// The state of cores is checked at least this often.
const STEP: Duration = Duration::from_secs(1);

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The digest of all events.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// Frames that viewers received.
    pub frames: u64,
    /// See [`World::false_downs`].
    pub false_downs: u64,
    /// How often a table gave a pair of nodes another primary path.
    pub switches: u64,
    /// How often nodes moved a track to another neighbour, make before break.
    pub moves: u64,
    /// See [`World::fragments`].
    pub fragments: u64,
    /// Messages that edges received in rooms whose residency binds them.
    pub confined_messages: u64,
    /// See [`World::autonomous_starts`].
    pub autonomous_starts: u64,
    /// Bans that have succeeded.
    pub bans: usize,
    /// Classes whose attendance is called complete, and all that have ended.
    pub classes: (usize, usize),
}

/// A broken invariant, or a panic of a core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The invariant's name, or the place of the panic.
    pub invariant: String,
    /// The details.
    pub why: String,
    /// When, from the time at which the world had settled.
    pub at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Begin,
    Middle,
    End,
}

/// Called for each second of virtual time.
type Watch<'a> = &'a dyn Fn(Duration);

/// Plays a plan to its end.
fn play(plan: &Plan, watch: Watch<'_>) -> Outcome {
    if matches!(
        plan.size,
        Size::School | Size::Moderation | Size::LongPartition(_)
    ) {
        return play_classes(plan, watch);
    }
    let mut world = plan.world();
    let began = world.now;
    for stream in 0..world.streams.len() {
        world.publish(stream);
    }
    let mut fault = world.now;
    let mut operations = Operations::default();
    let live = &mut (plan.size == Size::Border).then(Liveness::default);
    for (due, n, phase) in phases(plan) {
        steps(&mut world, live, began, began + due, fault, watch);
        let op = &plan.ops[n];
        if op.action.is_fault() {
            // Checks the time before this fault, which ends here.
            world.check_fed(fault);
            fault = world.now;
        }
        operations.apply(&mut world, n, op, phase);
        if let Some(live) = live.as_mut().filter(|_| op.action.is_fault()) {
            live.fault_changed(&world, op.action, phase == Phase::Begin);
        }
        world.check();
    }
    repair(&mut world);
    let repaired = world.now;
    let until = began + plan.end() + RECOVERY;
    let until = until.max(repaired + live.as_ref().map_or(RECOVERY, |_| REDUNDANT_WITHIN));
    steps(&mut world, live, began, until, repaired, watch);
    for stream in 0..world.streams.len() {
        world.extend_catalog(stream);
    }
    world.check_all_fed();
    let before = world.moves();
    let quiet = world.now + Duration::from_secs(7);
    steps(&mut world, live, began, quiet, repaired, watch);
    if world.is_steady() {
        world.check_stable(&before);
    }
    world.check_all_fed();
    world.check_logs_moved();
    for viewer in 0..world.viewers.len() {
        world.leave(viewer);
    }
    world.leave_logs();
    let end = world.now + IDLE_AFTER;
    steps(&mut world, live, began, end, repaired, watch);
    world.check_idle();
    outcome(&world)
}

/// Plays a plan whose operations bring their own publishers.
fn play_classes(plan: &Plan, watch: Watch<'_>) -> Outcome {
    let mut world = plan.world();
    let (began, mut fault) = (world.now, world.now);
    let (mut operations, mut classes) = (Operations::default(), Classes::default());
    let is_moderated = plan.size == Size::Moderation;
    if is_moderated {
        world.begin_moderation();
    }
    let mut run_until = |world: &mut World, until, fault| loop {
        world.check();
        match is_moderated {
            true => world.check_rooms_open(),
            false => classes.check(world, fault),
        }
        if until <= world.now {
            break;
        }
        world.run_until((world.now + STEP).min(until));
        watch(world.now.saturating_since(began));
    };
    for (due, n, phase) in phases(plan) {
        run_until(&mut world, began + due, fault);
        if plan.ops[n].action.is_fault() {
            fault = world.now;
        }
        operations.apply(&mut world, n, &plan.ops[n], phase);
    }
    run_until(&mut world, began + plan.end() + IDLE_AFTER, fault);
    world.check_idle();
    world.check_settled();
    outcome(&world)
}

/// The phases of all operations in order of time, each with its operation's number.
fn phases(plan: &Plan) -> Vec<(Duration, usize, Phase)> {
    let mut phases: Vec<(Duration, usize, Phase)> = Vec::new();
    for (n, op) in plan.ops.iter().enumerate() {
        phases.push((op.at, n, Phase::Begin));
        let killed_after = match op.action {
            Action::Drain => Some(DRAIN_TIME),
            Action::Close => Some(CLOSE_TIME),
            _ => None,
        };
        if let Some(after) = killed_after {
            phases.push((op.at + after, n, Phase::Middle));
        }
        let lasts = !(op.for_.is_zero() || op.action == Action::ExtendCatalogs);
        if lasts {
            let least = killed_after.unwrap_or_default() * 2;
            phases.push((op.at + op.for_.max(least), n, Phase::End));
        }
    }
    phases.sort_by_key(|(at, n, phase)| (*at, *n, *phase as u8));
    phases
}

fn outcome(world: &World) -> Outcome {
    let classes = world.records.classes.values();
    Outcome {
        hash: world.hash(),
        events: world.events(),
        frames: world.viewers.iter().map(|v| v.seen.frames).sum(),
        false_downs: world.false_downs,
        fragments: world.fragments,
        confined_messages: world.logs.confined_messages,
        switches: world.switches(),
        moves: world.moved(),
        autonomous_starts: world.autonomous_starts,
        bans: world.records.bans.len(),
        classes: (
            classes
                .clone()
                .filter(|(end, _)| end.has_whole_attendance())
                .count(),
            classes.len(),
        ),
    }
}

fn steps(
    world: &mut World,
    live: &mut Option<Liveness>,
    began: Time,
    until: Time,
    fault: Time,
    watch: Watch<'_>,
) {
    while world.now < until {
        world.run_until((world.now + STEP).min(until));
        watch(world.now.saturating_since(began));
        world.check();
        world.check_blackholes();
        live.iter_mut().for_each(|live| live.check(world, fault));
        world.check_fed(fault);
    }
}

fn repair(world: &mut World) {
    for node in 0..world.layout.nodes.len() {
        world.resume(node);
        world.restart(node);
    }
    for link in 0..world.layout.links.len() {
        if !world.is_open(link) {
            world.repair(link);
        }
        for side in 0..2 {
            world.suspect(link, side, false);
        }
    }
    for stream in 0..world.streams.len() {
        world.publish(stream);
    }
    if world.setup.tables == Tables::Static {
        world.set_tables(&|_, _| 100);
    }
}

/// The viewers and publishers that operations added, with the operation's number.
#[derive(Default)]
struct Operations {
    viewers: Vec<(usize, usize)>,
    publishers: BTreeMap<usize, usize>,
    users: BTreeMap<usize, usize>,
    /// The operations that have let a node through a closed border.
    slipped: Vec<usize>,
}

impl Operations {
    fn apply(&mut self, world: &mut World, n: usize, op: &Op, phase: Phase) {
        let begins = phase == Phase::Begin;
        let (nodes, links) = (world.layout.nodes.len(), world.layout.links.len());
        let relays = world.layout.relays;
        let link = (op.a % links as u64) as usize;
        let node = (op.a % nodes as u64) as usize;
        let relay = (op.a % relays as u64) as usize;
        let (stream, edges) = (op.a as usize % world.streams.len(), nodes - relays);
        let (edge, identity) = (relays + op.b as usize % edges, op.b as usize / edges);
        world.digest(n as u64);
        match op.action {
            Action::Publish => {
                let stream = (op.a % world.streams.len() as u64) as usize;
                match begins {
                    true => world.unpublish(stream),
                    false => world.publish(stream),
                }
            }
            Action::Attend if begins => {
                let user = world.add_user(edge, stream, format!("user-{identity}"), identity == 0);
                self.users.insert(n, user);
            }
            Action::Attend => world.records.users[self.users[&n]].is_wanted = false,
            Action::Ban | Action::OperatorBan | Action::End | Action::OperatorEnd => {
                let banned = matches!(op.action, Action::Ban | Action::OperatorBan)
                    .then(|| format!("user-{identity}"));
                let edge = matches!(op.action, Action::Ban | Action::End).then_some(edge);
                world.moderate(world.streams[stream].room.clone(), banned, edge);
            }
            Action::Create => world.create_room(world.streams[stream].room.clone()),
            Action::Teach if begins => {
                let publisher = world.add_publisher(stream, edge, format!("teacher-{identity}"));
                self.publishers.insert(n, publisher);
                world.publish(publisher);
            }
            Action::Teach => world.unpublish(self.publishers[&n]),
            Action::View if begins => {
                let edge = relays + (op.a % (nodes - relays) as u64) as usize;
                let stream = (op.b % world.streams.len() as u64) as usize;
                if world.runs(edge) {
                    let budget = [0, 0, 300, 1_000][(op.b >> 10) as usize % 4];
                    self.viewers.push((n, world.view(edge, stream, budget)));
                }
            }
            Action::View => {
                let came = self.viewers.iter().find(|(by, _)| *by == n);
                if let Some((_, viewer)) = came.copied() {
                    world.leave(viewer);
                }
            }
            Action::ExtendCatalogs => {
                for stream in 0..world.streams.len() {
                    world.extend_catalog(stream);
                }
            }
            Action::Cut if begins => world.cut(link, None),
            Action::CutOneWay if begins => world.cut(link, Some((op.b % 2) as usize)),
            Action::Degrade if begins => world.degrade(link),
            Action::Cut | Action::CutOneWay | Action::Degrade => world.repair(link),
            Action::Kill if begins => world.kill(node),
            Action::Kill => world.restart(node),
            Action::Stop if begins => world.stop(node),
            Action::Stop => world.resume(node),
            Action::Drain => match phase {
                Phase::Begin => world.ask_to_drain(relay, op.for_.max(DRAIN_TIME * 2)),
                Phase::Middle if world.stats(relay).subscriptions == 0 => world.kill(relay),
                Phase::Middle => {}
                Phase::End => world.restart(relay),
            },
            Action::Close => match phase {
                Phase::Begin => world.announce_close(relay, CLOSE_TIME),
                Phase::Middle => world.kill(relay),
                Phase::End => world.restart(relay),
            },
            Action::Partition => {
                for link in 0..links {
                    let ends = &world.layout.links[link];
                    let side = |n: usize| {
                        let region = &world.layout.nodes[n].region;
                        let text = region
                            .as_str()
                            .bytes()
                            .fold(op.a, |h, b| h.wrapping_mul(31) + u64::from(b));
                        Rng::new(text).percent(35)
                    };
                    if side(ends.a) != side(ends.b) {
                        match begins {
                            true => world.cut(link, None),
                            false => world.repair(link),
                        }
                    }
                }
            }
            Action::KillController | Action::StopController | Action::LoseStore => {
                let count = world.control_plane.controllers.len();
                if count == 0 {
                    return;
                }
                let c = (op.a % count as u64) as usize;
                match (op.action, begins) {
                    (Action::KillController, true) => world.kill_controller(c),
                    (Action::KillController, false) => world.start_controller(c),
                    (Action::StopController, true) => world.stop_controller(c),
                    (Action::StopController, false) => world.continue_controller(c),
                    (_, true) => world.cut_store(),
                    (_, false) => world.reconnect_store(),
                }
            }
            Action::WrongTables if begins => {
                let salt = op.a;
                world.set_tables(&|node, link| {
                    let seed = salt ^ ((node as u64) << 32) ^ link as u64;
                    20 + Rng::new(seed).below(300)
                });
            }
            Action::WrongTables => world.set_tables(&|_, _| 100),
            Action::Confine => world.confine((op.a % world.streams.len() as u64) as usize, op.b),
            Action::CloseBorder => world.set_border(node, begins),
            Action::SlipThrough if begins && world.nodes[node].is_cut_off => {
                self.slipped.push(n);
                world.set_cut_off(node, false, op.b % 2 == 1);
            }
            Action::SlipThrough
                if self.slipped.contains(&n) && world.nodes.iter().any(|node| node.is_cut_off) =>
            {
                world.set_cut_off(node, true, op.b % 2 == 1)
            }
            Action::HangDisk => world.nodes[relay].is_hung = begins,
            Action::ReplaceStore if begins => world.replace_store(op.a % 2 == 1, op.b % 2 == 1),
            Action::ReplaceStore => world.accept_store(),
            Action::Misconfine => {
                let stream = (op.a % world.streams.len() as u64) as usize;
                let country = world.layout.nodes[(op.b % nodes as u64) as usize]
                    .country
                    .clone();
                match begins {
                    true => world.keep_within(stream, [country].into()),
                    false => world.repeat_residency(stream, 1),
                }
            }
            Action::Misdrain if begins => world.ask_to_drain(relay, op.for_),
            Action::Misdrain | Action::SlipThrough => {}
            Action::Suspect => world.suspect(link, (op.b % 2) as usize, begins),
        }
    }
}

thread_local! {
    static LAST: RefCell<Option<String>> = const { RefCell::new(None) };
    static CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Keeps the text of a panic while a plan is played, instead of printing it.
fn hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !CATCHING.get() {
                return usual(info);
            }
            let text = info.payload_as_str().unwrap_or("a panic").to_owned();
            let place = info.location().map(ToString::to_string);
            let text = format!("{text}\n  at {}", place.unwrap_or_default());
            LAST.with_borrow_mut(|last| *last = Some(text));
        }));
    });
}

/// Plays a plan. Fails if an invariant is broken or a core panics.
pub fn run(plan: &Plan) -> Result<Outcome, Failure> {
    run_watched(plan, &|_| ())
}

/// Plays a plan, and calls `watch` for each second of virtual time.
pub fn run_watched(plan: &Plan, watch: &dyn Fn(Duration)) -> Result<Outcome, Failure> {
    hook();
    let at = Cell::new(Duration::ZERO);
    let keep = |passed| {
        at.set(passed);
        watch(passed);
    };
    let before = CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(|| play(plan, &keep)));
    CATCHING.set(before);
    result.map_err(|_| {
        let text = LAST.with_borrow_mut(Option::take).unwrap_or_default();
        let (message, place) = text.rsplit_once("\n  at ").unwrap_or((&text, ""));
        let broken = message.strip_prefix(BROKEN);
        let (invariant, why) = match broken.and_then(|text| text.split_once(": ")) {
            Some((invariant, why)) => (invariant, why),
            // A panic of a core is identified by its place.
            None => (place, message),
        };
        Failure {
            invariant: invariant.to_owned(),
            why: why.to_owned(),
            at: at.get(),
        }
    })
}

/// Finds a shorter plan that breaks the same invariant, within so many runs. It removes operations, at first many at
/// once, and halves the duration of those that are left.
pub fn shrink(plan: &Plan, failure: &Failure, mut runs: usize) -> (Plan, Failure) {
    let mut best = (plan.clone(), failure.clone());
    let mut better = |ops: Vec<Op>, best: &mut (Plan, Failure)| {
        if runs == 0 || ops == best.0.ops {
            return false;
        }
        runs -= 1;
        let plan = Plan {
            ops,
            ..best.0.clone()
        };
        match run(&plan) {
            Err(failure) if failure.invariant == best.1.invariant => {
                *best = (plan, failure);
                true
            }
            _ => false,
        }
    };
    // Operations that begin after the failure are irrelevant.
    let by = best.1.at + STEP;
    let earlier = best.0.ops.iter().filter(|op| op.at <= by).copied();
    better(earlier.collect(), &mut best);
    let mut chunk = best.0.ops.len().div_ceil(2);
    while chunk >= 1 {
        let mut from = 0;
        while from < best.0.ops.len() {
            let mut ops = best.0.ops.clone();
            ops.drain(from..(from + chunk).min(ops.len()));
            if !better(ops, &mut best) {
                from += chunk;
            }
        }
        if chunk == 1 {
            break;
        }
        chunk = chunk.div_ceil(2);
    }
    for n in 0..best.0.ops.len() {
        let mut ops = best.0.ops.clone();
        ops[n].for_ /= 2;
        better(ops, &mut best);
    }
    best
}
