//! Links between nodes.

use longspan_proto::{
    ids::{Net, NodeId},
    time::Time,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Override;

/// One direction of a link.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Link {
    /// Its measurements.
    #[serde(flatten)]
    pub link: LinkMetrics,
    /// The cordon, cost and price overrides in effect.
    pub overrides: Vec<Override>,
    /// When it last went up or down as far as the leader knows, Unix ms.
    pub since_ms: u64,
}

/// One direction of a link, measured by its receiver. Measurements are null until the first one arrives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkMetrics {
    /// The sending node.
    #[schema(value_type = String)]
    pub from: NodeId,
    /// The receiving node.
    #[schema(value_type = String)]
    pub to: NodeId,
    /// The network: `internet`, or the name of a leased line.
    #[schema(value_type = String)]
    pub net: Net,
    /// Whether packets arrive.
    pub up: bool,
    /// Smoothed round-trip time.
    pub rtt_ms: Option<f64>,
    /// Mean of the one-way delays of both directions, in which the clock offset cancels. Half the round-trip time
    /// if only one direction is measured.
    pub delay_ms: Option<f64>,
    /// 95th percentile of the delay above its minimum.
    pub jitter_ms: Option<f64>,
    /// Average delay for repairing packet loss.
    pub repair_ms: Option<f64>,
    /// Forwarding delay at the receiver.
    pub hop_ms: Option<f64>,
    /// The effect of a cost override.
    pub operator_ms: Option<f64>,
    /// The sum of delay, jitter, repair, forwarding and override.
    pub cost_ms: Option<f64>,
    /// Packet loss as a ratio, 0 to 1.
    pub loss: Option<f64>,
    /// How frames are sent over it.
    pub delivery: Option<Delivery>,
    /// Received bitrate in Mbit/s.
    pub rate_mbps: f64,
    /// Configured capacity in Mbit/s.
    pub capacity_mbps: f64,
    /// Whether it is so close to its capacity that new tracks avoid it.
    pub full: bool,
    /// Price per GB in the operator's currency.
    pub price: f64,
    /// The usual round-trip time.
    pub usual_rtt_ms: Option<f64>,
    /// Whether the nodes are neighbours. A link between former neighbours is unused and listed as down.
    pub neighbours: bool,
    /// When `up` last changed, by the controller's monotonic clock.
    #[serde(skip)]
    pub since: Time,
}

/// How frames are sent over a link, as chosen by its sender.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Delivery {
    /// `streams` (QUIC streams), `fragments` (datagrams with forward error correction) or `duplicate`.
    pub mode: String,
    /// The reason, with the measurements behind it.
    pub why: String,
}
