//! Where an erasure has to be applied, and the rooms that a removed tenant has left.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::{ids::NodeId, wire::Role};

use crate::state::{
    State,
    key::{GroupId, Key, PlatformKey},
    resource,
};

/// All placement groups and nodes, including those that are down.
#[derive(Debug, Clone, Default)]
pub struct Targets {
    /// In ascending order.
    pub groups: Vec<GroupId>,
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

/// See [`Targets`].
pub fn erasure_targets(state: &State) -> Targets {
    let known = (state.nodes.membership().known()).map(|(id, known)| (id, &known.info));
    let present = state.nodes.iter().map(|(id, node)| (id, &node.info));
    let nodes: BTreeMap<&NodeId, &resource::Node> = known.chain(present).collect();
    let node = |(id, info): (&NodeId, &resource::Node)| {
        let is_up = state.nodes.is_connected(id);
        let target = TargetNode {
            is_edge: info.role == Role::Edge,
            tenant: info.tenant_edge.as_ref().map(|edge| edge.tenant.clone()),
            obstacle: (!is_up).then_some("it is down"),
        };
        (id.clone(), target)
    };
    Targets {
        groups: state.groups.ids(),
        nodes: nodes.iter().map(|(id, info)| node((id, info))).collect(),
    }
}

/// The IDs and values of the tombstones that the store has lost, the oldest first.
pub fn lost_tombstones(state: &State) -> Vec<(String, Arc<str>)> {
    let lost = state.store.kept().filter_map(|(key, kept)| match key {
        Key::Platform(PlatformKey::Tombstone(id)) if !state.store.mirror().contains_key(key) => {
            Some((id.clone(), kept.value.clone()))
        }
        _ => None,
    });
    lost.collect()
}
