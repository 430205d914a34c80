//! A recording as it is stored, and its phase. Pure. Times are Unix ms; 0: not yet.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{RecordingState, RoomEventType};
use longspan_proto::{
    control::{People, Publication, RecordingErasure},
    ids::{NodeId, Room, RoomName, Tenant},
};
use longspan_store::{
    Limit, Resource,
    archive::{Columns, Erasure, Historic, Stage},
};
use serde::{Deserialize, Serialize};

use crate::{
    jobs::{Absent, WORKING, placement::Edges},
    stores::{
        copies::Copies,
        moves::{Move, Worker},
    },
};
use longspan_core::state::jobs::RoomActivity;

/// The longest recording.
pub(super) const MAX_MS: u64 = longspan_room::recording::LONGEST_MS;

const ENCRYPTED: &str = "end-to-end encrypted streams cannot be recorded";
const PRIVATE: &str = "streams that only certain users may watch are not recorded";

/// One recording of a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    /// Sorts by time.
    pub id: String,
    /// The room's tenant.
    pub tenant: Tenant,
    /// The room.
    pub room: Room,
    /// Its beginning.
    pub started_ms: u64,
    /// Who started it.
    pub started_by: String,
    /// The name of its store; none: a directory.
    pub store: Option<String>,
    /// The rest.
    #[serde(flatten)]
    pub progress: Progress,
}

impl Resource for Recording {
    const KIND: &str = "recording";
    const KEYS: &[&str] = &["recordings/all/{}"];
    const VERSION: u32 = 2;
    /// Of those in the store. The leader keeps them in memory, about 1 kB each.
    const LIMIT: Limit = Limit::shared(500_000, "recordings", "delete old ones, or set a database");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn indexes(&self, id: &String) -> Vec<String> {
        let working = self.has_work().then(|| WORKING.to_owned());
        working.into_iter().chain(self.labels(id)).collect()
    }

    fn in_use(&self, id: &String) -> Option<(String, &'static str)> {
        (self.progress.deleted_ms == 0).then(|| (format!("{id} of {}", self.name()), "deleted"))
    }

    /// Edges still have to delete its objects.
    fn without_tenant(mut self, now_ms: u64) -> Option<Recording> {
        self.delete(now_ms);
        Some(self).filter(Recording::is_left)
    }
}

impl Historic for Recording {
    const IS_OWNED: bool = true;

    fn columns(&self, id: &String) -> Columns {
        let Progress {
            ended_ms, keep_ms, ..
        } = self.progress;
        let to_ms = if ended_ms > 0 { ended_ms } else { u64::MAX };
        let expiry = |keep_ms| {
            if keep_ms > 0 {
                to_ms.saturating_add(keep_ms)
            } else {
                u64::MAX
            }
        };
        Columns {
            id: id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            from_ms: self.started_ms,
            to_ms,
            expires_ms: keep_ms.map(expiry),
            label: self.store.clone().unwrap_or_default(),
            bytes: if self.progress.is_purged {
                0
            } else {
                self.progress.bytes
                    + self
                        .progress
                        .export
                        .as_ref()
                        .map_or(0, |export| export.bytes)
            },
            ..Columns::default()
        }
    }

    fn stage(&self) -> Stage {
        match (self.has_work(), self.progress.is_purged) {
            (true, _) => Stage::Live,
            (false, false) => Stage::Finished,
            (false, true) => Stage::Gone,
        }
    }

    /// Edges still have to delete its objects.
    fn erased(mut self, erasure: &Erasure) -> Option<Recording> {
        self.delete(erasure.before_ms);
        Some(self)
    }
}

/// Where a recording is in its life. `lifecycle` has the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Edges record it.
    Recording,
    /// It has ended. Recorders upload their spools, and a worker merges them.
    Finishing,
    /// Nothing that was uploaded is left to merge.
    Stored,
    /// A worker deletes its objects.
    Deleting,
    /// Only spools may be left.
    Deleted,
}

/// What changes in a [`Recording`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Its end.
    pub ended_ms: u64,
    /// The end of its class, if that is known while a recorder can still deliver something.
    #[serde(skip_serializing_if = "is_default")]
    pub class_ended_ms: u64,
    /// The country of its store or directory.
    pub country: String,
    /// The residency of its room's policy, if that is deleted after the class.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub residency: BTreeSet<String>,
    /// What identifies its directory: that of its first recorder.
    pub directory: String,
    /// One entry for each edge.
    pub recorders: Vec<Recorder>,
    /// The room has had a stream.
    pub has_begun: bool,
    /// Since when it has none, and since when it is empty.
    pub unpublished_ms: u64,
    /// See `unpublished_ms`.
    pub empty_ms: u64,
    /// It was stopped on request, or could not start. No policy starts another one until the room has been empty.
    pub blocks_policy: bool,
    /// A residency has ended it. If that is undone during its class, another recording follows. Also set until an orphaned one, or
    /// that of a rehearsal, has its successor.
    #[serde(skip_serializing_if = "is_default")]
    pub is_displaced: bool,
    /// Since when its recorders have been lost, while a publisher's edge could record into another directory.
    #[serde(skip_serializing_if = "is_default")]
    pub unreached_ms: u64,
    /// That has lasted too long. It continues beside a successor, because its recorders may only be cut off.
    #[serde(skip_serializing_if = "is_default")]
    pub is_orphaned: bool,
    /// Something was uploaded that no finish job will see.
    pub needs_finish: bool,
    /// The edge that finishes or deletes it.
    pub worker: Option<Worker>,
    /// How often it has been finished.
    pub finished: u32,
    /// Its size, streams and gaps as of then.
    pub bytes: u64,
    /// See `bytes`.
    pub streams: u32,
    /// See `bytes`.
    pub gaps: u32,
    /// Why it has failed.
    pub failure: Option<String>,
    /// When its deletion was requested.
    pub deleted_ms: u64,
    /// Its objects are gone. The record stays until all spools are, too.
    pub is_purged: bool,
    /// The events that webhooks still have to get, the oldest first.
    pub events: Vec<Event>,
    /// The ID of the first class that it has recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The title of that class's booking.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_title: Option<String>,
    /// Its metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_metadata: Option<String>,
    /// It has streams from before the start of that class, so having attended is no right to replay it.
    #[serde(skip_serializing_if = "is_default")]
    pub has_rehearsal: bool,
    /// The retention of its room's policy, which has been deleted; 0: for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// It has format 2, as every new one. One of format 1 has packs only of what was uploaded since release 0.10.
    #[serde(skip_serializing_if = "is_default")]
    pub is_packed: bool,
    /// No edge is known to record it now.
    #[serde(skip_serializing_if = "is_default")]
    pub is_interrupted: bool,
    /// The room has a stream that no recorder stores now.
    #[serde(skip_serializing_if = "is_default")]
    pub lacks_stream: bool,
    /// Who appears in it, as of its last finish; none: anybody may.
    #[serde(skip_serializing_if = "is_default")]
    pub people: Option<Box<People>>,
    /// The participants whom a copy or a spool may still have.
    #[serde(skip_serializing_if = "is_default")]
    pub erasures: Vec<Erasing>,
    /// What it must have. Cleared once it is complete; its merged index has it, too.
    #[serde(skip_serializing_if = "is_default")]
    pub published: Vec<Published>,
    /// There were more publications than that list takes, or a publisher's edge never reported.
    #[serde(skip_serializing_if = "is_default")]
    pub has_unchecked: bool,
    /// The length of its gaps.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_ms: u64,
    /// When it was last to be verified. From then on each finish reads all of it.
    #[serde(skip_serializing_if = "is_default")]
    pub verified_ms: u64,
    /// The other directories that have it.
    #[serde(skip_serializing_if = "is_default")]
    pub copies: Copies,
    /// Its second place, while it is moved.
    #[serde(skip_serializing_if = "is_default")]
    pub moving: Option<Move>,
    /// Why its last move was given up.
    #[serde(skip_serializing_if = "is_default")]
    pub move_failure: Option<String>,
    /// Its export, if one was requested.
    #[serde(skip_serializing_if = "is_default")]
    pub export: Option<Export>,
    /// LiveKit's Egress has requested that export.
    #[serde(skip_serializing_if = "is_default")]
    pub egress: Option<Box<Egress>>,
    /// Edges have recorded some of it without a controller.
    #[serde(skip_serializing_if = "is_default")]
    pub outage: Option<Outage>,
    /// The edges of its class that may have published more than is known.
    #[serde(skip_serializing_if = "is_default")]
    pub confirmations: BTreeMap<NodeId, Confirmation>,
    /// What its recorders have stored of later classes, by the IDs of the recordings that have it.
    #[serde(skip_serializing_if = "is_default")]
    pub sequels: BTreeMap<String, Sequel>,
    /// The ID of the recording whose sequel it is.
    #[serde(skip_serializing_if = "is_default")]
    pub follows: Option<String>,
}

/// An erasure that concerns a recording.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Erasing {
    /// What edges are told.
    pub erasure: RecordingErasure,
    /// A finish has been requested for it.
    pub is_requested: bool,
    /// When the first one applied it.
    pub applied_ms: u64,
}

/// A recording that a finish has written beside this one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sequel {
    /// Its beginning.
    pub started_ms: u64,
    /// Its end.
    pub ended_ms: u64,
    /// It has become a [`Recording`].
    pub is_listed: bool,
}

/// Whether an edge has reported all that was published there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Confirmation {
    /// It is asked whenever it has a session.
    Awaited,
    /// It has, and the next finish compares the recording with that.
    Given,
    /// It never will.
    Abandoned,
}

/// What is known of the time without a controller.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    /// If an edge has started it: until when it takes no step.
    pub awaited_until_ms: u64,
    /// The recorders that have reported, and whether each has followed the room all the time.
    pub reports: BTreeMap<NodeId, bool>,
    /// All edges in reach have been asked what was published there.
    #[serde(skip_serializing_if = "is_default")]
    pub has_asked_edges: bool,
}

/// A recording as one MP4 file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Export {
    /// When it was requested.
    pub requested_ms: u64,
    /// The edge that composes it.
    pub worker: Option<Worker>,
    /// The edges that have stopped before its end.
    pub attempts: u32,
    /// The recording's size then. Another one means that a gap was filled since.
    pub source_bytes: u64,
    /// What names its objects, and its size; 0 until it is ready.
    pub number: u64,
    /// See `number`.
    pub bytes: u64,
    /// Why it has failed.
    pub failure: Option<String>,
    /// What its file lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The file that LiveKit's Egress has requested.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Egress {
    /// Its path.
    pub key: String,
    /// The URL of the tenant's bucket; empty: the file is only the recording's export.
    pub url: String,
    /// Of that bucket; empty if no store tells it.
    pub country: String,
    /// The bucket's name, region, access key and secret key as JSON, until the export has ended.
    pub credentials: Option<crate::vault::Sealed>,
    /// For the object in that bucket, until the export has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<longspan_proto::control::ObjectLabels>,
    /// The file's size, or why there is none. Later exports do not change it.
    pub outcome: Option<Result<u64, String>>,
}

/// One generation of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Published {
    /// Its times are those of its claim, until its edge has reported.
    pub publication: Publication,
    /// The publisher's edge.
    pub edge: NodeId,
    /// That edge has said what it knows.
    pub is_reported: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An edge that records, or did.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Recorder {
    /// The edge.
    pub edge: NodeId,
    /// Its country.
    pub country: String,
    /// When it was assigned last.
    pub since_ms: u64,
    /// When it was told to stop.
    pub until_ms: u64,
    /// Its spool is empty.
    pub is_done: bool,
}

/// An event for webhooks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// What happened.
    pub kind: RoomEventType,
    /// When.
    pub at_ms: u64,
    /// The IDs of the webhooks that have not got it.
    pub waiting: Vec<String>,
}

/// What the next step depends on.
pub struct Facts<'a> {
    /// The time.
    pub now_ms: u64,
    /// The recording's room.
    pub room: &'a RoomActivity,
    /// All edges.
    pub edges: &'a Edges,
    /// Those that are down, and may still run unless they have handed over.
    pub absent: &'a Absent,
    /// The IDs of the tenant's webhooks.
    pub webhooks: &'a [String],
}

impl Recording {
    /// Its room.
    pub fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    /// It follows from the stored times, which every release writes.
    pub fn phase(&self) -> Phase {
        let it = &self.progress;
        match (it.deleted_ms, it.ended_ms) {
            (0, 0) => Phase::Recording,
            (0, _) if it.needs_finish || it.worker.is_some() => Phase::Finishing,
            (0, _) => Phase::Stored,
            _ if it.is_purged => Phase::Deleted,
            _ => Phase::Deleting,
        }
    }

    /// What users are told. A later finish leaves it ready.
    pub fn state(&self) -> RecordingState {
        match self.phase() {
            Phase::Deleting | Phase::Deleted => RecordingState::Deleting,
            _ if self.progress.failure.is_some() => RecordingState::Failed,
            Phase::Recording => RecordingState::Recording,
            _ if self.progress.finished == 0 => RecordingState::Finishing,
            Phase::Finishing | Phase::Stored => RecordingState::Ready,
        }
    }

    /// Whether it is ready, and has all that was published.
    pub fn is_complete(&self) -> bool {
        self.state() == RecordingState::Ready
            && self.progress.gaps == 0
            && self.progress.confirmations.is_empty()
            && !self.is_in_doubt()
    }

    /// Whether more may be missing than its gaps show.
    pub(super) fn is_in_doubt(&self) -> bool {
        let mut confirmations = self.progress.confirmations.values();
        self.progress.has_unchecked
            || self.progress.follows.is_some()
            || self.was_unobserved()
            || confirmations.any(|it| *it != Confirmation::Given)
    }

    /// Whether something may have been published of which neither a controller nor a recorder knows.
    pub fn was_unobserved(&self) -> bool {
        let outage = self.progress.outage.as_ref();
        outage.is_some_and(|outage| outage.reports.values().all(|is_whole| !is_whole))
    }

    /// Why it lacks a stream that no recorder may store.
    pub fn withheld(&self) -> Option<&'static str> {
        let mut all = self.progress.published.iter();
        all.find_map(|it| {
            let encrypted = it.publication.is_encrypted.then_some(ENCRYPTED);
            encrypted.or(it.publication.is_private.then_some(PRIVATE))
        })
    }

    /// Its export, while that waits or runs.
    pub fn pending_export(&self) -> Option<&Export> {
        let export = self.progress.export.as_ref();
        export.filter(|export| export.bytes == 0 && export.failure.is_none())
    }

    /// Whether any step is left.
    pub fn has_work(&self) -> bool {
        let it = &self.progress;
        !matches!(self.phase(), Phase::Stored | Phase::Deleted)
            || it.blocks_policy
            || it.is_displaced
            || !it.events.is_empty()
            || it.moving.is_some()
            || !it.erasures.is_empty()
            || it.copies.has_work()
            || (it.deleted_ms > 0 && !it.copies.is_empty())
            || it.sequels.values().any(|it| !it.is_listed)
            || (it.confirmations.values()).any(|it| *it == Confirmation::Awaited)
            || self.pending_export().is_some()
            || it.recorders.iter().any(|it| !it.is_done)
    }

    /// Whether it has objects or work, and so has to stay in the store.
    pub fn is_left(&self) -> bool {
        !self.progress.is_purged || self.has_work()
    }
}
