//! Cordoned and draining edges: their clients, and the edges that take them.

use std::collections::HashMap;

use longspan_api::{ClientCounts, EdgeDrainPlan};
use longspan_proto::ids::{NodeId, Region};

use super::impact::drain_impact;
use crate::state::{RequestError, State, key::Target, nodes::Node};

/// The clients of a node; relays have none.
fn client_counts(state: &State, node: &Node) -> ClientCounts {
    let id = &node.info.id;
    let mut counts = ClientCounts::default();
    for name in &node.rooms {
        let room = state.rooms.get(name);
        if let Some(edge) = room.and_then(|room| room.edges.get(id)) {
            counts.members += u64::from(edge.members);
            counts.viewers += u64::from(edge.viewers);
        }
    }
    counts.publishers = state.rooms.count_held(id);
    counts
}

/// The same for all nodes. One pass over the rooms is much faster than a search for each.
pub(super) fn all_client_counts(state: &State) -> HashMap<&NodeId, ClientCounts> {
    let mut all = HashMap::<_, ClientCounts>::new();
    let edges = state.rooms.values().flat_map(|room| &room.edges);
    for (id, edge) in edges.filter(|(_, it)| it.members > 0 || it.viewers > 0) {
        let counts = all.entry(id).or_default();
        counts.members += u64::from(edge.members);
        counts.viewers += u64::from(edge.viewers);
    }
    for id in state.nodes.keys() {
        all.entry(id).or_default().publishers = state.rooms.count_held(id);
    }
    all
}

/// Whether an edge has no clients.
pub(super) fn is_empty_edge(state: &State, node: &Node) -> bool {
    // Subscriptions end a little later than members and viewers, and show HLS viewers.
    let is_idle = node
        .status
        .as_ref()
        .is_some_and(|status| status.subscriptions == 0);
    is_idle && client_counts(state, node) == ClientCounts::default()
}

/// Whether a node is known, and is an edge.
pub fn is_edge(state: &State, id: &NodeId) -> bool {
    state.nodes.get(id).is_some_and(|node| !node.is_relay())
}

/// What draining an edge would do.
pub fn view_edge_drain(state: &State, edge: &NodeId) -> Result<EdgeDrainPlan, RequestError> {
    let nodes = &state.nodes;
    let node = nodes.get(edge).ok_or_else(|| nodes.no_node(edge))?;
    let streams = state.rooms.held_by(edge);
    let streams = streams
        .iter()
        .map(|(room, stream)| format!("{room}/{stream}"));
    let mut takers: Vec<&Node> = state.overrides.takers(nodes, node).collect();
    takers.sort_by(|a, b| {
        let is_elsewhere = |other: &Node| other.info.region != node.info.region;
        let distance = |other: &Node| node.info.distance_km(&other.info);
        is_elsewhere(a)
            .cmp(&is_elsewhere(b))
            .then(distance(a).total_cmp(&distance(b)))
    });
    Ok(EdgeDrainPlan {
        impact: drain_impact(state, &Target::Node(edge.clone())),
        warnings: Vec::new(),
        node: edge.to_string(),
        load: client_counts(state, node),
        streams: streams.collect(),
        takers: takers.into_iter().map(|it| it.info.id.clone()).collect(),
        refused: state.overrides.check_edge_drain(nodes, node).err(),
    })
}

/// What the drain of a region means for the clients of its edges. `None` if it has no edges.
pub(super) fn drained_edges_warning(state: &State, region: &Region) -> Option<String> {
    let nodes = &state.nodes;
    let edges = nodes.in_region(region).filter(|node| !node.is_relay());
    let edges = edges.map(|edge| {
        let ClientCounts {
            members,
            viewers,
            publishers,
        } = client_counts(state, edge);
        let id = &edge.info.id;
        format!("{id} (publishers: {publishers}, viewers: {viewers}, members: {members})")
    });
    let edges = edges.collect::<Vec<_>>().join(", ");
    (!edges.is_empty()).then(|| {
        format!(
            "the clients of these edges must reconnect in another region: {edges}; streams published there do \
             not move, and keep the drain from finishing until their publishers disconnect"
        )
    })
}
