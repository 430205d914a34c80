//! What nodes report.

use std::time::Duration;

use longspan_api::{MoveStage, NodeStatus, RetentionLimits};
use longspan_proto::ids::{Generation, NodeId, RoomName, Stream, Track};
use longspan_routing::Report;
use longspan_topology::routes::{Routes, Version};

use super::super::{
    key::GroupId,
    resource::{self, TransferId},
};
use longspan_store::LeaseId;

/// Streams that one node may publish.
pub const MAX_STREAMS: usize = 4_096;

/// A node's first message. It restores what the controller or its store may have lost.
#[derive(Debug, Clone, PartialEq)]
pub struct Join {
    /// The node's own resource.
    pub node: resource::Node,
    /// The session it had, or 0.
    pub session: LeaseId,
    /// The TTL of that session's lease, as it was told; zero: the default.
    pub ttl: Duration,
    /// The highest generation it has seen.
    pub highest: Generation,
    /// The highest revision of a room that it was sent.
    pub revision: u64,
    /// The version of the newest route table it accepted.
    pub table: Option<Version>,
    /// The routes it uses now.
    pub held: Option<Routes>,
    /// The streams it was granted and has not released.
    pub streams: Vec<HeldStream>,
    /// It carries tracks now.
    pub carries: bool,
    /// The digest of the snapshot that it holds; 0: none.
    pub snapshot: u64,
    /// What it was last told of the store.
    pub store: Option<longspan_proto::control::StoreState>,
    /// The revision of each sealed part that it holds.
    pub sealed: Vec<u64>,
    /// The id of its room log file; 0: it keeps no logs.
    pub disk: u64,
    /// The placement groups it is a member of, as stored on its disk.
    pub groups: Vec<HeldGroup>,
    /// Who sent it.
    pub caller: Caller,
}

/// The other end of a node's connection, as the connection shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// SHA-256 of its certificate's public key; none without TLS.
    pub key: Option<[u8; 32]>,
    /// Its IP address.
    pub address: String,
}

/// A placement group as stored on a relay's disk; the fields are those of [`resource::Group`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldGroup {
    /// The group.
    pub id: GroupId,
    /// See [`resource::Group::era`].
    pub era: u16,
    /// See [`resource::Group::revision`].
    pub revision: u64,
    /// See [`resource::Group::members`].
    pub members: Vec<resource::Member>,
    /// See [`resource::Group::born`].
    pub born: Vec<u64>,
    /// See [`resource::Group::leaving`].
    pub leaving: Vec<resource::Member>,
}

/// A stream that a node was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldStream {
    /// The room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// The fencing number.
    pub generation: Generation,
    /// The HLS media sequence number of group 0.
    pub hls_base: u64,
    /// The publisher's identity.
    pub identity: String,
}

/// What a node has of a room from an earlier session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldRoom {
    /// The digest of the room's state.
    pub digest: u64,
    /// When the first of its tickets expires, in Unix seconds.
    pub tickets_expire: u64,
}

/// A node's message after joining.
#[derive(Debug, Clone, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "each is handled at once, and none is kept"
)]
pub enum NodeMessage {
    /// Keeps its lease alive.
    Heartbeat,
    /// Measurements of all links that end at it.
    Links(Vec<Report>),
    /// It accepted a route table.
    Ack(Version),
    /// It refused a route table.
    Nack {
        /// The table's version.
        version: Version,
        /// The reason.
        reason: String,
        /// It does not hold the table that this one is a difference to.
        send_whole: bool,
    },
    /// The relays an edge is attached to, best first.
    Attached(Vec<NodeId>),
    /// It serves a room.
    Watch {
        /// The room.
        room: RoomName,
        /// Viewers at the edge.
        viewers: u32,
        /// Members at the edge.
        members: u32,
        /// What it has of the room from an earlier session.
        held: Option<HeldRoom>,
    },
    /// It no longer serves the room.
    Unwatch(RoomName),
    /// An edge stops, and has nothing that only it knows.
    HandedOver,
    /// Its load; the state of each placement group it is a member of; of each room move out of one of
    /// them; and of each room policy in the groups it leads.
    Status(
        NodeStatus,
        Vec<GroupStatus>,
        Vec<MoveReport>,
        Vec<PolicyReport>,
    ),
    /// The answer to a [`Trace`](longspan_proto::control::Trace).
    Traced(u64, Vec<TracedTrack>),
    /// The parts that a relay returns after the store has lost changes.
    Sealed(Vec<longspan_proto::control::SealedPart>),
    /// The answer to a [`Query`](longspan_proto::control::Query), which the driver has sent.
    Answer(Box<longspan_proto::control::Answer>),
}

/// A placement group as one of its members sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub id: GroupId,
    /// The reporting member.
    pub number: u64,
    /// The member that leads; 0: unknown.
    pub leader: u64,
    /// The leader's generation (term).
    pub generation: Generation,
    /// Members that vote.
    pub voters: Vec<u64>,
    /// Members that receive the log and do not vote yet.
    pub learners: Vec<u64>,
    /// The index up to which this member has applied the log.
    pub applied: u64,
    /// Rooms whose logs it has.
    pub rooms: u32,
    /// Why this member has stopped; empty: it runs.
    pub halted: String,
    /// The most that the group retains of a room; none: not reported.
    pub most: Option<RetentionLimits>,
}

/// What the leader of a room's placement group reports of the room's policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyReport {
    /// The room.
    pub room: RoomName,
    /// The group.
    pub group: GroupId,
    /// What is in effect; none: the room has no messages yet.
    pub keeps: Option<RetentionLimits>,
}

/// What a member of a room's present or former placement group reports of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveReport {
    /// The room.
    pub room: RoomName,
    /// The move.
    pub transfer_id: TransferId,
    /// The reporting member's group.
    pub from: GroupId,
    /// How far the move is.
    pub progress: MoveProgress,
}

/// How far a move is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveProgress {
    /// It has not ended.
    InProgress(MoveStage),
    /// The target group has the room.
    Moved,
    /// The room stays; the reason, empty where this member does not know it.
    Aborted(String),
    /// The room was not in this group: an earlier move took it elsewhere.
    MovedEarlier {
        /// The group that it was moved to.
        group: GroupId,
        /// The earlier move.
        transfer_id: TransferId,
    },
}

/// The path of a track to the node that reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracedTrack {
    /// The stream.
    pub stream: Stream,
    /// The track.
    pub track: Track,
    /// The stream's generation.
    pub generation: Generation,
    /// The nodes it crosses, the origin first; empty while no path is confirmed.
    pub chain: Vec<NodeId>,
    /// Receivers at the reporting node.
    pub receivers: u32,
}
