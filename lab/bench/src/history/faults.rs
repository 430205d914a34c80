//! Chooses the faults of a run, and injects them.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use longspan_lab::world::Change;
use longspan_proto::ids::NodeId;
use rand::{Rng, RngExt, seq::IteratorRandom};

use crate::{
    loopback::generation,
    testbed::{self, Testbed},
};

/// Range of the length of a fault.
const DURATION_MS: (u64, u64) = (3_000, 9_000);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The leader of the room's group is killed, and started again.
    KillLeader,
    /// The same for another relay of the group.
    KillFollower,
    /// The same for an edge.
    KillEdge,
    /// The leader gets SIGSTOP, and SIGCONT later.
    StopLeader,
    StopFollower,
    StopEdge,
    /// The region of the leader is cut off from all others.
    IsolateLeader,
    /// The same for the region of another relay of the group.
    IsolateFollower,
    /// The link between the leader and another relay loses all packets.
    Cut,
    /// The same in one direction.
    CutOneWay,
}

impl Kind {
    /// In the order of injection, so that each kind has the same share.
    const ALL: [Kind; 10] = [
        Kind::KillLeader,
        Kind::KillEdge,
        Kind::Cut,
        Kind::StopLeader,
        Kind::KillFollower,
        Kind::IsolateLeader,
        Kind::StopEdge,
        Kind::CutOneWay,
        Kind::StopFollower,
        Kind::IsolateFollower,
    ];

    /// The kind of the fault with this number.
    pub fn of(number: usize) -> Kind {
        Kind::ALL[number % Kind::ALL.len()]
    }

    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.extend(letter.to_lowercase());
        }
        name
    }

    /// Whether the group needs a new leader.
    pub fn needs_election(self) -> bool {
        matches!(
            self,
            Kind::KillLeader | Kind::StopLeader | Kind::IsolateLeader
        )
    }
}

/// A fault that has been injected.
pub struct Fault {
    pub kind: Kind,
    pub duration: Duration,
    /// A node, a region, or the regions at both ends of a link.
    pub target: String,
    pub effect: testbed::Fault,
}

/// The relays of the room's placement group, the leader first, according to themselves.
pub async fn room_relays(testbed: &Testbed) -> Vec<NodeId> {
    let mut found = Vec::new();
    for site in &testbed.sites {
        let state = site.debug().await.unwrap_or_default();
        // There is only one room.
        let groups = state["state"]["groups"].as_array().cloned();
        let groups = groups.into_iter().flatten();
        for group in groups.filter(|group| group["rooms"].as_u64() > Some(0)) {
            let leads = group["leader"] == group["member"];
            let generation = generation(&group["generation"]);
            found.push((leads, generation, site.area.relay.id.clone()));
        }
    }
    found.sort_by(|one, other| other.cmp(one));
    found.into_iter().map(|(_, _, id)| id).collect()
}

impl Fault {
    /// Chooses a random target and injects the fault.
    pub async fn inject(kind: Kind, testbed: &Testbed, rng: &mut impl Rng) -> Outcome<Fault> {
        let room_relays = room_relays(testbed).await;
        let [leader, followers @ ..] = &room_relays[..] else {
            return Err(Failure::failed("no relay reports hosting the room's log"));
        };
        let duration = Duration::from_millis(rng.random_range(DURATION_MS.0..DURATION_MS.1));
        let follower = followers.iter().choose(rng);
        let follower = follower.ok_or_else(|| Failure::failed("the group has only one member"))?;
        let node = match kind {
            Kind::KillFollower | Kind::StopFollower | Kind::IsolateFollower => follower,
            Kind::KillEdge | Kind::StopEdge => {
                let edges = testbed.sites.iter().map(|site| &site.area.edge.id);
                edges.choose(rng).expect("the leader has a site")
            }
            _ => leader,
        };
        let region = testbed.region_of(node)?;
        let (target, effect) = match kind {
            Kind::KillLeader | Kind::KillFollower | Kind::KillEdge => {
                (node.to_string(), testbed::Fault::Kill(node.clone()))
            }
            Kind::StopLeader | Kind::StopFollower | Kind::StopEdge => {
                (node.to_string(), testbed::Fault::Freeze(node.clone()))
            }
            Kind::IsolateLeader | Kind::IsolateFollower => {
                (region.to_string(), testbed.isolation(region))
            }
            Kind::Cut | Kind::CutOneWay => {
                let to = testbed.region_of(follower)?;
                let mut cut = Change::cut(region, to);
                cut.one_way = kind == Kind::CutOneWay;
                (format!("{region} → {to}"), testbed::Fault::Links(vec![cut]))
            }
        };
        let fault = Fault {
            kind,
            duration,
            target,
            effect,
        };
        testbed.inject(&fault.effect).await.map(|()| fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kinds_are_injected_in_turn() {
        let names: Vec<String> = (0..10).map(|number| Kind::of(number).name()).collect();
        assert_eq!(names[0], "kill_leader");
        assert_eq!(names[7], "cut_one_way");
        let different: std::collections::BTreeSet<&String> = names.iter().collect();
        assert_eq!(different.len(), 10);
        assert_eq!(Kind::of(10), Kind::of(0));
    }
}
