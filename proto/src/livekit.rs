//! The IDs that LiveKit's protocol expects of rooms, participants and tracks.

use crate::hash::{FNV_OFFSET, fnv1a};

/// A room's ID, which edges and controllers derive alike.
pub fn room_sid(tenant: &str, room: &str) -> String {
    sid("RM", &format!("{tenant}/{room}"))
}

/// An ID that follows from a name. SDKs check the prefix.
pub fn sid(prefix: &str, name: &str) -> String {
    format!("{prefix}_{:016x}", fnv1a(FNV_OFFSET, name.bytes()))
}

/// Precedes a track's ID in the `stream` of its events. No user's stream begins with it.
pub const TRACK_PREFIX: char = '@';
