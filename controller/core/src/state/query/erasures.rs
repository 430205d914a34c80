//! Where an erasure has to be applied, and the rooms that a removed tenant has left.

use std::collections::BTreeMap;

use longspan_proto::{
    features::{AUTONOMY, ERASURE},
    ids::{NodeId, RoomName},
    wire::Role,
};

use super::{policies::log_replicas, rooms::edges_of};
use crate::state::{State, key::GroupId, resource};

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
    /// Whether it is an edge that erases its unreported events.
    pub keeps_events: bool,
    /// The only tenant whose data it has, if it is a tenant's edge.
    pub tenant: Option<String>,
    /// Why it cannot erase now.
    pub obstacle: Option<&'static str>,
}

/// See [`Targets`].
pub fn erasure_targets(state: &State) -> Targets {
    let known = (state.nodes.membership().known()).map(|(id, known)| (id, &known.info));
    let present = state.nodes.iter().map(|(id, node)| (id, &node.info));
    let nodes: BTreeMap<&NodeId, &resource::Node> = known.chain(present).collect();
    let node = |(id, info): (&NodeId, &resource::Node)| {
        let is_up = state.nodes.is_connected(id);
        let target = TargetNode {
            is_edge: info.role == Role::Edge,
            keeps_events: info.role == Role::Edge && AUTONOMY.is_in(info.features),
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
        let members = state.groups.resource(id).into_iter();
        let older = members.flat_map(resource::Group::all).find(|member| {
            (nodes.get(&member.node)).is_some_and(|info| !ERASURE.is_in(info.features))
        });
        let why = older.map(|member| format!("its member {} runs an older release", member.node));
        (id, why)
    };
    Targets {
        groups: state.groups.ids().into_iter().map(group).collect(),
        nodes: nodes.iter().map(|(id, info)| node((id, info))).collect(),
    }
}

/// Why a room's log cannot be cleared: a member of its group or one of its edges lacks the feature.
pub fn obstacle_to_clearing(state: &State, room: &RoomName) -> Option<String> {
    let mut nodes = log_replicas(state, room)
        .into_iter()
        .chain(edges_of(state, room));
    let older = nodes.find(|id| {
        let known = || {
            state
                .nodes
                .membership()
                .known()
                .find(|(known, _)| *known == id)
        };
        let present = state.nodes.get(id).map(|node| &node.info);
        let info = present.or_else(|| Some(&known()?.1.info));
        info.is_some_and(|info| !ERASURE.is_in(info.features))
    });
    older.map(|node| format!("{node} runs an older release"))
}
