//! Classes that start, reconnect, move and end while their country has no controller (docs/decisions/autonomy.md).

use std::time::Duration;

use longspan_core::state::resource::Scope;
use longspan_lab::wan::Profile;

use crate::{Action, Layout, Op, Rng, Setup, Tables, World};

/// Each room's residency. Edges 0 and 1 are in CN. They use the last room only behind a closed border, so that its
/// settings stay out of their reach.
const ROOMS: [Option<(&str, Scope)>; 8] = [
    None,
    None,
    None,
    None,
    Some(("CN", Scope::Media)),
    Some(("CN", Scope::All)),
    Some(("SG", Scope::All)),
    Some(("SG", Scope::Media)),
];
const OUT_OF_REACH: u64 = ROOMS.len() as u64 - 1;
/// Outages, with calm between them.
const EPISODES: usize = 3;
/// The delay to a leader for which publishers do not wait.
const DISTANT: Duration = Duration::from_millis(150);

fn layout(seed: u64) -> Layout {
    Layout::border(
        4 + seed as usize % 5,
        &Profile::internet(),
        &mut Rng::new(seed),
    )
}

pub(crate) fn world(seed: u64, settle: Duration, max_age: Option<Duration>) -> World {
    let mut setup = Setup::new(!seed, Tables::Controllers(2));
    setup.cadence.active = Duration::from_millis(50);
    (setup.has_logs, setup.has_subsets) = (true, seed % 4 == 3);
    setup.snapshot_max_age = max_age.unwrap_or(setup.snapshot_max_age);
    let mut world = World::new(layout(seed), setup);
    if seed % 3 == 1 {
        for controller in &mut world.control_plane.controllers {
            controller.one_way.fill(DISTANT);
        }
    }
    for residency in ROOMS {
        // It is never published itself: it names what teachers publish and students watch.
        let stream = world.add_stream(world.layout.relays, false);
        if let Some((country, scope)) = residency {
            world.set_residency(stream, [country.into()].into(), scope);
        }
    }
    world.run(settle);
    world
}

/// Outages that come and go, with failures within the country.
pub(crate) fn ops(seed: u64, rng: &mut Rng) -> Vec<Op> {
    let (mut day, mut at) = (Day::new(seed, rng), 15_000);
    for _ in 0..EPISODES {
        // Shorter than a ping's timeout, than a lease, and longer than all that nodes wait for.
        let lasts = day.about(&[2_000, 8_000, 50_000, 80_000]);
        day.outage(at, lasts);
        let mut next = day.rng.below(40_000);
        while next < lasts {
            next += day.domestic_fault(at + next) + day.about(&[10_000, 40_000]);
        }
        at += lasts + day.about(&[1_000, 12_000, 40_000]);
    }
    for room in 0..OUT_OF_REACH {
        let mut next = day.about(&[2_000, 20_000, 50_000]);
        while next < at {
            next = day.class(room, next) + day.about(&[1_000, 30_000]);
        }
    }
    day.ops
}

/// One closed border that outlasts the snapshots, with few classes. The country restarts before and after they expire.
pub(crate) fn long_partition(seed: u64, max_age: Duration, rng: &mut Rng) -> Vec<Op> {
    let (mut day, closed) = (Day::new(seed, rng), 15_000);
    let expired = closed + max_age.as_millis() as u64;
    day.push(
        closed,
        expired + 120_000 - closed,
        Action::CloseBorder,
        0,
        0,
    );
    for at in (0..expired).step_by(1_800_000) {
        let room = day.rng.below(OUT_OF_REACH);
        day.class(room, at);
    }
    day.restart_country(expired / 4);
    day.restart_country(expired + 60_000);
    // The last class that must start, and one that must wait for the border to open.
    for (room, at, lasts) in [
        (0, expired.saturating_sub(110_000), 160_000),
        (1, expired + 20_000, 140_000),
    ] {
        day.push(at, lasts, Action::Teach, room, 0);
        day.push(at, lasts, Action::View, 1, room);
    }
    day.ops
}

/// Draws operations. Times are in ms.
struct Day<'a> {
    layout: Layout,
    rng: &'a mut Rng,
    ops: Vec<Op>,
}

impl Day<'_> {
    fn new(seed: u64, rng: &mut Rng) -> Day<'_> {
        Day {
            layout: layout(seed),
            rng,
            ops: Vec::new(),
        }
    }

    fn outage(&mut self, at: u64, lasts: u64) {
        match self.rng.below(8) {
            0..4 => {
                self.push(at, lasts, Action::CloseBorder, 0, 0);
                if lasts > 40_000 {
                    self.push(at + 20_000, 15_000, Action::Teach, OUT_OF_REACH, at % 2);
                }
            }
            4 => self.push(at, lasts, Action::CloseBorder, 2 + at % 2, 0),
            5 => self.push(at, lasts, Action::LoseStore, 0, 0),
            _ => (0..2)
                .for_each(|controller| self.push(at, lasts, Action::KillController, controller, 0)),
        }
    }

    /// Returns its duration.
    fn domestic_fault(&mut self, at: u64) -> u64 {
        let nodes = self.domestic_nodes();
        let links = (0..).zip(&self.layout.links);
        let links = links.filter(|(_, link)| {
            [link.a, link.b]
                .iter()
                .all(|end| nodes.contains(&(*end as u64)))
        });
        let (action, targets) = match self.rng.below(5) {
            0 => return self.restart_country(at),
            1 | 2 => (Action::Kill, nodes),
            _ => (Action::Cut, links.map(|(link, _)| link).collect()),
        };
        let (lasts, target) = (self.about(&[1_000, 25_000]), self.rng.pick(&targets));
        self.push(at, lasts, action, target.unwrap_or(0), 0);
        lasts
    }

    /// Returns when all nodes run again, counted from `at`.
    fn restart_country(&mut self, at: u64) -> u64 {
        for node in self.domestic_nodes() {
            let lasts = self.about(&[500, 4_000]);
            self.push(at, lasts, Action::Kill, node, 0);
        }
        6_000
    }

    /// Returns its end.
    fn class(&mut self, room: u64, start: u64) -> u64 {
        let (mut at, mut end, mut edge) = (start, start, self.edge());
        for _ in 0..=self.rng.below(3) {
            let lasts = self.about(&[3_000, 30_000, 60_000]);
            self.push(at, lasts, Action::Teach, room, edge);
            end = at + lasts;
            // The next connection comes before or after this one's end.
            at = end - 2_000 + self.rng.below(4_000);
            if self.rng.percent(40) {
                edge = self.edge();
            }
        }
        if self.rng.percent(30) {
            let (at, rival) = (start + self.rng.below(end - start), self.rng.below(8));
            self.push(at, end + 20_000 - at, Action::Teach, room, rival);
        }
        for _ in 0..3 {
            let (at, edge) = (start + self.rng.below((end - start) / 2), self.edge());
            self.push(at, end + 10_000 - at, Action::View, edge, room);
        }
        end
    }

    fn domestic_nodes(&self) -> Vec<u64> {
        let nodes = (0..).zip(&self.layout.nodes);
        nodes
            .filter(|(_, node)| node.country == "CN")
            .map(|(at, _)| at)
            .collect()
    }

    fn edge(&mut self) -> u64 {
        self.rng.pick(&[0, 0, 1, 1, 2, 3]).unwrap_or(0)
    }

    /// One of these, and up to half as much again.
    fn about(&mut self, times: &[u64]) -> u64 {
        let time = self.rng.pick(times).unwrap_or(0);
        time + self.rng.below(time / 2)
    }

    fn push(&mut self, at: u64, lasts: u64, action: Action, a: u64, b: u64) {
        let [at, for_] = [at, lasts].map(Duration::from_millis);
        self.ops.push(Op {
            at,
            for_,
            action,
            a,
            b,
        });
    }
}
