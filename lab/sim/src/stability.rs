//! How often paths change while nothing fails.

use std::time::Duration;

use longspan_lab::wan::Profile;
use longspan_relay::forward::FailoverCause;

use crate::{Layout, Rng, Setup, Tables, World};

/// The frames a second of a lesson and the bytes of each: 2.4 Mbit/s.
const FRAMES: u64 = 30;
const FRAME_SIZE: usize = 10_000;

/// The changes in one world.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stability {
    /// Pairs of nodes with a path in a table, times hours.
    pub pair_hours: f64,
    /// How often a table gave a pair another path.
    pub moves: u64,
    /// How often a node moved a track because the link of its upstream seemed to have grown worse.
    pub fled: usize,
}

/// Runs a backbone of one relay and one edge in each of so many random regions, with `profile` on every link. At
/// `age` a lesson begins at every edge, and nothing fails for `time`.
///
/// The lessons matter: links in use are probed more often than idle ones, and packets wait for each other.
pub fn stability(
    seed: u64,
    regions: usize,
    profile: &Profile,
    age: Duration,
    time: Duration,
) -> Stability {
    let mut rng = Rng::new(seed);
    let layout = Layout::drawn(regions, profile, &mut rng);
    let (relays, nodes) = (layout.relays, layout.nodes.len());
    let edges = nodes - relays;
    let setup = Setup {
        frame_size: FRAME_SIZE,
        ..Setup::new(rng.any(), Tables::Controllers(1))
    };
    let mut world = World::new(layout, setup);
    world.run(age);
    let before = world.switches();
    for from in 0..edges {
        let stream = world.add_stream(relays + from, false);
        world.set_frame_rate(stream, FRAMES);
        world.publish(stream);
        let other = 1 + rng.below(edges.max(2) as u64 - 1) as usize;
        world.view(relays + (from + other) % edges, stream, 0);
    }
    world.run(time);
    let cores = world.nodes.iter().flat_map(|node| &node.core);
    let fled = cores
        .flat_map(|core| core.failovers())
        .filter(|failover| failover.failover_cause == Some(FailoverCause::Degraded));
    Stability {
        // From each node to every relay but itself.
        pair_hours: (nodes * relays - relays) as f64 * time.as_secs_f64() / 3_600.0,
        moves: world.switches() - before,
        fled: fled.count(),
    }
}
