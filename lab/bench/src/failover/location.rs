//! Chooses where on a path a fault happens.

use longspan_command::Outcome;
use longspan_lab::{
    wan::Profile,
    world::{Change, Effect},
};
use longspan_proto::ids::NodeId;
use rand::{Rng, seq::IteratorRandom};

use super::Fault;
use super::peer_system::PeerSystem;
use crate::testbed::{self, Testbed};

/// The link between the nodes at the indices `upstream` and `downstream` of `path`, or the relay between them.
/// Paths list the publisher's edge first.
pub struct FaultLocation {
    fault: Fault,
    path: Vec<NodeId>,
    upstream: usize,
    downstream: usize,
}

impl FaultLocation {
    /// A random `suitable` link between two relays of the path, or a relay that is neither the first nor the
    /// last. `None` if there is none.
    pub fn choose(
        path: &[NodeId],
        rng: &mut impl Rng,
        fault: Fault,
        suitable: impl Fn(&NodeId, &NodeId) -> bool,
    ) -> Option<FaultLocation> {
        let relays = 1..path.len().checked_sub(1)?;
        let (upstream, downstream) = match fault {
            Fault::Blackhole | Fault::Oneway | Fault::Brownout => {
                let candidates = relays.start..relays.end.checked_sub(1)?;
                let suitable = |upstream: &usize| suitable(&path[*upstream], &path[upstream + 1]);
                let upstream = candidates.filter(suitable).choose(rng)?;
                (upstream, upstream + 1)
            }
            Fault::Kill | Fault::Stop => {
                let middle = relays.start + 1..relays.end.checked_sub(1)?;
                let at = middle.choose(rng)?;
                (at - 1, at + 1)
            }
        };
        Some(FaultLocation {
            fault,
            path: path.to_vec(),
            upstream,
            downstream,
        })
    }

    /// The node that loses its upstream.
    pub fn downstream(&self) -> &NodeId {
        &self.path[self.downstream]
    }

    /// The publisher's edge.
    pub fn origin(&self) -> &NodeId {
        &self.path[0]
    }

    /// The nodes downstream of the fault.
    pub fn below(&self) -> &[NodeId] {
        &self.path[self.downstream..]
    }

    /// Whether a path does not cross the fault.
    pub fn is_avoided_by(&self, path: &[NodeId]) -> bool {
        match self.fault {
            Fault::Kill | Fault::Stop => !path.contains(self.relay()),
            Fault::Blackhole | Fault::Oneway | Fault::Brownout => {
                let link = [&self.path[self.upstream], &self.path[self.downstream]];
                let crosses = |pair: &[NodeId]| pair.iter().eq(link);
                !path.windows(2).any(crosses)
            }
        }
    }

    /// What happens to the testbed, and a description of it.
    pub fn effect(&self, testbed: &Testbed) -> Outcome<(testbed::Fault, String)> {
        use testbed::Fault::{Freeze, Kill, Links};
        let (up, down, relay) = (&self.path[self.upstream], self.downstream(), self.relay());
        let (from, to) = (testbed.region_of(up)?, testbed.region_of(down)?);
        let link = |change, what| (Links(vec![change]), format!("{up} → {down} {what}"));
        let brownout = Effect {
            profile: Some(Profile::brownout()),
            ..Effect::default()
        };
        Ok(match self.fault {
            Fault::Blackhole => link(Change::cut(from, to), "cut"),
            Fault::Oneway => link(Change::cut(from, to).one_way(), "cut one way"),
            Fault::Brownout => link(Change::fault(from, to, brownout), "browned out"),
            Fault::Kill => (Kill(relay.clone()), format!("{relay} killed")),
            Fault::Stop => (Freeze(relay.clone()), format!("{relay} stopped")),
        })
    }

    /// Injects the same fault into the peer system. Link faults affect both anyway.
    pub fn inject_into_peer(&self, testbed: &Testbed, peer: &mut PeerSystem) -> Outcome {
        peer.inject(self.fault, testbed.region_of(self.relay())?)
    }

    /// The part of a new path that replaces the broken one: from the nearest node that still had the track to the first
    /// node downstream of the fault.
    pub fn replacement_path(&self, after: &[NodeId]) -> Vec<NodeId> {
        let (above, below) = (&self.path[..=self.upstream], self.below());
        let Some(to) = after.iter().position(|node| below.contains(node)) else {
            return Vec::new();
        };
        let from = after[..to].iter().rposition(|node| above.contains(node));
        after[from.unwrap_or(0)..=to].to_vec()
    }

    fn relay(&self) -> &NodeId {
        &self.path[self.downstream - 1]
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn nodes(names: &str) -> Vec<NodeId> {
        names
            .split(' ')
            .map(|name| NodeId::new(name).expect("a name"))
            .collect()
    }

    fn location(path: &str, fault: Fault, upstream: usize, downstream: usize) -> FaultLocation {
        FaultLocation {
            fault,
            path: nodes(path),
            upstream,
            downstream,
        }
    }

    #[test]
    fn a_replacement_path_begins_at_the_nearest_node_that_has_the_track() {
        let cut = location("o a b c v", Fault::Blackhole, 1, 2);
        // b gets the track from a, which still has it, over d.
        assert_eq!(cut.replacement_path(&nodes("o a d b c v")), nodes("a d b"));
        // c has a new path from the publisher's edge.
        let killed = location("o a b c v", Fault::Kill, 1, 3);
        assert_eq!(killed.replacement_path(&nodes("o e c v")), nodes("o e c"));
        assert!(cut.replacement_path(&nodes("x y")).is_empty());
    }

    #[test]
    fn a_path_avoids_a_fault_that_it_does_not_cross() {
        let cut = location("o a b c v", Fault::Oneway, 1, 2);
        assert!(!cut.is_avoided_by(&nodes("o a b v")));
        assert!(cut.is_avoided_by(&nodes("o a d b c v")));
        assert!(cut.is_avoided_by(&nodes("o b a v")), "the other direction");
        let stopped = location("o a b c v", Fault::Stop, 1, 3);
        assert!(!stopped.is_avoided_by(&nodes("o d b v")));
        assert!(stopped.is_avoided_by(&nodes("o a c v")));
    }

    #[test]
    fn faults_happen_between_relays() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut choose =
            |path: &str, fault| FaultLocation::choose(&nodes(path), &mut rng, fault, |_, _| true);
        let cut = choose("o a b v", Fault::Blackhole).expect("a link");
        assert_eq!((cut.upstream, cut.downstream), (1, 2));
        assert!(choose("o a v", Fault::Blackhole).is_none());
        assert!(choose("o a b v", Fault::Kill).is_none());
        let killed = choose("o a b c v", Fault::Kill).expect("a relay");
        assert_eq!(killed.relay().as_str(), "b");
    }
}
