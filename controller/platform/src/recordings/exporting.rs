//! The export of a recording as one MP4 file: who is next, and its steps. An edge that transcodes composes one at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_api::{self as api, ExportState, RecordingState, RoomEventType};
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Bucket, ExportCopy, Job, JobStatus, StoredExport, StoredRecording, job::Task},
    ids::{NodeId, Tenant},
};
use longspan_store::{Author, Table};

use super::{
    Recordings,
    recording::{Export, Facts, Recording},
};
use crate::{
    Error,
    jobs::{
        WORKING,
        placement::{Edge, Edges, Need, choose, explain_by},
    },
    stores::moves::{GONE_MS, Worker},
};

// limit: exports that wait or run | tenant | A further one is refused
const MAX_PENDING: usize = 1_000;
/// An export fails when this many edges have not completed it.
const ATTEMPTS: u32 = 5;

/// Why an edge cannot export, if it cannot.
fn obstacle<'a>(edge: &'a Edge, need: Need) -> Option<&'a str> {
    edge.obstacle(need).or(match &edge.report {
        _ if !edge.info.is_free => Some("it is cordoned, draining or not attached to a relay"),
        Some(report) if report.transcode_slots == 0 => Some("transcoding.jobs is 0"),
        Some(report) if !report.transcode_refusal.is_empty() => Some(&report.transcode_refusal),
        _ => None,
    })
}

/// The edges on which exports start now, by recording. The tenant with the fewest running ones is first, then that with the
/// shortest queue. `quota`: how many a tenant may run at once.
pub(super) fn next_exports(
    working: &[(Arc<Recording>, Option<RoomActivity>)],
    edges: &Edges,
    quota: impl Fn(&Tenant) -> Option<u32>,
) -> BTreeMap<String, NodeId> {
    let (mut busy, mut counts, mut waiting) = (
        BTreeSet::new(),
        BTreeMap::<_, (usize, usize)>::new(),
        Vec::new(),
    );
    for (recording, room) in working {
        let Some(export) = recording.pending_export() else {
            continue;
        };
        let (running, pending) = counts.entry(&recording.tenant).or_default();
        *pending += 1;
        if let Some(worker) = &export.worker {
            busy.insert(&worker.edge);
            *running += 1;
        } else if let Some(room) = room.as_ref().filter(|_| recording.is_settled()) {
            waiting.push((recording, room, export.requested_ms));
        }
    }
    waiting.sort_by_key(|(recording, _, requested_ms)| (counts[&recording.tenant], *requested_ms));
    let transcodes = |edge: &&Edge| {
        edge.report
            .as_ref()
            .is_some_and(|report| report.transcode_slots > 0)
    };
    let mut free = Vec::from_iter(
        edges
            .values()
            .filter(transcodes)
            .filter(|edge| !busy.contains(&edge.info.id)),
    );
    let mut starts = BTreeMap::new();
    for (recording, room, _) in waiting {
        if free.is_empty() {
            break;
        }
        let (running, _) = counts.entry(&recording.tenant).or_default();
        if quota(&recording.tenant).is_some_and(|quota| *running >= quota as usize) {
            continue;
        }
        let room = recording.working_room(room);
        let need = recording.need(&room, false);
        let able = free
            .iter()
            .copied()
            .filter(|edge| obstacle(edge, need).is_none());
        if let Some(chosen) = choose(able, need, &[]) {
            *running += 1;
            free.retain(|edge| edge.info.id != chosen.info.id);
            starts.insert(recording.id.clone(), chosen.info.id.clone());
        }
    }
    starts
}

impl Recording {
    /// Whether its files are written, and stay as and where they are.
    fn is_settled(&self) -> bool {
        let it = &self.progress;
        self.state() == RecordingState::Ready
            && it.worker.is_none()
            && !it.needs_finish
            && it.moving.is_none()
    }

    fn export_job_id(&self) -> Option<(&Worker, String)> {
        let worker = self.pending_export()?.worker.as_ref()?;
        Some((worker, format!("{}/export/{}", self.id, worker.since_ms)))
    }

    fn export_status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let (worker, id) = self.export_job_id()?;
        edges.get(&worker.edge)?.status(&id)
    }

    pub(super) fn export_job(
        &self,
        bucket: Option<&Bucket>,
        copy: Option<ExportCopy>,
    ) -> Option<(NodeId, Job)> {
        let (worker, id) = self.export_job_id()?;
        let (number, bytes) = (worker.since_ms, 0);
        let task = Some(Task::Export(StoredRecording {
            export: Some(StoredExport { number, bytes }),
            copy,
            ..self.stored(bucket)
        }));
        Some((worker.edge.clone(), Job { id, task }))
    }

    /// Why no edge can export it, even one that is busy now.
    pub(super) fn lacks_exporter(&self, room: &RoomActivity, edges: &Edges) -> Option<String> {
        let room = self.working_room(room);
        let need = self.need(&room, false);
        let lacks = edges.values().all(|edge| obstacle(edge, need).is_some());
        lacks.then(|| {
            format!(
                "no edge can export it ({})",
                explain_by(edges, |edge| obstacle(edge, need))
            )
        })
    }

    /// `start`: the edge that [`next_exports`] has chosen for it.
    pub(super) fn advance_export(&mut self, facts: &Facts, start: Option<&NodeId>) {
        let (Some(mut export), now_ms) = (self.pending_export().cloned(), facts.now_ms) else {
            return;
        };
        let status = self.export_status(facts.edges);
        let edge = (export.worker.as_ref()).and_then(|worker| facts.edges.get(&worker.edge));
        let is_stopped =
            edge.is_none_or(|edge| edge.is_lost) || status.is_some_and(|status| status.is_failing);
        match (export.worker.take(), status.filter(|status| status.is_done)) {
            (Some(worker), Some(done)) if done.export_bytes > 0 => {
                (export.number, export.bytes) = (worker.since_ms, done.export_bytes);
                export.problem = Some(done.error.clone()).filter(|why| !why.is_empty());
            }
            (Some(worker), Some(done)) => {
                export.failure = Some(format!("{}: {}", worker.edge, done.error))
            }
            // Edges take a while to find a new leader, and continue meanwhile.
            (Some(worker), None) if !is_stopped || facts.room.is_uncertain => {
                export.worker = Some(worker)
            }
            (Some(worker), None) => {
                export.attempts += 1;
                export.failure = (export.attempts >= ATTEMPTS).then(|| {
                    format!(
                        "it was interrupted {ATTEMPTS} times, last at {}",
                        worker.edge
                    )
                });
            }
            (None, _) if self.state() == RecordingState::Failed => {
                export.failure = Some("the recording has failed".into())
            }
            (None, _) if now_ms > export.requested_ms + GONE_MS => {
                export.failure = Some("no edge took it within a week".into())
            }
            (None, _) => {
                let edge = start
                    .filter(|_| self.is_settled())
                    .and_then(|edge| facts.edges.get(edge));
                export.worker = edge.map(|edge| Worker::new(edge, now_ms));
                export.source_bytes = edge.map_or(export.source_bytes, |_| self.progress.bytes);
            }
        }
        self.advance_egress(facts.room, &mut export);
        match (export.bytes, &export.failure) {
            (0, None) => {}
            (0, Some(_)) => self.announce(facts, RoomEventType::RecordingExportFailed),
            _ => self.announce(facts, RoomEventType::RecordingExported),
        }
        self.progress.export = Some(export);
    }

    pub(super) fn export_view(
        &self,
        room: &RoomActivity,
        edges: &Edges,
    ) -> Option<api::RecordingExport> {
        let (export, status) = (self.progress.export.as_ref()?, self.export_status(edges));
        let error = status
            .map(|status| status.error.clone())
            .filter(|why| !why.is_empty());
        let (state, percent, problem) = match export {
            Export { bytes: 1.., .. } => (ExportState::Ready, 100, export.problem.clone()),
            Export {
                failure: Some(why), ..
            } => (ExportState::Failed, 0, Some(why.clone())),
            Export {
                worker: Some(_), ..
            } => (
                ExportState::Running,
                status.map_or(0, |status| status.percent),
                error,
            ),
            _ => (ExportState::Waiting, 0, self.lacks_exporter(room, edges)),
        };
        let bytes = export.bytes;
        Some(api::RecordingExport {
            state,
            percent,
            bytes,
            problem,
        })
    }
}

fn pending_exports<'a>(
    all: &'a Table<Recording>,
    tenant: &'a Tenant,
) -> impl Iterator<Item = &'a Export> {
    let own = all
        .find(WORKING)
        .filter(move |(_, it)| it.tenant == *tenant);
    own.filter_map(|(_, it)| it.pending_export())
}

/// Why a tenant with this quota may not request another export.
pub(super) fn refusal(
    all: &Table<Recording>,
    tenant: &Tenant,
    quota: Option<u32>,
) -> Option<String> {
    if quota == Some(0) {
        return Some("the tenant's quota (exports) is 0".into());
    }
    (pending_exports(all, tenant).count() >= MAX_PENDING).then(|| {
        format!("the limit of {MAX_PENDING} waiting exports per tenant is reached; retry later")
    })
}

impl Recordings {
    /// How many of a tenant's exports are running.
    pub async fn running_exports(&self, tenant: &Tenant) -> Result<u32, Error> {
        let all = self.all.read().await?;
        let running = pending_exports(&all, tenant).filter(|it| it.worker.is_some());
        Ok(running.count() as u32)
    }

    /// Has a recording exported once it is ready. An export that is under way, or that has all of it, stays.
    pub async fn export(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let found = self.find(id, tenant).await?;
        let is_due = |recording: &Recording| {
            let export = recording.progress.export.as_ref();
            export.is_none_or(|export| {
                export.failure.is_some()
                    || (export.bytes > 0 && export.source_bytes != recording.progress.bytes)
            })
        };
        if !is_due(&found) {
            return self.get(id, tenant).await;
        }
        let room = self
            .board
            .settled_activity(&self.cx.backbone, &found.name())
            .await?;
        if let Some(why) = self.board.edges(|edges| found.lacks_exporter(&room, edges)) {
            return Err(Error::Unavailable(why));
        }
        let quota = self.tenants.quotas(&found.tenant)?.exports;
        if let Some(why) = refusal(&*self.all.read().await?, &found.tenant, quota) {
            return Err(Error::Refused(why));
        }
        let request = |recording: &mut Recording| match recording.state() {
            state @ (RecordingState::Failed | RecordingState::Deleting) => Err(Error::Refused(
                format!("recording {id} cannot be exported: its state is {state}"),
            )),
            _ => {
                if is_due(recording) {
                    recording.progress.export = Some(Export {
                        requested_ms: unix_ms(),
                        ..Export::default()
                    });
                }
                Ok(())
            }
        };
        self.change(&found, request, author, "exported").await?;
        self.get(id, tenant).await
    }
}
