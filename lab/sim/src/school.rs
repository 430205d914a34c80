//! Classes that start, reconnect, move and end while their country has no controller (docs/decisions/autonomy.md).

use std::{ops::Range, time::Duration};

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
const UNCONFINED: u64 = 4;
const EDGES: u64 = 4;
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
    let mut day = Day::new(seed, rng);
    let at = day.outages();
    for room in 0..OUT_OF_REACH {
        let mut next = day.about(&[2_000, 20_000, 50_000]);
        while next < at {
            next = day.class(room, next) + day.about(&[1_000, 30_000]);
        }
    }
    day.ops
}

/// The same outages and some pauses, with moderated classes in the rooms that have no residency.
pub(crate) fn moderated(seed: u64, rng: &mut Rng) -> Vec<Op> {
    let mut day = Day::new(seed, rng);
    let at = day.outages();
    day.ops.retain(|op| op.action.is_fault());
    for _ in 0..day.rng.below(4) {
        let (start, lasts) = (day.rng.below(at), day.about(&[500, 4_000, 20_000]));
        let action = day
            .rng
            .pick(&[Action::Stop, Action::Kill, Action::CutOneWay]);
        let [a, b] = [(); 2].map(|()| day.rng.below(1 << 20));
        day.push(start, lasts, action.unwrap_or(Action::Stop), a, b);
    }
    let changes = Vec::from_iter(
        day.ops
            .iter()
            .flat_map(|op| [op.at, op.at + op.for_])
            .map(|at| at.as_millis() as u64),
    );
    for room in 0..UNCONFINED {
        let (mut next, mut students) = (day.about(&[2_000, 20_000]), 1..4);
        while next < at {
            next = day.moderated_class(room, next, students.clone(), &changes)
                + day.about(&[2_000, 10_000, 30_000]);
            students = students.end..students.end + 3;
        }
        day.push(next.max(at + 30_000), 0, Action::OperatorEnd, room, 0);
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

    /// Returns their end.
    fn outages(&mut self) -> u64 {
        let mut at = 15_000;
        for _ in 0..EPISODES {
            // Shorter than a ping's timeout, than a lease, and longer than all that nodes wait for.
            let lasts = self.about(&[2_000, 8_000, 50_000, 80_000]);
            self.outage(at, lasts);
            let mut next = self.rng.below(40_000);
            while next < lasts {
                next += self.domestic_fault(at + next) + self.about(&[10_000, 40_000]);
            }
            at += lasts + self.about(&[1_000, 12_000, 40_000]);
        }
        at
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

    /// Returns its end. `changes`: when faults begin or end, soon after which bans are most at risk.
    fn moderated_class(
        &mut self,
        room: u64,
        start: u64,
        students: Range<u64>,
        changes: &[u64],
    ) -> u64 {
        let (lasts, own) = (self.about(&[20_000, 60_000]), self.edge());
        let end = start + lasts;
        self.push(start - 1_000, 0, Action::Create, room, 0);
        self.push(start, lasts + 1_000, Action::Attend, room, own);
        let changes = Vec::from_iter(
            changes
                .iter()
                .copied()
                .filter(|at| (start..end).contains(at)),
        );
        for student in students.map(|identity| identity * EDGES) {
            let mut at = start + self.rng.below(lasts / 2);
            while at < end {
                let (stays, edge) = (self.about(&[5_000, 20_000, 60_000]), self.edge());
                self.push(
                    at,
                    stays.min(end + 5_000 - at),
                    Action::Attend,
                    room,
                    student + edge,
                );
                at += stays + self.rng.below(8_000);
            }
            let after_change = self.rng.pick(&changes).map(|at| at + self.rng.below(8_000));
            let at = after_change
                .filter(|_| self.rng.percent(70))
                .unwrap_or(start + self.rng.below(lasts));
            if let Some(Some(action)) =
                self.rng
                    .pick(&[Some(Action::Ban), Some(Action::OperatorBan), None])
            {
                self.push(at, 0, action, room, student + own);
            }
        }
        let action = self
            .rng
            .pick(&[Action::End, Action::End, Action::OperatorEnd]);
        self.push(end, 0, action.unwrap_or(Action::End), room, own);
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
