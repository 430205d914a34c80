//! The thread that owns the disk. All waiting writes become one transaction with one sync.

use std::thread::JoinHandle;

use longspan_task::ExitOnPanic;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::{
    super::{
        disk::{Disk, DiskError},
        group::DiskWrite,
    },
    stored_groups::{self, StoredGroup},
    watchdog::Watchdog,
};

/// Writes that wait. When the queue is full, the host waits, and with it all groups of this relay: a relay with such a
/// slow disk must not lead.
// limit: writes waiting for a relay's disk | node: none | All its groups wait
const WRITE_QUEUE: usize = 4_096;

/// Most writes in one transaction.
const MAX_BATCH: usize = 1_024;

/// Identifies one start of a group's member. The numbers of its writes begin anew with each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Incarnation(pub u64);

/// An event of the disk.
#[derive(Debug)]
pub(super) enum DiskEvent {
    /// The file is open, and has these groups.
    Opened(Vec<StoredGroup>),
    /// These writes are synced: group, incarnation and number.
    Written(Vec<(u64, Incarnation, u64)>),
    /// An error. Nothing is written until the file is [reopened](DiskWriter::reopen). An operation that hangs is reported
    /// twice: then, and when it has ended and the file can be reopened.
    Failed(DiskError),
}

type Change = Box<dyn FnOnce(&Disk) -> Result<(), DiskError> + Send>;

enum Job {
    Reopen,
    Write(u64, Incarnation, DiskWrite),
    Change(Change, oneshot::Sender<()>),
}

/// Sends jobs to the thread.
pub(super) struct DiskWriter {
    jobs: mpsc::Sender<Job>,
    thread: JoinHandle<()>,
    watchdog: Watchdog,
    _checks: AbortOnDropHandle<()>,
}

impl DiskWriter {
    /// Starts the thread. The receiver has at most two events for each job.
    pub fn start(disk: Disk) -> (DiskWriter, mpsc::UnboundedReceiver<DiskEvent>) {
        let (jobs, queue) = mpsc::channel(WRITE_QUEUE);
        let (events, receiver) = mpsc::unbounded_channel();
        let (watchdog, failures) = (Watchdog::default(), events.clone());
        let report = move |error| drop(failures.send(DiskEvent::Failed(error)));
        let checks = AbortOnDropHandle::new(tokio::spawn(watchdog.clone().run(report)));
        let watched = watchdog.clone();
        let thread = std::thread::spawn(move || {
            let _guard = ExitOnPanic("room log writer");
            run(disk, queue, &events, &watched);
        });
        let writer = DiskWriter {
            jobs,
            thread,
            watchdog,
            _checks: checks,
        };
        (writer, receiver)
    }

    async fn send(&self, job: Job) {
        self.watchdog.unless_hanging(self.jobs.send(job)).await;
    }

    /// Tries to open the file after an error.
    pub async fn reopen(&self) {
        self.send(Job::Reopen).await;
    }

    /// Writes this after all earlier jobs.
    pub async fn write(&self, group: u64, incarnation: Incarnation, write: DiskWrite) {
        self.send(Job::Write(group, incarnation, write)).await;
    }

    /// Makes a change and waits until it is synced. Returns false if the disk failed.
    pub async fn change(
        &self,
        change: impl FnOnce(&Disk) -> Result<(), DiskError> + Send + 'static,
    ) -> bool {
        let (done, synced) = oneshot::channel();
        self.send(Job::Change(Box::new(change), done)).await;
        matches!(self.watchdog.unless_hanging(synced).await, Some(Ok(())))
    }

    /// Completes all jobs and closes the file.
    pub async fn close(self) {
        drop(self.jobs);
        let _ = tokio::task::spawn_blocking(move || self.thread.join()).await;
    }
}

/// Runs until the host has ended. After an error it drops all jobs until it is told to reopen the file.
fn run(
    disk: Disk,
    mut jobs: mpsc::Receiver<Job>,
    events: &mpsc::UnboundedSender<DiskEvent>,
    watchdog: &Watchdog,
) {
    let (path, id) = (disk.path().to_owned(), disk.id());
    let mut opened = Ok(disk);
    while let Err(error) = opened.and_then(|disk| process(disk, &mut jobs, events, watchdog)) {
        let _ = events.send(DiskEvent::Failed(error));
        loop {
            match jobs.blocking_recv() {
                Some(Job::Reopen) => break,
                // From members that the host halts now.
                Some(Job::Write(..) | Job::Change(..)) => {}
                None => return,
            }
        }
        opened = Disk::reopen(&path, id);
    }
}

/// Processes jobs until the host has ended or the disk fails.
fn process(
    disk: Disk,
    jobs: &mut mpsc::Receiver<Job>,
    events: &mpsc::UnboundedSender<DiskEvent>,
    watchdog: &Watchdog,
) -> Result<(), DiskError> {
    let _ = events.send(DiskEvent::Opened(stored_groups::read(&disk)?));
    let mut next = jobs.blocking_recv();
    while let Some(job) = next.take() {
        match job {
            Job::Reopen => {}
            Job::Change(change, done) => {
                watchdog.guard(|| change(&disk))?;
                let _ = done.send(());
            }
            Job::Write(group, incarnation, write) => {
                let mut batch = vec![(group, incarnation, write)];
                while batch.len() < MAX_BATCH {
                    match jobs.try_recv() {
                        Ok(Job::Write(group, incarnation, write)) => {
                            batch.push((group, incarnation, write));
                        }
                        Ok(other) => {
                            next = Some(other);
                            break;
                        }
                        Err(_) => break,
                    }
                }
                let writes = batch.iter().map(|(group, _, write)| (*group, write));
                watchdog.guard(|| disk.write(writes))?;
                let written = batch
                    .iter()
                    .map(|(group, incarnation, write)| (*group, *incarnation, write.number));
                let _ = events.send(DiskEvent::Written(written.collect()));
            }
        }
        if next.is_none() {
            next = jobs.blocking_recv();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_disk_that_hangs_blocks_nobody_and_is_used_again_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(&dir.path().join("log"), 1).unwrap();
        let (writer, mut events) = DiskWriter::start(disk);
        assert!(matches!(events.recv().await, Some(DiskEvent::Opened(_))));

        tokio::time::pause();
        let (thaw, frozen) = std::sync::mpsc::channel::<()>();
        let hang = move |_: &Disk| {
            let _ = frozen.recv();
            Ok(())
        };
        assert!(!writer.change(hang).await);
        let Some(DiskEvent::Failed(error)) = events.recv().await else {
            panic!("no failure");
        };
        assert!(error.to_string().contains("not responded"), "{error}");
        for _ in 0..=WRITE_QUEUE {
            assert!(!writer.change(|disk| disk.set_record(1, b"dropped")).await);
        }

        tokio::time::resume();
        drop(thaw);
        assert!(matches!(events.recv().await, Some(DiskEvent::Failed(_))));
        writer.reopen().await;
        assert!(matches!(events.recv().await, Some(DiskEvent::Opened(_))));
        let is_empty = |disk: &Disk| disk.groups().map(|groups| assert!(groups.is_empty()));
        assert!(writer.change(is_empty).await);
        writer.close().await;
    }
}
