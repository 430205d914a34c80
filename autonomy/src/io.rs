//! The inputs and outputs of [`Autonomy`](super::Autonomy).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    control::{self, Proposal, RegisteredRoom, RoomAction, to_registry},
    ids::{Generation, NodeId, RoomName, Stream, Tenant},
    time::Time,
};

use crate::{
    directory::Directory,
    rooms::{Claim, ClaimError},
};

/// Both clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// The monotonic clock.
    pub time: Time,
    /// The wall clock.
    pub unix_ms: u64,
}

/// What a node finds on its disk after a restart.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Saved {
    /// The whole snapshot, and its present age.
    pub snapshot: Option<(control::Snapshot, Duration)>,
    /// The actions that it holds.
    pub actions: Vec<RoomAction>,
}

/// Who wants to publish what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    /// The room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// Empty: anonymous.
    pub identity: String,
}

/// The edges that a room action concerns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience {
    /// Those that are asked to confirm it, including this one.
    pub asked: BTreeSet<NodeId>,
    /// Those that learn of it only from a controller.
    pub out_of_contact: BTreeSet<NodeId>,
    /// So do edges that this one does not know.
    pub has_unknown: bool,
}

/// What has happened. The driver numbers calls and claims, in rising order.
#[derive(Debug)]
pub enum Input {
    /// A session with a controller has begun, or ended.
    Session(bool),
    /// The leader has answered a ping after this time.
    RoundTrip(Duration),
    /// What the leader says of its store.
    Store(control::StoreState),
    /// From the leader.
    Snapshot(control::Snapshot),
    /// The directory, and the relays that an edge is attached to, the best first. One whose link is down comes last.
    Nodes(Arc<Directory>, Vec<NodeId>),
    /// Whether the actions of [`Output::Record`] were recorded.
    Recorded(bool),
    /// At a relay: an edge has opened a call. It may be confined to a tenant.
    Called(u64, NodeId, Option<Tenant>),
    /// At a relay: a message on that call.
    FromEdge(u64, to_registry::Message),
    /// At a relay: that call has ended.
    CallEnded(u64),
    /// At an edge: a call to this registry has been accepted, or has ended.
    Registry(NodeId, bool),
    /// At an edge: a message on that call.
    FromRegistry(NodeId, Box<RegisteredRoom>),
    /// At an edge: a publisher wants a stream. Answered with [`Output::Claimed`].
    Claim(u64, Claimant),
    /// That publisher has left without the answer.
    Cancel(u64),
    /// The controller's answer to [`Output::Propose`]. Each needs one.
    Answered(u64, Result<control::ClaimReply, ClaimError>),
}

/// What the driver has to do, in order.
#[derive(Debug)]
pub enum Output {
    /// Keep a call to each of these registries, and end all others.
    Registries(Vec<NodeId>),
    /// Send this on the call to a registry.
    ToRegistry(NodeId, Box<to_registry::Message>),
    /// Send this encoded [`FromRegistry`](control::FromRegistry) on an edge's call.
    ToEdge(u64, Bytes),
    /// Let a publisher start, or refuse it.
    Claimed(u64, Result<Claim, ClaimError>),
    /// Send a claim to the controller.
    Propose(u64, Claimant, Proposal),
    /// Release a stream at the controller.
    Release(RoomName, Stream, Generation),
    /// Deliver actions to the controller.
    Record(Vec<RoomAction>),
    /// A room's state has changed; `true`: its policy too.
    Room(RoomName, bool),
    /// Derive the routes again, from [`Autonomy::routing_directory`](super::Autonomy::routing_directory).
    Routes,
    /// Save the snapshot and the actions.
    Save,
}
