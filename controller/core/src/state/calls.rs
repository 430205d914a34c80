//! Calls on the store: why each was made, and who gets its result.

use longspan_proto::ids::{Generation, NodeId, RoomName, Stream};
use longspan_store::{LeaseId, Write};

use super::{
    Event, MoveStarted, RequestId,
    groups::pool::Pool,
    key::{GroupId, Target},
};

/// Why a call was made.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// Creates a node's lease.
    CreateLease(NodeId, LeaseId),
    /// Renews a node's lease.
    RenewLease(NodeId, LeaseId),
    /// Ends the lease of a node's earlier run.
    RevokeStale,
    /// Writes the resources that end with a node's lease.
    SyncNode(NodeId, Vec<Write>),
    /// A step of a claim.
    Claim(RoomName, Stream),
    /// Deletes the resource of a stream that is no longer published.
    DeleteStream(RoomName, Stream, Generation),
    /// Reads the last generation of a published stream, and then writes its resource again.
    RestoreStream(RoomName, Stream, Vec<Write>),
    /// Changes resources that no lease holds.
    Change(Box<PendingChange>),
}

/// A [change](super::store::commit::Change) that the store has not answered yet.
#[derive(Debug)]
pub(crate) struct PendingChange {
    pub initiator: Initiator,
    pub writes: Vec<Write>,
    pub event: Option<Event>,
}

/// Who made a change and gets its result.
#[derive(Debug)]
pub(crate) enum Initiator {
    /// An override has expired.
    Override(Target),
    /// An operator who revokes or removes a node.
    Membership(NodeId, RequestId),
    /// An operator who gives up what is lost; none: a loss of the store is recorded.
    Recovery(Option<RequestId>),
    /// Nodes are recorded as down.
    DownNodes,
    /// Members that the store has lost are stored again.
    LostMembers,
    /// A policy class that nothing uses is deleted.
    UnusedClass,
    /// Settings of rooms that are over are marked or deleted, or a policy that was reset is deleted.
    Expiry,
    /// An operator who starts a move; none: a move has ended, or a residency starts one.
    Move(RoomName, Option<(RequestId, MoveStarted)>),
    /// A room is placed in a group, for the `attempt`th time.
    Placement { room: RoomName, attempt: u32 },
    /// An idle room is deleted.
    IdleRoom(RoomName),
    /// Placement groups change.
    Groups(Vec<GroupId>, GroupsChange),
}

/// Why resources of placement groups are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GroupsChange {
    /// The groups are new, for rooms of this pool.
    Created(Pool, longspan_proto::ids::Tenant),
    /// The members of a group change.
    Members,
    /// Relays' disks had newer resources than the store.
    Restored,
}
