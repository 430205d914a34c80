//! Route tables, and why a path is used. Paths here run from the receiver to the source, against the frames.

use std::collections::BTreeMap;

use longspan_proto::ids::{Net, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Delivery, HopNets, Link, Node, hop_nets};

/// A node's route table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RouteTable {
    /// The node.
    pub node: String,
    /// The version of the newest route tables, `era.election.n`.
    pub version: String,
    /// The paths to each relay, the primary first.
    pub routes: BTreeMap<String, Vec<TablePath>>,
}

/// A path in a route table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TablePath {
    /// The nodes after the table's own, the destination last.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// The network of each hop.
    pub nets: Vec<String>,
    /// The path's cost.
    pub cost_ms: f64,
}

/// Nodes, links and primary paths.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Topology {
    /// The version of the newest route tables, `era.election.n`.
    pub version: String,
    /// All nodes with a session or a lease.
    pub nodes: Vec<Node>,
    /// All links.
    pub links: Vec<Link>,
    /// The nodes of the primary path, by first node and destination.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, Vec<String>>>)]
    pub routes: BTreeMap<NodeId, BTreeMap<NodeId, Vec<NodeId>>>,
}

/// Why a room's streams take their paths to a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomExplanation {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// The receiving node.
    pub from: String,
    /// Its published streams.
    pub streams: Vec<StreamExplanation>,
}

/// Why one stream takes its path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamExplanation {
    /// The stream.
    pub stream: String,
    /// The explanation.
    pub why: Explained,
}

/// The candidate paths between two nodes, and their recent changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explained {
    /// The receiving node.
    #[schema(value_type = String)]
    pub from: NodeId,
    /// The node where the stream enters the backbone.
    #[schema(value_type = String)]
    pub origin: NodeId,
    /// The routing policy as text.
    pub class: String,
    /// The latency budget, within which the cheapest path that delivers on time is chosen. It has no effect without prices.
    pub budget_ms: u64,
    /// The relays the origin is attached to.
    #[schema(value_type = Vec<String>)]
    pub attached: Vec<NodeId>,
    /// The paths in the receiver's route table, the best first.
    pub candidates: Vec<Candidate>,
    /// The predicted quality and cost of paths, for video and then for audio. The first of each is in use.
    #[serde(default)]
    pub forecasts: Vec<PathForecast>,
    /// Faster paths that a constraint rules out.
    pub ruled_out: Vec<RuledOut>,
    /// Pins between the same nodes that are ignored, each with the reason.
    pub passed_over_pins: Vec<String>,
    /// Recent path changes between the same nodes, the newest first.
    pub moves: Vec<Switch>,
    /// The minimum time between path changes. A change also needs a gain of 3 %, 3 ms or half the jitter,
    /// whichever is largest.
    pub hold_ms: u64,
}

/// One path to the origin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Candidate {
    /// The nodes after the receiver, the origin last.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// Its place in the route table.
    pub rank: Rank,
    /// Expected latency: the sum of delay, jitter, repair, forwarding, overrides and standby penalty.
    pub cost_ms: f64,
    /// Half the round-trip time for a primary path. For a backup, that plus the difference in one-way delay.
    pub delay_ms: f64,
    /// The jitter of its links, added in quadrature.
    pub jitter_ms: f64,
    /// The effect of cost overrides on its links.
    pub operator_ms: f64,
    /// The penalty that keeps tracks off an edge's standby relay.
    pub standby_ms: f64,
    /// Its links, except the one between the last relay and the origin edge.
    #[serde(rename = "legs")]
    pub links: Vec<LinkCost>,
    /// Why it is not used. Null for the path in use.
    pub not_taken: Option<String>,
}

impl Candidate {
    /// The networks of its hops.
    pub fn nets(&self) -> HopNets {
        hop_nets(self.links.iter().map(|link| (&*link.node, &*link.net)))
    }
}

string_enum! {
    /// The place of a path in a route table.
    Rank {
        /// The path in use.
        Primary = "primary",
        /// Used if the primary path fails.
        Backup = "backup",
        /// The receiver is the origin, or the origin's relay.
        Local = "local",
    }
}

string_enum! {
    /// The kinds of tracks that have paths of their own when links have prices.
    Media {
        /// Video.
        Video = "video",
        /// Audio and messages.
        Audio = "audio",
    }
}

/// What a path would do to one kind of tracks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PathForecast {
    /// The tracks.
    pub media: Media,
    /// The nodes after the receiver, the origin's relay last.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// The network of each hop that is not on `internet`, by its sending node.
    #[schema(value_type = BTreeMap<String, String>)]
    pub nets: HopNets,
    /// Expected latency.
    pub cost_ms: f64,
    /// The share of frames that packet loss does not delay beyond the deadline, with FEC, 0 to 1.
    pub on_time: f64,
    /// The share that the room's mode requires.
    pub required_on_time: f64,
    /// The age up to which a frame is on time.
    pub deadline_ms: u64,
    /// FEC and retransmissions on its worst link, relative to the frames' bytes.
    pub fec_overhead: f64,
    /// The bitrate that the cost is given for, in Mbit/s.
    pub mbps: f64,
    /// The cost of an hour with FEC, in the operator's currency. What fits into a committed rate costs nothing.
    pub cost_per_hour: f64,
    /// Why it is not used. Null for the path in use.
    pub not_taken: Option<String>,
}

/// One link of a path with its cost terms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkCost {
    /// The sending node, which is the next one towards the origin.
    #[schema(value_type = String)]
    pub node: NodeId,
    /// The network.
    #[schema(value_type = String)]
    pub net: Net,
    /// Half the round-trip time.
    pub delay_ms: f64,
    /// One-way delay plus clock offset. Paths are compared by it, as the offsets of all paths between two nodes
    /// have the same sum.
    pub raw_delay_ms: f64,
    /// 95th percentile of the jitter.
    pub jitter_ms: f64,
    /// Average delay for repairing packet loss.
    pub repair_ms: f64,
    /// Forwarding delay.
    pub hop_ms: f64,
    /// The effect of a cost override.
    pub operator_ms: f64,
    /// Price per GB in the operator's currency.
    pub price: f64,
    /// How frames are sent over it.
    pub delivery: Option<Delivery>,
}

/// A faster path that a constraint rules out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RuledOut {
    /// The nodes after the receiver, the origin's relay last.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// The network of each hop that is not on `internet`, by its sending node.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub nets: HopNets,
    /// Expected latency.
    pub cost_ms: f64,
    /// The constraints, each with its node or link.
    pub because: Vec<String>,
}

/// A change of a primary path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Switch {
    /// When it changed, Unix ms.
    pub at_ms: u64,
    /// The routing policy's class; 0 is the default.
    pub class: u8,
    /// It is the path of audio and messages, which have their own while links have prices.
    #[serde(default)]
    pub is_audio: bool,
    /// The receiving node.
    #[schema(value_type = String)]
    pub from: NodeId,
    /// The relay that frames come from.
    #[schema(value_type = String)]
    pub to: NodeId,
    /// The nodes of the old path after `from`.
    #[schema(value_type = Vec<String>)]
    pub before: Vec<NodeId>,
    /// The nodes of the new path after `from`. Empty if no path is left.
    #[schema(value_type = Vec<String>)]
    pub after: Vec<NodeId>,
    /// The network of each hop of the old path that is not on `internet`, by its sending node.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub before_nets: HopNets,
    /// The same for the new path.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub after_nets: HopNets,
    /// Why it changed.
    pub reason: String,
    /// Only in events: the number of classes with a stream on that path.
    #[serde(default)]
    pub classes: usize,
    /// The first 20 of their rooms, as `tenant/room`.
    #[serde(default)]
    pub rooms: Vec<String>,
}
