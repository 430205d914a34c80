//! Chooses where on a path a fault happens, injects it and repairs it.

use longspan_command::{Failure, Outcome};
use longspan_lab::{
    wan::Profile,
    world::{Change, Effect},
};
use longspan_proto::ids::NodeId;
use rand::{Rng, seq::IteratorRandom};

use super::Fault;
#[cfg(feature = "peers")]
use super::peer_system::PeerSystem;
use crate::testbed::Testbed;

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

    /// Injects the fault. Returns a description of it.
    pub fn inject(&self, testbed: &mut Testbed) -> Outcome<String> {
        let between = format!(
            "{} → {}",
            self.path[self.upstream], self.path[self.downstream]
        );
        let relay = self.relay();
        match self.fault {
            Fault::Blackhole => {
                testbed.change(&self.link_change(testbed, Profile::blackhole())?)?;
                Ok(format!("{between} cut"))
            }
            Fault::Oneway => {
                testbed.change(&self.link_change(testbed, Profile::blackhole())?.one_way())?;
                Ok(format!("{between} cut one way"))
            }
            Fault::Brownout => {
                testbed.change(&self.link_change(testbed, Profile::brownout())?)?;
                Ok(format!("{between} browned out"))
            }
            Fault::Kill => {
                if let Some(site) = testbed.site_mut(relay) {
                    site.kill_relay();
                }
                Ok(format!("{relay} killed"))
            }
            Fault::Stop => {
                if let Some(site) = testbed.site_of(relay) {
                    site.relay()?.freeze().map_err(Failure::failed)?;
                }
                Ok(format!("{relay} stopped"))
            }
        }
    }

    /// Injects the same fault into the peer system. Link faults affect both anyway.
    #[cfg(feature = "peers")]
    pub fn inject_into_peer(&self, testbed: &Testbed, peer: &mut PeerSystem) -> Outcome {
        match testbed.site_of(self.relay()) {
            Some(site) => peer.inject(self.fault, &site.area.region),
            None => Ok(()),
        }
    }

    /// Ends the fault.
    pub fn repair(&self, testbed: &mut Testbed) -> Outcome {
        let restore = |testbed: &Testbed| {
            let (from, to) = self.link_ends(testbed)?;
            Ok::<_, Failure>(Change::restore(&from, &to))
        };
        let relay = self.relay();
        match self.fault {
            Fault::Blackhole | Fault::Brownout => testbed.change(&restore(testbed)?),
            Fault::Oneway => testbed.change(&restore(testbed)?.one_way()),
            Fault::Kill => testbed.start_relay(relay),
            Fault::Stop => match testbed.site_of(relay) {
                Some(site) => site.relay()?.thaw().map_err(Failure::failed),
                None => Ok(()),
            },
        }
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

    fn link_change(&self, testbed: &Testbed, profile: Profile) -> Outcome<Change> {
        let (from, to) = self.link_ends(testbed)?;
        let effect = Effect {
            profile: Some(profile),
            ..Effect::default()
        };
        Ok(Change::fault(&from, &to, effect))
    }

    /// The hosts at both ends of the link. They are named after their regions.
    fn link_ends(&self, testbed: &Testbed) -> Outcome<(String, String)> {
        let host = |node: &NodeId| {
            let site = testbed.site_of(node);
            site.map(|site| site.area.region.to_string())
                .ok_or_else(|| Failure::failed(format!("node {node} not found")))
        };
        Ok((
            host(&self.path[self.upstream])?,
            host(&self.path[self.downstream])?,
        ))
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
