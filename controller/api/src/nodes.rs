//! Relays and edges.

use longspan_proto::{
    ids::{Net, NodeId},
    text::hex,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{NodeGroup, Override};

/// A relay or an edge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// What it reported when it connected.
    #[serde(flatten)]
    pub info: NodeInfo,
    /// Whether it has a session with the leader.
    pub up: bool,
    /// The IP address from which its session comes. Null if it is down.
    pub session_ip: Option<String>,
    /// Whether another node reports a link from it as up. If so, it forwards even without a session.
    #[serde(default)]
    pub links_up: bool,
    /// Whether it joined with an ephemeral token.
    #[serde(default)]
    pub ephemeral: bool,
    /// Its state.
    pub state: NodeState,
    /// The cordon or drain in effect: its own, or its region's.
    #[serde(rename = "override")]
    pub set: Option<Override>,
    /// Its load, as last reported.
    pub status: Option<NodeStatus>,
    /// The ID of its room log file, in hex. Null if it stores no logs.
    pub disk: Option<String>,
    /// The placement groups it is a member of.
    pub groups: Vec<NodeGroup>,
    /// The number of placement groups in which it is the leader.
    pub leads: usize,
    /// The number of edges whose primary relay it is.
    pub edges: usize,
    /// The number of rooms it serves.
    pub rooms: usize,
    /// Its clients.
    #[serde(flatten)]
    pub load: ClientCounts,
    /// The version of the last route table sent to it, `era.election.n`.
    pub table_sent: Option<String>,
    /// The version of the last route table it accepted.
    pub table_acked: Option<String>,
    /// The version of the last route table it rejected, and the reason.
    #[schema(value_type = Option<Vec<String>>)]
    pub table_refused: Option<(String, String)>,
    /// A warning if its certificate expires soon or has expired.
    pub certificate: Option<String>,
    /// When it was last seen, Unix ms. Null if it is up, or if the time is unknown.
    pub down_ms: Option<u64>,
    /// The revocation of certificates with its name.
    pub revoked: Option<Revocation>,
}

/// What a node reports about itself when it connects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeInfo {
    /// Its name.
    #[schema(value_type = String)]
    pub id: NodeId,
    /// Relay or edge.
    pub role: Role,
    /// A random ID that changes with each restart, in hex.
    pub boot: String,
    /// Its region.
    pub region: String,
    /// Its data centre within the region.
    pub zone: String,
    /// ISO 3166-1 alpha-2, or empty.
    pub country: String,
    /// Its city, for display.
    pub city: String,
    /// Latitude in degrees.
    pub lat: f64,
    /// Longitude in degrees.
    pub lon: f64,
    /// The addresses of its QUIC listener, in order of preference.
    pub quic: Vec<String>,
    /// The networks it is on.
    #[serde(default)]
    pub nets: Vec<NodeNet>,
    /// An edge's public HTTP URL.
    pub http: String,
    /// An edge's public RTMP URL.
    pub rtmp: String,
    /// The URL of its admin listener.
    pub admin: String,
    /// Its Longspan version.
    pub version: String,
    /// The relays an edge is attached to, the primary first.
    #[schema(value_type = Vec<String>)]
    pub attached: Vec<NodeId>,
    /// Set for an edge that is confined to a tenant. Its `http`, `rtmp` and `admin` are empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_edge: Option<TenantEdge>,
}

/// An edge on a tenant's premises.
// Also part of the stored record `nodes/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantEdge {
    /// The only tenant that it serves.
    pub tenant: String,
    /// The CIDR blocks whose users are sent to it.
    pub serves: Vec<String>,
    /// The URL at which those users reach it.
    pub http: String,
}

/// A node on one network.
// Also part of the stored record `nodes/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeNet {
    /// The network's name.
    #[schema(value_type = String)]
    pub net: Net,
    /// Its addresses as `host:port` or `ip:port`, in order of preference. Empty if it only dials.
    pub addresses: Vec<String>,
    /// Whether it supports the TCP transport, on the same ports.
    pub tcp: bool,
}

string_enum! {
    /// The role of a machine.
    Role {
        /// Forwards tracks between nodes.
        Relay = "relay",
        /// Serves users.
        Edge = "edge",
        /// Runs the control plane.
        Controller = "controller",
    }
}

string_enum! {
    /// The state of a node.
    NodeState {
        /// In service.
        Up = "up",
        /// Has no session with the leader.
        Down = "down",
        /// Takes no new traffic.
        Cordoned = "cordoned",
        /// Its traffic is moving to other nodes.
        Draining = "draining",
        /// Has no traffic left and can be stopped.
        Drained = "drained",
        /// Its certificates are rejected.
        Revoked = "revoked",
    }
}

/// A node's load.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// Subscriptions it serves.
    pub subscriptions: u32,
    /// Tracks it holds.
    pub tracks: u32,
    /// Relays connected to it.
    pub relays: u32,
    /// Edges connected to it.
    pub edges: u32,
    /// The validity of its certificate, if reported.
    pub certificate: Option<CertificateTimes>,
    /// Conditions that need attention, as in its `/readyz`.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The load from its users. Null for a relay.
    pub load: Option<EdgeLoad>,
    /// The process's share of the cores that it may use, in percent.
    pub cpu_percent: Option<u32>,
    /// How its streams arrived in the last minute. Null for a relay.
    pub delivery: Option<Playtimes>,
    /// What players have reported to it in the last 24 hours, by transport.
    #[serde(default)]
    pub views: Vec<Views>,
    /// The use of its shared limits, which `GET /limits` shows.
    #[serde(skip)]
    pub limits: Vec<crate::LimitUsage>,
    /// The IDs in an edge's own key file, which `GET /version` names.
    #[serde(skip)]
    pub own_keys: Vec<String>,
    /// Of the last 10 s, for `GET /problems`.
    #[serde(skip)]
    pub impaired: Vec<ImpairedStream>,
}

/// What a node's warning about a store that has lost changes begins with.
pub const KEPT_BY_NODE: &str = "keeps what the store has lost: ";

/// A stream that has reached an edge late, in part, or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImpairedStream {
    /// Its room, as `tenant/room`.
    pub room: String,
    /// The nodes that it crosses, the publisher's edge first.
    pub path: Vec<NodeId>,
    /// Its viewers at that edge.
    pub viewers: u32,
    /// The playing time that was late or lost in the backbone. The stream may also just have stalled.
    pub late_ms: u32,
}

/// The playing time of the streams that are watched at an edge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Playtimes {
    /// The audio that was due.
    pub audio_ms: u64,
    /// The part that arrived within its room's deadline.
    pub audio_on_time_ms: u64,
    /// The video that was due.
    pub video_ms: u64,
    /// The part that arrived within its room's deadline.
    pub video_on_time_ms: u64,
}

/// The views that began with one transport. A view is one player's playback of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Views {
    /// `webrtc`, `mp4` or `hls`.
    pub transport: String,
    /// Their number.
    pub views: u64,
    /// Those that played within 1 s.
    pub fast_starts: u64,
    /// Those that have stalled at least once, including views that began earlier or at another edge.
    pub stalled: u64,
}

/// The load from an edge's users, by which new users are steered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EdgeLoad {
    /// Viewers, publishers and members of rooms' messages.
    pub sessions: u32,
    /// Viewers, except those of HLS.
    pub viewers: u32,
    /// Its `limits.viewers`.
    pub max_viewers: u32,
    /// The bitrate to and from users, in bit/s.
    pub bps: u64,
    /// The process's share of all cores, in percent.
    pub cpu_percent: u32,
    /// The highest use of CPU, bitrate, members and publishers, in percent of its limit.
    pub busy_percent: u32,
    /// Why its public URL does not answer. Users are steered to it only while this is null.
    pub url_error: Option<String>,
    /// It sends many users to other regions, so it knows all edges even in a large backbone.
    #[serde(default)]
    pub steers_afar: bool,
    /// The participants that it is planned to serve.
    pub capacity: Option<u32>,
}

/// The validity of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateTimes {
    /// When it expires, Unix seconds.
    pub ends_s: u64,
    /// When its renewal is overdue, Unix seconds.
    pub late_s: u64,
}

/// The clients of an edge, as last reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientCounts {
    /// Members connected for room messages.
    pub members: u64,
    /// Viewers, except those of HLS, which only show as subscriptions.
    pub viewers: u64,
    /// Streams published at the edge.
    pub publishers: usize,
}

/// Certificates with a node's name are rejected.
// Also a stored record, `revoked/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Revocation {
    /// The operator's reason.
    pub reason: String,
    /// The operator.
    pub owner: String,
    /// When it was revoked, Unix ms.
    pub since_ms: u64,
    /// SHA-256 of the public key of a machine that rejoined with this name, in hex. Only that key is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_key: Option<String>,
}

impl Revocation {
    /// Whether a certificate is accepted, given the SHA-256 of its public key.
    pub fn accepts(&self, key: Option<[u8; 32]>) -> bool {
        key.is_some_and(|key| self.accepted_key.as_deref() == Some(&hex(&key)))
    }
}

/// Revokes, unrevokes or removes a node.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MembershipRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: String,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Remove a node even if running classes depend on it, or it has the only copy of recordings or slides.
    #[serde(default)]
    pub force: bool,
    /// Change nothing, and only report the `impact`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}
