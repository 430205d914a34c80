//! Where an erasure has to be applied, and the rooms that a removed tenant has left.

use std::collections::BTreeMap;

use longspan_proto::{
    features::ERASURE,
    ids::{NodeId, RoomName},
    wire::Role,
};

use super::{State, key::GroupId, resource};

/// All placement groups and nodes, including those that are down.
#[derive(Debug, Clone, Default)]
pub struct Targets {
    /// Each with the reason why it cannot erase now, if there is one.
    pub groups: BTreeMap<GroupId, Option<String>>,
    /// By name.
    pub nodes: BTreeMap<NodeId, TargetNode>,
}

/// A node that may have records.
#[derive(Debug, Clone)]
pub struct TargetNode {
    /// Whether it serves users.
    pub is_edge: bool,
    /// The only tenant whose data it has, if it is a tenant's edge.
    pub tenant: Option<String>,
    /// Why it cannot erase now.
    pub obstacle: Option<&'static str>,
}

impl State {
    /// See [`Targets`].
    pub fn erasure_targets(&self) -> Targets {
        let known = (self.membership.known()).map(|(id, known)| (id, &known.info));
        let present = self.nodes.iter().map(|(id, node)| (id, &node.info));
        let nodes: BTreeMap<&NodeId, &resource::Node> = known.chain(present).collect();
        let node = |(id, info): (&NodeId, &resource::Node)| {
            let is_up = self.nodes.get(id).is_some_and(|node| node.conn.is_some());
            let target = TargetNode {
                is_edge: info.role == Role::Edge,
                tenant: info.tenant_edge.as_ref().map(|edge| edge.tenant.clone()),
                obstacle: match (is_up, ERASURE.is_in(info.features)) {
                    (false, _) => Some("it is down"),
                    (_, false) => Some("it runs an older release"),
                    _ => None,
                },
            };
            (id.clone(), target)
        };
        let group = |id: GroupId| {
            let members = self.group_resource(id).into_iter();
            let older = members.flat_map(resource::Group::all).find(|member| {
                (nodes.get(&member.node)).is_some_and(|info| !ERASURE.is_in(info.features))
            });
            let why =
                older.map(|member| format!("its member {} runs an older release", member.node));
            (id, why)
        };
        Targets {
            groups: self.group_ids().into_iter().map(group).collect(),
            nodes: nodes.iter().map(|(id, info)| node((id, info))).collect(),
        }
    }

    /// Why a room's log cannot be cleared: a member of its group or one of its edges lacks the feature.
    pub fn obstacle_to_clearing(&self, room: &RoomName) -> Option<String> {
        let mut nodes = self
            .log_replicas(room)
            .into_iter()
            .chain(self.edges_of(room));
        let older = nodes.find(|id| {
            let known = || self.membership.known().find(|(known, _)| *known == id);
            let present = self.nodes.get(id).map(|node| &node.info);
            let info = present.or_else(|| Some(&known()?.1.info));
            info.is_some_and(|info| !ERASURE.is_in(info.features))
        });
        older.map(|node| format!("{node} runs an older release"))
    }

    /// Whether only an earlier tenant of the same name has used a room. Its resource stays for an hour after that.
    pub(super) fn is_left_over(&self, name: &RoomName) -> bool {
        let Some(tenant) = self.controls.tenants.get(&name.tenant) else {
            return false;
        };
        let is_controlled =
            self.controls.rooms.get(name).is_some_and(|control| {
                control.is_created() || control.ended_ms >= tenant.created_ms
            });
        let is_used = self.rooms.get(name).is_some_and(|room| {
            let mut edges = room.edges.values();
            room.created_ms.max(room.used_since_ms) >= tenant.created_ms
                || !room.streams.is_empty()
                || edges.any(|edge| edge.viewers > 0 || edge.members > 0)
        });
        !is_controlled && !is_used
    }
}
