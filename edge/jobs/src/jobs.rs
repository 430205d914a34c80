//! The jobs that the controller assigns to this edge. It sends all of them each time, so a lost message or a new
//! leader needs no special case. Without a controller they continue, and the edge can start record jobs itself.

use std::{
    collections::HashMap,
    fs,
    panic::AssertUnwindSafe,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use longspan_proto::control::{
    self, JobStatus, JobStatuses, Publication, RecorderReport, StoredRecording, Witness, job::Task,
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

/// How long a recording is reported whose job was withdrawn before it was done.
const ORPHAN_REPORTED: Duration = Duration::from_secs(3_600);
/// What the ID of a job ends with until a controller assigns it.
const UNASSIGNED: &str = "/unassigned";
// limit: publications in one answer about jobs | node: none | Further unassigned recordings are reported when these are done
const MAX_REPORTED: usize = 10_000;

/// How long an ephemeral edge that stops waits for its jobs to move. With its users' time that fits the service's 90 s.
// limit: time for an ephemeral edge to hand over its jobs and what only it knows | node: none | The edge exits with 1, and its disk must be kept
const HAND_OVER: Duration = Duration::from_secs(50);
/// How long it then waits to hand over the rest of what only it knows, as far as its jobs have left that time. The
/// controller collects usage every 10 s.
const LAST_REPORTS: Duration = Duration::from_secs(15);
/// The time in which an edge's load reaches the others.
const ANNOUNCEMENT: Duration = Duration::from_secs(4);
const HAND_OVER_CHECK: Duration = Duration::from_millis(100);

type Start = Box<dyn Fn(Job) -> Option<BoxFuture<'static, ()>> + Send + Sync>;

/// The jobs of one edge.
#[derive(Default)]
pub struct Jobs {
    starts: Mutex<Vec<Start>>,
    /// How long the [hand-over](Jobs::hand_over) has taken.
    waited: Mutex<Duration>,
    running: Mutex<HashMap<String, Running>>,
    /// Without jobs.
    abilities: Mutex<JobStatuses>,
    /// With the time at which each lost its job.
    orphans: Mutex<Vec<(StoredRecording, Instant)>>,
    is_ephemeral: AtomicBool,
    /// An empty file that exists while it is ephemeral, for a start without a controller.
    marker: OnceLock<PathBuf>,
    /// It has spools of an earlier run, and no controller has sent their jobs yet.
    awaits_jobs: AtomicBool,
    is_unfinished: AtomicBool,
    last_reports: Mutex<Vec<(&'static str, BoxFuture<'static, bool>)>>,
}

struct Running {
    task: watch::Sender<Option<Task>>,
    status: Arc<Mutex<JobStatus>>,
    _stop: DropGuard,
}

/// One job, for the code that does it. Its future is dropped when the controller withdraws it.
#[derive(Clone)]
pub struct Job {
    task: watch::Receiver<Option<Task>>,
    status: Arc<Mutex<JobStatus>>,
}

impl Jobs {
    /// Adds what makes the futures of new jobs. The first that returns one does the job. It must end soon after the edge
    /// stops.
    pub fn serve(
        &self,
        start: impl Fn(Job) -> Option<BoxFuture<'static, ()>> + Send + Sync + 'static,
    ) {
        self.starts.lock().push(Box::new(start));
    }

    /// Changes what the edge reports besides its jobs.
    pub fn update_abilities(&self, change: impl FnOnce(&mut JobStatuses)) {
        change(&mut self.abilities.lock());
    }

    /// Whether the ID of any job matches.
    pub fn any(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.running.lock().keys().any(|id| matches(id))
    }

    /// What the edge reports besides its jobs.
    pub fn abilities(&self) -> JobStatuses {
        self.abilities.lock().clone()
    }

    /// Selects from the reports of the record jobs.
    pub fn reports<T>(&self, select: impl Fn(&RecorderReport) -> Option<T>) -> Vec<T> {
        let running = self.running.lock();
        let selected = |job: &Running| job.status.lock().recorder.as_ref().and_then(&select);
        running.values().filter_map(selected).collect()
    }

    /// Starts a record job, unless the recording has a job. It runs until it is done, or a controller sends a job for
    /// that recording: a record job takes it over without a break.
    pub fn record_unassigned(&self, report: RecorderReport, tasks: &TaskTracker) {
        let (mut running, prefix) = (self.running.lock(), format!("{}/", report.id));
        if running.keys().any(|id| id.starts_with(&prefix)) {
            return;
        }
        let task = Task::Record(StoredRecording {
            id: report.id.clone(),
            tenant: report.tenant.clone(),
            room: report.room.clone(),
            started_ms: report.started_ms,
            is_packed: true,
            ..StoredRecording::default()
        });
        let id = format!("{}{UNASSIGNED}", report.id);
        let job = self.spawn(&id, Some(task), Some(report), tasks);
        running.insert(id, job);
    }

    /// Learns from `marker` whether the edge was ephemeral in its last run, and keeps that file up to date.
    pub fn restore(&self, marker: PathBuf, has_spools: bool) {
        self.is_ephemeral.store(marker.exists(), Relaxed);
        self.awaits_jobs.store(has_spools, Relaxed);
        self.marker.get_or_init(|| marker);
    }

    /// Reports that the edge takes no further jobs. Returns whether that is new.
    pub fn set_leaving(&self) -> bool {
        !std::mem::replace(&mut self.abilities.lock().is_leaving, true)
    }

    /// An ephemeral edge reports that it will stop, and waits to learn which others stop with it.
    pub async fn announce_stop(&self) {
        if self.is_ephemeral.load(Relaxed) && self.set_leaving() {
            sleep(ANNOUNCEMENT).await;
        }
    }

    fn set_ephemeral(&self, is_ephemeral: bool) {
        let is_new = self.is_ephemeral.swap(is_ephemeral, Relaxed) != is_ephemeral;
        if let Some(marker) = self.marker.get().filter(|_| is_new) {
            let stored = match is_ephemeral {
                true => fs::write(marker, ""),
                false => fs::remove_file(marker),
            };
            if let Err(error) = stored {
                tracing::warn!(%error, file = %marker.display(), "cannot store whether this edge is ephemeral");
            }
        }
    }

    /// For an ephemeral edge that stops: waits until others record and restream in its place, and its spools are uploaded.
    /// Any other edge keeps its spools for its next start. Without `has_successor` there is nothing to wait for.
    pub async fn hand_over(&self, has_successor: bool) {
        if !self.is_ephemeral.load(Relaxed) {
            return;
        }
        let is_needed = |job: &Running| {
            matches!(
                *job.task.borrow(),
                Some(Task::Record(_) | Task::Restream(_) | Task::Transfer(_))
            )
        };
        let moved = async {
            while self.awaits_jobs.load(Relaxed) || self.running.lock().values().any(is_needed) {
                sleep(HAND_OVER_CHECK).await;
            }
        };
        let limit = if has_successor {
            HAND_OVER
        } else {
            Duration::ZERO
        };
        let began = tokio::time::Instant::now();
        self.is_unfinished
            .store(timeout(limit, moved).await.is_err(), Relaxed);
        *self.waited.lock() = began.elapsed();
    }

    /// Adds something that an ephemeral edge has to hand over when its sessions have ended. `report` says whether it has.
    pub fn report_last(&self, what: &'static str, report: BoxFuture<'static, bool>) {
        self.last_reports.lock().push((what, report));
    }

    /// For an ephemeral edge whose sessions have ended. Without a controller there is nothing to wait for.
    pub async fn send_last_reports(&self, has_controller: bool) {
        let mut reports = std::mem::take(&mut *self.last_reports.lock());
        reports.retain(|_| self.is_ephemeral.load(Relaxed));
        let left = LAST_REPORTS.min(HAND_OVER.saturating_sub(*self.waited.lock()));
        let limit = left * u32::from(has_controller && !self.is_unfinished());
        let mut sent = Vec::new();
        for (what, report) in reports {
            sent.push(timeout(limit, report).map(move |result| (what, result == Ok(true))));
        }
        for (what, _) in join_all(sent)
            .await
            .into_iter()
            .filter(|(_, is_sent)| !is_sent)
        {
            tracing::warn!("this edge stops with the only copy of {what}");
            self.is_unfinished.store(true, Relaxed);
        }
    }

    /// Whether the [hand-over](Jobs::hand_over) or a [last report](Jobs::report_last) has failed.
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished.load(Relaxed)
    }

    /// After the last reports: whether this is an ephemeral edge that has nothing left that only it knows.
    pub fn has_handed_over(&self) -> bool {
        self.is_ephemeral.load(Relaxed) && !self.is_unfinished()
    }

    /// Makes these the edge's jobs, and returns their statuses.
    pub fn assign(
        &self,
        jobs: control::Jobs,
        tasks: &TaskTracker,
        published: impl Fn(&Witness) -> Vec<Publication>,
    ) -> JobStatuses {
        let mut running = self.running.lock();
        self.set_ephemeral(jobs.is_ephemeral);
        self.awaits_jobs.store(false, Relaxed);
        let (mut before, mut statuses) = (std::mem::take(&mut *running), Vec::new());
        for control::Job { id, task } in jobs.jobs {
            if let Some(Task::Witness(witness)) = &task {
                statuses.push(JobStatus {
                    id,
                    is_done: true,
                    published: published(witness),
                    ..JobStatus::default()
                });
                continue;
            }
            let unassigned = match &task {
                Some(Task::Record(of) | Task::Delete(of)) => {
                    before.remove(&format!("{}{UNASSIGNED}", of.id))
                }
                _ => None,
            };
            let job = match before
                .remove(&id)
                .or(unassigned.filter(|job| job.continues_as(task.as_ref())))
            {
                Some(job) => {
                    let mut status = job.status.lock();
                    status.id.clone_from(&id);
                    job.task.send_replace(task);
                    drop(status);
                    job
                }
                None => self.spawn(&id, task, None, tasks),
            };
            statuses.push(job.status());
            running.insert(id, job);
        }
        let mut unassigned = Vec::from_iter(before.extract_if(|id, _| id.ends_with(UNASSIGNED)));
        unassigned.retain(|(_, job)| !job.status.lock().is_done);
        // The newest may be in progress.
        unassigned.sort_by(|a, b| b.0.cmp(&a.0));
        let size = |status: &JobStatus| status.recorder.as_ref().map_or(0, |it| it.published.len());
        let mut reported: usize = statuses.iter().map(size).sum();
        statuses.extend(
            unassigned
                .iter()
                .map(|(_, job)| job.status())
                .take_while(|status| {
                    reported += size(status);
                    reported <= MAX_REPORTED
                }),
        );
        running.extend(unassigned);
        if jobs.keeps_transcodes {
            running.extend(
                before.extract_if(|_, job| matches!(*job.task.borrow(), Some(Task::Transcode(_)))),
            );
        }
        let mut orphans = self.orphans.lock();
        let withdrawn = before.values().filter_map(Running::unfinished_recording);
        orphans.extend(withdrawn.map(|recording| (recording, Instant::now())));
        orphans.retain(|(recording, since)| {
            let is_own = |job: &Running| match &*job.task.borrow() {
                Some(Task::Record(other) | Task::Delete(other)) => other.id == recording.id,
                _ => false,
            };
            since.elapsed() < ORPHAN_REPORTED && !running.values().any(is_own)
        });
        JobStatuses {
            jobs: statuses,
            orphans: orphans
                .iter()
                .map(|(recording, _)| recording.clone())
                .collect(),
            ..self.abilities()
        }
    }

    fn spawn(
        &self,
        id: &str,
        task: Option<Task>,
        recorder: Option<RecorderReport>,
        tasks: &TaskTracker,
    ) -> Running {
        tracing::info!(job = id, "starting a job");
        let status = Arc::new(Mutex::new(JobStatus {
            id: id.into(),
            recorder,
            ..JobStatus::default()
        }));
        let (sender, task) = watch::channel(task);
        let (stop, job) = (
            CancellationToken::new(),
            Job {
                task,
                status: status.clone(),
            },
        );
        let work = self
            .starts
            .lock()
            .iter()
            .find_map(|start| start(job.clone()));
        if let Some(work) = work {
            tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
                if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                    job.set_error("the job has crashed; see the edge's log".into());
                    job.update(|it| it.is_failing = true);
                }
            }));
        }
        Running {
            task: sender,
            status,
            _stop: stop.drop_guard(),
        }
    }
}

impl Running {
    /// With its report only if the controller may have missed something.
    fn status(&self) -> JobStatus {
        let mut status = self.status.lock().clone();
        status.recorder.take_if(|report| !report.was_cut_off);
        if let Some(report) = &mut status.recorder {
            report.is_assigned = !status.id.ends_with(UNASSIGNED);
        }
        status
    }

    fn continues_as(&self, task: Option<&Task>) -> bool {
        match (&*self.task.borrow(), task) {
            (Some(Task::Record(own)), Some(Task::Record(new))) => {
                (&own.tenant, &own.room) == (&new.tenant, &new.room)
            }
            _ => false,
        }
    }

    fn unfinished_recording(&self) -> Option<StoredRecording> {
        match &*self.task.borrow() {
            Some(Task::Record(recording)) if !self.status.lock().is_done => Some(StoredRecording {
                bucket: None,
                ..recording.clone()
            }),
            _ => None,
        }
    }
}

impl Job {
    /// What to do, as of now. None: this release does not know it.
    pub fn task(&self) -> Option<Task> {
        self.task.borrow().clone()
    }

    /// Whether it is a controller's. Only then does its task name the store.
    pub fn is_assigned(&self) -> bool {
        !self.status.lock().id.ends_with(UNASSIGNED)
    }

    /// Waits until it [is assigned](Job::is_assigned).
    pub async fn assigned(&self) {
        let mut task = self.task.clone();
        while !self.is_assigned() {
            if task.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// That of a record job.
    pub fn report(&self) -> Option<RecorderReport> {
        self.status.lock().recorder.clone()
    }

    /// Waits until the task matches.
    pub async fn wait_for(&self, matches: impl Fn(&Task) -> bool) {
        let mut task = self.task.clone();
        if task
            .wait_for(|it| it.as_ref().is_some_and(&matches))
            .await
            .is_err()
        {
            std::future::pending().await
        }
    }

    /// Changes what the controller is told.
    pub fn update(&self, change: impl FnOnce(&mut JobStatus)) {
        change(&mut self.status.lock());
    }

    /// Sets what goes wrong now; empty: nothing. Logs when trouble begins and ends.
    pub fn set_error(&self, error: String) {
        let mut status = self.status.lock();
        match (status.error.is_empty(), error.is_empty()) {
            (true, false) => tracing::warn!(job = status.id, error, "a job has a problem"),
            (false, true) => tracing::info!(job = status.id, "a job has recovered"),
            _ => {}
        }
        status.error = error;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unassigned_job_is_reported_until_the_controller_takes_it_over_or_deletes_it() {
        let (jobs, tasks) = (Jobs::default(), TaskTracker::new());
        let (sender, started) = std::sync::mpsc::channel();
        jobs.serve(move |job| sender.send(job).ok().and(None));
        for id in ["a", "a", "b"] {
            let report = RecorderReport {
                id: id.into(),
                was_cut_off: true,
                ..RecorderReport::default()
            };
            jobs.record_unassigned(report, &tasks);
        }
        let assign = |all: Vec<(&str, Task)>| {
            let all = all.into_iter().map(|(id, task)| control::Job {
                id: id.into(),
                task: Some(task),
            });
            let all = control::Jobs {
                jobs: all.collect(),
                ..Default::default()
            };
            let statuses = jobs.assign(all, &tasks, |_| Vec::new());
            assert!(statuses.orphans.is_empty());
            Vec::from_iter(
                statuses
                    .jobs
                    .into_iter()
                    .map(|it| Some(it.recorder?.is_assigned)),
            )
        };
        assert_eq!(assign(Vec::new()), [Some(false); 2]);
        let of = |id: &str| StoredRecording {
            id: id.into(),
            ..StoredRecording::default()
        };
        let both = vec![
            ("a/record/1", Task::Record(of("a"))),
            ("b/delete", Task::Delete(of("b"))),
        ];
        assert_eq!(assign(both), [Some(true), None]);
        let started = Vec::from_iter(started.try_iter().map(|job| job.is_assigned()));
        assert_eq!(started, [true, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hand_over_fails_if_an_ephemeral_edge_still_records() {
        for (is_ephemeral, is_recording, has_successor, waited, fails) in [
            (false, true, true, Duration::ZERO, false),
            (true, false, false, Duration::ZERO, false),
            (true, true, false, Duration::ZERO, true),
            (true, true, true, HAND_OVER, true),
        ] {
            let record = is_recording.then(|| control::Job {
                id: "a/record/1".into(),
                task: Some(Task::Record(StoredRecording::default())),
            });
            let all = control::Jobs {
                jobs: Vec::from_iter(record),
                is_ephemeral,
                ..Default::default()
            };
            let (jobs, start) = (Jobs::default(), tokio::time::Instant::now());
            jobs.assign(all, &TaskTracker::new(), |_| Vec::new());
            jobs.hand_over(has_successor).await;
            assert_eq!((start.elapsed(), jobs.is_unfinished()), (waited, fails));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ephemeral_edge_fails_unless_its_last_reports_are_sent() {
        for (is_ephemeral, has_controller, is_sent, fails) in [
            (true, true, true, false),
            (true, true, false, true),
            (true, false, true, true),
            (false, false, false, false),
        ] {
            let jobs = Jobs::default();
            jobs.set_ephemeral(is_ephemeral);
            jobs.report_last(
                "usage",
                sleep(LAST_REPORTS / 2).map(move |()| is_sent).boxed(),
            );
            jobs.send_last_reports(has_controller).await;
            assert_eq!(jobs.is_unfinished(), fails);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ephemeral_edge_that_restarts_without_a_controller_still_has_to_hand_over() {
        let folder = tempfile::tempdir().unwrap();
        let run = async |has_spools, told: Option<bool>| {
            let jobs = Jobs::default();
            jobs.restore(folder.path().join("ephemeral"), has_spools);
            if let Some(is_ephemeral) = told {
                let all = control::Jobs {
                    is_ephemeral,
                    ..Default::default()
                };
                jobs.assign(all, &TaskTracker::new(), |_| Vec::new());
            }
            jobs.hand_over(true).await;
            jobs.is_unfinished()
        };
        assert!(!run(true, None).await);
        assert!(!run(true, Some(true)).await);
        assert!(run(true, None).await);
        assert!(!run(false, None).await);
        assert!(!run(true, Some(false)).await);
        assert!(!run(true, None).await);
    }
}
