//! Erasure of tenants, rooms and participants.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::UnreachedEdge;

/// Removes a room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRoomRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Erases a participant.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EraseParticipantRequest {
    /// The subject of the participant's tokens.
    pub identity: String,
    /// Only in this room. Default: in all rooms of the tenant.
    pub room: Option<String>,
    /// The tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Also remove their streams from the recordings of classes that they have taught.
    #[serde(default)]
    pub streams: bool,
    /// Change nothing, and list the recordings that would change.
    #[serde(default)]
    pub dry_run: bool,
    /// The reason, for the audit log. It should not name the person. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// The result of a removal or erasure. The leader continues what is pending.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Erased {
    /// The edges that have not confirmed the end of the rooms. They end them when they reach a controller again.
    pub unreached: Vec<UnreachedEdge>,
    /// Its progress. Null after a dry run.
    pub erasure: Option<Erasure>,
    /// The messages, keys of state, events and attendance entries that were erased during the request.
    #[serde(default)]
    pub items: u64,
    /// What it cannot change.
    #[serde(default)]
    pub kept: Vec<KeptData>,
    /// Only after a dry run: the recordings that would change, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recordings: Vec<ErasedRecording>,
}

/// A recording that would lose a participant's messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedRecording {
    /// Its ID.
    pub id: String,
    /// Its room.
    pub room: String,
    /// Its beginning, Unix ms.
    pub started_ms: u64,
    /// What becomes of the participant's streams in it.
    pub streams: ErasedStreams,
    /// It has an export, which would be deleted.
    pub has_export: bool,
}

string_enum! {
    /// What becomes of a participant's streams in a recording.
    ErasedStreams {
        /// It has none.
        Absent = "none",
        /// They are erased.
        Erased = "erased",
        /// They stay, because the participant has taught.
        Kept = "kept",
        /// It is not known whether the participant appears in it, because it is unfinished, very large or from an earlier release.
        Unknown = "unknown",
    }
}

/// Data that an erasure does not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeptData {
    /// `sessions`, `restrictions`, `stream_keys`, `stream_names`, `recordings`, `mentions`, `audit`, `usage`, `webhooks`,
    /// `exports` or `backups`.
    pub kind: String,
    /// What remains, and what can be done about it.
    pub detail: String,
}

/// The erasure of a tenant's, a room's or a participant's data. A complete one is listed for a day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Erasure {
    /// Its ID, which is also in the audit log.
    pub id: String,
    /// What is erased.
    pub kind: ErasureKind,
    /// The tenant.
    pub tenant: String,
    /// The room. Null: all rooms of the tenant.
    pub room: Option<String>,
    /// Data from this time on stays, Unix ms. It is one second after the request.
    pub before_ms: u64,
    /// When the last node applied it, Unix ms. Null: it is pending.
    pub completed_ms: Option<u64>,
    /// The placement groups and nodes that have not applied it. Empty before the first attempt.
    pub pending: Vec<PendingErasure>,
}

string_enum! {
    /// What an erasure erases.
    ErasureKind {
        /// All data of a removed tenant.
        Tenant = "tenant",
        /// All data of a removed room.
        Room = "room",
        /// One person's data.
        Participant = "participant",
    }
}

/// A placement group or node that has not applied an erasure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingErasure {
    /// `group ID` or `node NAME`.
    pub place: String,
    /// Why.
    pub reason: String,
}

impl Erasure {
    /// The first places that have not applied it.
    pub fn waits_for(&self) -> String {
        let places = self
            .pending
            .iter()
            .map(|it| format!("{} ({})", it.place, it.reason));
        match self.pending.is_empty() {
            true => "its first attempt".to_owned(),
            false => crate::text::listed(places),
        }
    }
}
