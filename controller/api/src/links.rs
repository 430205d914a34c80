//! Links between nodes.

use std::collections::BTreeMap;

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
    /// Packet loss of the last 60 s as a ratio, 0 to 1. Nodes that report no `state` measure it over their last
    /// 2,000 probes.
    pub loss: Option<f64>,
    /// Its condition. Null if it is down, or if its receiver is too old to report one.
    pub state: Option<LinkState>,
    /// The transport in use. Null if it is down.
    pub transport: Option<Transport>,
    /// How frames are sent over it.
    pub delivery: Option<Delivery>,
    /// Received bitrate in Mbit/s.
    pub rate_mbps: f64,
    /// Configured capacity in Mbit/s.
    pub capacity_mbps: f64,
    /// Capacity in Mbit/s as estimated by the sender. Null if it has found no bottleneck.
    pub estimated_mbps: Option<f64>,
    /// Whether new tracks avoid it: it is overloaded, or close to the lower of its configured and estimated capacity.
    pub full: bool,
    /// Whether it could not carry its load and has not passed a test at that bitrate since. Paths leave it.
    #[serde(default)]
    pub overloaded: bool,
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

impl LinkMetrics {
    /// The lower of the configured and the estimated capacity, in Mbit/s.
    pub fn effective_mbps(&self) -> f64 {
        let estimated = self.estimated_mbps.unwrap_or(f64::INFINITY);
        self.capacity_mbps.min(estimated)
    }
}

string_enum! {
    /// The condition of a link.
    LinkState {
        /// Healthy.
        Ok = "ok",
        /// It loses packets whatever its load.
        Lossy = "lossy",
        /// Its load exceeds its capacity, so a queue builds up.
        Congested = "congested",
        /// A rate limiter drops packets above some bitrate.
        Policed = "policed",
        /// It drops the large packets of UDP, and passes small ones. So it uses TCP, or is down.
        SmallMtu = "small_mtu",
    }
}

string_enum! {
    /// The transport of a link.
    Transport {
        /// QUIC over UDP.
        Udp = "udp",
        /// TCP with TLS, the fallback if UDP is blocked or performs worse.
        Tcp = "tcp",
    }
}

/// For the hops of a path that are not on `internet`: the network, by sending node.
pub type HopNets = BTreeMap<String, String>;

/// Collects hops, each as its sending node and its network.
pub fn hop_nets<'a>(hops: impl Iterator<Item = (&'a str, &'a str)>) -> HopNets {
    let others = hops.filter(|(_, net)| *net != Net::internet().as_str());
    others
        .map(|(node, net)| (node.into(), net.into()))
        .collect()
}

/// How frames are sent over a link, as chosen by its sender.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Delivery {
    /// `streams` (QUIC streams), `fragments` (datagrams with forward error correction) or `duplicate`.
    pub mode: String,
    /// The reason, with the measurements behind it.
    pub why: String,
}
