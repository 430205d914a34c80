//! The members of groups: their states, and what they report.

use std::collections::BTreeSet;

use longspan_proto::{
    ids::{Generation, NodeId},
    time::Time,
};

use super::Groups;
use crate::{
    placement::{LeaderReport, MemberState},
    state::{
        GroupStatus, GroupsMut, context::Context, key::GroupId, nodes::Nodes, overrides::Overrides,
        resource,
    },
};

impl Groups {
    pub fn member_state(
        &self,
        cx: &Context,
        nodes: &Nodes,
        overrides: &Overrides,
        member: &resource::Member,
        now: Time,
    ) -> MemberState {
        let Some(node) = nodes.get(&member.node) else {
            let since = self.missing.get(&member.node);
            return match since.is_none_or(|since| now < *since + cx.limits.member_grace) {
                true => MemberState::Away,
                false => MemberState::Gone,
            };
        };
        match node.disk {
            Some(disk) if disk != member.disk => MemberState::LostDisk,
            _ if overrides.is_draining(&member.node) => MemberState::Draining,
            _ => MemberState::Present,
        }
    }

    /// What the leader of a group reports; none if no member reports to lead, or another one knows of a
    /// later leader.
    pub fn report(&self, nodes: &Nodes, id: GroupId) -> Option<LeaderReport> {
        let known = self.known.get(&id)?;
        let all = known.resource.all();
        let statuses: Vec<&GroupStatus> = all
            .filter_map(|member| group_status(nodes, id, member))
            .collect();
        let newest = statuses.iter().map(|status| status.generation).max()?;
        let leader = statuses
            .iter()
            .find(|status| status.leader == status.number && status.generation == newest)
            .filter(|leader| leader.halted.is_empty())?;
        Some(LeaderReport {
            leader: leader.number,
            voters: leader.voters.iter().copied().collect(),
            learners: leader.learners.iter().copied().collect(),
        })
    }

    /// The relay that leads a group, and its generation.
    pub fn leader(&self, nodes: &Nodes, id: GroupId) -> Option<(&NodeId, Generation)> {
        let group = &self.known.get(&id)?.resource;
        let number = self.report(nodes, id)?.leader;
        let leader = group.all().find(|member| member.number == number)?;
        let status = group_status(nodes, id, leader)?;
        Some((&leader.node, status.generation))
    }

    /// Whether a group has no leader, and too few members to elect one.
    pub fn lacks_quorum(
        &self,
        cx: &Context,
        nodes: &Nodes,
        overrides: &Overrides,
        id: GroupId,
    ) -> bool {
        self.resource(id).is_some_and(|group| {
            let lost = group
                .all()
                .filter(|member| !self.can_vote(cx, nodes, overrides, id, member));
            2 * lost.count() >= group.all().count() && self.report(nodes, id).is_none()
        })
    }

    pub fn can_vote(
        &self,
        cx: &Context,
        nodes: &Nodes,
        overrides: &Overrides,
        id: GroupId,
        member: &resource::Member,
    ) -> bool {
        self.member_state(cx, nodes, overrides, member, cx.now.time)
            .is_alive()
            && group_status(nodes, id, member).is_none_or(|status| status.halted.is_empty())
    }

    /// The relays of a group's members: the leader first, those that leave last and only while they vote.
    fn members(&self, nodes: &Nodes, id: GroupId) -> Vec<NodeId> {
        let Some(known) = self.known.get(&id) else {
            return Vec::new();
        };
        let report = self.report(nodes, id);
        let leads = |m: &&resource::Member| report.as_ref().is_some_and(|r| r.leader == m.number);
        let votes = |m: &&resource::Member| {
            let report = report.as_ref();
            report.is_none_or(|report| report.voters.contains(&m.number))
        };
        let leader = known.resource.all().filter(leads);
        let leaving = known.resource.leaving.iter().filter(votes);
        let mut relays: Vec<NodeId> = Vec::new();
        for member in leader.chain(&known.resource.members).chain(leaving) {
            if !relays.contains(&member.node) {
                relays.push(member.node.clone());
            }
        }
        relays
    }

    /// [`group_members`](Self::group_members) as rooms are sent them.
    pub fn member_names(&self, nodes: &Nodes, id: GroupId) -> Vec<String> {
        let members = self.members(nodes, id).into_iter();
        members.map(|node| node.to_string()).collect()
    }

    pub fn is_group_member(&self, node: &NodeId) -> bool {
        let mut all = self.known.values().flat_map(|k| k.resource.all());
        all.any(|member| member.node == *node)
    }

    /// The pairs of relays that share a group, if resources have changed since the last call.
    pub fn take_group_peers(&mut self) -> Option<BTreeSet<(NodeId, NodeId)>> {
        if !std::mem::take(&mut self.peers_changed) {
            return None;
        }
        let mut pairs = BTreeSet::new();
        for known in self.known.values() {
            for a in known.resource.all() {
                let others = known.resource.all().filter(|b| a.node < b.node);
                pairs.extend(others.map(|b| (a.node.clone(), b.node.clone())));
            }
        }
        Some(pairs)
    }
}

impl GroupsMut<'_> {
    /// The groups whose members or leader have changed since the last call.
    pub fn take_member_changes(&mut self) -> BTreeSet<GroupId> {
        let mut changed: BTreeSet<GroupId> = BTreeSet::new();
        for id in self.groups.ids() {
            let members = self.groups.members(self.nodes, id);
            if let Some(known) = self.groups.known.get_mut(&id)
                && known.members_sent != members
            {
                known.members_sent = members;
                changed.insert(id);
            }
        }
        changed
    }
}

/// What a connected member reports of its group.
pub(crate) fn group_status<'a>(
    nodes: &'a Nodes,
    id: GroupId,
    member: &resource::Member,
) -> Option<&'a GroupStatus> {
    let node = nodes.get(&member.node)?;
    let is_member = node.conn.is_some() && node.disk == Some(member.disk);
    let status = node.group_status.get(&id).filter(|_| is_member)?;
    (status.number == member.number).then_some(status)
}
