//! What `residency` and `logs` keep about rooms.

use std::collections::BTreeMap;

use longspan_core::state::resource::PathPolicy;
use longspan_proto::{
    control,
    ids::{RoomName, TrackId},
};
use longspan_relay::forward::LocalKey;

/// What operators have set.
#[derive(Default)]
pub(crate) struct Residencies {
    /// Each room's policies, the oldest first. None: it was in use without one.
    pub policies: BTreeMap<RoomName, Vec<Option<PathPolicy>>>,
    /// The index of each policy among those of its room, by the store revision that wrote it.
    pub by_revision: BTreeMap<(RoomName, u64), usize>,
    /// The index of the policy that was in effect when a group began; absent: the first.
    pub bound_by: BTreeMap<(TrackId, u64), usize>,
}

/// The logs of all rooms.
#[derive(Default)]
pub(crate) struct Logs {
    /// The newest record of each placement group.
    pub groups: BTreeMap<u64, control::PlacementGroup>,
    /// The group that has each room's log, and the move that brought it there.
    pub rooms: BTreeMap<RoomName, (u64, u64)>,
    /// Each room's newest track, and the relay that publishes it.
    pub tracks: BTreeMap<RoomName, (TrackId, usize)>,
    pub last_generation: u64,
    /// Nobody follows a log any more.
    pub has_ended: bool,
    /// See [`Outcome::confined_messages`](crate::Outcome::confined_messages).
    pub confined_messages: u64,
}

/// What one process knows and does.
#[derive(Default)]
pub(crate) struct NodeLog {
    pub groups: Vec<u64>,
    pub moves: Vec<control::RoomMove>,
    /// A relay's tracks, each with its next group.
    pub published: BTreeMap<TrackId, u64>,
    /// An edge's subscriptions.
    pub followed: BTreeMap<RoomName, (TrackId, LocalKey)>,
}

impl Logs {
    /// A controller names a room's group; 0: none.
    pub fn placed(&mut self, room: &RoomName, group: u64) {
        if group != 0 {
            self.rooms.entry(room.clone()).or_insert((group, 0));
        }
    }
}
