//! Does the controller's jobs for recordings, and watches the edge's disks.

use std::{
    collections::HashMap,
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, Weak, atomic::AtomicBool},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use longspan_clock::unix_ms;
use longspan_jobs::{Ffmpeg, Job};
use longspan_messages::Messages;
use longspan_proto::{
    backoff::Backoff,
    control::{StoreQuery, StoredRecording, answer::Reply, job::Task, query::Request},
    ids::RoomName,
    snapshot::RecordingRule,
};
use longspan_streams::Streams;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::{
    archive::Archive,
    cache::Cache,
    decks::{Decks, delete_pages},
    directory::Directory,
    export::export,
    filling::Filling,
    finish::finish,
    holder,
    remote::Remote,
    spool::{Spool, Spools, blocking},
    storage::{Storage, StoreError, Stores},
    survey, transfer,
};

/// How long the last writes of a job that was withdrawn may take.
const LAST_WRITES: Duration = Duration::from_millis(600);
/// The pause between uploads, and between checks of the disks.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// The pauses before a failed request to the store is sent again.
pub const RETRY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(5);
/// An edge takes no new recording with less room in its spool, in bytes: about three seconds of a stream.
const MIN_FREE: u64 = 1 << 20;
/// Recordings that are read whole at once.
// limit: recordings verified or moved at once | node: none | Further ones wait
const READ_WHOLE: usize = 2;
/// The messages that one finish job keeps in memory, in bytes.
const FINISH_CACHE: u64 = 32 << 20;
/// Abandoned spools are looked for once in this many intervals.
const SWEEP: u32 = 3_600;
/// The controller's questions about stores that are answered at once, and how long one may take.
const SURVEYS: usize = 8;
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// Where an edge keeps recordings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The store of recordings that have no bucket.
    pub directory: Option<PathBuf>,
    /// The file that remembers on which mount point that directory is.
    pub mount_file: Option<PathBuf>,
    /// The memory for what was read from stores, in bytes.
    pub cache_bytes: u64,
    /// The folder for spools. None: the edge replays, but does not record.
    pub spool: Option<PathBuf>,
    /// The size of all spools, in bytes.
    pub spool_bytes: u64,
    /// The folder for the temporary files of exports. It is emptied at the start.
    pub scratch: Option<PathBuf>,
}

/// Runs an edge's recording jobs.
pub struct Recorder {
    pub(crate) streams: Arc<Streams>,
    pub(crate) messages: Arc<Messages>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) spools: Result<Arc<Spools>, String>,
    /// The spools that jobs use, by recording.
    pub(crate) live: Mutex<HashMap<String, Weak<Spool>>>,
    /// The edge has had no working controller for some seconds.
    pub(crate) is_cut_off: AtomicBool,
    /// The last answers about the rules of its rooms, for when no relay answers.
    pub(crate) rules: Mutex<HashMap<RoomName, RecordingRule>>,
    /// Held while the edge starts or joins a recording by itself.
    pub(crate) starting: tokio::sync::Mutex<()>,
    reading_whole: Semaphore,
    decks: Arc<Decks>,
    ffmpeg: Ffmpeg,
    scratch: Option<PathBuf>,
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
        "longspan_recording_requests_total",
        Unit::Count,
        "Requests to the stores of recordings, by operation: read, write, list or delete"
    );
    describe_counter!(
        "longspan_recording_errors_total",
        Unit::Count,
        "Failures by operation: read, write, list or delete in a store; spool, which loses data; verify, a damaged segment; export"
    );
}

impl Recorder {
    /// Takes jobs from now on. A folder that cannot be used is reported to the controller.
    pub fn new(
        streams: Arc<Streams>,
        messages: Arc<Messages>,
        config: &Config,
        ffmpeg: Ffmpeg,
    ) -> Arc<Recorder> {
        describe();
        let open = |root: &PathBuf| {
            let opened = Spools::open(root.clone(), config.spool_bytes);
            opened.map_err(|why| format!("cannot use the spool {}: {why}", root.display()))
        };
        let off = || Err("recording.enabled is false, or data.dir is not set".into());
        let directory = |root| Directory::new(root, config.mount_file.clone());
        let stores = Arc::new(Stores::new(config.directory.clone().map(directory)));
        let _ = config.scratch.as_ref().map(std::fs::remove_dir_all);
        let recorder = Arc::new(Recorder {
            decks: Decks::new(streams.clone(), stores.clone()),
            stores,
            ffmpeg,
            scratch: config.scratch.clone(),
            cache: Cache::new(config.cache_bytes),
            spools: config.spool.as_ref().map_or_else(off, open),
            live: Mutex::default(),
            rules: Mutex::default(),
            is_cut_off: AtomicBool::new(false),
            starting: Default::default(),
            reading_whole: Semaphore::new(READ_WHOLE),
            streams,
            messages,
        });
        recorder.report_spools(u64::MAX);
        recorder.report_directory();
        let weak = Arc::downgrade(&recorder);
        (recorder.streams.jobs).serve(move |job| Weak::upgrade(&weak).map(|it| it.start(job)));
        recorder.resume_jobs();
        recorder
    }

    /// Whether its spools have data that is not in a store yet.
    pub fn has_spools(&self) -> bool {
        self.spools.as_ref().is_ok_and(|spools| spools.used() > 0)
    }

    /// The slides in its stores.
    pub fn decks(&self) -> Arc<Decks> {
        self.decks.clone()
    }

    /// Watches the disks, and answers the controller. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let directory = async {
                let mut filling = Filling::default();
                while let Some(directory) = self.stores.directory() {
                    sleep(INTERVAL).await;
                    directory.check().await;
                    self.report_directory();
                    let health = directory.health();
                    let is_used = health.has_recordings && health.problem.is_none();
                    let warning = is_used.then(|| filling.observe(unix_ms(), health.free_bytes));
                    (self.streams.node).set_warning("recording disk", warning.flatten());
                }
            };
            let wanted = |request: &Request| matches!(request, Request::Store(_));
            let mut queries = self.streams.node.queries_for(wanted);
            let queries = stream::poll_fn(|cx| queries.poll_recv(cx));
            let surveys = queries.for_each_concurrent(SURVEYS, |query| async move {
                if let Request::Store(asked) = query.request {
                    query.responder.reply(self.survey(asked).await);
                }
            });
            tokio::join!(
                self.watch_spools().boxed(),
                self.follow_rooms().boxed(),
                directory.boxed(),
                surveys.boxed(),
                holder::serve(&self.streams, &self.stores).boxed(),
                self.decks.run().boxed()
            );
        })
    }

    async fn survey(&self, StoreQuery { bucket, request }: StoreQuery) -> Reply {
        let Some(request) = request else {
            return Reply::Error("this edge does not know the request".into());
        };
        let answer = async { survey::answer(&self.stores.root(bucket.as_ref())?, request).await };
        match timeout(SURVEY_TIMEOUT, answer).await {
            Ok(Ok(reply)) => Reply::Store(reply),
            Ok(Err(why)) => Reply::Error(why.to_string()),
            Err(_) => Reply::Error(format!(
                "the store did not respond within {SURVEY_TIMEOUT:?}"
            )),
        }
    }

    async fn watch_spools(&self) {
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
                self.report_spools(free);
            }
            sleep(INTERVAL).await;
        }
    }

    fn report_spools(&self, free: u64) {
        let full = (free < MIN_FREE).then(|| "its spool is full".to_owned());
        let refusal = self.spools.as_ref().err().cloned().or(full);
        (self.streams.jobs).update_abilities(|own| own.refusal = refusal.unwrap_or_default());
    }

    fn report_directory(&self) {
        let health = self.stores.directory().map(Directory::health);
        let health = health.unwrap_or_default();
        (self.streams.node).set_warning("recording directory", health.problem);
        self.streams.jobs.update_abilities(|own| {
            (own.directory, own.has_recordings) = (health.id, health.has_recordings);
            own.directory_free_bytes = health.free_bytes;
        });
    }

    /// One recording, of which nothing has been read yet.
    pub(crate) fn archive(&self, recording: StoredRecording) -> Result<Archive, StoreError> {
        self.archive_with(recording, self.cache.clone())
    }

    fn archive_with(
        &self,
        recording: StoredRecording,
        cache: Arc<Cache>,
    ) -> Result<Archive, StoreError> {
        let storage = match recording.holders.is_empty() {
            true => self.stores.open(&recording)?,
            false => Storage::remote(Remote::new(self.streams.clone(), recording.clone())),
        };
        let mut archive = Archive::new(recording, storage, cache);
        archive.decks = Some(self.decks());
        archive.stores_changes =
            self.streams.node.backbone_version() >= longspan_proto::version::CURRENT;
        Ok(archive)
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
                Some(Task::Transfer(_)) => {
                    let transfer = self.retry(&job, || self.transfer(&job));
                    self.streams.stop.run_until_cancelled(transfer).await;
                }
                Some(Task::Export(recording)) => {
                    self.streams
                        .stop
                        .run_until_cancelled(self.export(recording, &job))
                        .await;
                }
                Some(Task::DeleteDeck(_)) => {
                    let delete = self.retry(&job, || self.delete_deck(&job));
                    self.streams.stop.run_until_cancelled(delete).await;
                }
                _ => job.update(|it| it.error = "this edge does not know the job".into()),
            }
        }
        .boxed()
    }

    /// Repeats an attempt until it succeeds, and then reports the job as done.
    pub(crate) async fn retry<F: Future<Output = Result<(), StoreError>>>(
        &self,
        job: &Job,
        attempt: impl Fn() -> F,
    ) {
        let (mut backoff, mut is_given_up) = (Backoff::default(), false);
        while let Err(why) = attempt().await {
            job.set_error(why.to_string());
            sleep(backoff.next(RETRY, rand::random())).await;
        }
        // A job that has given up has said why.
        job.update(|it| is_given_up = it.is_done);
        if !is_given_up {
            job.set_error(String::new());
            job.update(|it| it.is_done = true);
        }
    }

    async fn finish(&self, job: &Job) -> Result<(), StoreError> {
        let mut recording = recording(job);
        recording.finished += 1;
        let (is_repeated, mut _turn) = (recording.finished > 1, None);
        if recording.verifies {
            _turn = self.reading_whole.acquire().await.ok();
        }
        // It must read the store as that is now.
        let archive = self.archive_with(recording, Cache::new(FINISH_CACHE))?;
        let (summary, duplicates) = finish(&archive, is_repeated).await?;
        job.set_error(String::new());
        job.update(|it| it.summary = Some(summary));
        archive.storage.delete(duplicates).await
    }

    async fn export(&self, recording: StoredRecording, job: &Job) {
        let folder = self.scratch.clone().unwrap_or_else(std::env::temp_dir);
        let exported = match self.archive_with(recording, Cache::new(FINISH_CACHE)) {
            Ok(archive) => export(archive, &self.ffmpeg, &folder, job).await,
            Err(why) => Err(why.to_string()),
        };
        let bytes = exported.unwrap_or_else(|why| {
            counter!("longspan_recording_errors_total", "operation" => "export").increment(1);
            job.set_error(why);
            0
        });
        job.update(|status| (status.export_bytes, status.is_done) = (bytes, true));
    }

    async fn delete_deck(&self, job: &Job) -> Result<(), StoreError> {
        let Some(Task::DeleteDeck(task)) = job.task() else {
            return Ok(());
        };
        delete_pages(
            &self.stores.open(&task.place.unwrap_or_default())?,
            task.pages,
        )
        .await
    }

    async fn delete(&self, job: &Job) -> Result<(), StoreError> {
        sleep(LAST_WRITES).await;
        let recording = recording(job);
        self.delete_spool(&recording.id).await?;
        transfer::delete(&self.archive(recording)?).await
    }

    async fn transfer(&self, job: &Job) -> Result<(), StoreError> {
        let Some(Task::Transfer(task)) = job.task() else {
            return Ok(());
        };
        let from = self.archive(task.from.unwrap_or_default())?;
        let to = self.archive(task.to.unwrap_or_default())?;
        let is_mirror = !from.recording.holders.is_empty();
        if !is_mirror && transfer::is_same_place(&from.storage, &to.storage).await? {
            job.set_error("the two stores are the same place".into());
            job.update(|it| it.is_done = true);
            return Ok(());
        } else if task.deletes {
            return match task.pages {
                0 => transfer::delete(&to).await,
                pages => delete_pages(&to.storage, pages).await,
            };
        }
        let _turn = self.reading_whole.acquire().await;
        match task.pages {
            0 if is_mirror => transfer::mirror(&from, &to.storage).await,
            0 => transfer::copy(&from, &to.storage).await,
            pages => transfer::copy_pages(&from.storage, &to.storage, pages).await,
        }
    }

    pub(crate) async fn delete_spool(&self, id: &str) -> Result<(), StoreError> {
        let (Ok(spools), id) = (self.spools.clone(), id.to_owned()) else {
            return Ok(());
        };
        let deleted = blocking(move || spools.delete(&id)).await;
        deleted.map_err(|why| StoreError::Failed(format!("cannot delete the spool: {why}")))
    }
}

/// As the controller describes it now.
pub fn recording(job: &Job) -> StoredRecording {
    match job.task() {
        Some(Task::Record(it) | Task::Finish(it) | Task::Delete(it)) => it,
        _ => StoredRecording::default(),
    }
}
