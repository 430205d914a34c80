//! The keys of a relay's snapshot (docs/decisions/autonomy.md).

use crate::ids::{RoomName, Tenant};

/// What the keys of [`tenant_key`] and [`room_key`] begin with.
pub const ROOMS: &str = "rooms/";
/// Followed by a stream key's ID. The value is a [`KnownStreamKey`](crate::control::KnownStreamKey).
pub const STREAM_KEYS: &str = "stream-keys/";
/// Followed by `TENANT` or `TENANT/ROOM`. The value is a [`RecordingRule`] in JSON.
pub const RECORDING: &str = "recording/";

/// The value is the [`RoomState`](crate::control::RoomState) of the tenant's rooms that have no entry.
pub fn tenant_key(tenant: &Tenant) -> String {
    format!("{ROOMS}{tenant}")
}

/// The value is the room's [`RoomState`](crate::control::RoomState), without revision, streams and edges. An empty value
/// means that the room has settings which only other countries hold.
pub fn room_key(room: &RoomName) -> String {
    format!("{ROOMS}{room}")
}

/// How the rooms of a tenant are recorded, or one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct RecordingRule {
    /// Whether a recording starts with the first stream. A room's value overrides its tenant's.
    pub auto: Option<bool>,
    /// Since when `auto` is true, Unix ms.
    pub auto_ms: u64,
    /// Of a tenant: the countries of the stores that it may use. Empty: it uses directories.
    pub stores: Vec<String>,
    /// Of a room: the ID and end (Unix ms) of a recording after which no automatic one starts in the same class.
    pub stopped: Option<(String, u64)>,
}
