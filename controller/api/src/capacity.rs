//! The edges that regions need, and the failures that the backbone would not absorb.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The expected size of a class, for capacity planning. It limits nothing.
// Also part of a stored room.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Expected {
    /// Participants in the room's home region; without one, spread over all regions within its residency.
    /// Default, unless `expected_by_region` is given: 30, or `max_participants` if that is lower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_participants: Option<u32>,
    /// Further participants, by region.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expected_by_region: BTreeMap<String, u32>,
    /// How long the class lasts from `starts_ms`, in seconds. Default: 3,600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_duration_s: Option<u32>,
}

/// The range of a forecast.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CapacityQuery {
    /// How long before a class its edges are needed, in seconds. Default: 600.
    pub lead_s: Option<f64>,
    /// How far to look ahead, in seconds, at most 7 days. Default: 6 hours.
    pub ahead_s: Option<f64>,
    /// Only this region.
    pub region: Option<String>,
}

/// The edges that regions need.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Capacity {
    /// The regions with edges, an ephemeral join token or expected participants, by name.
    pub regions: Vec<RegionCapacity>,
}

/// The edges of one region, without those of tenants.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RegionCapacity {
    /// Its name.
    pub region: String,
    /// The edges in service: up, and neither cordoned nor draining.
    pub edges: u32,
    /// The edges that it needs now, including one spare.
    pub needed: u32,
    /// `needed` without the permanent edges in service: the size for its autoscaling group.
    pub ephemeral_needed: u32,
    /// How `needed` was calculated, for people.
    pub reason: String,
    /// The participants that a further edge would serve.
    pub edge_capacity: u32,
    /// Edges that may be serving classes out of the controller's reach. They count as needed.
    pub unreachable: u32,
    /// The edge that is cheapest to remove, even if it is needed. Null if none can be removed safely.
    pub cheapest_to_remove: Option<String>,
    /// A period for each change of `needed`, beginning now.
    pub forecast: Vec<CapacityPeriod>,
    /// What endangers scaling: join tokens that run out, and only copies on ephemeral edges.
    pub warnings: Vec<String>,
}

/// A time during which a region needs the same number of edges, with its highest load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapacityPeriod {
    /// Its beginning, Unix ms.
    pub from_ms: u64,
    /// The edges needed, including one spare.
    pub needed: u32,
    /// The part of the present load that lasts until then, in participants.
    pub present: u64,
    /// The participants of scheduled classes who have not joined yet.
    pub expected: u64,
    /// The number of those classes.
    pub classes: u64,
}

/// What the failure of any one node, zone or link would do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Redundancy {
    /// Whether the rest could carry the present classes after each such failure.
    pub carries_classes: bool,
    /// Those that affect the most classes first.
    pub single_points: Vec<SinglePoint>,
}

/// Something whose failure the rest of the backbone would not absorb.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SinglePoint {
    /// `edge`, `relay`, `controller`, `zone` or `link`.
    pub kind: String,
    /// A node's name, `REGION/ZONE`, or a link's two nodes and network, separated by spaces.
    pub name: String,
    /// The present classes that the worst of its effects would stop or degrade.
    pub classes: usize,
    /// What would happen, for people.
    pub effects: Vec<String>,
}
