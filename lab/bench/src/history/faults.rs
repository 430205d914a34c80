//! Injects faults into the backbone, and repairs them.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use longspan_lab::world::Change;
use longspan_proto::ids::NodeId;
use rand::{Rng, RngExt, seq::IteratorRandom};

use crate::{
    room_log::backbone::generation,
    testbed::{Site, Testbed},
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
    targets: Vec<String>,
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
    pub async fn inject(kind: Kind, testbed: &mut Testbed, rng: &mut impl Rng) -> Outcome<Fault> {
        let room_relays = room_relays(testbed).await;
        let [leader, followers @ ..] = &room_relays[..] else {
            return Err(Failure::failed("no relay reports hosting the room's log"));
        };
        let duration = Duration::from_millis(rng.random_range(DURATION_MS.0..DURATION_MS.1));
        let follower = followers.iter().choose(rng);
        let follower = follower.ok_or_else(|| Failure::failed("the group has only one member"))?;
        let region = |node: &NodeId| {
            let site = testbed.site_of(node);
            site.map(|site| site.area.region.to_string())
                .ok_or_else(|| Failure::failed(format!("node {node} not found")))
        };
        let targets = match kind {
            Kind::KillLeader | Kind::StopLeader => vec![leader.to_string()],
            Kind::KillFollower | Kind::StopFollower => vec![follower.to_string()],
            Kind::KillEdge | Kind::StopEdge => {
                let edges = testbed.sites.iter().map(|site| &site.area.edge.id);
                let edge = edges.choose(rng).map(NodeId::to_string);
                edge.into_iter().collect()
            }
            Kind::IsolateLeader => vec![region(leader)?],
            Kind::IsolateFollower => vec![region(follower)?],
            Kind::Cut | Kind::CutOneWay => vec![region(leader)?, region(follower)?],
        };
        let fault = Fault {
            kind,
            duration,
            targets,
        };
        fault.start(testbed)?;
        Ok(fault)
    }

    pub fn target_names(&self) -> String {
        self.targets.join(" → ")
    }

    fn start(&self, testbed: &mut Testbed) -> Outcome {
        match self.kind {
            Kind::KillLeader | Kind::KillFollower => self.site_mut(testbed)?.kill_relay(),
            Kind::KillEdge => self.site_mut(testbed)?.kill_edge(),
            Kind::StopLeader | Kind::StopFollower => {
                let stopped = self.site(testbed)?.relay()?.freeze();
                stopped.map_err(Failure::failed)?;
            }
            Kind::StopEdge => {
                let stopped = self.site(testbed)?.edge()?.freeze();
                stopped.map_err(Failure::failed)?;
            }
            _ => {
                for (from, to) in self.links(testbed) {
                    testbed.change(&self.with_direction(Change::cut(&from, &to)))?;
                }
            }
        }
        Ok(())
    }

    /// Ends the fault.
    pub fn repair(&self, testbed: &mut Testbed) -> Outcome {
        match self.kind {
            Kind::KillLeader | Kind::KillFollower => testbed.start_relay(&self.targets[0])?,
            Kind::KillEdge => testbed.start_edge(&self.targets[0])?,
            Kind::StopLeader | Kind::StopFollower => {
                let continued = self.site(testbed)?.relay()?.thaw();
                continued.map_err(Failure::failed)?;
            }
            Kind::StopEdge => {
                let continued = self.site(testbed)?.edge()?.thaw();
                continued.map_err(Failure::failed)?;
            }
            _ => {
                for (from, to) in self.links(testbed) {
                    testbed.change(&self.with_direction(Change::restore(&from, &to)))?;
                }
            }
        }
        Ok(())
    }

    fn with_direction(&self, change: Change) -> Change {
        match self.kind {
            Kind::CutOneWay => change.one_way(),
            _ => change,
        }
    }

    /// The affected links, as hosts. Those are named after their regions.
    fn links(&self, testbed: &Testbed) -> Vec<(String, String)> {
        match &self.targets[..] {
            [from, to] => vec![(from.clone(), to.clone())],
            [alone] => {
                let all = testbed
                    .sites
                    .iter()
                    .map(|site| site.area.region.to_string());
                let others = all.filter(|other| other != alone);
                others.map(|other| (alone.clone(), other)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn site<'a>(&self, testbed: &'a Testbed) -> Outcome<&'a Site> {
        let site = testbed.site_of(&self.targets[0]);
        site.ok_or_else(|| Failure::failed(format!("node {} not found", self.targets[0])))
    }

    fn site_mut<'a>(&self, testbed: &'a mut Testbed) -> Outcome<&'a mut Site> {
        let site = testbed.site_mut(&self.targets[0]);
        site.ok_or_else(|| Failure::failed(format!("node {} not found", self.targets[0])))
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
