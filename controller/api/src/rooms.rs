//! Rooms, their moves between placement groups, and traces of their streams.

use longspan_proto::ids::{NodeId, Stream, Track};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Group, RoomSettings, UnreachedEdge};

/// A room.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Room {
    /// Its name.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// When it was created, Unix ms.
    pub created_ms: u64,
    /// The placement group that stores its message log.
    pub group: Option<String>,
    /// The ID of the move that brought it to that group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved: Option<String>,
    /// The move in progress.
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moving: Option<RoomMove>,
    /// The result of the last move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_move: Option<MoveResult>,
    /// Its placement group. Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Group>,
    /// Its published streams.
    pub streams: Vec<RoomStream>,
    /// The edges that serve it.
    pub edges: Vec<RoomEdge>,
    /// How it was created or ended.
    #[serde(flatten)]
    pub settings: RoomSettings,
    /// The edges that have not confirmed its settings. Only in the response to its creation, and from an edge without a controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<UnreachedEdge>,
}

impl Room {
    /// Its viewers at all edges.
    pub fn viewers(&self) -> u64 {
        self.edges.iter().map(|edge| u64::from(edge.viewers)).sum()
    }

    /// Its members at all edges.
    pub fn members(&self) -> u64 {
        self.edges.iter().map(|edge| u64::from(edge.members)).sum()
    }
}

/// A published stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomStream {
    /// Its name.
    #[schema(value_type = String)]
    pub stream: Stream,
    /// The edge of its publisher.
    #[schema(value_type = String)]
    pub origin: NodeId,
    /// Its generation, `era.counter`, which increases with each publisher.
    pub generation: String,
    /// The HLS media sequence number of its first group of frames.
    pub hls_base: u64,
    /// The publisher's identity. Empty for an anonymous one.
    #[serde(default)]
    pub identity: String,
    /// When publishing started, Unix ms.
    pub claimed_ms: u64,
}

/// An edge that serves a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomEdge {
    /// Its name.
    #[schema(value_type = String)]
    pub edge: NodeId,
    /// Since when it serves the room, Unix ms.
    pub since_ms: u64,
    /// Viewers, as last reported.
    pub viewers: u32,
    /// Members, as last reported.
    pub members: u32,
    /// The path of each stream to it. Empty in lists.
    #[serde(rename = "ways")]
    pub paths: Vec<StreamPath>,
}

/// The path of one stream to one edge, according to the route tables.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamPath {
    /// The stream.
    #[schema(value_type = String)]
    pub stream: Stream,
    /// The nodes from the origin to the edge. Empty if there is no path.
    #[schema(value_type = Vec<String>)]
    pub path: Vec<NodeId>,
}

/// Moves a room's message log. Without `region` and `group`, the target is the group with the fewest rooms.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: String,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Move it to a placement group in this region.
    pub region: Option<String>,
    /// Move it to this placement group.
    pub group: Option<String>,
}

/// A move that has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MoveStarted {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// The source group.
    pub from: String,
    /// The target group.
    pub to: String,
    /// The move's ID, `era.counter`.
    #[serde(rename = "word")]
    pub transfer_id: String,
}

/// A move in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomMove {
    /// The move's ID.
    #[serde(rename = "word")]
    pub transfer_id: String,
    /// The target group.
    pub to: String,
    /// The operator's reason.
    pub reason: String,
    /// The operator.
    pub owner: String,
    /// When it was requested, Unix ms.
    pub since_ms: u64,
    /// Its progress, as last reported.
    pub stage: MoveStage,
}

string_enum! {
    /// The progress of a move.
    MoveStage {
        /// The source group is contacting the target group.
        Waiting = "waiting",
        /// The log is being transferred; new messages are held back.
        Closed = "closed",
    }
}

#[allow(clippy::derivable_impls, reason = "the macro derives no default")]
impl Default for MoveStage {
    fn default() -> MoveStage {
        MoveStage::Waiting
    }
}

/// A finished move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MoveResult {
    /// The move's ID.
    #[serde(rename = "word")]
    pub transfer_id: String,
    /// The source group.
    pub from: String,
    /// The target group.
    pub to: String,
    /// When it finished, Unix ms.
    pub ended_ms: u64,
    /// Why it failed. Omitted if it succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// The paths of a room's tracks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomTrace {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// Its streams, and `@room` (its messages) if its placement group has a leader.
    pub streams: Vec<StreamTrace>,
}

/// The paths of one stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamTrace {
    /// The stream.
    #[schema(value_type = String)]
    pub stream: Stream,
    /// The edge or relay that publishes it.
    #[schema(value_type = String)]
    pub origin: NodeId,
    /// Its generation, `era.counter`.
    pub generation: String,
    /// One entry for each edge that serves the room.
    pub edges: Vec<EdgeTrace>,
}

/// The paths of one stream to one edge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EdgeTrace {
    /// The edge.
    #[schema(value_type = String)]
    pub edge: NodeId,
    /// The path in the route tables, from the origin to the edge. Empty if there is none.
    #[schema(value_type = Vec<String>)]
    pub table: Vec<NodeId>,
    /// The network on which each node of `table` sends, unless it is `internet`.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub table_nets: crate::HopNets,
    /// The paths that the edge reports.
    pub actual: Vec<TracedPath>,
    /// How they compare.
    pub verdict: Verdict,
}

/// A path that some tracks take.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TracedPath {
    /// The nodes from the origin to the edge. Empty until the path is confirmed.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// The tracks.
    #[schema(value_type = Vec<String>)]
    pub tracks: Vec<Track>,
    /// Their receivers at the edge.
    pub receivers: u32,
}

string_enum! {
    /// How the reported paths compare with the route tables.
    Verdict {
        /// All tracks take the path in the route tables.
        MatchesTable = "as_told",
        /// A track takes another path: a neighbour already had it, or nodes rerouted it before the tables changed.
        Differs = "otherwise",
        /// The edge subscribes to none of the tracks, as it has no viewers.
        NotPulled = "not_pulled",
        /// The edge is down or did not respond.
        Silent = "silent",
    }
}
