//! Placement groups as operators see them.

use std::collections::BTreeMap;

use longspan_api::{Group, GroupMember, GroupState, MemberRole, MemberStatus, NodeGroup};
use longspan_proto::ids::{Generation, NodeId};

use super::super::{State, key::GroupId, resource};
use crate::placement::{LeaderReport, MEMBERS, MemberState};

impl State {
    /// All groups, ordered by id.
    pub fn view_groups(&self) -> Vec<Group> {
        let mut rooms: BTreeMap<GroupId, usize> = BTreeMap::new();
        for group in self.rooms.values().filter_map(|room| room.group) {
            *rooms.entry(group).or_default() += 1;
        }
        let ids = self.groups.known.keys();
        let view = |id: &GroupId| self.group_view(*id, rooms.get(id).copied().unwrap_or_default());
        ids.filter_map(view).collect()
    }

    pub(in super::super) fn view_group(&self, id: GroupId) -> Option<Group> {
        let rooms = self.rooms.values().filter(|room| room.group == Some(id));
        self.group_view(id, rooms.count())
    }

    /// The relay that leads a group, and its generation.
    pub fn group_leader(&self, id: GroupId) -> Option<(&NodeId, Generation)> {
        let group = &self.groups.known.get(&id)?.resource;
        let number = self.group_report(id)?.leader;
        let leader = group.all().find(|member| member.number == number)?;
        let status = self.group_status(id, leader)?;
        Some((&leader.node, status.generation))
    }

    fn group_view(&self, id: GroupId, rooms: usize) -> Option<Group> {
        let known = self.groups.known.get(&id)?;
        let group = &known.resource;
        let report = self.group_report(id);
        let report = report.as_ref();
        let leader = self.group_leader(id);
        let member = |leaving: bool| {
            move |member: &resource::Member| {
                let status = self.group_status(id, member);
                GroupMember {
                    number: member.number,
                    node: member.node.clone(),
                    role: role(report, member.number),
                    standing: match self.member_state(member, self.now.time) {
                        MemberState::Present => MemberStatus::Up,
                        MemberState::Away => MemberStatus::Away,
                        MemberState::Draining => MemberStatus::Draining,
                        MemberState::Gone => MemberStatus::Gone,
                        MemberState::LostDisk => MemberStatus::LostDisk,
                    },
                    leaving,
                    applied: status.map(|status| status.applied),
                    rooms: status.map(|status| status.rooms),
                    halted: self.halt_reason(id, member),
                }
            }
        };
        let members = group.members.iter().map(member(false));
        Some(Group {
            group: id.to_string(),
            region: group.region.clone(),
            state: self.group_state(id, group, report),
            leader: leader.map(|(node, _)| node.clone()),
            generation: leader.map(|(_, generation)| generation.to_string()),
            era: group.era,
            revision: group.revision,
            members: members
                .chain(group.leaving.iter().map(member(true)))
                .collect(),
            voters: report.map_or_else(Vec::new, |r| r.voters.iter().copied().collect()),
            learners: report.map_or_else(Vec::new, |r| r.learners.iter().copied().collect()),
            rooms,
            waits: known.waits_for.clone(),
        })
    }

    fn halt_reason(&self, id: GroupId, member: &resource::Member) -> Option<String> {
        let status = self.group_status(id, member)?;
        Some(status.halted.clone()).filter(|why| !why.is_empty())
    }

    fn group_state(
        &self,
        id: GroupId,
        group: &resource::Group,
        report: Option<&LeaderReport>,
    ) -> GroupState {
        let Some(report) = report else {
            return GroupState::Stopped;
        };
        let votes = |m: &&resource::Member| {
            report.voters.contains(&m.number)
                && self.member_state(m, self.now.time).is_alive()
                && self.halt_reason(id, m).is_none()
        };
        let is_settled = group.leaving.is_empty()
            && group
                .members
                .iter()
                .all(|m| report.voters.contains(&m.number));
        match group.all().filter(votes).count() {
            ..MEMBERS => GroupState::Reduced,
            _ if is_settled => GroupState::Healthy,
            _ => GroupState::Changing,
        }
    }

    /// The number of all groups, of reduced ones, and of stopped ones.
    pub(in super::super) fn count_groups(&self) -> [usize; 3] {
        let known = self.groups.known.iter();
        let states = known.map(|(id, known)| {
            let report = self.group_report(*id);
            self.group_state(*id, &known.resource, report.as_ref())
        });
        states.fold([0; 3], |[all, reduced, stopped], state| {
            [
                all + 1,
                reduced + usize::from(state == GroupState::Reduced),
                stopped + usize::from(state == GroupState::Stopped),
            ]
        })
    }

    pub(in super::super) fn is_group_member(&self, node: &NodeId) -> bool {
        let mut all = self.groups.known.values().flat_map(|k| k.resource.all());
        all.any(|member| member.node == *node)
    }

    /// The memberships of every relay.
    pub(in super::super) fn group_memberships(&self) -> BTreeMap<&NodeId, Vec<NodeGroup>> {
        let mut memberships: BTreeMap<&NodeId, Vec<NodeGroup>> = BTreeMap::new();
        for (id, known) in &self.groups.known {
            let report = self.group_report(*id);
            let leaving = known.resource.leaving.iter().map(|member| (member, true));
            let members = known.resource.members.iter().map(|member| (member, false));
            for (member, leaving) in members.chain(leaving) {
                memberships
                    .entry(&member.node)
                    .or_default()
                    .push(NodeGroup {
                        group: id.to_string(),
                        number: Some(member.number),
                        role: role(report.as_ref(), member.number),
                        leaving,
                        halted: self.halt_reason(*id, member),
                    });
            }
        }
        // Groups that a relay reports although their resources do not name it.
        for node in self.nodes.values() {
            let id = &node.info.id;
            let is_named = |group: &GroupId| {
                let resource = self.group_resource(*group);
                resource.is_some_and(|group| group.all().any(|m| m.node == *id))
            };
            for group in node.held_groups.iter().filter(|group| !is_named(group)) {
                memberships.entry(id).or_default().push(NodeGroup {
                    group: group.to_string(),
                    number: None,
                    role: MemberRole::None,
                    leaving: false,
                    halted: None,
                });
            }
        }
        memberships
    }
}

fn role(report: Option<&LeaderReport>, number: u64) -> MemberRole {
    match report {
        Some(report) if report.leader == number => MemberRole::Leader,
        Some(report) if report.voters.contains(&number) => MemberRole::Voter,
        Some(report) if report.learners.contains(&number) => MemberRole::Learner,
        _ => MemberRole::None,
    }
}
