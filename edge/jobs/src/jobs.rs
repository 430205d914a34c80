//! The jobs that the controller assigns to this edge. It sends all of them each time, so a lost message or a new
//! leader needs no special case. Without a controller they continue.

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_proto::control::{
    self, JobStatus, JobStatuses, Publication, StoredRecording, Witness, job::Task,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

/// How long a recording is reported whose job was withdrawn before it was done.
const ORPHAN_REPORTED: Duration = Duration::from_secs(3_600);

type Start = Box<dyn Fn(Job) -> Option<BoxFuture<'static, ()>> + Send + Sync>;

/// The jobs of one edge.
#[derive(Default)]
pub struct Jobs {
    starts: Mutex<Vec<Start>>,
    running: Mutex<HashMap<String, Running>>,
    /// Without jobs.
    abilities: Mutex<JobStatuses>,
    /// With the time at which each lost its job.
    orphans: Mutex<Vec<(StoredRecording, Instant)>>,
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

    /// Makes these the edge's jobs, and returns their statuses.
    pub fn assign(
        &self,
        jobs: control::Jobs,
        tasks: &TaskTracker,
        published: impl Fn(&Witness) -> Vec<Publication>,
    ) -> JobStatuses {
        let mut running = self.running.lock();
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
            let job = match before.remove(&id) {
                Some(job) => {
                    job.task.send_replace(task);
                    job
                }
                None => self.spawn(&id, task, tasks),
            };
            statuses.push(job.status.lock().clone());
            running.insert(id, job);
        }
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
            ..self.abilities.lock().clone()
        }
    }

    fn spawn(&self, id: &str, task: Option<Task>, tasks: &TaskTracker) -> Running {
        tracing::info!(job = id, "starting a job");
        let status = Arc::new(Mutex::new(JobStatus {
            id: id.into(),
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
