//! Sends relays the resources of their groups, and rooms the members of theirs.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    control::{self, ToNode, to_node},
    ids::{NodeId, RoomName},
};

use super::super::{Output, State, key::GroupId, resource};

impl State {
    /// Sends each relay the resources of its groups if they changed since it was last sent them, and tells
    /// the router which relays share a group.
    pub(super) fn push_groups(&mut self) {
        if std::mem::take(&mut self.groups.peers_changed) {
            let peers = self.group_peers();
            self.router.set_required_links(self.now.time, peers);
        }
        let mut by_node: BTreeMap<&NodeId, BTreeSet<GroupId>> = BTreeMap::new();
        for (id, known) in &self.groups.known {
            for member in known.resource.all() {
                by_node.entry(&member.node).or_default().insert(*id);
            }
        }
        let relays = self
            .nodes
            .values()
            .filter(|n| n.is_relay() && n.conn.is_some());
        let lists: Vec<(NodeId, BTreeSet<GroupId>)> = relays
            .map(|node| {
                let mut list = by_node.get(&node.info.id).cloned().unwrap_or_default();
                list.extend(&node.held_groups);
                (node.info.id.clone(), list)
            })
            .collect();
        for (node, list) in lists {
            self.push_group_list(&node, list);
        }
    }

    /// Sends a relay that has joined the resources of its groups.
    pub(in super::super) fn push_groups_to(&mut self, node: &NodeId) {
        let named = self.groups.known.iter().filter_map(|(id, known)| {
            let mut all = known.resource.all();
            all.any(|member| member.node == *node).then_some(*id)
        });
        let mut list: BTreeSet<GroupId> = named.collect();
        if let Some(node) = self.nodes.get(node) {
            list.extend(&node.held_groups);
        }
        self.push_group_list(node, list);
    }

    fn push_group_list(&mut self, id: &NodeId, list: BTreeSet<GroupId>) {
        let known = &self.groups.known;
        let groups: Vec<(GroupId, &resource::Group)> = list
            .into_iter()
            .filter_map(|id| Some((id, &known.get(&id)?.resource)))
            .collect();
        let ages: Vec<(GroupId, (u16, u64))> = groups
            .iter()
            .map(|(id, group)| (*id, group.age()))
            .collect();
        let Some(node) = self.nodes.get_mut(id) else {
            return;
        };
        let Some(conn) = node.conn.filter(|_| node.groups_sent != ages) else {
            return;
        };
        node.groups_sent = ages;
        if groups.is_empty() {
            return;
        }
        let has_residency = groups.iter().any(|(_, it)| !it.residency.is_empty());
        let groups = groups.into_iter().map(|(id, group)| to_control(id, group));
        let groups = control::Groups {
            groups: groups.collect(),
            has_residency,
        };
        // The resources name nodes, which the relay has to know first.
        if self.directory_due.is_some() && self.grace.until().is_none() && !self.are_relays_known()
        {
            self.push_directory();
        }
        let message = Some(to_node::Message::Groups(groups));
        self.outputs
            .push_back(Output::Push(conn, ToNode { message }));
    }

    /// Pairs of relays that share a group.
    fn group_peers(&self) -> BTreeSet<(NodeId, NodeId)> {
        let mut pairs = BTreeSet::new();
        for known in self.groups.known.values() {
            for a in known.resource.all() {
                let others = known.resource.all().filter(|b| a.node < b.node);
                pairs.extend(others.map(|b| (a.node.clone(), b.node.clone())));
            }
        }
        pairs
    }

    /// Sends rooms again whose group has changed its members or its leader.
    pub(super) fn notify_member_changes(&mut self) {
        let changed = self.take_member_changes();
        if changed.is_empty() {
            return;
        }
        let rooms = self.rooms.iter();
        let concerned = rooms.filter(|(_, room)| room.group.is_some_and(|g| changed.contains(&g)));
        let names: Vec<RoomName> = concerned.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.notify_room(&name);
        }
    }

    /// The groups whose members or leader have changed since the last call.
    pub(in super::super) fn take_member_changes(&mut self) -> BTreeSet<GroupId> {
        let mut changed: BTreeSet<GroupId> = BTreeSet::new();
        for id in self.group_ids() {
            let members = self.group_members(id);
            if let Some(known) = self.groups.known.get_mut(&id)
                && known.members_sent != members
            {
                known.members_sent = members;
                changed.insert(id);
            }
        }
        changed
    }

    /// The relays of a group's members: the leader first, those that leave last and only while they vote.
    pub(super) fn group_members(&self, id: GroupId) -> Vec<NodeId> {
        let Some(known) = self.groups.known.get(&id) else {
            return Vec::new();
        };
        let report = self.group_report(id);
        let leads = |m: &&resource::Member| report.as_ref().is_some_and(|r| r.leader == m.number);
        let votes = |m: &&resource::Member| {
            let report = report.as_ref();
            report.is_none_or(|report| report.voters.contains(&m.number))
        };
        let leader = known.resource.all().filter(leads);
        let leaving = known.resource.leaving.iter().filter(votes);
        let mut nodes: Vec<NodeId> = Vec::new();
        for member in leader.chain(&known.resource.members).chain(leaving) {
            if !nodes.contains(&member.node) {
                nodes.push(member.node.clone());
            }
        }
        nodes
    }

    /// [`group_members`](State::group_members) as rooms are sent them.
    pub(in super::super) fn member_names(&self, id: GroupId) -> Vec<String> {
        let members = self.group_members(id).into_iter();
        members.map(|node| node.to_string()).collect()
    }
}

fn to_control(id: GroupId, group: &resource::Group) -> control::PlacementGroup {
    let member = |member: &resource::Member| control::GroupMember {
        number: member.number,
        node: member.node.to_string(),
        disk: member.disk,
    };
    control::PlacementGroup {
        id: id.0,
        era: group.era.into(),
        revision: group.revision,
        members: group.members.iter().map(member).collect(),
        born: group.born.clone(),
        leaving: group.leaving.iter().map(member).collect(),
    }
}
