//! A recording, the jobs that follow from it, and its next step. Pure. Times are Unix ms; 0: not yet.

use std::collections::BTreeSet;

use crate::jobs::WORKING;
use longspan_api::{RecordingState, RoomEventType};
use longspan_proto::{
    control::{Bucket, Job, JobStatus, Publication, StoredExport, StoredRecording, job::Task},
    ids::{NodeId, Room, RoomName, Tenant},
};
use longspan_store::{
    Limit, Resource,
    archive::{Columns, Erasure, Historic, Stage},
};
use serde::{Deserialize, Serialize};

use crate::jobs::placement::{Edge, Edges, Need, choose};
use longspan_core::state::jobs::RoomActivity;

/// Edges that record at once.
const COPIES: usize = 2;
/// The edges that one recording may use up.
const MAX_RECORDERS: usize = 32;
/// A recorder replaces another one after this time, by which it has caught up.
const SETTLED_MS: u64 = 3_000;
/// A recording ends when its room has been empty for this long, or without a stream for that long.
const EMPTY_MS: u64 = 60_000;
const UNPUBLISHED_MS: u64 = 30 * 60_000;
/// Instead of both, while a publisher's edge cannot be asked: a double lesson may go on behind a closed border.
pub(super) const UNKNOWN_MS: u64 = 2 * 3_600_000;
/// The longest recording.
pub(super) const MAX_MS: u64 = 24 * 3_600_000;
/// How long the first finish waits for the slower recorder.
const UPLOAD_MS: u64 = 10_000;
/// A recording that is not stored this long after its end counts as failed. Its jobs continue.
const FAILED_MS: u64 = 3_600_000;
/// How long an edge that is gone is waited for.
pub(super) const GONE_MS: u64 = 7 * 24 * 3_600_000;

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

    /// An earlier release must not drop what it does not know: it would then misread the objects.
    fn version(&self) -> u32 {
        1 + u32::from(self.progress.is_packed || self.progress.moving.is_some())
    }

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

/// What changes in a [`Recording`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Its end.
    pub ended_ms: u64,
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
    /// The retention of its room's policy, which has been deleted; 0: for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// Its objects have format 2.
    #[serde(skip_serializing_if = "is_default")]
    pub is_packed: bool,
    /// No edge is known to record it now.
    #[serde(skip_serializing_if = "is_default")]
    pub is_interrupted: bool,
    /// What it must have. Cleared once it is complete; its merged index has it, too.
    #[serde(skip_serializing_if = "is_default")]
    pub published: Vec<Published>,
    /// There were more publications than that list takes.
    #[serde(skip_serializing_if = "is_default")]
    pub has_unchecked: bool,
    /// The length of its gaps.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_ms: u64,
    /// When it was last to be verified. From then on each finish reads all of it.
    #[serde(skip_serializing_if = "is_default")]
    pub verified_ms: u64,
    /// Its second place, while it is moved.
    #[serde(skip_serializing_if = "is_default")]
    pub moving: Option<Move>,
    /// Why its last move was given up.
    #[serde(skip_serializing_if = "is_default")]
    pub move_failure: Option<String>,
    /// Its export, if one was requested.
    #[serde(skip_serializing_if = "is_default")]
    pub export: Option<Export>,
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

/// The second place of a recording.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The name of its store; none: the recording's directory.
    pub store: Option<String>,
    /// Its country.
    pub country: String,
    /// Since when it is to be deleted, Unix ms; 0: the recording is being copied there.
    pub unwanted_ms: u64,
    /// The edge that copies or deletes.
    pub worker: Option<Worker>,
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

/// The edge of a finish or delete job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Worker {
    /// The edge.
    pub edge: NodeId,
    /// When it was assigned.
    pub since_ms: u64,
    /// Its manifest has been counted in `finished`.
    pub has_published: bool,
}

impl Worker {
    pub(super) fn new(edge: &Edge, now_ms: u64) -> Worker {
        Worker {
            edge: edge.info.id.clone(),
            since_ms: now_ms,
            has_published: false,
        }
    }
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
    /// Those without a lease, which may still run.
    pub down: &'a BTreeSet<NodeId>,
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

    /// How far it is.
    pub fn state(&self) -> RecordingState {
        match &self.progress {
            it if it.deleted_ms > 0 => RecordingState::Deleting,
            it if it.failure.is_some() => RecordingState::Failed,
            it if it.ended_ms == 0 => RecordingState::Recording,
            it if it.finished == 0 => RecordingState::Finishing,
            _ => RecordingState::Ready,
        }
    }

    /// Whether it is ready, and has all that was published.
    pub fn is_complete(&self) -> bool {
        let it = &self.progress;
        self.state() == RecordingState::Ready && it.gaps == 0 && !it.has_unchecked
    }

    /// Its export, while that waits or runs.
    pub fn pending_export(&self) -> Option<&Export> {
        let export = self.progress.export.as_ref();
        export.filter(|export| export.bytes == 0 && export.failure.is_none())
    }

    /// Whether any step is left.
    pub fn has_work(&self) -> bool {
        let it = &self.progress;
        it.ended_ms == 0
            || it.blocks_policy
            || !it.events.is_empty()
            || it.moving.is_some()
            || self.pending_export().is_some()
            || it.recorders.iter().any(|it| !it.is_done)
            || if it.deleted_ms > 0 {
                !it.is_purged
            } else {
                it.needs_finish || it.worker.is_some()
            }
    }

    /// Whether it has objects or work, and so has to stay in the store.
    pub fn is_left(&self) -> bool {
        !self.progress.is_purged || self.has_work()
    }

    /// Its room, with the residency that it was recorded under if the room's policy is gone.
    pub fn confined(&self, room: &RoomActivity) -> RoomActivity {
        let mut room = room.clone();
        if room.policy_expires.is_none() && !self.progress.residency.is_empty() {
            let own = &self.progress.residency;
            let both = BTreeSet::from_iter(own.intersection(&room.countries).cloned());
            room.countries = if both.is_empty() { own.clone() } else { both };
        }
        room
    }

    /// What its jobs require.
    pub fn need<'a>(&'a self, room: &'a RoomActivity, spools: bool) -> Need<'a> {
        let directory = self.store.is_none().then_some(&*self.progress.directory);
        Need {
            room,
            directory,
            spools,
            packs: self.progress.is_packed,
        }
    }

    /// What edges are told of it.
    pub fn stored(&self, bucket: Option<&Bucket>) -> StoredRecording {
        StoredRecording {
            id: self.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            started_ms: self.started_ms,
            ended_ms: self.progress.ended_ms,
            bucket: bucket.cloned(),
            recorders: self
                .progress
                .recorders
                .iter()
                .map(|it| it.edge.to_string())
                .collect(),
            finished: self.progress.finished,
            is_packed: self.progress.is_packed,
            store: self.store.clone().unwrap_or_default(),
            country: self.progress.country.clone(),
            export: (self.progress.export.as_ref())
                .filter(|export| export.bytes > 0)
                .map(|&Export { number, bytes, .. }| StoredExport { number, bytes }),
            ..StoredRecording::default()
        }
    }

    /// The jobs that edges should have.
    pub fn jobs(&self, bucket: Option<&Bucket>) -> Vec<(NodeId, Job)> {
        let (it, stored) = (&self.progress, self.stored(bucket));
        let job = |edge: &NodeId, id, task| {
            let task = Some(if it.deleted_ms > 0 {
                Task::Delete(stored.clone())
            } else {
                task
            });
            (edge.clone(), Job { id, task })
        };
        let recorders = it
            .recorders
            .iter()
            .filter(|it| !it.is_done)
            .map(|recorder| {
                let ends = [recorder.until_ms, it.ended_ms]
                    .into_iter()
                    .filter(|it| *it > 0);
                let ended_ms = ends.min().unwrap_or(0);
                let task = Task::Record(StoredRecording {
                    ended_ms,
                    continues: ended_ms != it.ended_ms,
                    ..stored.clone()
                });
                job(
                    &recorder.edge,
                    self.job_id("record", recorder.since_ms),
                    task,
                )
            });
        let finish = |worker: &Worker| {
            let task = Task::Finish(StoredRecording {
                published: Vec::from_iter(it.published.iter().map(|it| it.publication.clone())),
                verifies: it.verified_ms > 0,
                ..stored.clone()
            });
            job(&worker.edge, self.job_id("finish", worker.since_ms), task)
        };
        let mut jobs: Vec<_> = recorders.chain(it.worker.as_ref().map(finish)).collect();
        jobs.sort_by(|a, b| a.0.cmp(&b.0));
        jobs.dedup();
        jobs
    }

    fn job_id(&self, kind: &str, since_ms: u64) -> String {
        match self.progress.deleted_ms {
            0 => format!("{}/{kind}/{since_ms}", self.id),
            _ => format!("{}/delete", self.id),
        }
    }

    /// What a recorder last said.
    pub fn recorder_status<'a>(
        &self,
        recorder: &Recorder,
        edges: &'a Edges,
    ) -> Option<&'a JobStatus> {
        edges
            .get(&recorder.edge)?
            .status(&self.job_id("record", recorder.since_ms))
    }

    /// What the worker last said.
    pub fn worker_status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let worker = self.progress.worker.as_ref()?;
        edges
            .get(&worker.edge)?
            .status(&self.job_id("finish", worker.since_ms))
    }

    /// Whether a recorder can be relied on.
    pub fn is_healthy(&self, recorder: &Recorder, edges: &Edges) -> bool {
        let edge = edges.get(&recorder.edge);
        let is_failing = self
            .recorder_status(recorder, edges)
            .is_some_and(|it| it.is_failing);
        recorder.until_ms == 0 && edge.is_some_and(|it| !it.is_lost) && !is_failing
    }

    /// Whether a recorder that responds has not uploaded everything.
    pub(super) fn is_uploading(&self, edges: &Edges) -> bool {
        let mut all = self.progress.recorders.iter();
        all.any(|it| !it.is_done && edges.get(&it.edge).is_some_and(|edge| !edge.is_lost))
    }

    /// Has every segment read, and its gaps listed again.
    pub fn verify(&mut self, now_ms: u64) {
        (self.progress.verified_ms, self.progress.needs_finish) = (now_ms, true);
    }

    /// Ends it at `at_ms`, unless it has ended.
    pub fn end(&mut self, now_ms: u64, at_ms: u64) {
        let it = &mut self.progress;
        if it.ended_ms == 0 {
            (it.ended_ms, it.needs_finish) = (at_ms.max(self.started_ms), true);
            let running = it.recorders.iter_mut().filter(|it| it.until_ms == 0);
            running.for_each(|it| it.until_ms = now_ms);
        }
    }

    /// Has its objects and spools deleted.
    pub fn delete(&mut self, now_ms: u64) {
        self.progress.blocks_policy |= self.progress.ended_ms == 0;
        self.end(now_ms, now_ms);
        if self.progress.deleted_ms == 0 {
            self.progress.deleted_ms = now_ms;
            self.progress.is_purged = self.progress.recorders.is_empty();
            self.progress.published.clear();
            self.progress.export = None;
            (self.progress.moving.iter_mut()).for_each(|other| other.unwanted_ms = now_ms);
        }
    }

    /// Marks it as failed, and tells the webhooks once.
    pub fn fail(&mut self, facts: &Facts, why: String) {
        if self.progress.failure.is_none() {
            self.progress.failure = Some(why);
            self.announce(facts, RoomEventType::RecordingFailed);
        }
    }

    /// What is left of a new one that a limit has refused: no objects and no jobs, only its failure.
    pub fn refused(
        mut self,
        now_ms: u64,
        room: &RoomActivity,
        webhooks: &[String],
        why: String,
    ) -> Recording {
        self.progress = Progress {
            ended_ms: now_ms.max(self.started_ms),
            blocks_policy: true,
            is_purged: true,
            ..Progress::default()
        };
        let edges = &Edges::new();
        let facts = Facts {
            now_ms,
            room,
            edges,
            down: &BTreeSet::new(),
            webhooks,
        };
        self.fail(&facts, why);
        self
    }

    pub(super) fn announce(&mut self, facts: &Facts, kind: RoomEventType) {
        let (at_ms, waiting) = (facts.now_ms, facts.webhooks.to_vec());
        if !waiting.is_empty() {
            self.progress.events.push(Event {
                kind,
                at_ms,
                waiting,
            });
        }
    }

    /// Takes all steps that are due.
    pub fn advance(&mut self, facts: &Facts) {
        if self.progress.ended_ms == 0 {
            let expires = facts.room.policy_expires == Some(true);
            let countries = facts.room.countries.iter().filter(|_| expires);
            self.progress.residency = countries.cloned().collect();
        }
        self.follow_room(facts);
        if self.progress.ended_ms == 0 {
            self.keep_recorders(facts);
            self.note_interruption(facts);
        }
        if self.progress.deleted_ms == 0 {
            self.follow_publications(facts);
            self.follow_directory(facts.edges);
        }
        for at in 0..self.progress.recorders.len() {
            let recorder = &self.progress.recorders[at];
            let has_uploaded = self
                .recorder_status(recorder, facts.edges)
                .is_some_and(|it| it.is_done);
            let is_gone = facts.now_ms > recorder.until_ms + GONE_MS;
            if recorder.until_ms > 0 && !recorder.is_done && (has_uploaded || is_gone) {
                self.progress.recorders[at].is_done = true;
                self.progress.needs_finish |= has_uploaded && self.progress.ended_ms > 0;
            }
        }
        match self.progress.deleted_ms {
            0 if self.progress.ended_ms > 0 => self.finish(facts),
            0 => {}
            _ => self.purge(facts),
        }
        self.advance_move(facts);
    }

    fn note_interruption(&mut self, &Facts { room, edges, .. }: &Facts) {
        let records = |recorder: &Recorder| {
            // One that drains fails without an error.
            let status = self.recorder_status(recorder, edges);
            let is_losing = status.is_some_and(|it| it.is_failing && !it.error.is_empty());
            let edge = edges.get(&recorder.edge);
            recorder.until_ms == 0 && !is_losing && edge.is_some_and(|edge| !edge.is_lost)
        };
        if !room.is_uncertain {
            self.progress.is_interrupted = !self.progress.recorders.iter().any(records);
        }
    }

    /// Its recorders write to whatever is mounted at their `recording.directory` now.
    fn follow_directory(&mut self, edges: &Edges) {
        let it = &mut self.progress;
        if self.store.is_some() || it.finished > 0 {
            return;
        }
        let of = |recorder: &Recorder| edges.get(&recorder.edge).map_or("", Edge::directory);
        let now = BTreeSet::from_iter(it.recorders.iter().map(of));
        if let [only] = Vec::from_iter(now)[..]
            && !only.is_empty()
            && only != it.directory
        {
            it.directory = only.into();
        }
    }

    /// Ends it, or lifts its block, when the class is over.
    fn follow_room(&mut self, facts: &Facts) {
        let (now_ms, room) = (facts.now_ms, facts.room);
        let is_unknown = self.progress.ended_ms == 0
            && room.published_ms.is_none()
            && self.may_be_published(facts);
        let it = &mut self.progress;
        if it.ended_ms > 0 && !it.blocks_policy {
            return;
        }
        it.has_begun |= room.published_ms.is_some();
        let since = |before: u64, applies: bool| match (applies, before) {
            (false, _) => 0,
            (true, 0) if !room.is_uncertain => now_ms,
            (true, before) => before,
        };
        it.empty_ms = since(it.empty_ms, !room.has_sessions);
        it.unpublished_ms = since(it.unpublished_ms, room.published_ms.is_none());
        let has_lasted = |since: u64, time: u64| {
            let time = if is_unknown { UNKNOWN_MS } else { time };
            since > 0 && now_ms >= since + time && !room.is_uncertain
        };
        let over_ms = if room.ended_ms > self.started_ms {
            Some(room.ended_ms)
        } else if (it.has_begun || it.ended_ms > 0) && has_lasted(it.empty_ms, EMPTY_MS) {
            // An edge that was cut off has reported how long its publishers went on.
            let ends = it.published.iter().map(|known| known.publication.end_ms);
            Some(ends.fold(it.empty_ms, u64::max).min(now_ms))
        } else {
            has_lasted(it.unpublished_ms, UNPUBLISHED_MS).then_some(now_ms)
        };
        it.blocks_policy &= over_ms.is_none();
        let is_misplaced = !it.recorders.is_empty() && !room.allows(&it.country);
        let must_end = is_misplaced || now_ms >= self.started_ms + MAX_MS;
        if let Some(at_ms) = over_ms.or(must_end.then_some(now_ms)) {
            self.end(now_ms, at_ms);
        }
    }

    fn keep_recorders(&mut self, facts: &Facts) {
        let (now_ms, edges) = (facts.now_ms, facts.edges);
        let is_reliable = |this: &Recording, it: &Recorder| {
            let is_free = edges.get(&it.edge).is_some_and(|it| it.info.is_free);
            this.is_healthy(it, edges) && is_free && facts.room.allows(&it.country)
        };
        loop {
            let all = &self.progress.recorders;
            let reliable = all.iter().filter(|it| is_reliable(self, it));
            let regions: Vec<_> = reliable
                .map(|it| edges[&it.edge].info.region.clone())
                .collect();
            let unused =
                edges
                    .values()
                    .filter(|edge| match all.iter().find(|it| it.edge == edge.info.id) {
                        // Its new job takes over the spool.
                        Some(earlier) => earlier.until_ms > 0,
                        None => all.len() < MAX_RECORDERS,
                    });
            let is_needed = regions.len() < COPIES;
            let Some(edge) = is_needed
                .then(|| choose(unused, self.need(facts.room, true), &regions))
                .flatten()
            else {
                break;
            };
            if all.is_empty() {
                if self.store.is_none() {
                    self.progress.directory = edge.directory().into();
                    self.progress.country.clone_from(&edge.info.country);
                }
                self.announce(facts, RoomEventType::RecordingStarted);
            }
            self.progress.recorders.retain(|it| it.edge != edge.info.id);
            self.progress.recorders.push(Recorder {
                edge: edge.info.id.clone(),
                country: edge.info.country.clone(),
                since_ms: now_ms,
                until_ms: 0,
                is_done: false,
            });
        }
        // One that fails stays until others have taken over: it may recover first.
        let all = self.progress.recorders.iter();
        let settled = all.filter(|it| is_reliable(self, it) && now_ms >= it.since_ms + SETTLED_MS);
        let kept: Vec<_> = settled.take(COPIES).map(|it| it.edge.clone()).collect();
        for it in self
            .progress
            .recorders
            .iter_mut()
            .filter(|it| it.until_ms == 0)
        {
            if !facts.room.allows(&it.country) || (kept.len() == COPIES && !kept.contains(&it.edge))
            {
                it.until_ms = now_ms;
            }
        }
    }

    /// Drops a worker that is lost, and chooses one if it `is_wanted`.
    fn keep_worker(&mut self, facts: &Facts, is_wanted: bool) {
        let is_present = |edge: &NodeId| facts.edges.get(edge).is_some_and(|it| !it.is_lost);
        if self
            .progress
            .worker
            .take_if(|it| !is_present(&it.edge))
            .is_some()
        {
            self.progress.needs_finish = true;
        }
        if self.progress.worker.is_none() && is_wanted {
            let room = self.working_room(facts.room);
            let edge = choose(facts.edges.values(), self.need(&room, false), &[]);
            self.progress.worker = edge.map(|edge| Worker::new(edge, facts.now_ms));
            self.progress.needs_finish &= edge.is_none();
        }
    }

    /// Where edges that work on its objects should be.
    pub(super) fn working_room(&self, room: &RoomActivity) -> RoomActivity {
        let (mut room, recorders) = (self.confined(room), &self.progress.recorders);
        // Data that is stored stays where it is after a change of residency, and must still be finished or deleted.
        if !room.allows(&self.progress.country) {
            room.countries = recorders.iter().map(|it| it.country.clone()).collect();
        }
        room.origins = recorders.iter().map(|it| it.edge.clone()).collect();
        room.edges.clone_from(&room.origins);
        room
    }

    fn finish(&mut self, facts: &Facts) {
        let (now_ms, all) = (facts.now_ms, &self.progress.recorders);
        let Some(stopped_ms) = all.iter().map(|it| it.until_ms).max() else {
            self.progress.needs_finish = false;
            return self.fail(facts, "no edge could record it".into());
        };
        let is_one_done = all.iter().any(|it| it.is_done && it.until_ms == stopped_ms);
        let is_late = now_ms >= stopped_ms + UPLOAD_MS;
        let may_start = (!self.is_uploading(facts.edges) || (is_one_done && is_late))
            && (!self.awaits_witness(facts.edges) || is_late);
        if self.progress.finished == 0 && now_ms >= stopped_ms + FAILED_MS {
            self.fail(
                facts,
                "it could not be stored within an hour of its end".into(),
            );
        }
        self.keep_worker(facts, self.progress.needs_finish && may_start);
        let Some((is_done, summary)) = self
            .worker_status(facts.edges)
            .and_then(|it| Some((it.is_done, it.summary?)))
        else {
            return;
        };
        let it = &mut self.progress;
        let is_changed = (it.gaps, it.missing_ms) != (summary.gaps, summary.missing_ms);
        let away = it.recorders.iter().find(|recorder| !recorder.is_done);
        let why_empty = match (it.streams, away) {
            (0, None) => "nothing was recorded".into(),
            (0, Some(Recorder { edge, .. })) => {
                format!("nothing is stored yet; the spool of {edge} may still have it")
            }
            _ => "its files are missing in its store".into(),
        };
        (it.bytes, it.streams) = (summary.bytes, summary.streams);
        (it.gaps, it.missing_ms) = (summary.gaps, summary.missing_ms);
        let is_new = it
            .worker
            .as_mut()
            .is_some_and(|it| !std::mem::replace(&mut it.has_published, true));
        it.worker.take_if(|_| is_done);
        it.finished += u32::from(is_new);
        if summary.is_empty {
            self.fail(facts, why_empty);
        } else if is_new && (it.failure.take().is_some() || it.finished == 1) {
            self.announce(facts, RoomEventType::RecordingReady);
        } else if is_changed {
            (it.events).retain(|event| event.kind != RoomEventType::RecordingUpdated);
            self.announce(facts, RoomEventType::RecordingUpdated);
        }
        if is_done && self.is_complete() {
            self.progress.published.clear();
        }
    }

    fn purge(&mut self, facts: &Facts) {
        self.keep_worker(facts, !self.progress.is_purged);
        // No edge has its directory any more.
        let is_abandoned =
            self.progress.worker.is_none() && facts.now_ms > self.progress.deleted_ms + GONE_MS;
        if is_abandoned || self.worker_status(facts.edges).is_some_and(|it| it.is_done) {
            (self.progress.is_purged, self.progress.worker) = (true, None);
        }
    }
}
