//! Sends relays the resources, moves and policies of their groups, and all nodes the tenants that share them.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    control::{self, Tenancy, to_node},
    ids::NodeId,
};

use super::connected;
use crate::state::{DeliveryMut, key::GroupId, policies::MAX_PER_RELAY, resource};

impl DeliveryMut<'_> {
    /// Sends each relay the resources of its groups if they changed since it was last sent them.
    pub fn push_groups(&mut self) {
        let mut by_node: BTreeMap<&NodeId, BTreeSet<GroupId>> = BTreeMap::new();
        for (id, group) in self.groups.resources() {
            for member in group.all() {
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
    pub fn push_groups_to(&mut self, node: &NodeId) {
        let named = self.groups.resources().filter_map(|(id, group)| {
            let mut all = group.all();
            all.any(|member| member.node == *node).then_some(*id)
        });
        let mut list: BTreeSet<GroupId> = named.collect();
        if let Some(node) = self.nodes.get(node) {
            list.extend(&node.held_groups);
        }
        self.push_group_list(node, list);
    }

    fn push_group_list(&mut self, id: &NodeId, list: BTreeSet<GroupId>) {
        let groups: Vec<(GroupId, &resource::Group)> = list
            .into_iter()
            .filter_map(|id| Some((id, self.groups.resource(id)?)))
            .collect();
        let ages: Vec<(GroupId, (u16, u64))> = groups
            .iter()
            .map(|(id, group)| (*id, group.age()))
            .collect();
        let Some(recipient) = self.delivery.recipients.get_mut(id) else {
            return;
        };
        let conn = self.nodes.conn_of(id);
        let Some(conn) = conn.filter(|_| recipient.groups_sent != ages) else {
            return;
        };
        recipient.groups_sent = ages;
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
        if self.delivery.directory_due.is_some()
            && !self.grace.is_running()
            && !self.are_relays_known()
        {
            self.push_directory();
        }
        self.cx.push(conn, to_node::Message::Groups(groups));
    }

    /// Sends each relay the moves out of its groups, if they changed since it was last sent them.
    pub fn push_moves(&mut self) {
        if self.grace.is_running() {
            return;
        }
        let mut lists: BTreeMap<NodeId, Vec<control::RoomMove>> = BTreeMap::new();
        for name in self.rooms.moves_under_way() {
            let Some(room) = self.rooms.get(name) else {
                continue;
            };
            let (Some(from), Some(moving)) = (room.group, &room.moving) else {
                continue;
            };
            let message = control::RoomMove {
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
                word: moving.transfer_id.0,
                from: from.0,
                to: moving.to.0,
                nodes: self.groups.member_names(self.nodes, moving.to),
            };
            for member in self
                .groups
                .resource(from)
                .iter()
                .flat_map(|group| group.all())
            {
                let list = lists.entry(member.node.clone()).or_default();
                if !list.contains(&message) {
                    list.push(message.clone());
                }
            }
        }
        for node in self.nodes.relays() {
            let moves = lists.remove(&node.info.id).unwrap_or_default();
            let moves = control::Moves { moves };
            if let Some((conn, recipient)) = node
                .conn
                .zip(self.delivery.recipients.get_mut(&node.info.id))
                && recipient.moves_sent != moves
            {
                recipient.moves_sent = moves.clone();
                self.cx.push(conn, to_node::Message::Moves(moves));
            }
        }
    }

    /// Sends each relay its list, if that has changed since it was last sent it.
    pub fn push_policy_lists(&mut self, mut lists: BTreeMap<NodeId, Vec<control::RoomPolicy>>) {
        for node in self.nodes.relays() {
            let mut policies = lists.remove(&node.info.id).unwrap_or_default();
            longspan_proto::share::truncate(&mut policies, MAX_PER_RELAY, |policy| &policy.tenant);
            let policies = control::Policies { policies };
            if let Some((conn, recipient)) = node
                .conn
                .zip(self.delivery.recipients.get_mut(&node.info.id))
                && recipient.policies_sent != policies
            {
                recipient.policies_sent = policies.clone();
                self.cx.push(conn, to_node::Message::Policies(policies));
            }
        }
    }

    /// Tells the operator's nodes of the tenants, if that has changed since they were last told.
    pub fn push_tenancy(&mut self) {
        let tenants = self.policies.sharing_tenants().take(2);
        let tenants: Vec<_> = tenants.map(ToString::to_string).collect();
        let tenancy = Tenancy {
            can_evict: !tenants.is_empty(),
            // Only `release_0_9` reads it.
            has_classroom_state: true,
            tenants,
        };
        for (node, conn, recipient) in connected(&mut self.delivery.recipients, self.nodes) {
            if !node.is_tenant_edge() && recipient.tenancy_sent != tenancy {
                recipient.tenancy_sent = tenancy.clone();
                self.cx
                    .push(conn, to_node::Message::Tenancy(tenancy.clone()));
            }
        }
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
