//! Overrides (cordons, drains, costs, prices and pins), and previews of their effect.

use longspan_proto::ids::{NodeId, Stream};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ClientCounts, HopNets, NodeGroup, NodeStatus};

/// An override with its target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListedOverride {
    /// The node, region, link or path, as text.
    pub target: String,
    /// The override.
    #[serde(flatten)]
    pub set: Override,
}

/// An operator's override of normal operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Override {
    /// What it does.
    #[serde(flatten)]
    pub effect: OverrideEffect,
    /// The operator's reason.
    pub reason: String,
    /// The operator.
    pub owner: String,
    /// When it was set, Unix ms.
    pub since_ms: u64,
    /// When it expires, Unix ms. Null if it does not.
    pub until_ms: Option<u64>,
}

/// The kind of an override, and the value that belongs to that kind.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OverrideEffect {
    /// The kind.
    pub kind: OverrideKind,
    /// For `drain`: when the node should be empty, Unix ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// For `cost_added`: the added cost in µs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added_us: Option<u64>,
    /// For `cost_factor`: the factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<f64>,
    /// For `price`: the price per GB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price: Option<f64>,
    /// For `pin`: the nodes after the receiver, the source relay last. A region is `region:NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub nodes: Option<Vec<crate::Scope>>,
}

impl OverrideEffect {
    /// The path of a pin in the direction of media. Its receiver is only in the `target`, such as `path from a to b`.
    pub fn pinned_path(&self, target: &str) -> Option<String> {
        let senders = self.nodes.as_ref()?.iter().rev().map(ToString::to_string);
        let receiver = target.split(' ').nth(2)?.to_owned();
        Some(Vec::from_iter(senders.chain([receiver])).join(" → "))
    }
}

string_enum! {
    /// The kind of an override.
    OverrideKind {
        /// Routes avoid the relay or link; the edge gets no new users.
        Cordon = "cordon",
        /// Traffic moves off the node.
        Drain = "drain",
        /// A constant is added to the link's measured cost.
        CostAdded = "cost_added",
        /// The link's measured cost is multiplied.
        CostFactor = "cost_factor",
        /// The link has a price.
        Price = "price",
        /// The path is fixed.
        Pin = "pin",
    }
}

/// Sets or removes an override of a node or a region.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeRequest {
    /// The reason, for the audit log. Required except in a dry run.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Only when setting an override: the seconds until it expires. Default: it does not expire.
    pub ttl_s: Option<f64>,
    /// Return what would change, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Only for `drain`: the seconds until the node should be empty. Default: 600.
    pub deadline_s: Option<f64>,
    /// Only for `cordon` and `drain`: also if it stops running classes, or no other edge can take a drained edge's members.
    #[serde(default)]
    pub force: bool,
}

/// Sets or removes an override of the links from one node or region to another.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// The reason, for the audit log. Required except in a dry run.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Only when setting an override: the seconds until it expires. Default: it does not expire.
    pub ttl_s: Option<f64>,
    /// Return what would change, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Only for `cordon`: also if it stops running classes.
    #[serde(default)]
    pub force: bool,
    /// The network. Default: all.
    pub net: Option<String>,
    /// Apply to the opposite direction too, in one transaction.
    #[serde(default)]
    pub both: bool,
    /// Only for `cost`: added to the measured cost, 0 to 10000.
    pub added_ms: Option<f64>,
    /// Only for `cost`: multiplies the measured cost, 0.1 to 100.
    pub factor: Option<f64>,
    /// Only for `price`: the price per GB in your currency, 0 to 1000, to a millionth.
    pub price: Option<f64>,
}

/// Pins or unpins the path from a node to a relay. Frames travel in the opposite direction.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PinRequest {
    /// The reason, for the audit log. Required except in a dry run.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Only when setting an override: the seconds until it expires. Default: it does not expire.
    pub ttl_s: Option<f64>,
    /// Return what would change, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Only for `pin`: also if it stops running classes.
    #[serde(default)]
    pub force: bool,
    /// The receiving node or region. `region:NAME` selects a region that has the name of a node.
    pub from: String,
    /// The relay or region that frames come from.
    pub to: String,
    /// The relays or regions in between, starting next to `from`. Default: the direct link.
    #[serde(default)]
    pub via: Vec<String>,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Change {
    /// The node, region, link or path, as text.
    pub target: String,
    /// False if it was already in the requested state.
    pub changed: bool,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

/// The result of a request for an override. A dry run returns a preview or, for a drain, a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
#[allow(clippy::large_enum_variant, reason = "a response has only one")]
pub enum OverrideResult {
    /// The request was applied.
    Applied(Change),
    /// A dry run of anything but the drain of one node.
    Preview(OverridePreview),
    /// A dry run of draining a relay.
    RelayDrain(RelayDrainPlan),
    /// A dry run of draining an edge.
    EdgeDrain(EdgeDrainPlan),
}

/// What an override would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OverridePreview {
    /// The node, region, link or path, as text.
    pub target: String,
    /// The nodes of a region that is cordoned or drained.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// What the rest of the backbone cannot take over from a drained region.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Primary paths that would change.
    pub paths: Vec<PathChange>,
    /// Streams that would be rerouted.
    #[serde(flatten)]
    pub streams: StreamChanges,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

/// What draining a relay would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelayDrainPlan {
    /// The relay.
    pub node: String,
    /// Its current load.
    pub status: Option<NodeStatus>,
    /// Primary paths that would move off it.
    pub paths: Vec<PathChange>,
    /// Primary paths that would still cross it, as there is no alternative.
    pub stay: Vec<PathChange>,
    /// Edges that would attach to another primary relay.
    #[schema(value_type = Vec<String>)]
    pub edges: Vec<NodeId>,
    /// Placement groups that it would leave.
    pub groups: Vec<NodeGroup>,
    /// What no other relay can take over, and the consequences.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Streams that would be rerouted.
    #[serde(flatten)]
    pub streams: StreamChanges,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

/// What draining an edge would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EdgeDrainPlan {
    /// The edge.
    pub node: String,
    /// Its clients.
    #[serde(flatten)]
    pub load: ClientCounts,
    /// Published streams, `tenant/room/stream`. They stay until their publishers disconnect.
    pub streams: Vec<String>,
    /// The edges that would take its members, the nearest first.
    #[schema(value_type = Vec<String>)]
    pub takers: Vec<NodeId>,
    /// Why the drain would be refused without `force`.
    pub refused: Option<String>,
    /// What would be lost with the edge's disk.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

/// A path that would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PathChange {
    /// The receiving node.
    #[schema(value_type = String)]
    pub from: NodeId,
    /// The relay that frames come from.
    #[schema(value_type = String)]
    pub to: NodeId,
    /// The nodes of the current path after `from`.
    #[schema(value_type = Vec<String>)]
    pub before: Vec<NodeId>,
    /// The nodes of the new path after `from`. Empty if there is no alternative.
    #[schema(value_type = Vec<String>)]
    pub after: Vec<NodeId>,
    /// The network on which each node of `before` sends, unless it is `internet`.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub before_nets: HopNets,
    /// The same for `after`.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub after_nets: HopNets,
}

/// Streams that would take another path to an edge.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamChanges {
    /// Up to 200 streams that would be rerouted.
    pub streams: Vec<StreamChange>,
    /// The number of further streams.
    pub more_streams: usize,
}

/// A stream's path to an edge that would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamChange {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// The stream.
    #[schema(value_type = String)]
    pub stream: Stream,
    /// The receiving edge.
    #[schema(value_type = String)]
    pub edge: NodeId,
    /// The current path from the origin to the edge.
    #[schema(value_type = Vec<String>)]
    pub before: Vec<NodeId>,
    /// The new path. Empty if the edge would lose the stream.
    #[schema(value_type = Vec<String>)]
    pub after: Vec<NodeId>,
}
