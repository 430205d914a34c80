//! Where to find controllers, relays and metrics.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{NodeNet, Role};

/// The controllers, as seen by the one that responds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Controllers {
    /// The leader's name. Null if none is known.
    pub leader: Option<String>,
    /// Why the store is unreachable or accepts no writes.
    pub store_error: Option<String>,
    /// Why retention does not follow the leader's clock at present.
    #[serde(default)]
    pub retention_held: Option<String>,
    /// The responding controller, the leader, and all that ran within the last 30 days.
    pub controllers: Vec<Controller>,
}

/// A controller.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Controller {
    /// Its name.
    pub id: String,
    /// Its gRPC URL, which nodes connect to.
    pub url: String,
    /// Whether the responding controller can connect to that URL. Null if the URL has no usable address.
    pub reachable: Option<bool>,
    /// How far its clock is ahead of the responding controller's, in ms. Null if that is not known.
    #[serde(default)]
    pub clock_offset_ms: Option<i64>,
    /// Its version. Empty if it is not known.
    #[serde(default)]
    pub version: String,
}

/// The addresses at which machines reach the backbone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Addresses {
    /// The controller's clock, Unix ms.
    pub unix_ms: u64,
    /// The controllers' gRPC URLs.
    pub controllers: Vec<String>,
    /// The relays.
    pub relays: Vec<RelayAddresses>,
}

/// The addresses of a relay.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelayAddresses {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// Whether it has a session with the leader.
    pub up: bool,
    /// The addresses of its QUIC listener.
    pub quic: Vec<String>,
    /// The networks it is on.
    #[serde(default)]
    pub nets: Vec<NodeNet>,
    /// The IP address from which its session comes. Null if it is down.
    pub session_ip: Option<String>,
}

/// A target group in the format of Prometheus HTTP service discovery.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PrometheusTarget {
    /// The address of the node's admin listener. With `unreachable`: its name.
    pub targets: Vec<String>,
    /// The labels of its metrics.
    pub labels: PrometheusLabels,
}

/// The labels of a node's metrics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PrometheusLabels {
    /// Its role.
    pub role: Role,
    /// Its region.
    pub region: String,
    /// Its name.
    pub node: String,
}

/// The query of `GET /prometheus/targets`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PrometheusQuery {
    /// List the other nodes instead, whose metrics `GET /nodes/{id}/metrics` has.
    pub unreachable: Option<bool>,
}
