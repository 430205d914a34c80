//! Calls on the store: why each was made, and who gets its result.

use std::sync::Arc;

use longspan_proto::ids::{Generation, NodeId, RoomName, Stream};

use super::{
    CallId, Event, MoveStarted, Now, Output, RequestId, State, StoreCall, StoreReply,
    key::{GroupId, Key, Target},
    pool::Pool,
};
use longspan_store::{Compare, Error, LeaseId, Txn, Write};

/// Why a call was made.
#[derive(Debug)]
pub(super) enum Purpose {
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

/// A [change](super::commit::Change) that the store has not answered yet.
#[derive(Debug)]
pub(super) struct PendingChange {
    pub initiator: Initiator,
    pub writes: Vec<Write>,
    pub event: Option<Event>,
}

/// Who made a change and gets its result.
#[derive(Debug)]
pub(super) enum Initiator {
    /// An operator; none: the override has expired.
    Override(Target, Option<RequestId>),
    /// An operator who revokes or removes a node.
    Membership(NodeId, RequestId),
    /// An operator who gives up what is lost; none: a loss of the store is recorded.
    Recovery(Option<RequestId>),
    /// Nodes are recorded as down.
    DownNodes,
    /// An operator; none: a policy that was reset is deleted.
    Policy(RoomName, Option<RequestId>),
    /// A policy class that nothing uses is deleted.
    UnusedClass,
    /// Settings of rooms that are over are marked or deleted.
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
pub(super) enum GroupsChange {
    /// The groups are new, for rooms of this pool.
    Created(Pool, longspan_proto::ids::Tenant),
    /// The members of a group change.
    Members,
    /// Relays' disks had newer resources than the store.
    Restored,
}

impl State {
    pub(super) fn call(&mut self, purpose: Purpose, call: StoreCall) -> CallId {
        self.next_call += 1;
        self.calls.insert(self.next_call, purpose);
        self.outputs.push_back(Output::Call(self.next_call, call));
        self.next_call
    }

    /// A transaction that fails if this controller no longer leads.
    pub(super) fn fenced(&self, mut compares: Vec<Compare>, writes: Vec<Write>) -> Txn {
        let election = Key::Election.to_string();
        compares.push(Compare::Revision(election, self.election));
        Txn { compares, writes }
    }

    pub(super) fn store_replied(
        &mut self,
        now: Now,
        id: CallId,
        result: Result<StoreReply, Error>,
    ) {
        let Some(purpose) = self.calls.remove(&id) else {
            return;
        };
        if let Err(Error::Unavailable(why)) = &result {
            self.store_lost(why.as_str().into());
        }
        match purpose {
            Purpose::CreateLease(node, lease) => self.lease_created(&node, lease, id, result),
            Purpose::RenewLease(node, lease) => self.lease_renewed(&node, lease, id, result),
            Purpose::RevokeStale => {}
            Purpose::SyncNode(node, writes) => self.node_synced(&node, id, &writes, result),
            Purpose::Claim(room, stream) => self.claim_step(now, room, stream, result),
            Purpose::DeleteStream(room, stream, generation) => match result {
                Ok(_) => {
                    self.mirror.remove(&Key::Stream(room, stream));
                }
                // A newer resource has replaced it.
                Err(Error::Conflict) => {}
                Err(_) => self.claims.mark_uncertain(room, stream, generation),
            },
            Purpose::RestoreStream(room, stream, writes) => {
                self.stream_restored(now, room, stream, &writes, result);
            }
            Purpose::Change(change) => self.change_committed(now, *change, result),
        }
    }

    /// Ends all calls that were made before the store was lost. The snapshot that is read now shows
    /// what they did.
    pub(super) fn abandon_calls(&mut self, now: Now) {
        for (_, purpose) in std::mem::take(&mut self.calls) {
            match purpose {
                Purpose::Change(change) => {
                    let lost =
                        Error::Unavailable("the connection was lost during the write".into());
                    self.change_committed(now, *change, Err(lost));
                }
                // The resource may still exist although nobody publishes the stream.
                Purpose::DeleteStream(room, stream, generation) => {
                    self.claims.mark_uncertain(room, stream, generation);
                }
                _ => {}
            }
        }
    }

    pub(super) fn store_lost(&mut self, why: Arc<str>) {
        self.store_lost = why;
        if std::mem::replace(&mut self.store_up, false) {
            self.event(Event::StoreLost);
        }
    }

    /// The message for a request that needs the store, if the store is not available. `what`: such as
    /// "nothing can be changed now".
    pub(super) fn store_refuses(&self, what: &str) -> Option<String> {
        let why = &self.store_lost;
        (!self.store_up).then(|| format!("the store is unavailable, so {what}: {why}"))
    }
}
