//! Does the controller's jobs for recordings: record, finish and delete.

use std::{
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_messages::Messages;
use longspan_proto::{
    backoff::Backoff,
    control::{StoredRecording, job::Task},
    ids::{RoomName, Tenant},
};
use longspan_streams::{Streams, jobs::Job};
use metrics::{Unit, describe_counter, describe_gauge, gauge};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    archive::Archive,
    capture::Capture,
    finish,
    spool::{Spool, Spools, blocking},
    storage::{StoreError, Stores},
    upload::Uploader,
};

/// How long frames and messages from before the end are waited for.
const LINGER: Duration = Duration::from_millis(600);
/// A recorder that hears nothing of the controller stops by itself.
const MAX_LENGTH: Duration = Duration::from_secs(24 * 3_600);
/// The pause between uploads, and between updates of a status.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pauses before a failed request to the store is sent again.
const RETRY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(5);
/// A recorder counts as failing for this long after it has lost something.
const LOSS_REPORTED: Duration = Duration::from_secs(10);
/// An edge takes no new recording with less room in its spool, in bytes: about three seconds of a stream.
const MIN_FREE: u64 = 1 << 20;
/// Recordings that are verified at once.
// limit: recordings verified at once | node: none | Further ones wait
const PRUNING: usize = 2;
/// Abandoned spools are looked for once in this many intervals.
const SWEEP: u32 = 3_600;

/// Where an edge keeps recordings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The store of recordings that have no bucket.
    pub directory: Option<PathBuf>,
    /// The folder for spools. None: the edge replays, but does not record.
    pub spool: Option<PathBuf>,
    /// The size of all spools, in bytes.
    pub spool_bytes: u64,
}

/// Runs an edge's recording jobs.
pub struct Recorder {
    streams: Arc<Streams>,
    messages: Arc<Messages>,
    pub(crate) stores: Stores,
    spools: Result<Arc<Spools>, String>,
    pruning: Semaphore,
}

fn describe() {
    describe_gauge!(
        "longspan_recording_spool_bytes",
        Unit::Bytes,
        "Recorded data on the edge's disk that waits for upload"
    );
    describe_gauge!(
        "longspan_recording_spool_free_bytes",
        Unit::Bytes,
        "Space left for the spool, within recording.spool_mb and on its disk"
    );
    describe_counter!(
        "longspan_recording_uploaded_bytes_total",
        Unit::Bytes,
        "Recorded data uploaded to stores"
    );
    describe_counter!(
        "longspan_recording_errors_total",
        Unit::Count,
        "Failures by operation: read, write, list or delete in a store; spool, which loses data; verify, a damaged segment"
    );
}

impl Recorder {
    /// Takes jobs from now on. A folder that cannot be used is reported to the controller.
    pub fn new(streams: Arc<Streams>, messages: Arc<Messages>, config: &Config) -> Arc<Recorder> {
        describe();
        let open = |root: &PathBuf| {
            let opened = Spools::open(root.clone(), config.spool_bytes);
            opened.map_err(|why| format!("cannot use the spool {}: {why}", root.display()))
        };
        let off = || Err("recording.enabled is false, or data.dir is not set".into());
        let recorder = Arc::new(Recorder {
            stores: Stores::new(config.directory.as_ref()),
            spools: config.spool.as_ref().map_or_else(off, open),
            pruning: Semaphore::new(PRUNING),
            streams,
            messages,
        });
        if let (Some(_), Err(why)) = (&config.directory, recorder.stores.directory_id()) {
            tracing::warn!("{why}");
        }
        recorder.report(u64::MAX);
        let weak = Arc::downgrade(&recorder);
        (recorder.streams.jobs).serve(move |job| Weak::upgrade(&weak).map(|it| it.start(job)));
        recorder
    }

    /// Watches the spools. Never returns.
    pub async fn run(&self) {
        let Ok(spools) = &self.spools else {
            return std::future::pending().await;
        };
        for round in (1..=SWEEP).cycle() {
            let (all, streams) = (spools.clone(), self.streams.clone());
            let check = blocking(move || {
                if round == SWEEP && streams.node.has_controller() {
                    all.delete_abandoned(|id| streams.jobs.any(|job| job.starts_with(id)))?;
                }
                Ok(all.free())
            });
            if let Ok(free) = check.await {
                gauge!("longspan_recording_spool_bytes").set(spools.used() as f64);
                gauge!("longspan_recording_spool_free_bytes").set(free as f64);
                self.report(free);
            }
            sleep(INTERVAL).await;
        }
    }

    fn report(&self, free: u64) {
        let full = (free < MIN_FREE).then(|| "its spool is full".to_owned());
        let refusal = self.spools.as_ref().err().cloned().or(full);
        let directory = self.stores.directory_id().unwrap_or_default();
        self.streams.jobs.set_abilities(refusal, directory);
    }

    fn start(self: Arc<Self>, job: Job) -> BoxFuture<'static, ()> {
        async move {
            match job.task() {
                Some(Task::Record(_)) => self.record(&job).await,
                Some(Task::Finish(_)) => {
                    let finish = self.retry(&job, || self.finish(&job));
                    self.streams.stop.run_until_cancelled(finish).await;
                }
                Some(Task::Delete(_)) => {
                    let delete = self.retry(&job, || self.delete(&job));
                    self.streams.stop.run_until_cancelled(delete).await;
                }
                _ => job.update(|it| it.error = "this edge runs an older release".into()),
            }
        }
        .boxed()
    }

    /// Repeats an attempt until it succeeds, and then reports the job as done.
    async fn retry<F: Future<Output = Result<(), StoreError>>>(
        &self,
        job: &Job,
        attempt: impl Fn() -> F,
    ) {
        let mut backoff = Backoff::default();
        while let Err(why) = attempt().await {
            job.set_error(why.to_string());
            sleep(backoff.next(RETRY, rand::random())).await;
        }
        job.set_error(String::new());
        job.update(|it| it.is_done = true);
    }

    async fn finish(&self, job: &Job) -> Result<(), StoreError> {
        let mut recording = recording(job);
        recording.finished += 1;
        let storage = self.stores.open(&recording)?;
        let archive = Archive::new(recording, storage);
        let summary = finish::publish(&archive).await?;
        job.set_error(String::new());
        job.update(|it| it.summary = Some(summary));
        let _turn = self.pruning.acquire().await;
        let summary = finish::prune(&archive, summary).await?;
        job.update(|it| it.summary = Some(summary));
        Ok(())
    }

    async fn delete(&self, job: &Job) -> Result<(), StoreError> {
        // This edge's other jobs have been stopped, but their last writes may be under way.
        sleep(LINGER).await;
        let recording = recording(job);
        self.delete_spool(&recording.id).await?;
        let storage = self.stores.open(&recording)?;
        storage.delete(storage.list("").await?).await
    }

    async fn delete_spool(&self, id: &str) -> Result<(), StoreError> {
        let (Ok(spools), id) = (self.spools.clone(), id.to_owned()) else {
            return Ok(());
        };
        let deleted = blocking(move || spools.delete(&id)).await;
        deleted.map_err(|why| StoreError::Failed(format!("cannot delete the spool: {why}")))
    }

    async fn record(&self, job: &Job) {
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
            sleep(LINGER).await;
            recording(job).ended_ms
        };
        let ended = self
            .streams
            .stop
            .run_until_cancelled(timeout(MAX_LENGTH, ended));
        capture
            .end
            .send_replace(Some(ended.await.and_then(Result::ok)));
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
                Ok(storage) => uploader.upload_batch(&storage).await,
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
            it.is_failing = failure.is_some() || !self.streams.admission.is_open();
            it.spool_bytes = spool.bytes();
        });
        let errors = [failure.unwrap_or_default(), store_error];
        let errors: Vec<_> = errors.into_iter().filter(|it| !it.is_empty()).collect();
        job.set_error(errors.join("; "));
    }
}

/// As the controller describes it now.
fn recording(job: &Job) -> StoredRecording {
    match job.task() {
        Some(Task::Record(it) | Task::Finish(it) | Task::Delete(it)) => it,
        _ => StoredRecording::default(),
    }
}
