//! Admits as many nodes at once as the leader can finish, and tells the others when to come back. Pure.
//!
//! A join ends with the node's first heartbeat, which follows its rooms. No node waits in a queue, so none times out in one.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{ids::NodeId, time::Time, wire::Role};

/// Joins at once for each core. A join takes a round trip, so at 300 ms two cores admit 400 nodes a second.
// limit: joins at once per core | backbone: operator | A further node is told when to try again
const JOINS_PER_CORE: usize = 64;
/// Further cores do not help the leader's one loop.
const USEFUL_CORES: usize = 4;
/// A join that has not ended after this counts no more.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest wait of a node that is refused: about the duration of a join.
const SHORTEST_WAIT: Duration = Duration::from_millis(250);
/// Refused edges come back this far apart, which bounds the cost of refusing them again.
const SPACING: Duration = Duration::from_millis(2);
/// No node is told to wait longer.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// The joins in progress.
#[derive(Debug)]
pub struct Admission {
    limit: usize,
    /// When each began. A node has one at most.
    joining: BTreeMap<NodeId, Time>,
    /// When the edge that was refused last comes back.
    booked_until: Time,
}

impl Admission {
    /// For a controller with so many cores.
    pub fn new(cores: usize) -> Admission {
        Admission {
            limit: JOINS_PER_CORE * cores.clamp(1, USEFUL_CORES),
            joining: BTreeMap::new(),
            booked_until: Time::ZERO,
        }
    }

    /// Begins a node's join, or returns how long it shall wait. Routes and leases depend on relays, so they come first.
    /// `is_behind`: the leader has a backlog of messages.
    pub fn begin(
        &mut self,
        now: Time,
        node: &NodeId,
        role: Role,
        is_behind: bool,
    ) -> Result<(), Duration> {
        (self.joining).retain(|other, began| other != node && now < *began + JOIN_TIMEOUT);
        match (
            role,
            (self.joining.len() / self.limit).max(is_behind.into()),
        ) {
            (_, 0) | (Role::Relay, 1) => {
                self.joining.insert(node.clone(), now);
                Ok(())
            }
            (Role::Relay, _) => Err(SHORTEST_WAIT),
            (Role::Edge, _) => {
                let next = self.booked_until + SPACING;
                self.booked_until = next.clamp(now + SHORTEST_WAIT, now + LONGEST_WAIT);
                Err(self.booked_until.saturating_since(now))
            }
        }
    }

    /// The node has sent its first heartbeat.
    pub fn end(&mut self, node: &NodeId) {
        self.joining.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: usize) -> NodeId {
        NodeId::new(&format!("n{n}")).unwrap()
    }

    fn full() -> Admission {
        let mut admission = Admission::new(1);
        for n in 0..JOINS_PER_CORE {
            assert_eq!(
                admission.begin(Time::ZERO, &node(n), Role::Edge, false),
                Ok(())
            );
        }
        admission
    }

    #[test]
    fn refused_edges_come_back_one_after_another_and_relays_pass_them() {
        let mut admission = full();
        let waits = (100..1_100).map(|n| admission.begin(Time::ZERO, &node(n), Role::Edge, false));
        let waits = Vec::from_iter(waits.map(Result::unwrap_err));
        assert!(waits.is_sorted_by(|a, b| a < b));
        assert_eq!(waits[999], SHORTEST_WAIT + 999 * SPACING);
        assert_eq!(
            admission.begin(Time::ZERO, &node(99), Role::Relay, true),
            Ok(())
        );
    }

    #[test]
    fn a_place_is_free_after_a_heartbeat_or_the_timeout_and_one_node_takes_only_one() {
        let mut admission = full();
        let mut begin = |at, n| admission.begin(at, &node(n), Role::Edge, false).is_ok();
        assert!(begin(Time::ZERO, 0) && !begin(Time::ZERO, 100));
        assert!(begin(Time::ZERO + JOIN_TIMEOUT, 100));
        let mut admission = full();
        admission.end(&node(5));
        assert!(
            admission
                .begin(Time::ZERO, &node(100), Role::Edge, true)
                .is_err()
        );
        assert_eq!(
            admission.begin(Time::ZERO, &node(100), Role::Edge, false),
            Ok(())
        );
    }
}
