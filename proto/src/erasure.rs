//! What an [`Erasure`] covers.

use crate::{control::Erasure, ids::RoomName, own_stream::is_own};

/// An erasure's cut-off is this long after its request, in ms. That covers the difference between the clocks of nodes, and
/// the last reports of sessions that have just been closed.
pub const MARGIN_MS: u64 = 1_000;

impl Erasure {
    /// Whether it concerns the room of these names.
    pub fn covers(&self, tenant: &str, room: &str) -> bool {
        !tenant.is_empty() && self.tenant == tenant && (self.room.is_empty() || self.room == room)
    }

    /// Whether it concerns this room.
    pub fn covers_room(&self, name: &RoomName) -> bool {
        self.covers(&name.tenant, &name.room)
    }

    /// Whether it erases what this identity has left.
    pub fn covers_identity(&self, identity: &str) -> bool {
        self.identity.is_empty() || self.identity == identity
    }

    /// Whether this stream is named for the erased participant.
    pub fn names_stream(&self, stream: &str) -> bool {
        !self.identity.is_empty() && is_own(stream, &self.identity)
    }
}
