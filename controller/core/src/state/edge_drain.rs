//! Cordoned and draining edges: their clients, and the edges that take them.

use std::collections::HashMap;

use longspan_api::{ClientCounts, EdgeDrainPlan};
use longspan_proto::{
    control,
    ids::{NodeId, Region},
};

use super::{
    Node, RequestError, State,
    resource::{Override, OverrideKind},
};

/// Other edges that a refusal names, each with the reason why it takes nobody.
const MAX_NAMED: usize = 4;

impl State {
    /// The clients of a node; relays have none.
    pub(super) fn client_counts(&self, node: &Node) -> ClientCounts {
        let id = &node.info.id;
        let mut counts = ClientCounts::default();
        for name in &node.rooms {
            let room = self.rooms.get(name);
            if let Some(edge) = room.and_then(|room| room.edges.get(id)) {
                counts.members += u64::from(edge.members);
                counts.viewers += u64::from(edge.viewers);
            }
        }
        counts.publishers = self.claims.count_held(id);
        counts
    }

    /// The same for all nodes. One pass over the rooms is much faster than a search for each.
    pub(super) fn all_client_counts(&self) -> HashMap<&NodeId, ClientCounts> {
        let mut all = HashMap::<_, ClientCounts>::new();
        let edges = self.rooms.values().flat_map(|room| &room.edges);
        for (id, edge) in edges.filter(|(_, it)| it.members > 0 || it.viewers > 0) {
            let counts = all.entry(id).or_default();
            counts.members += u64::from(edge.members);
            counts.viewers += u64::from(edge.viewers);
        }
        for id in self.nodes.keys() {
            all.entry(id).or_default().publishers = self.claims.count_held(id);
        }
        all
    }

    /// Whether an edge has no clients.
    pub(super) fn is_empty_edge(&self, node: &Node) -> bool {
        // Subscriptions end a little later than members and viewers, and show HLS viewers.
        let is_idle = node
            .status
            .as_ref()
            .is_some_and(|status| status.subscriptions == 0);
        is_idle && self.client_counts(node) == ClientCounts::default()
    }

    /// Whether a node is known, and is an edge.
    pub fn is_edge(&self, id: &NodeId) -> bool {
        self.nodes.get(id).is_some_and(|node| !node.is_relay())
    }

    /// What draining an edge would do.
    pub fn view_edge_drain(&self, edge: &NodeId) -> Result<EdgeDrainPlan, RequestError> {
        let node = self.nodes.get(edge).ok_or_else(|| self.no_node(edge))?;
        let streams = self.claims.held_by(edge);
        let streams = streams
            .iter()
            .map(|(room, stream)| format!("{room}/{stream}"));
        let mut takers: Vec<&Node> = self.takers(node).collect();
        takers.sort_by(|a, b| {
            let is_elsewhere = |other: &Node| other.info.region != node.info.region;
            let distance = |other: &Node| node.info.distance_km(&other.info);
            is_elsewhere(a)
                .cmp(&is_elsewhere(b))
                .then(distance(a).total_cmp(&distance(b)))
        });
        Ok(EdgeDrainPlan {
            impact: self.drain_impact(&super::key::Target::Node(edge.clone())),
            warnings: Vec::new(),
            node: edge.to_string(),
            load: self.client_counts(node),
            streams: streams.collect(),
            takers: takers.into_iter().map(|it| it.info.id.clone()).collect(),
            refused: self.check_edge_drain(node).err(),
        })
    }

    /// Whether another edge can take an edge's members.
    pub(super) fn check_edge_drain(&self, edge: &Node) -> Result<(), String> {
        if self.takers(edge).next().is_some() {
            return Ok(());
        }
        let others: Vec<&Node> = self.other_edges(edge).collect();
        let reasons = others.iter().take(MAX_NAMED).map(|other| {
            let id = &other.info.id;
            match self.overrides.node(id).map(|set| &set.kind) {
                _ if other.conn.is_none() => format!("{id} is down"),
                Some(OverrideKind::Drain { .. }) => format!("{id} is also draining"),
                Some(_) => format!("{id} is cordoned"),
                None => format!("{id} advertises no URL"),
            }
        });
        let mut reasons: Vec<String> = reasons.collect();
        if others.len() > MAX_NAMED {
            reasons.push(format!("and {} more", others.len() - MAX_NAMED));
        }
        let why = match reasons.is_empty() {
            true => "it is the only edge".to_owned(),
            false => reasons.join(", "),
        };
        Err(format!(
            "no other edge can accept the clients of {}: {why}; use force to drain it anyway, which leaves them \
             without an edge",
            edge.info.id
        ))
    }

    /// Whether an edge elsewhere can take the members of a region's edges.
    pub(super) fn check_region_drain(&self, region: &Region) -> Result<(), String> {
        match self.nodes_in(region).find(|node| !node.is_relay()) {
            Some(edge) if self.takers(edge).all(|it| it.info.region == *region) => Err(format!(
                "no edge outside region {region} can accept its clients; use force to drain it anyway, which \
                 leaves them without an edge"
            )),
            _ => Ok(()),
        }
    }

    /// What the drain of a region means for the clients of its edges. `None` if it has no edges.
    pub(super) fn drained_edges_warning(&self, region: &Region) -> Option<String> {
        let edges = self.nodes_in(region).filter(|node| !node.is_relay());
        let edges = edges.map(|edge| {
            let ClientCounts {
                members,
                viewers,
                publishers,
            } = self.client_counts(edge);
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

    fn other_edges(&self, edge: &Node) -> impl Iterator<Item = &Node> {
        let id = edge.info.id.clone();
        let nodes = self.nodes.values();
        nodes.filter(move |node| !node.is_relay() && node.info.id != id)
    }

    /// The other edges that accept new clients.
    pub(super) fn takers(&self, edge: &Node) -> impl Iterator<Item = &Node> {
        self.other_edges(edge).filter(|other| {
            let is_free = self.overrides.node(&other.info.id).is_none();
            other.conn.is_some() && is_free && !other.info.http.is_empty()
        })
    }
}

/// Adds an override to its node's entry in a directory that is sent at `unix_ms`.
pub(super) fn apply_override(entry: &mut control::Node, set: &Override, unix_ms: u64) {
    match set.kind {
        OverrideKind::Drain { deadline_ms } => {
            let left = deadline_ms.saturating_sub(unix_ms);
            entry.draining = true;
            entry.drain_left_ms = u32::try_from(left).unwrap_or(u32::MAX);
        }
        OverrideKind::Cordon => entry.cordoned = true,
        OverrideKind::CostAdded { .. }
        | OverrideKind::CostFactor { .. }
        | OverrideKind::Price { .. }
        | OverrideKind::Pin { .. } => {}
    }
}
