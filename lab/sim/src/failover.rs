//! Single faults on the path of a track, measured: `longspan-bench failover --sim` prints the results.
//!
//! A backbone of one relay and one edge a region gets fault after fault; each is repaired before the next one. A
//! track of 50 frames a second crosses it from one edge to another. The fault hits a link between two relays on its
//! path, or a relay in the middle.

use std::{mem::take, time::Duration};

use longspan_lab::wan::{Direction, Profile, Verdict};
use longspan_proto::{
    ids::{BootId, NodeId},
    time::Time,
    wire::probe::{LEN, Probe},
};
use longspan_topology::link::{self, Input, LinkUse, ProbeIntervals, Prober};

use crate::{Layout, Rng, Setup, Tables, World, queue::Queue};

/// Nodes join, get their tables and measure their links.
const SETTLE: Duration = Duration::from_secs(12);
/// How long a track runs before its fault: its links are probed as active by then, and moves are over.
const WARM_UP: Duration = Duration::from_secs(4);
/// After that, bytes and gaps are measured for as long as after the fault, to compare.
const BEFORE_FAULT: Duration = AFTER;
/// How often the path is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long the track is watched after the fault.
const AFTER: Duration = Duration::from_secs(8);
/// How long after that a frame counts as lost.
const LATE: Duration = Duration::from_secs(2);
/// The time after a repair until the backbone is as before: a redial, new measurements, a table.
const REPAIR_TIME: Duration = Duration::from_secs(12);
/// The interval of audio frames.
const FRAME_EVERY: Duration = Duration::from_millis(20);
/// Frames of a group: one second.
const FRAMES: u64 = 50;
/// For a brownout, a detour's round trip may be longer than the link's by this: half of the added delay. Otherwise
/// there may be no better path.
const DETOUR: Duration = Duration::from_millis(80);
/// Pairs of edges that are tried until one has a path on which the fault can happen.
const PAIRS: usize = 60;

/// The kind of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A link loses everything in both directions.
    Blackhole,
    /// A link loses everything in the track's direction.
    OneWay,
    /// A relay is killed, and started again afterwards.
    Kill,
    /// A relay is stopped, and continued afterwards.
    Stop,
    /// A link takes 80 ms more, loses 15 % and carries 20 Mbit/s.
    Brownout,
}

/// The effects of one fault.
#[derive(Debug, Clone)]
pub struct Found {
    /// What failed, as text.
    pub place: String,
    /// The longest time between two frames in the eight seconds after the fault, whatever caused it.
    pub gap: Duration,
    /// The same in the eight seconds before: what lost packets cost without a fault.
    pub gap_before: Duration,
    /// The part caused by the fault: the longest gap until frames came over another path.
    pub outage: Duration,
    /// When that gap began, in ms after the fault; negative if the last frame before the fault was lost.
    pub outage_began_ms: i64,
    /// The round trip from the node that lost its upstream, over the first new path, to the nearest node that had the
    /// track.
    pub backup_rtt: Duration,
    /// From the fault until the path avoided its place; `None`: it never did.
    pub moved: Option<Duration>,
    /// The longest delay of a frame after the fault, beyond the delay of its path.
    pub longest_delay: Duration,
    /// Frames that are missing between the first and the last one received.
    pub frames_lost: u64,
    /// How often the path changed after the fault.
    pub moves: u64,
    /// The path before the fault and the first one after it, as text.
    pub paths: String,
    /// The failovers of the nodes on the path, with their times after the fault.
    pub timeline: Vec<String>,
    /// Media bytes in the eight seconds before the fault: over all links, and over those of the path.
    pub bytes: [u64; 2],
}

/// Faults in one world.
pub struct Series {
    world: World,
    rng: Rng,
    fault: Fault,
}

impl Series {
    /// A backbone over so many random regions, with `profile` on every link.
    pub fn new(seed: u64, regions: usize, profile: &Profile, fault: Fault) -> Series {
        let mut rng = Rng::new(seed);
        let layout = Layout::drawn(regions, profile, &mut rng);
        let setup = Setup::new(rng.any(), Tables::Controllers(1));
        let mut world = World::new(layout, setup);
        world.run(SETTLE);
        Series { world, rng, fault }
    }

    /// Removes the controllers and the store.
    pub fn without_control(&mut self) {
        self.world.kill_controller(0);
        self.world.cut_store();
    }

    /// Measures one fault; `None`: there is no path on which it could happen.
    pub fn trial(&mut self) -> Option<Found> {
        let place = self.begin()?;
        let (viewer, at) = (place.viewer, self.world.now);
        let moves = self.world.viewers[viewer].moves;
        let seen = &mut self.world.viewers[viewer].seen;
        let gap_before = take(&mut seen.longest_gap);
        seen.longest_flight = Default::default();
        let what = self.inject(&place);
        let Watched { moved, recovered } = self.watch(&place, at, AFTER);
        let world = &mut self.world;
        let all = longest(world, viewer, at);
        let (outage, began) = recovered.unwrap_or(all);
        // Retransmitted frames of a group may arrive after newer groups.
        let newest = world.viewers[viewer].seen.newest();
        world.run(LATE);
        let (moved, after) = moved.unzip();
        let names = |nodes: &[usize]| {
            let names: Vec<&str> = nodes
                .iter()
                .map(|n| world.layout.name(*n).as_str())
                .collect();
            names.join(" ")
        };
        let paths = format!(
            "{}; then {}",
            names(&place.path),
            names(after.as_deref().unwrap_or_default())
        );
        let mut found = Found {
            place: what,
            gap: all.0,
            gap_before,
            outage,
            outage_began_ms: (began.as_micros() as i64 - at.as_micros() as i64) / 1_000,
            backup_rtt: after.map_or(Duration::ZERO, |after| detour_rtt(world, &place, &after)),
            moved,
            longest_delay: Duration::ZERO,
            frames_lost: world.missing_before(viewer, newest),
            moves: world.viewers[viewer].moves - moves,
            paths,
            timeline: timeline(world, viewer, at),
            bytes: place.bytes,
        };
        self.repair(&place);
        // After the repair, as the delay that a fault adds to a link is not part of the path's own.
        found.longest_delay = longest_delay(&self.world, viewer);
        self.end(viewer);
        self.world.run(REPAIR_TIME);
        Some(found)
    }

    /// How often the path changes while the fault lasts for so long, and how often it returns to the fault's place.
    pub fn moves_within(&mut self, time: Duration) -> Option<(u64, u64)> {
        let place = self.begin()?;
        self.inject(&place);
        let moves = self.world.viewers[place.viewer].moves;
        let until = self.world.now + time;
        let (mut left, mut resubscribed) = (false, 0);
        while self.world.now < until {
            self.world.run_until(self.world.now + CHECK_INTERVAL);
            let there = self.crosses(&place);
            resubscribed += u64::from(left && there);
            left = !there;
        }
        let moves = self.world.viewers[place.viewer].moves - moves;
        self.repair(&place);
        self.end(place.viewer);
        Some((moves, resubscribed))
    }

    fn inject(&mut self, place: &FaultPlace) -> String {
        let world = &mut self.world;
        let (upper, lower) = (place.path[place.upper], place.path[place.lower]);
        let victim = place.path[place.lower - 1];
        let name = |n: usize| world.layout.name(n).clone();
        let between = format!("{} → {}", name(upper), name(lower));
        let victims = name(victim);
        match (self.fault, world.link_of(upper, lower)) {
            (Fault::Kill, _) => {
                world.kill(victim);
                format!("{victims} killed")
            }
            (Fault::Stop, _) => {
                world.stop(victim);
                format!("{victims} stopped")
            }
            (Fault::Blackhole, Some(link)) => {
                world.cut(link, None);
                format!("{between} cut")
            }
            (Fault::OneWay, Some(link)) => {
                let side = usize::from(world.layout.links[link].a != upper);
                world.cut(link, Some(side));
                format!("{between} cut one way")
            }
            (Fault::Brownout, Some(link)) => {
                world.degrade(link);
                format!("{between} browned out")
            }
            (_, None) => unreachable!("two nodes of a path have a link"),
        }
    }

    fn repair(&mut self, place: &FaultPlace) {
        let world = &mut self.world;
        let (upper, lower) = (place.path[place.upper], place.path[place.lower]);
        let victim = place.path[place.lower - 1];
        match (self.fault, world.link_of(upper, lower)) {
            (Fault::Kill, _) => world.restart(victim),
            (Fault::Stop, _) => world.resume(victim),
            (_, Some(link)) => world.repair(link),
            (_, None) => {}
        }
    }

    fn end(&mut self, viewer: usize) {
        let stream = self.world.viewers[viewer].stream;
        self.world.leave(viewer);
        self.world.unpublish(stream);
    }

    /// Runs on after the fault.
    fn watch(&mut self, place: &FaultPlace, at: Time, time: Duration) -> Watched {
        let (mut moved, mut recovered) = (None, None);
        while self.world.now < at + time {
            self.world.run_until(self.world.now + CHECK_INTERVAL);
            if moved.is_none() && !self.crosses(place) {
                let took = self.world.now.saturating_since(at);
                moved = Some((took, self.path_of(place.viewer)));
            }
            let seen = &self.world.viewers[place.viewer].seen;
            if let Some((took, _)) = moved
                && recovered.is_none()
                && seen.last_frame.is_some_and(|last| last > at + took)
            {
                recovered = Some((seen.longest_gap, seen.longest_from));
            }
        }
        Watched { moved, recovered }
    }

    /// Whether the viewer's path crosses the fault's place.
    fn crosses(&self, place: &FaultPlace) -> bool {
        let bad = &place.path[place.upper..=place.lower];
        let bad = || bad.iter().map(|n| self.world.layout.name(*n));
        let now = &self.world.viewers[place.viewer].seen.path;
        now.windows(bad().len()).any(|part| part.iter().eq(bad()))
    }

    /// A track between two edges that has run for a while, with a path on which the fault can happen.
    fn begin(&mut self) -> Option<FaultPlace> {
        let relays = self.world.layout.relays;
        let edges = self.world.layout.nodes.len() - relays;
        for _ in 0..PAIRS {
            let origin = relays + self.rng.below(edges as u64) as usize;
            let at = relays + self.rng.below(edges as u64) as usize;
            if origin == at {
                continue;
            }
            let stream = self.world.add_small_stream(origin, FRAME_EVERY, FRAMES);
            self.world.publish(stream);
            let viewer = self.world.view(at, stream, 0);
            // So that the fault hits any moment of a group.
            let within =
                Duration::from_millis(self.rng.below(FRAMES * FRAME_EVERY.as_millis() as u64));
            self.world.run_until(self.world.now + WARM_UP + within);
            let path = self.path_of(viewer);
            if let Some((upper, lower)) = self.choose(&path) {
                let before = self.media(&path);
                self.world.viewers[viewer].seen.longest_gap = Duration::ZERO;
                self.world.run_until(self.world.now + BEFORE_FAULT);
                let flows = self.world.viewers[viewer].seen.frames > 100;
                if flows && self.path_of(viewer) == path {
                    let after = self.media(&path);
                    let bytes = [0, 1].map(|n| after[n] - before[n]);
                    return Some(FaultPlace {
                        viewer,
                        path,
                        upper,
                        lower,
                        bytes,
                    });
                }
            }
            self.end(viewer);
            self.world
                .run_until(self.world.now + Duration::from_secs(1));
        }
        None
    }

    /// Media bytes so far: over all links, and over those of a path.
    fn media(&self, path: &[usize]) -> [u64; 2] {
        let world = &self.world;
        let all = (0..world.layout.links.len()).map(|link| world.bytes(link)[0]);
        let ends = path.windows(2);
        let own = ends.filter_map(|ends| world.link_of(ends[0], ends[1]));
        [all.sum(), own.map(|link| world.bytes(link)[0]).sum()]
    }

    fn path_of(&self, viewer: usize) -> Vec<usize> {
        let path = &self.world.viewers[viewer].seen.path;
        path.iter().map(|n| self.world.layout.index(n)).collect()
    }

    /// Whether a detour over another relay is nearly as fast as the link between two of them.
    fn has_detour(&self, a: usize, b: usize) -> bool {
        let world = &self.world;
        let rtt = |a, b| world.link_of(a, b).map(|link| world.rtt(link));
        let Some(direct) = rtt(a, b) else {
            return false;
        };
        let others = (0..world.layout.relays).filter(|relay| ![a, b].contains(relay));
        let mut detours = others.filter_map(|relay| Some(rtt(a, relay)? + rtt(relay, b)?));
        detours.any(|rtt| rtt <= direct + DETOUR)
    }

    /// On a path of edge, relays, edge: a link between two relays, or a relay in the middle.
    fn choose(&mut self, path: &[usize]) -> Option<(usize, usize)> {
        let last = path.len().checked_sub(2)?;
        match self.fault {
            Fault::Blackhole | Fault::OneWay | Fault::Brownout => {
                let links = last.checked_sub(1).filter(|n| *n > 0)?;
                let upper = 1 + self.rng.below(links as u64) as usize;
                let fits =
                    self.fault != Fault::Brownout || self.has_detour(path[upper], path[upper + 1]);
                fits.then_some((upper, upper + 1))
            }
            Fault::Kill | Fault::Stop => {
                let middle = last.checked_sub(2).filter(|n| *n > 0)?;
                let at = 2 + self.rng.below(middle as u64) as usize;
                Some((at - 1, at + 1))
            }
        }
    }
}

struct FaultPlace {
    viewer: usize,
    path: Vec<usize>,
    upper: usize,
    lower: usize,
    bytes: [u64; 2],
}

struct Watched {
    /// The time after the fault at which the path avoided its place, and the path then.
    moved: Option<(Duration, Vec<usize>)>,
    /// The longest gap until frames came over that path, and when it began.
    recovered: Option<(Duration, Time)>,
}

/// The longest gap of a viewer so far, a present one included, and when it began.
fn longest(world: &World, viewer: usize, fault: Time) -> (Duration, Time) {
    let seen = &world.viewers[viewer].seen;
    let last = seen.last_frame.unwrap_or(fault);
    let silent = (world.now.saturating_since(last), last);
    silent.max((seen.longest_gap, seen.longest_from))
}

/// By how much a viewer's slowest frame took longer than its path does without jitter.
fn longest_delay(world: &World, viewer: usize) -> Duration {
    let (flight, path) = &world.viewers[viewer].seen.longest_flight;
    let path: Vec<usize> = path.iter().map(|n| world.layout.index(n)).collect();
    flight.saturating_sub(round_trip(world, &path) / 2)
}

/// The failovers of a viewer's track since the fault, as nodes recorded them.
fn timeline(world: &World, viewer: usize, fault: Time) -> Vec<String> {
    let track = &world.viewers[viewer].seen.track;
    let mut lines = Vec::new();
    for (at, node) in world.nodes.iter().enumerate() {
        let ms = |local: Time| {
            let at = node.clock.global_time(local);
            at.as_micros() as i64 / 1_000 - fault.as_micros() as i64 / 1_000
        };
        let failovers = node.core.iter().flat_map(|core| core.failovers());
        for failover in failovers.filter(|f| f.track == *track && ms(f.taken_at) >= 0) {
            let names = |path: &Vec<NodeId>| {
                let nodes: Vec<&str> = path.iter().map(NodeId::as_str).collect();
                nodes.join(" ")
            };
            let requested: Vec<String> = failover.asked.iter().map(names).collect();
            lines.push(format!(
                "{}: {:?} at {} ms, asked for {}, {} at {}, confirmed {:?}, taken {}, refused {:?}",
                world.layout.name(at),
                failover.failover_cause,
                ms(failover.since),
                requested.join(" or "),
                failover.to,
                ms(failover.asked_at),
                failover.confirmed_at.map(ms),
                ms(failover.taken_at),
                failover.refused,
            ));
        }
    }
    lines
}

/// The round trip, without jitter, over the part of the new path from the nearest node above the fault that had the
/// track to the first node below it.
fn detour_rtt(world: &World, place: &FaultPlace, after: &[usize]) -> Duration {
    let (above, below) = (&place.path[..=place.upper], &place.path[place.lower..]);
    let Some(to) = after.iter().position(|node| below.contains(node)) else {
        return Duration::ZERO;
    };
    let from = after[..to].iter().rposition(|node| above.contains(node));
    round_trip(world, &after[from.unwrap_or(0)..=to])
}

/// The round trip over these nodes, without jitter.
fn round_trip(world: &World, path: &[usize]) -> Duration {
    let links = path
        .windows(2)
        .filter_map(|ends| world.link_of(ends[0], ends[1]));
    links.map(|link| world.rtt(link)).sum()
}

/// The verdicts of two probers on one link.
#[derive(Debug, Clone, Copy, Default)]
pub struct Verdicts {
    /// Ends of links times hours.
    pub end_hours: f64,
    /// How often the link was suspected.
    pub suspected: u64,
    /// How often it was declared down, always wrongly.
    pub down: u64,
}

/// Runs two probers on a link that never fails and carries nothing but probes.
pub fn verdicts(
    seed: u64,
    one_way: Duration,
    profiles: [Profile; 2],
    need: LinkUse,
    hours: f64,
) -> Verdicts {
    let mut rng = Rng::new(seed);
    let mut directions = profiles.map(|profile| Direction::new(one_way, profile, rng.any()));
    let boots = [BootId(1), BootId(2)];
    let begin = Time::from_micros(1_000_000);
    let mut ends = [0, 1].map(|side| {
        let mut prober = Prober::new(
            begin,
            boots[side],
            boots[1 - side],
            ProbeIntervals::default(),
        );
        let _ = prober.handle(begin, Input::Use(need));
        prober
    });
    let mut queue: Queue<(usize, Option<Probe>)> = Queue::new();
    let mut due = [begin; 2];
    for side in 0..2 {
        queue.push(begin, (side, None));
    }
    let mut found = Verdicts {
        end_hours: 2.0 * hours,
        ..Verdicts::default()
    };
    let end = begin + Duration::from_secs_f64(hours * 3_600.0);
    while let Some((now, (side, probe))) = queue.pop(end) {
        match probe {
            Some(probe) => drop(ends[side].handle(now, Input::Probe(probe))),
            None if due[side] > now => continue,
            None => due[side] = end,
        }
        ends[side].handle_timeout(now);
        while let Some(probe) = ends[side].poll_probe(now) {
            if let Verdict::Deliver(at) = directions[side].send(now, LEN + 28) {
                queue.push(at, (1 - side, Some(probe)));
            }
        }
        while let Some(event) = ends[side].poll_event() {
            match event {
                link::Event::Suspect(_) => found.suspected += 1,
                link::Event::Down(_) => found.down += 1,
                link::Event::Up => {}
            }
        }
        let at = ends[side].poll_timeout().map_or(end, |at| at.max(now));
        if at < due[side] || due[side] <= now {
            due[side] = at;
            queue.push(at, (side, None));
        }
    }
    found
}
