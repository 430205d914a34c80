//! The job of a recorder: captures into the spool and uploads from it, until the recording ends or others take over.

use std::{sync::Arc, time::Duration};

use longspan_jobs::Job;
use longspan_proto::{
    backoff::Backoff,
    control::{StoredRecording, job::Task},
    ids::{RoomName, Tenant},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    capture::{Capture, End},
    recorder::{INTERVAL, RETRY, Recorder, recording},
    spool::{Spool, blocking},
    upload::Uploader,
};

/// A recorder that hears nothing of the controller stops by itself.
const MAX_LENGTH: Duration = Duration::from_secs(24 * 3_600);
/// A recorder counts as failing for this long after it has lost something.
const LOSS_REPORTED: Duration = Duration::from_secs(10);

impl Recorder {
    pub(crate) async fn record(&self, job: &Job) {
        let (spool, capture) = loop {
            match self.open(&recording(job)).await {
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
        let receive = async {
            if let Some(capture) = &capture {
                let follower = self.messages.follow(capture.room.clone());
                tokio::join!(capture.run(follower), self.end(job, capture));
            }
            captured.notify_one();
        };
        let status = async {
            loop {
                let store_error = store_errors.borrow().clone();
                self.update_status(job, &spool, capture.as_deref(), store_error);
                sleep(INTERVAL / 4).await;
            }
        };
        let work =
            async { tokio::join!(receive, self.upload(job, &spool, &captured, store_error)) };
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
    async fn open(
        &self,
        recording: &StoredRecording,
    ) -> Result<(Arc<Spool>, Option<Arc<Capture>>), String> {
        let name = |why: longspan_proto::ids::NameError| why.to_string();
        let id = longspan_proto::ids::NodeId::new(&recording.id).map_err(name)?;
        let spools = self.spools.clone()?;
        let spool = blocking(move || Ok(spools.spool(&id))).await;
        let spool = spool.map_err(|why| why.to_string())?;
        {
            let mut live = self.live.lock();
            live.retain(|_, spool| spool.strong_count() > 0);
            live.insert(recording.id.clone(), Arc::downgrade(&spool));
        }
        if recording.ended_ms > 0 {
            return Ok((spool, None));
        }
        let room = RoomName {
            tenant: Tenant::new(&recording.tenant).map_err(name)?,
            room: recording.room.parse().map_err(name)?,
        };
        let capture = Capture {
            room: self
                .streams
                .rooms
                .get(&room)
                .map_err(|why| why.to_string())?,
            streams: self.streams.clone(),
            spool: spool.clone(),
            started_ms: recording.started_ms,
            has_marks: recording.is_packed,
            end: watch::Sender::new(None),
            loss: Default::default(),
        };
        Ok((spool, Some(Arc::new(capture))))
    }

    /// Ends the capture when it is time.
    async fn end(&self, job: &Job, capture: &Capture) {
        let ended = async {
            job.wait_for(|task| matches!(task, Task::Record(it) if it.ended_ms > 0))
                .await;
            let recording = recording(job);
            Some(recording.ended_ms).filter(|_| !recording.continues)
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
        let mut uploader = Uploader::new(&recording(job), spool.clone(), self.streams.node.id());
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
        });
        let errors = [failure.unwrap_or_default(), store_error];
        let errors: Vec<_> = errors.into_iter().filter(|it| !it.is_empty()).collect();
        job.set_error(errors.join("; "));
    }
}
