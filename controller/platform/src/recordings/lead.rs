//! Recordings as jobs.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream};
use longspan_api::{RecordingState, RoomEvent, RoomEventType};
use longspan_clock::unix_ms;
use longspan_core::state::{State, jobs::RoomActivity, query};
use longspan_proto::{
    control::Job,
    ids::{NodeId, RoomName},
};
use longspan_store::{Author, Collection, Transaction};
use metrics::{counter, gauge};

use super::{
    Recordings,
    copying::Copied,
    exporting, policies,
    recording::{Facts, Recording},
    view,
};
use crate::{
    Error,
    jobs::{Feature, Round, WORKING, Work, placement::Edge},
    stores::{self, places::Places},
    webhooks::job_payload,
};

/// The first event waits this long for the class to be known, in ms.
const CLASS_WAIT_MS: u64 = 3_000;
/// An edge with a controller starts no recording for a stream that is younger than this, in ms.
const NEW_STREAM_MS: u64 = 2_000;
/// Recordings that policies start at once.
const STARTS: usize = 32;

impl Work for Recording {
    fn room(&self) -> RoomName {
        self.name()
    }

    fn events(&self) -> Vec<(RoomEvent, &[String])> {
        let awaits_class = self.progress.class.is_none()
            && self.progress.ended_ms == 0
            && (self.progress.events.first())
                .is_some_and(|first| unix_ms().abs_diff(first.at_ms) < CLASS_WAIT_MS);
        let events = self
            .progress
            .events
            .iter()
            .filter(|_| !awaits_class)
            .map(|event| {
                let name = event.kind.as_str().trim_start_matches("recording.");
                let mut id = format!("evt_{}_{name}", self.id);
                if let RoomEventType::RecordingUpdated
                | RoomEventType::RecordingExported
                | RoomEventType::RecordingExportFailed = event.kind
                {
                    id += &format!("_{}", event.at_ms);
                }
                let mut payload = job_payload(&self.name(), id, &event.kind, event.at_ms);
                let export = self.progress.export.as_ref();
                payload.data.reason = match event.kind {
                    RoomEventType::RecordingFailed => self.progress.failure.clone(),
                    RoomEventType::RecordingExportFailed => {
                        export.and_then(|export| export.failure.clone())
                    }
                    _ => None,
                };
                payload.data.livekit = self.egress_event(&event.kind);
                payload.data.class.clone_from(&self.progress.class);
                payload
                    .data
                    .class_title
                    .clone_from(&self.progress.class_title);
                payload
                    .data
                    .class_metadata
                    .clone_from(&self.progress.class_metadata);
                payload.data.recording = Some(self.id.clone());
                if let RoomEventType::RecordingReady
                | RoomEventType::RecordingUpdated
                | RoomEventType::RecordingExported = event.kind
                {
                    payload.data.is_complete = Some(self.is_complete());
                    payload.data.gaps = Some(self.progress.gaps);
                    payload.data.missing_ms = Some(self.progress.missing_ms);
                }
                (payload, &event.waiting[..])
            });
        events.collect()
    }

    fn delivered(&mut self, sent: &RoomEvent, webhook: &str) {
        let events = &mut self.progress.events;
        for event in events
            .iter_mut()
            .filter(|event| (&event.kind, event.at_ms) == (&sent.kind, sent.data.at_ms))
        {
            event.waiting.retain(|waiting| waiting != webhook);
        }
        events.retain(|event| !event.waiting.is_empty());
    }
}

impl Feature for Recordings {
    type Work = Recording;

    fn collection(&self) -> &Collection<Recording> {
        &self.all
    }

    fn has_secrets(&self) -> Result<bool, Error> {
        let has_stores = self.stores.buckets.view()?.count(None) > 0;
        Ok(has_stores
            || self
                .all
                .view()?
                .find(WORKING)
                .any(|(_, it)| it.progress.egress.is_some()))
    }

    async fn start(&self) -> Result<bool, Error> {
        self.adopt_orphans().await?;
        self.start_successors().await?;
        self.list_sequels().await?;
        if let Err(why) = self.stores.note_directories().await {
            tracing::debug!(%why, "cannot store the edges' directories");
        }
        let has_policies = self.policies.view()?.count(None) > 0;
        let mut due = match has_policies {
            true => self.due_by_policy().await?,
            false => Vec::new(),
        };
        let unsettled = self.adopt_reported().await?;
        {
            let all = self.all.view()?;
            due.retain(|room| !unsettled.contains(room) && !super::is_taken(&all, room));
        }
        let starts: Vec<_> = due
            .iter()
            .map(|room| self.start_by_policy(room).boxed())
            .collect();
        stream::iter(starts)
            .for_each_concurrent(STARTS, |start| start)
            .await;
        Ok(has_policies)
    }

    fn plan(&self, working: &[(Arc<Recording>, Option<RoomActivity>)]) {
        // While a quota cannot be read, nothing starts.
        let quota = |tenant: &_| self.tenants.quotas(tenant).map_or(Some(0), |it| it.exports);
        let next = self
            .board
            .edges(|edges| exporting::next_exports(working, edges, quota));
        *self.next_exports.lock() = next;
    }

    fn advance(
        &self,
        recording: &mut Recording,
        room: &RoomActivity,
        round: &Round,
    ) -> Result<bool, Error> {
        let (now_ms, webhooks) = (unix_ms(), &self.webhooks.ids(&recording.tenant)?);
        self.name_class(recording);
        // With another class, it is of one that overruns.
        if let Some((id, starts_ms)) =
            (self.classes).booking_after(&recording.name(), recording.started_ms)
            && (recording.progress.class.as_ref()).is_none_or(|class| *class == id)
        {
            recording.part_from_class(now_ms, starts_ms);
        }
        self.board.with_edges(|edges| {
            let facts = Facts {
                now_ms,
                room,
                edges,
                absent: &round.absent,
                webhooks,
            };
            recording.advance(&facts);
            recording.advance_export(&facts, self.next_exports.lock().get(&recording.id));
            // Until the next poll, so that recordings that wait do not all take the same free slot.
            let recorders = recording.progress.recorders.iter();
            for new in recorders.filter(|recorder| recorder.since_ms == now_ms) {
                let count = |edge: &mut Edge| _ = edge.jobs.add(&room.tenant, 1);
                edges.entry(new.edge.clone()).and_modify(count);
            }
        });
        if recording.progress.finished > 0
            && (recording.store.is_none() || !recording.copies().is_empty())
        {
            let copy = |places: &Places| recording.advance_copies(room, places);
            self.stores.places(&round.absent, copy)?;
        }
        // The removal of a tenant ends a recording without its room, as did the release 0.1.0.
        let is_announced = room.announced.as_ref() == Some(&recording.id);
        Ok(match recording.progress.ended_ms {
            0 => !is_announced && !recording.progress.is_orphaned,
            _ => is_announced,
        })
    }

    /// Also sets what the room's users are shown.
    fn save(&self, tx: &mut Transaction, recording: &Recording) -> Result<(), Error> {
        let id = &recording.id;
        self.all.save(tx, id, recording)?;
        self.rooms.tables.update(tx, &recording.name(), |control| {
            match recording.progress.ended_ms {
                // The one that the controller knew first continues, unless it is orphaned.
                0 if (recording.progress.outage.is_some() || recording.progress.is_orphaned)
                    && control.recording.as_ref().is_some_and(|other| other != id) => {}
                0 => {
                    control.recording = Some(id.clone());
                    control.is_recording_interrupted =
                        recording.progress.is_interrupted || recording.progress.lacks_stream;
                }
                _ => drop(control.recording.take_if(|announced| announced == id)),
            }
            control.is_recording_interrupted &= control.recording.is_some();
        })
    }

    fn log(before: &Recording, after: &Recording) {
        let state = after.state();
        if state != before.state() {
            tracing::info!(recording = after.id, room = %after.name(), %state, failure = after.progress.failure, "a recording's state has changed");
            counter!("longspan_recordings_failed_total")
                .increment((state == RecordingState::Failed).into());
        }
        let is_incomplete =
            |it: &Recording| it.state() == RecordingState::Ready && !it.is_complete();
        if is_incomplete(after) && !is_incomplete(before) {
            tracing::warn!(recording = after.id, room = %after.name(), missing_ms = after.progress.missing_ms, "a recording has gaps");
            counter!("longspan_recordings_incomplete_total").increment(1);
        }
    }

    fn jobs(&self, recording: &Recording, round: &Round) -> Result<Vec<(NodeId, Job)>, Error> {
        let stores = self.stores.buckets.view()?;
        let bucket =
            |store: &Option<String>| stores::bucket(&stores, store.as_ref(), round.cipher.as_ref());
        let mut jobs = self.board.edges(|edges| recording.witness_jobs(edges));
        jobs.extend(self.board.edges(|edges| recording.copy_jobs(edges)));
        if let Ok(own) = bucket(&recording.store) {
            jobs.extend(recording.jobs(own.as_ref()));
            if let Some(copy) = self.export_copy(recording, round.cipher.as_ref()) {
                jobs.extend(recording.export_job(own.as_ref(), copy));
            }
            let other = recording.progress.moving.as_ref();
            let other = other.and_then(|other| bucket(&other.store).ok());
            jobs.extend(other.and_then(|other| recording.move_job([own.as_ref(), other.as_ref()])));
        }
        Ok(jobs)
    }

    fn report(&self, working: &[(Arc<Recording>, Option<RoomActivity>)]) {
        let (mut healthy, mut impaired) = (0, 0);
        for (recording, room) in working {
            if let (RecordingState::Recording | RecordingState::Finishing, Some(room)) =
                (recording.state(), room)
            {
                match self
                    .board
                    .edges(|edges| view::problems(recording, room, edges).is_empty())
                {
                    true => healthy += 1,
                    false => impaired += 1,
                }
            }
        }
        gauge!("longspan_recordings", "state" => "healthy").set(healthy);
        gauge!("longspan_recordings", "state" => "impaired").set(impaired);
    }
}

impl Recordings {
    /// Notes a recording's class, once that is known.
    pub(super) fn name_class(&self, recording: &mut Recording) {
        let (room, it) = (recording.name(), &mut recording.progress);
        if it.class.is_some() {
            return;
        }
        let is_running = it.ended_ms == 0;
        let running = || Some(self.classes.running(&room).filter(|_| is_running)?.label());
        if let Some(label) = (self.classes.booking_at(&room, recording.started_ms)).or_else(running)
        {
            (it.class, it.class_title, it.class_metadata) =
                (Some(label.id), label.title, label.metadata);
        }
    }

    /// The edge of a stream that is not new may have started a recording itself, so its report is waited for.
    async fn due_by_policy(&self) -> Result<Vec<RoomName>, Error> {
        let published = |state: &State| Vec::from_iter(query::published_rooms(state).cloned());
        let mut due = self.cx.backbone.inspect(published).await?;
        {
            let (all, policies) = (self.all.view()?, self.policies.view()?);
            due.retain(|room| {
                policies::is_automatic(&policies, room) && !super::is_taken(&all, room)
            });
        }
        let (board, now_ms) = (self.board.clone(), unix_ms());
        let checked = self.cx.backbone.inspect(move |state| {
            due.retain(|room| {
                let room = query::room_activity(state, room);
                let claims = room
                    .streams
                    .into_values()
                    .filter(|_| room.starts_ms <= now_ms);
                let oldest = claims.min_by_key(|claim| claim.claimed_ms);
                oldest.is_some_and(|claim| {
                    let has_jobs =
                        query::job_processes(state).any(|(edge, _)| *edge == claim.origin);
                    let age_ms = now_ms.saturating_sub(claim.claimed_ms);
                    !has_jobs
                        || (board.is_current(&claim.origin, age_ms > NEW_STREAM_MS)
                            && !board.is_returning(&claim.origin, age_ms))
                })
            });
            due
        });
        checked.await
    }

    async fn start_successors(&self) -> Result<(), Error> {
        let mut displaced: Vec<_> = (self.all.view()?.find(WORKING))
            .filter(|(_, recording)| recording.progress.is_displaced)
            .map(|(_, recording)| recording.clone())
            .collect();
        if displaced.is_empty() {
            return Ok(());
        }
        let due = self.cx.backbone.inspect(move |state| {
            displaced
                .retain(|ended| ended.needs_successor(&query::room_activity(state, &ended.name())));
            displaced
        });
        let starts = stream::iter(due.await?).for_each_concurrent(STARTS, |ended| async move {
            let author = Author {
                owner: ended.started_by.clone(),
                reason: match ended.progress.is_orphaned {
                    true => format!("the recorders of {} are out of reach", ended.id),
                    _ if ended.progress.has_rehearsal => {
                        format!("the class that {} has rehearsed has begun", ended.id)
                    }
                    false => format!("the residency that ended {} was undone", ended.id),
                },
            };
            if let Err(why) = self.try_to_start(&ended.name(), Some(&author), None).await {
                tracing::debug!(room = %ended.name(), %why, "cannot start a recording");
            }
        });
        starts.await;
        Ok(())
    }

    async fn start_by_policy(&self, room: &RoomName) {
        if let Err(why) = self.try_to_start(room, None, None).await {
            tracing::debug!(%room, %why, "cannot start a recording");
        }
    }
}
