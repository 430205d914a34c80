//! The seam between a node and the replicated room log that runs beside it (crate `longspan-roomlog`): the node
//! carries its packets and its controller messages, and does not know how it replicates.

use std::collections::BTreeSet;

use bytes::Bytes;
use longspan_proto::{
    control::{GroupStatus, Groups, MoveStatus, Moves, PlacementGroup, Policies, PolicyStatus},
    ids::{NodeId, RoomName},
    wire,
};
use metrics::counter;
use tokio::sync::OwnedSemaphorePermit;

/// The longest packet between members of a placement group, in bytes: a snapshot and its head (WIRE.md, "Room log").
pub const MAX_PACKET: usize = (512 << 20) + (64 << 10);
/// A packet of at most so many bytes is sent in order with others, before all media.
pub const SMALL_PACKET: usize = 64 << 10;

/// The room log of a relay. Given to the node by [`Node::host`](crate::node::Node::host).
pub trait RoomLog: Send + Sync {
    /// The id of the file in which it is stored: a relay that lost the file is no longer the member it was. Not 0.
    fn disk(&self) -> u64;

    /// Why it cannot store anything at present, if so.
    fn failure(&self) -> Option<String>;

    /// The placement groups that this relay belongs to, as stored.
    fn records(&self) -> Vec<PlacementGroup>;

    /// What is reported to the controllers.
    fn status(&self) -> RoomLogStatus;

    /// The rooms whose messages or events it has stored at some time since the last call.
    fn take_stored_rooms(&self) -> BTreeSet<RoomName>;

    /// The controllers' placement groups, all of them.
    fn set_groups(&self, groups: Groups);

    /// The rooms that are to move to another group, all of them.
    fn set_moves(&self, moves: Moves);

    /// What operators want kept of rooms, for all rooms.
    fn set_policies(&self, policies: Policies);

    /// Whether `from` hosts the member that sent the packet which begins with `head`; `None`: more bytes are needed.
    fn knows_sender(&self, from: &NodeId, head: &[u8]) -> Option<bool>;

    /// Takes a packet of a neighbour, or drops it and counts that. The permit of a large packet is held as long as
    /// the packet is in memory. An error: the neighbour broke the protocol.
    fn receive(
        &self,
        from: &NodeId,
        packet: Bytes,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), wire::Error>;

    /// The node is about to stop: hands leadership over where it can.
    fn resign(&self);
}

/// What a room log reports to the controllers.
#[derive(Debug, Clone, Default)]
pub struct RoomLogStatus {
    /// Of each group that this relay belongs to.
    pub groups: Vec<GroupStatus>,
    /// Of the moves of rooms away from them.
    pub moves: Vec<MoveStatus>,
    /// Of what operators want kept of their rooms.
    pub policies: Vec<PolicyStatus>,
}

/// Counts a packet that was not delivered.
pub fn count_lost_packet(reason: &'static str) {
    counter!("longspan_log_packets_lost_total", "reason" => reason).increment(1);
}
