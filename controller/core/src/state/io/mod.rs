//! Inputs and outputs of the [`State`](super::State).
//!
//! * here: [`Input`], [`Output`], calls on the store, claims of streams.
//! * [`node`]: what nodes report. [`operator`]: what operators request.

mod node;
mod operator;

use std::{sync::Arc, time::Duration};

pub use longspan_api::{
    CertificateTimes, Event, MoveStage, MoveStarted, NodeStatus, PolicyState, RetentionLimits,
    RoomPolicy, RoomTrace,
};
use longspan_proto::{
    control::{Proposal, SnapshotEntry, ToNode},
    directory,
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
};
pub use longspan_routing::Now;

pub use self::{node::*, operator::*};
use longspan_store::{self as store, Batch, Entry, LeaseId, Revision, Snapshot, Txn};

/// A node's session connection, numbered by the driver; never reused.
pub type Conn = u64;
/// A request that waits for its answer, numbered by the driver; never reused.
pub type RequestId = u64;
/// A call on the store, numbered by the state.
pub type CallId = u64;

/// What happened outside the state.
#[derive(Debug)]
pub enum Input {
    /// This controller was elected, or reaches the store again after losing it.
    Leading {
        /// The revision of the election resource.
        election: Revision,
        /// The store's era.
        era: u16,
        /// The number of the newest audit record.
        last_audit: u64,
        /// All resources below [`READ_TO_LEAD`](super::key::READ_TO_LEAD).
        snapshot: Snapshot,
    },
    /// The election's lease was renewed at this time and lasts its TTL from then on.
    ElectionRenewed(Time),
    /// Only the time has advanced. Views depend on it.
    Time,
    /// The store accepts no writes; the reason.
    StoreLost(Arc<str>),
    /// The store's era was raised.
    EraRaised(u16),
    /// The watch reports changes below [`ROOT`](longspan_store::ROOT).
    StoreChanged(Batch),
    /// The store answered a call.
    StoreReplied(CallId, Result<StoreReply, store::Error>),
    /// The computation of [`Output::Compute`] has run.
    Computed(Box<super::Computation>),
    /// The keys of users' tokens.
    UserKeys(super::Keys),
    /// All entries of relays' snapshots that have this prefix, which is one of the platform's.
    SnapshotEntries(&'static str, Vec<SnapshotEntry>),
    /// A node opened its session.
    Joined {
        /// The session's connection.
        conn: Conn,
        /// A random lease id above 0, used if the node gets a new session.
        fresh: LeaseId,
        /// The node's first message.
        join: Box<Join>,
    },
    /// A session's connection ended.
    Disconnected(Conn),
    /// A node sent a message after joining.
    Received(Conn, NodeMessage),
    /// A publisher requests a stream.
    Claim(RequestId, Claim),
    /// A publisher gives up a stream.
    Release {
        /// The session of its edge.
        session: LeaseId,
        /// The room.
        room: RoomName,
        /// The stream.
        stream: Stream,
        /// The generation it was granted.
        generation: Generation,
    },
    /// An operator revokes or removes a node, or takes that back.
    Membership(RequestId, MembershipRequest),
    /// An operator gives up what a failure has lost.
    Recover(RequestId, RecoveryRequest),
    /// An operator requests the paths of a room's tracks.
    Trace(RequestId, RoomName),
    /// An operator moves a room's log to another placement group.
    MoveRoom(RequestId, MoveRequest),
}

/// What the driver has to do.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most outputs are pushes")]
pub enum Output {
    /// Make this call on the store and return its result as [`Input::StoreReplied`].
    Call(CallId, StoreCall),
    /// Raise the store's era at least to this while leading; the result returns as
    /// [`Input::EraRaised`].
    RaiseEra(u16),
    /// Run this computation on another thread, and return it as [`Input::Computed`].
    Compute(Box<super::Computation>),
    /// Send a message to a node.
    Push(Conn, ToNode),
    /// Send the directory to a node. It replaces any earlier one that was not sent yet.
    Directory(Conn, Arc<directory::Snapshot>),
    /// End a session.
    Close(Conn, CloseReason),
    /// Answer a claim.
    AnswerClaim(RequestId, Result<Granted, ClaimError>),
    /// Answer a request about a node's membership, or for a recovery; `false`: it was so already.
    AnswerChange(RequestId, Result<bool, RequestError>),
    /// Answer a request to move a room.
    AnswerMove(RequestId, Result<MoveStarted, RequestError>),
    /// Answer a trace; none: the room does not exist.
    AnswerTrace(RequestId, Option<Box<RoomTrace>>),
    /// Log and publish an event.
    Event(Event),
}

/// A call on the store.
#[derive(Debug, Clone, PartialEq)]
pub enum StoreCall {
    /// The entry of exactly this key.
    Read(String),
    /// See [`store::Store::commit`].
    Commit(Txn),
    /// A commit that also writes the audit record of an event, with its actor; none: this controller.
    Audited(Txn, Option<String>, Box<Event>),
    /// See [`store::Store::grant`].
    Grant(LeaseId, Duration),
    /// See [`store::Store::keep_alive`].
    KeepAlive(LeaseId),
    /// See [`store::Store::revoke`].
    Revoke(LeaseId),
}

/// The result of a call that succeeded.
#[derive(Debug, Clone, PartialEq)]
pub enum StoreReply {
    /// To a read: the entry, if it exists.
    Entry(Option<Entry>),
    /// To a commit: its revision.
    Committed(Revision),
    /// To a call about a lease.
    Lease,
}

/// A publisher's request for a stream.
#[derive(Debug, Clone, PartialEq)]
pub struct Claim {
    /// The session (lease) of the edge.
    pub session: LeaseId,
    /// The session's connection when the claim was made, if the edge named it.
    pub conn: Option<Conn>,
    /// The edge.
    pub edge: NodeId,
    /// The room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// The publisher's identity.
    pub identity: String,
    /// The generation that the edge proposes. The default is the lowest.
    pub proposal: Proposal,
}

/// A stream was granted to a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Granted {
    /// The fencing number.
    pub generation: Generation,
    /// The HLS media sequence number of group 0.
    pub hls_base: u64,
}

/// Why a publisher did not get a stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// Another publisher holds it.
    #[error("stream {stream} in room {room} {}, at {origin}", if *.is_later { "was replaced by a later publisher" } else { "already has a publisher" })]
    Held {
        /// The room.
        room: RoomName,
        /// The stream.
        stream: Stream,
        /// The edge of its publisher.
        origin: NodeId,
        /// The refused publisher is live, and the other one began later.
        is_later: bool,
    },
    /// The name is reserved.
    #[error("stream name {0}: names that start with @ are reserved")]
    Reserved(Stream),
    /// The room's residency excludes the edge.
    #[error("{edge} is outside the residency of room {room}")]
    Residency {
        /// The room.
        room: RoomName,
        /// The edge named in the claim.
        edge: NodeId,
    },
    /// The edge has no such session.
    #[error("unknown session {session:x} of {edge}; join first")]
    NoSession {
        /// The session named in the claim.
        session: LeaseId,
        /// The edge named in the claim.
        edge: NodeId,
    },
    /// A limit is reached.
    #[error("{what}: the limit of {limit} is reached")]
    Limit {
        /// What is limited.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// It cannot be decided now.
    #[error("{0}")]
    Unavailable(String),
}

/// Why the controller closes a session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The same node joined again.
    #[error("{0} rejoined on another connection")]
    Replaced(NodeId),
    /// Another process answers under the node's name.
    #[error(
        "another node is already named {node}: it runs at {at}, this one at {from}; rename one of them (node.id, \
         with a matching certificate)"
    )]
    NameInUse {
        /// The name.
        node: NodeId,
        /// Where the other one is.
        at: String,
        /// Where this one is.
        from: String,
    },
    /// The node knows more than this controller, whose election may have ended.
    #[error("the node has seen a later leader, and this controller cannot confirm its election")]
    Outdated,
    /// The node's release is older than the backbone's version.
    #[error(transparent)]
    TooOld(#[from] longspan_proto::version::Error),
    /// The node's certificate is revoked.
    #[error("{node} is revoked: {reason}")]
    Revoked {
        /// The node.
        node: NodeId,
        /// The operator's reason.
        reason: String,
    },
}
