//! The job of a recorder: captures into the spool and uploads from it, until the recording ends or others take over.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_jobs::Job;
use longspan_proto::{
    backoff::Backoff,
    control::{RoomState, job::Task},
    ids::{NameError, NodeId, RoomName, Tenant},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    capture::{Capture, End, Lack},
    recorder::{INTERVAL, RETRY, Recorder, recording},
    spool::{ABANDONED, Spool, blocking},
    upload::Uploader,
};

/// A recorder that hears nothing of the controller stops by itself.
const MAX_LENGTH: Duration = Duration::from_secs(24 * 3_600);
/// A recorder counts as failing for this long after it has lost something.
const LOSS_REPORTED: Duration = Duration::from_secs(10);
/// How long the room's log is waited for after an outage.
const LOG_AWAITED: Duration = Duration::from_secs(30);
/// How long a job that resumes waits for a controller at least, whatever the clock says.
const LAST_CHANCE: Duration = Duration::from_secs(3_600);

impl Recorder {
    pub(crate) async fn record(&self, job: &Job) {
        let (spool, capture) = loop {
            match self.open(job).await {
                Ok(opened) => break opened,
                Err(why) => job.set_error(why),
            }
            job.update(|it| it.is_failing = true);
            if self
                .streams
                .stop
                .run_until_cancelled(sleep(INTERVAL))
                .await
                .is_none()
            {
                return;
            }
        };
        let captured = Notify::new();
        let (store_error, store_errors) = watch::channel(String::new());
        // The room is released with the capture, which may be long before the upload.
        let capturing = capture.as_ref().map(Arc::downgrade).unwrap_or_default();
        let receive = async {
            let has_all_messages = match capture {
                Some(capture) => {
                    tokio::join!(self.capture(job, &capture), self.end(job, &capture)).0
                }
                None => false,
            };
            if !has_all_messages {
                let fetched = self.fetch_messages(job, &spool);
                self.streams.stop.run_until_cancelled(fetched).await;
            }
            captured.notify_one();
        };
        let status = async {
            loop {
                if capturing.strong_count() == 0 {
                    job.assigned().await;
                }
                let store_error = store_errors.borrow().clone();
                self.update_status(job, &spool, capturing.upgrade().as_deref(), store_error);
                sleep(INTERVAL / 4).await;
            }
        };
        let upload = async {
            if self.await_assignment(job).await {
                self.upload(job, &spool, &captured, store_error).await;
                // If an edge has ended it, the report stays on disk until the controller knows.
                self.streams
                    .stop
                    .run_until_cancelled(job.wait_for(has_ended))
                    .await;
            }
        };
        let work = async { tokio::join!(receive, upload) };
        tokio::select! {
            _ = work => {}
            () = status => {}
        }
        // An edge that stops has not recorded to the end.
        if !self.streams.stop.is_cancelled() {
            let id = recording(job).id;
            job.update(|it| (it.spool_bytes, it.is_failing) = (0, false));
            self.retry(job, || self.delete_spool(&id)).await;
        }
    }

    /// Without a capture if the recording has ended: then only the spool of an earlier run is left.
    async fn open(&self, job: &Job) -> Result<(Arc<Spool>, Option<Arc<Capture>>), String> {
        let recording = recording(job);
        let id = NodeId::new(&recording.id).map_err(|why| why.to_string())?;
        let spools = self.spools.clone()?;
        let spool = blocking(move || Ok(spools.spool(&id))).await;
        let spool = spool.map_err(|why| why.to_string())?;
        {
            let mut live = self.live.lock();
            live.retain(|_, spool| spool.strong_count() > 0);
            live.insert(recording.id.clone(), Arc::downgrade(&spool));
        }
        self.load_report(job).await;
        if recording.ended_ms > 0 || job.report().is_some_and(|it| it.ended_ms > 0) {
            return Ok((spool, None));
        }
        let capture = self.new_capture(job, &spool)?;
        Ok((spool, Some(Arc::new(capture))))
    }

    fn new_capture(&self, job: &Job, spool: &Arc<Spool>) -> Result<Capture, String> {
        let (recording, name) = (recording(job), |why: NameError| why.to_string());
        let room = RoomName {
            tenant: Tenant::new(&recording.tenant).map_err(name)?,
            room: recording.room.parse().map_err(name)?,
        };
        Ok(Capture {
            room: self
                .streams
                .rooms
                .get(&room)
                .map_err(|why| why.to_string())?,
            streams: self.streams.clone(),
            spool: spool.clone(),
            started_ms: recording.started_ms,
            end: watch::Sender::new(None),
            loss: Default::default(),
            lacks: Default::default(),
        })
    }

    /// Reads the messages of a recording that has ended while the room's log was out of reach, once a controller is back.
    /// If that fails, its end has a gap.
    async fn fetch_messages(&self, job: &Job, spool: &Arc<Spool>) {
        job.assigned().await;
        job.wait_for(has_ended).await;
        let recording = recording(job);
        if !recording.continues
            && let Ok(capture) = self.new_capture(job, spool)
        {
            let follower = self.messages.follow(capture.room.clone());
            capture
                .complete_messages(follower, recording.ended_ms, u64::MAX, LOG_AWAITED)
                .await;
        }
    }

    /// Returns false if the edge stops, or no controller has wanted the spool in time.
    async fn await_assignment(&self, job: &Job) -> bool {
        let age = Duration::from_millis(unix_ms().saturating_sub(recording(job).started_ms));
        let assigned = timeout(
            (MAX_LENGTH + ABANDONED)
                .saturating_sub(age)
                .max(LAST_CHANCE),
            job.assigned(),
        );
        if let Some(Err(_)) = self.streams.stop.run_until_cancelled(assigned).await {
            tracing::warn!(recording = recording(job).id, "deleting an abandoned spool");
        }
        job.is_assigned()
    }

    /// An unassigned job begins only when users are shown its recording, which may have ended while the edge was down.
    /// Returns whether it has all messages.
    async fn capture(&self, job: &Job, capture: &Arc<Capture>) -> bool {
        if !job.is_assigned() {
            let (id, mut state, mut end) = (
                recording(job).id,
                capture.room.state(),
                capture.end.subscribe(),
            );
            let is_shown = |state: &Option<Arc<RoomState>>| {
                let control = state.as_ref().and_then(|state| state.control.as_ref());
                control.is_some_and(|control| control.recording == id)
            };
            tokio::select! {
                _ = end.wait_for(Option::is_some) => return false,
                _ = state.wait_for(is_shown) => {}
                () = job.assigned() => {}
            }
            if recording(job).ended_ms > 0 {
                return false;
            }
        }
        capture
            .run(self.messages.follow(capture.room.clone()))
            .await
    }

    /// Ends the capture when it is time.
    async fn end(&self, job: &Job, capture: &Capture) {
        let ended = async {
            tokio::select! {
                () = job.wait_for(has_ended) => {}
                ended_ms = self.keep_report(job, &capture.room) => return Some(ended_ms),
            }
            let recording = recording(job);
            (!recording.continues).then_some(recording.ended_ms)
        };
        let ended = (self.streams.stop).run_until_cancelled(timeout(MAX_LENGTH, ended));
        let at_ms = ended.await.and_then(Result::ok).flatten();
        let known = Instant::now();
        capture.end.send_replace(Some(End { known, at_ms }));
    }

    /// Returns when the spool is empty after `captured`, or after one attempt if the edge stops.
    async fn upload(
        &self,
        job: &Job,
        spool: &Arc<Spool>,
        captured: &Notify,
        error: watch::Sender<String>,
    ) {
        let mut uploader = Uploader::new(spool.clone(), self.streams.node.id());
        let (mut backoff, mut is_captured) = (Backoff::default(), false);
        loop {
            // The credentials may have been corrected.
            let uploaded = match self.stores.open(&recording(job)) {
                Ok(storage) => uploader.upload(&storage, is_captured).await,
                Err(why) => Err(why),
            };
            error.send_replace(
                uploaded
                    .as_ref()
                    .err()
                    .map(ToString::to_string)
                    .unwrap_or_default(),
            );
            let pause = match uploaded {
                Ok(false) if is_captured => return,
                Err(_) if is_captured && self.streams.stop.is_cancelled() => return,
                Err(_) => backoff.next(RETRY, rand::random()),
                Ok(has_more) => {
                    backoff.reset();
                    if has_more { Duration::ZERO } else { INTERVAL }
                }
            };
            is_captured |= timeout(pause, captured.notified()).await.is_ok();
        }
    }

    fn update_status(
        &self,
        job: &Job,
        spool: &Spool,
        capture: Option<&Capture>,
        store_error: String,
    ) {
        let loss = capture.and_then(|it| it.loss.lock().clone());
        let loss = loss.filter(|(at, _)| Instant::now() < *at + LOSS_REPORTED);
        let failure = loss
            .map(|it| it.1)
            .or_else(|| self.streams.node.ready().err());
        job.update(|it| {
            it.is_failing = failure.is_some() || !self.streams.rooms.admission.is_open();
            it.spool_bytes = spool.bytes();
            it.unreceived = capture.map(Capture::unreceived).unwrap_or_default();
            it.has_withheld =
                capture.is_some_and(|it| it.lacks.lock().values().any(|it| *it == Lack::Withheld));
        });
        let errors = [failure.unwrap_or_default(), store_error];
        let errors: Vec<_> = errors.into_iter().filter(|it| !it.is_empty()).collect();
        job.set_error(errors.join("; "));
    }
}

fn has_ended(task: &Task) -> bool {
    matches!(task, Task::Record(it) if it.ended_ms > 0)
}
