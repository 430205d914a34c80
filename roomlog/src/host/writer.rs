//! The thread that owns the disk. All waiting writes become one transaction with one sync.

use std::thread::JoinHandle;

use longspan_task::ExitOnPanic;
use tokio::sync::{mpsc, oneshot};

use super::{
    super::{
        disk::{Disk, DiskError},
        group::DiskWrite,
    },
    stored_groups::{self, StoredGroup},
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
    /// An error. The file is closed, and nothing is written until it is [reopened](DiskWriter::reopen).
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
}

impl DiskWriter {
    /// Starts the thread. The receiver has at most as many events as there are jobs.
    pub fn start(disk: Disk) -> (DiskWriter, mpsc::UnboundedReceiver<DiskEvent>) {
        let (jobs, queue) = mpsc::channel(WRITE_QUEUE);
        let (events, receiver) = mpsc::unbounded_channel();
        let thread = std::thread::spawn(move || {
            let _guard = ExitOnPanic("room log writer");
            run(disk, queue, &events);
        });
        (DiskWriter { jobs, thread }, receiver)
    }

    /// Tries to open the file after an error.
    pub async fn reopen(&self) {
        let _ = self.jobs.send(Job::Reopen).await;
    }

    /// Writes this after all earlier jobs.
    pub async fn write(&self, group: u64, incarnation: Incarnation, write: DiskWrite) {
        let _ = self.jobs.send(Job::Write(group, incarnation, write)).await;
    }

    /// Makes a change and waits until it is synced. Returns false if the disk failed.
    pub async fn change(
        &self,
        change: impl FnOnce(&Disk) -> Result<(), DiskError> + Send + 'static,
    ) -> bool {
        let (done, synced) = oneshot::channel();
        let _ = self.jobs.send(Job::Change(Box::new(change), done)).await;
        synced.await.is_ok()
    }

    /// Completes all jobs and closes the file.
    pub async fn close(self) {
        drop(self.jobs);
        let _ = tokio::task::spawn_blocking(move || self.thread.join()).await;
    }
}

/// Runs until the host has ended. After an error it drops all jobs until it is told to reopen the file.
fn run(disk: Disk, mut jobs: mpsc::Receiver<Job>, events: &mpsc::UnboundedSender<DiskEvent>) {
    let (path, id) = (disk.path().to_owned(), disk.id());
    let mut opened = Ok(disk);
    while let Err(error) = opened.and_then(|disk| process(disk, &mut jobs, events)) {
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
) -> Result<(), DiskError> {
    let _ = events.send(DiskEvent::Opened(stored_groups::read(&disk)?));
    let mut next = jobs.blocking_recv();
    while let Some(job) = next.take() {
        match job {
            Job::Reopen => {}
            Job::Change(change, done) => {
                change(&disk)?;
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
                disk.write(batch.iter().map(|(group, _, write)| (*group, write)))?;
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
