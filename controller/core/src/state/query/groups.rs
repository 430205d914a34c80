//! Placement groups as operators see them, and where rooms' journals are.

use std::collections::BTreeMap;

use longspan_api::{Group, GroupMember, GroupState, MemberRole, MemberStatus, NodeGroup};
use longspan_proto::ids::{Generation, NodeId, RoomName};

use crate::{
    placement::{LeaderReport, MEMBERS, MemberState},
    state::{State, groups::members::group_status, key::GroupId, resource},
};

/// All groups, ordered by id.
pub fn view_groups(state: &State) -> Vec<Group> {
    let rooms = state.rooms.count_by_group();
    let ids = state.groups.resources().map(|(id, _)| id);
    let view = |id: &GroupId| group_view(state, *id, rooms.get(id).copied().unwrap_or_default());
    ids.filter_map(view).collect()
}

pub(super) fn view_group(state: &State, id: GroupId) -> Option<Group> {
    let rooms = state.rooms.values().filter(|room| room.group == Some(id));
    group_view(state, id, rooms.count())
}

fn group_view(state: &State, id: GroupId, rooms: usize) -> Option<Group> {
    let (cx, nodes, overrides) = (&state.cx, &state.nodes, &state.overrides);
    let group = state.groups.resource(id)?;
    let report = state.groups.report(nodes, id);
    let report = report.as_ref();
    let leader = state.groups.leader(nodes, id);
    let member = |leaving: bool| {
        move |member: &resource::Member| {
            let status = group_status(nodes, id, member);
            GroupMember {
                number: member.number,
                node: member.node.clone(),
                role: role(report, member.number),
                standing: match state
                    .groups
                    .member_state(cx, nodes, overrides, member, cx.now.time)
                {
                    MemberState::Present => MemberStatus::Up,
                    MemberState::Away => MemberStatus::Away,
                    MemberState::Draining => MemberStatus::Draining,
                    MemberState::Gone => MemberStatus::Gone,
                    MemberState::LostDisk => MemberStatus::LostDisk,
                },
                leaving,
                applied: status.map(|status| status.applied),
                rooms: status.map(|status| status.rooms),
                halted: halt_reason(state, id, member),
            }
        }
    };
    let members = group.members.iter().map(member(false));
    Some(Group {
        group: id.to_string(),
        region: group.region.clone(),
        state: group_state(state, id, group, report),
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
        waits: state.groups.waits_for(id),
    })
}

fn halt_reason(state: &State, id: GroupId, member: &resource::Member) -> Option<String> {
    let status = group_status(&state.nodes, id, member)?;
    Some(status.halted.clone()).filter(|why| !why.is_empty())
}

fn group_state(
    state: &State,
    id: GroupId,
    group: &resource::Group,
    report: Option<&LeaderReport>,
) -> GroupState {
    let (cx, groups) = (&state.cx, &state.groups);
    let Some(report) = report else {
        return GroupState::Stopped;
    };
    let votes = |m: &&resource::Member| {
        report.voters.contains(&m.number)
            && groups
                .member_state(cx, &state.nodes, &state.overrides, m, cx.now.time)
                .is_alive()
            && halt_reason(state, id, m).is_none()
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
pub(super) fn count_groups(state: &State) -> [usize; 3] {
    let states = state.groups.resources().map(|(id, group)| {
        let report = state.groups.report(&state.nodes, *id);
        group_state(state, *id, group, report.as_ref())
    });
    states.fold([0; 3], |[all, reduced, stopped], state| {
        [
            all + 1,
            reduced + usize::from(state == GroupState::Reduced),
            stopped + usize::from(state == GroupState::Stopped),
        ]
    })
}

/// The memberships of every relay.
pub(super) fn group_memberships(state: &State) -> BTreeMap<&NodeId, Vec<NodeGroup>> {
    let mut memberships: BTreeMap<&NodeId, Vec<NodeGroup>> = BTreeMap::new();
    for (id, group) in state.groups.resources() {
        let report = state.groups.report(&state.nodes, *id);
        let leaving = group.leaving.iter().map(|member| (member, true));
        let members = group.members.iter().map(|member| (member, false));
        for (member, leaving) in members.chain(leaving) {
            memberships
                .entry(&member.node)
                .or_default()
                .push(NodeGroup {
                    group: id.to_string(),
                    number: Some(member.number),
                    role: role(report.as_ref(), member.number),
                    leaving,
                    halted: halt_reason(state, *id, member),
                });
        }
    }
    // Groups that a relay reports although their resources do not name it.
    for node in state.nodes.values() {
        let id = &node.info.id;
        let is_named = |group: &GroupId| {
            let resource = state.groups.resource(*group);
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

/// All placement groups.
pub fn group_ids(state: &State) -> Vec<GroupId> {
    state.groups.ids()
}

/// The placement group that has a room's log.
pub fn group_of_room(state: &State, room: &RoomName) -> Option<GroupId> {
    state.rooms.get(room)?.group
}

/// When a room was last ended; 0: never.
pub fn ended_ms(state: &State, room: &RoomName) -> u64 {
    state.policies.control(room).map_or(0, |it| it.ended_ms)
}

/// The end of a room that the class in its log has to follow; 0: none. A closed room is read as it has ended, until somebody
/// writes to it.
pub fn class_after_ms(state: &State, room: &RoomName, writes: bool) -> u64 {
    let is_due = (writes || !state.policies.is_closed(&state.cx, room))
        && !state.policies.inherits(room)
        && super::backbone_version(state) >= longspan_proto::version::CURRENT;
    if is_due { ended_ms(state, room) } else { 0 }
}

/// The relay that leads a group, and its generation.
pub fn group_leader(state: &State, id: GroupId) -> Option<(&NodeId, Generation)> {
    state.groups.leader(&state.nodes, id)
}

fn role(report: Option<&LeaderReport>, number: u64) -> MemberRole {
    match report {
        Some(report) if report.leader == number => MemberRole::Leader,
        Some(report) if report.voters.contains(&number) => MemberRole::Voter,
        Some(report) if report.learners.contains(&number) => MemberRole::Learner,
        _ => MemberRole::None,
    }
}
