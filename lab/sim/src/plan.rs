//! Plans: a world and operations on it, drawn from a seed.

use std::{collections::BTreeSet, fmt, time::Duration};

use longspan_lab::wan::{Jitter, Loss, Profile, Rate};
use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use longspan_relay::forward::{CacheConfig, Config, Limits};

use crate::{Action, Layout, Op, Rng, Setup, Tables, World, border, layout::Placed, school};

/// From the start of all nodes until they have tables and connections: joining, and a first round of reports.
const SETTLE: Duration = Duration::from_secs(12);

/// In worlds with residency rules, one room in this many has tracks that may not cross a certain country (unless its
/// publisher is there).
const BOUND: usize = 10;

/// The relays, edges and rooms of [`Size::Residency`]: two relays and an edge in each region.
const CONFINED: [usize; 3] = [10, 5, 5];

/// The media that crosses a backbone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Five frames a second from each publisher, with the losses of [`Profile::internet`]: bursts of four packets.
    Usual,
    /// Two frames a second, for worlds where frames are most of the events. The loss rate is the same, but without
    /// bursts: a burst ends after a number of packets, so with rare packets it would last until links are suspected,
    /// far more often than under a lesson's real traffic.
    Sparse,
}

/// The size of a world and how long it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// A minute of a few relays and edges at random distances, with static and sometimes wrong tables and small
    /// caches: forwarding at its limits.
    Forwarding,
    /// The same with up to 15 % lost between all relays, and frames of two fragments.
    Lossy,
    /// A minute of a small backbone in which all rooms have messages, and residencies that operators change.
    Residency,
    /// A few minutes of closed borders, pauses, lost stores and mistaken commands. Liveness is checked, too.
    Border,
    /// A few minutes in which classes start, move and end while borders close, and controllers or the store fail.
    School,
    /// The same with pauses, in which teachers and operators ban students and end classes, and attendance is recorded.
    Moderation,
    /// One closed border that outlasts this `controller.snapshot_max_age`.
    LongPartition(Duration),
    /// All of the product's pure code, over the regions of the matrix.
    Backbone {
        /// The number of relays.
        relays: usize,
        /// The number of edges.
        edges: usize,
        /// Rooms, each with a publisher and three viewers.
        rooms: usize,
        /// The media.
        traffic: Traffic,
        /// How long it runs.
        seconds: u64,
        /// The number of faults.
        faults: u64,
    },
}

impl Size {
    /// The size of the 50 seeds that each test run plays. With the time before and after the faults a world runs for
    /// three minutes.
    pub const SMALL: Size = Size::Backbone {
        relays: 24,
        edges: 15,
        rooms: 40,
        traffic: Traffic::Usual,
        seconds: 156,
        faults: 20,
    };
    /// A mesh in which not every pair of relays is connected, like that of [`BIG`](Size::BIG), but played sooner.
    pub const MESH: Size = Size::Backbone {
        relays: 80,
        edges: 30,
        rooms: 150,
        traffic: Traffic::Usual,
        seconds: 300,
        faults: 30,
    };
    /// An hour of a large backbone; played by command only.
    pub const BIG: Size = Size::Backbone {
        relays: 200,
        edges: 60,
        rooms: 1_000,
        traffic: Traffic::Sparse,
        seconds: 3_600,
        faults: 360,
    };
}

/// A world and the operations on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The seed of the world and of the operations.
    pub seed: u64,
    /// The world's size.
    pub size: Size,
    /// The operations, in order of time.
    pub ops: Vec<Op>,
}

impl Plan {
    /// Draws a plan from a seed.
    pub fn draw(seed: u64, size: Size) -> Plan {
        // The world uses the seed, too; its random numbers must differ from these.
        let mut rng = Rng::new(seed ^ 0x05ee_d0f0_0b5e_55ed);
        let mut ops = match size {
            Size::Forwarding | Size::Lossy => forwarding_ops(&mut rng),
            Size::Residency => residency_ops(&mut rng),
            Size::Border => border::ops(seed, &mut rng),
            Size::School => school::ops(seed, &mut rng),
            Size::Moderation => school::moderated(seed, &mut rng),
            Size::LongPartition(max_age) => school::long_partition(seed, max_age, &mut rng),
            Size::Backbone {
                edges,
                rooms,
                seconds,
                faults,
                ..
            } => backbone_ops(edges, rooms, seconds, faults, &mut rng),
        };
        ops.sort_by_key(|op| op.at);
        Plan { seed, size, ops }
    }

    /// A small backbone that is divided in two for 13 s. Four random links are cut before and work again just
    /// afterwards: one of them that crosses the border connects the two parts.
    pub fn halves(seed: u64) -> Plan {
        let mut plan = Plan::draw(seed, Size::SMALL);
        plan.ops.retain(|op| !op.action.is_fault());
        let mut rng = Rng::new(seed + 77);
        let mut breaks = |at_ms, for_ms, action| Op {
            at: Duration::from_millis(at_ms),
            for_: Duration::from_millis(for_ms),
            action,
            a: rng.below(1 << 20),
            b: 0,
        };
        for _ in 0..4 {
            plan.ops.push(breaks(8_000, 2_200, Action::Cut));
        }
        plan.ops.push(breaks(9_900, 13_000, Action::Partition));
        plan
    }

    pub(crate) fn world(&self) -> World {
        match self.size {
            Size::Forwarding => forwarding_world(self.seed, false),
            Size::Lossy => forwarding_world(self.seed, true),
            Size::Residency => residency_world(self.seed),
            Size::Border => border::world(self.seed, SETTLE),
            Size::School | Size::Moderation => school::world(self.seed, SETTLE, None),
            Size::LongPartition(max_age) => school::world(self.seed, SETTLE, Some(max_age)),
            Size::Backbone {
                relays,
                edges,
                rooms,
                traffic,
                ..
            } => backbone_world(self.seed, [relays, edges, rooms], traffic),
        }
    }

    /// When the last operation ends.
    pub(crate) fn end(&self) -> Duration {
        let ends = self.ops.iter().map(|op| op.at + op.for_);
        ends.max().unwrap_or_default()
    }
}

/// The command that plays the plan again, with its operations.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ops: Vec<String> = self.ops.iter().map(ToString::to_string).collect();
        let test = match self.size {
            Size::Forwarding => "forwarding_keeps_the_invariants",
            Size::Lossy => "lossy_links_keep_the_invariants",
            Size::Residency => "residency_holds_for_media_and_messages",
            Size::Border => "classes_outlast_a_bad_day_at_the_border",
            Size::School => "classes_start_without_a_controller",
            Size::Moderation => "bans_hold_and_complete_attendance_is_true",
            Size::LongPartition(max_age) => {
                write!(f, "SIM_PARTITION_S={} ", max_age.as_secs())?;
                "admissions_stop_when_a_partition_outlasts_the_snapshot"
            }
            Size::Backbone { .. } => "the_backbone_keeps_the_invariants",
        };
        write!(
            f,
            "SIM_SEED={} SIM_OPS='{}' cargo test -p longspan-tests --test sim {test}",
            self.seed,
            ops.join("; ")
        )
    }
}

fn forwarding_ops(rng: &mut Rng) -> Vec<Op> {
    let mut ops = Vec::new();
    let mut at = Duration::ZERO;
    let mut push = |action, at, for_ms, rng: &mut Rng| {
        ops.push(Op {
            at,
            for_: Duration::from_millis(for_ms),
            action,
            a: rng.below(1 << 20),
            b: rng.below(1 << 20),
        });
    };
    for _ in 0..3 {
        push(Action::View, at, 0, rng);
    }
    for _ in 0..60 {
        let short = rng.pick(&[20, 300, 900, 3_000, 8_000]).unwrap_or(0);
        let for_ms = short + rng.below(short);
        match rng.below(100) {
            0..6 => push(Action::Publish, at, for_ms, rng),
            6..34 => {
                let stays = rng.percent(60);
                push(Action::View, at, if stays { 0 } else { for_ms * 2 }, rng);
            }
            34..37 => push(Action::ExtendCatalogs, at, 0, rng),
            37..52 => push(Action::Cut, at, for_ms, rng),
            52..58 => push(Action::CutOneWay, at, for_ms, rng),
            58..66 => push(Action::Kill, at, for_ms, rng),
            66..72 => push(Action::Stop, at, for_ms, rng),
            72..84 => push(Action::WrongTables, at, for_ms, rng),
            84..92 => push(Action::Suspect, at, for_ms, rng),
            _ => at += Duration::from_secs(2),
        }
        at += Duration::from_millis(rng.pick(&[1, 20, 150, 600]).unwrap_or(0));
    }
    ops
}

fn backbone_ops(edges: usize, rooms: usize, seconds: u64, faults: u64, rng: &mut Rng) -> Vec<Op> {
    let mut ops = Vec::new();
    for room in 0..rooms {
        for _ in 0..3 {
            ops.push(Op {
                at: Duration::from_millis(rng.below(2_000)),
                for_: Duration::ZERO,
                action: Action::View,
                a: rng.below(edges as u64),
                b: room as u64,
            });
        }
    }
    // Faults begin and end at nearly the same moments, in pairs. After each pair nothing happens for longer than
    // viewers may be without frames.
    let every = (seconds - 10) * 1_000 / faults;
    let moment = |n: u64| 6_000 + n * every - n % 2 * every / 2;
    for n in 0..faults {
        let at = moment(n) + rng.below(300);
        let short = 50 + rng.below(1_500);
        let rounds = (1 + rng.below(2)).min(faults - n);
        let long = moment(n + rounds) - moment(n) + rng.below(300);
        let for_ = if rng.percent(30) { short } else { long };
        ops.push(Op::fault(
            Duration::from_millis(at),
            Duration::from_millis(for_),
            rng,
        ));
    }
    ops
}

fn forwarding_world(seed: u64, is_lossy: bool) -> World {
    fn config(node: NodeId, role: Role) -> Config {
        Config {
            cache: CacheConfig {
                track_bytes: 24_000,
                node_bytes: 80_000,
                max_age: Duration::from_secs(4),
                groups: 8,
            },
            limits: Limits {
                tracks: 32,
                subscriptions_per_peer: 64,
                moves: 2,
                ..Limits::default()
            },
            linger: Duration::from_millis(500),
            hold: Duration::from_secs(1),
            ..Config::new(node, role)
        }
    }
    let mut rng = Rng::new(seed);
    let (relays, edges) = (3 + rng.below(4) as usize, 2 + rng.below(4) as usize);
    let mut layout = Layout::plain(relays, edges);
    let rate = rng.pick(&[50_000_000, 50_000_000, 300_000]).unwrap_or(0);
    let share = rng.pick(&[0.0, 0.0, 0.05, 0.5]).unwrap_or(0.0);
    let profile = Profile {
        jitter: Jitter::Uniform { share },
        rate: Some(Rate {
            bits_per_s: rate,
            queue: Duration::from_secs(2),
        }),
        ..Profile::default()
    };
    let mut between_relays = profile.clone();
    if is_lossy {
        let mean = rng.pick(&[0.02, 0.08, 0.15]).unwrap_or(0.0);
        between_relays = Profile {
            loss: Loss::GilbertElliott { mean, burst: 2.0 },
            ..Profile::internet()
        };
    }
    let us = Duration::from_micros;
    for a in 0..relays {
        for b in a + 1..relays {
            // At least a ring, so that all relays are connected.
            if b == a + 1 || (a == 0 && b == relays - 1) || rng.percent(50) {
                let delay = 1_000 + rng.below(120_000);
                let back = delay * (80 + rng.below(40)) / 100;
                layout.link(a, b, [us(delay), us(back)], between_relays.clone());
            }
        }
    }
    for edge in relays..relays + edges {
        let first = rng.below(relays as u64) as usize;
        let second = (first + 1 + rng.below(relays as u64 - 1) as usize) % relays;
        for relay in [first, second] {
            let delay = us(500 + rng.below(10_000));
            layout.link(relay, edge, [delay, delay], profile.clone());
        }
    }
    let setup = Setup {
        config,
        frame_size: if is_lossy { 1_200 } else { 1_000 },
        ..Setup::new(rng.any(), Tables::Static)
    };
    let streams = 2 + rng.below(4);
    let mut world = World::new(layout, setup);
    for stream in 0..streams {
        let edge = relays + rng.below(edges as u64) as usize;
        world.add_stream(edge, stream == 3);
    }
    world.run(Duration::from_secs(1));
    world
}

fn backbone_world(seed: u64, [relays, edges, rooms]: [usize; 3], traffic: Traffic) -> World {
    let mut rng = Rng::new(seed);
    let mut profile = Profile::internet();
    let frames = match traffic {
        Traffic::Usual => 5,
        Traffic::Sparse => {
            profile.loss = Loss::Bernoulli {
                mean: profile.loss.mean(Time::ZERO),
            };
            2
        }
    };
    let layout = Layout::world(relays, edges, &profile, &mut rng);
    let mut setup = Setup::new(rng.any(), Tables::Controllers(2));
    // Computing tables more often, after each small change of costs, would take a third of the running time. It
    // cannot be much rarer: a table that was computed just before a link failed leads over that link until the next
    // one.
    setup.recompute_every = Duration::from_secs(2);
    // The slowest probing that still detects a failure within 250 ms; probes are most of the events.
    setup.cadence.active = Duration::from_millis(50);
    setup.has_subsets = seed % 4 == 3;
    let mut world = World::new(layout, setup);
    // One policy class for all these rooms, in every third world: it costs as much as the default one.
    let binds = seed.is_multiple_of(3);
    let country = |node: &Placed| node.country.clone();
    let mut countries: BTreeSet<String> = world.layout.nodes.iter().map(country).collect();
    let forbidden = countries.iter().nth(seed as usize % countries.len());
    let forbidden = forbidden.cloned().unwrap_or_default();
    countries.remove(&forbidden);
    for _ in 0..rooms {
        let edge = relays + rng.below(edges as u64) as usize;
        let stream = world.add_stream(edge, false);
        world.set_frame_rate(stream, frames);
        if binds && stream.is_multiple_of(BOUND) && world.layout.nodes[edge].country != forbidden {
            world.keep_within(stream, countries.clone());
        }
    }
    world.run(SETTLE);
    world
}

fn residency_ops(rng: &mut Rng) -> Vec<Op> {
    let [_, edges, rooms] = CONFINED;
    let mut ops = backbone_ops(edges, rooms, 70, 8, rng);
    // Each change meets a fault that has just begun or is about to.
    let faults = ops.iter().filter(|op| op.action.is_fault());
    for at in faults.map(|op| op.at).collect::<Vec<_>>() {
        ops.push(Op {
            at: at + Duration::from_millis(rng.below(2_000)) - Duration::from_secs(1),
            for_: Duration::ZERO,
            action: Action::Confine,
            a: rng.below(1 << 20),
            b: rng.below(1 << 20),
        });
    }
    ops
}

fn residency_world(seed: u64) -> World {
    let [relays, edges, rooms] = CONFINED;
    let mut rng = Rng::new(seed);
    let layout = Layout::drawn_with(edges, relays, &Profile::internet(), &mut rng);
    let mut setup = Setup::new(rng.any(), Tables::Controllers(2));
    setup.cadence.active = Duration::from_millis(50);
    (setup.has_logs, setup.has_subsets) = (true, seed % 4 == 3);
    let mut world = World::new(layout, setup);
    for room in 0..rooms {
        let stream = world.add_stream(relays + rng.below(edges as u64) as usize, false);
        if room % 2 == 0 {
            world.confine(stream, rng.below(1 << 20));
        }
    }
    world.run(SETTLE);
    world
}
