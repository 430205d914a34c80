//! A bad day at the border: faults that are partial, brief or repeated, on a small backbone in three countries.

use std::time::Duration;

use longspan_lab::wan::Profile;

use crate::{Action, Layout, Op, Rng, Setup, Tables, World};

/// The edges of each class's teacher and students. Edges 0 and 1 are in one country.
const CLASSES: [(usize, &[u64]); 6] = [
    (0, &[1]),
    (1, &[0]),
    (0, &[1]),
    (1, &[0, 2]),
    (2, &[2]),
    (3, &[0, 2]),
];
/// The first classes are confined to that country; the second only after the store's backup.
const CONFINED: usize = 2;
/// Faults of one kind each, with calm between them.
const EPISODES: usize = 3;

fn relays(seed: u64) -> u64 {
    4 + seed % 5
}

pub(crate) fn world(seed: u64, settle: Duration) -> World {
    let mut rng = Rng::new(seed);
    let layout = Layout::border(relays(seed) as usize, &Profile::internet(), &mut rng);
    let mut setup = Setup::new(rng.any(), Tables::Controllers(2));
    setup.cadence.active = Duration::from_millis(50);
    (setup.has_logs, setup.has_subsets) = (true, seed % 4 == 3);
    if seed % 4 == 2 {
        setup.snapshot_max_age = Duration::ZERO;
    }
    let mut world = World::new(layout, setup);
    for (teacher, _) in CLASSES {
        world.add_stream(world.layout.relays + teacher, false);
    }
    world.keep_within(0, ["CN".into()].into());
    world.run(settle);
    world.back_up_store();
    world.keep_within(1, ["CN".into()].into());
    world
}

pub(crate) fn ops(seed: u64, rng: &mut Rng) -> Vec<Op> {
    let (mut ops, relays) = (Vec::new(), relays(seed));
    let mut push = |at_ms, for_ms, action, a, b| {
        let [at, for_] = [at_ms, for_ms].map(Duration::from_millis);
        ops.push(Op {
            at,
            for_,
            action,
            a,
            b,
        });
    };
    for (stream, (_, students)) in (0..).zip(CLASSES) {
        for edge in students {
            push(rng.below(2_000), 0, Action::View, *edge, stream);
        }
    }
    let mut at = 10_000;
    for _ in 0..EPISODES {
        let (a, b) = (rng.below(1 << 20), rng.below(1 << 20));
        let mut lasts = 20_000 + rng.below(10_000);
        match rng.below(10) {
            0..5 => {
                // Shorter than a ping's timeout or a lease, longer, and longer than a recording waits in an empty room.
                lasts = rng.pick(&[2_000, 9_000, 45_000, 90_000]).unwrap_or(0) + rng.below(8_000);
                let region = a % 4;
                push(at, lasts, Action::CloseBorder, region, 0);
                let mut next = 18_000 + rng.below(40_000);
                while next + 9_000 < lasts {
                    let node =
                        if region < 2 { rng.below(2) } else { region } + relays * rng.below(2);
                    push(
                        at + next,
                        1_000 + rng.below(7_000),
                        Action::SlipThrough,
                        node,
                        rng.below(2),
                    );
                    // The node has to subscribe again with what the controller left it.
                    if next + 30_000 < lasts {
                        push(at + next + 9_000, rng.below(8_000), Action::Stop, node, 0);
                    }
                    next += 10_000 + rng.below(60_000);
                }
            }
            5 | 6 => push(at, lasts, Action::ReplaceStore, a, b),
            7 => push(at, lasts, Action::Misconfine, a % CONFINED as u64, b),
            8 => push(at, lasts, Action::Misdrain, a, b),
            _ => push(at, lasts, Action::HangDisk, a, b),
        }
        for _ in 0..rng.pick(&[0, 0, 3, 30]).unwrap_or(0) {
            push(
                at + rng.below(lasts),
                100 + rng.below(700),
                Action::Stop,
                rng.below(1 << 20),
                0,
            );
        }
        at += lasts + rng.pick(&[3_000, 12_000, 20_000]).unwrap_or(0);
    }
    ops
}

impl World {
    /// Closes or opens the border of a node's country.
    pub(crate) fn set_border(&mut self, of: usize, is_closed: bool) {
        for node in 0..self.nodes.len() {
            if self.layout.nodes[node].country == self.layout.nodes[of].country {
                self.set_cut_off(node, is_closed, true);
            }
        }
    }

    /// The same for one node's connection to the controllers, and perhaps for its links abroad.
    pub(crate) fn set_cut_off(&mut self, node: usize, is_cut_off: bool, with_links: bool) {
        self.log(format_args!(
            "{} is cut off: {is_cut_off}",
            self.layout.name(node)
        ));
        self.nodes[node].is_cut_off = is_cut_off;
        self.control_plane.led_since = self.now;
        for link in self.links_of[node]
            .clone()
            .into_iter()
            .filter(|_| with_links)
        {
            let [a, b] = [0, 1].map(|side| &self.layout.nodes[self.end(link, side)].country);
            match (a == b, is_cut_off) {
                (true, _) => {}
                (false, true) => self.cut(link, None),
                (false, false) => self.repair(link),
            }
        }
    }
}
