//! Passes rows to observers, and through a bounded queue to the thread that writes them. Nobody waits for the disk.

use std::{
    collections::VecDeque,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

use longspan_proto::control::{Erasure, RecordsPage, RecordsQuery};
use metrics::{Unit, counter, describe_counter};

use crate::{
    Body, Lost, Row, block,
    erasure::{erase_files, erase_rows},
    files::{Config, Entry, Writer},
    read_page,
};

/// Batches that wait for the disk, about five minutes. Further ones are lost.
const QUEUE: usize = 32;

/// Rows that began before an erasure's cut-off are produced within this time after it, in ms.
const LATE_ROWS_MS: u64 = 60_000;

/// Applied erasures that are remembered, so that a repeated request reads no file. An older one is applied again.
const REMEMBERED: usize = 1_024;

/// Sees every batch as it is produced, whether or not it can be written. It must not block.
pub type Observer = Box<dyn Fn(&[Row]) + Send + Sync>;

/// The rows of one node.
pub struct Sink {
    observers: Vec<Observer>,
    files: Option<(PathBuf, SyncSender<Job>)>,
    losses: Arc<Losses>,
    /// The newest applied erasures. Locked while the files are rewritten.
    erased: Mutex<VecDeque<Erasure>>,
}

enum Job {
    Write(u64, Vec<Row>),
    Flush(SyncSender<()>),
    /// Apply these to further rows, and return the files with the earlier ones.
    Erase(Vec<Erasure>, SyncSender<io::Result<Vec<Entry>>>),
}

/// The start of the first lost row and the number of all, until that has been written as a row.
#[derive(Default)]
struct Losses(Mutex<Option<(u64, u64)>>);

impl Losses {
    fn lock(&self) -> MutexGuard<'_, Option<(u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, rows: &[Row], why: &dyn std::fmt::Display) {
        counter!("longspan_records_lost_total", "to" => "disk").increment(rows.len() as u64);
        let start_ms = rows.iter().map(Row::start_ms).min().unwrap_or(0);
        let mut losses = self.lock();
        if losses.is_none() {
            tracing::warn!(%why, "cannot write records; they are lost until it works again");
        }
        losses.get_or_insert((start_ms, 0)).1 += rows.len() as u64;
    }
}

impl Sink {
    /// Without `files` only the observers get the rows.
    pub fn start(files: Option<Config>, observers: Vec<Observer>) -> io::Result<Sink> {
        describe_counter!(
            "longspan_records_lost_total",
            Unit::Count,
            "Session, room and link records that were lost, by destination: disk (it is full or too slow) or otlp."
        );
        counter!("longspan_records_lost_total", "to" => "disk").increment(0);
        let losses = Arc::new(Losses::default());
        let files = files.map(|config| {
            let (dir, losses) = (config.dir.clone(), losses.clone());
            let (queue, jobs) = mpsc::sync_channel(QUEUE);
            let thread = thread::Builder::new().name("records".into());
            thread.spawn(move || write(Writer::new(config), &jobs, &losses))?;
            io::Result::Ok((dir, queue))
        });
        Ok(Sink {
            observers,
            files: files.transpose()?,
            erased: Mutex::default(),
            losses,
        })
    }

    /// Takes a batch at the Unix time `now_ms`. Never blocks.
    pub fn push(&self, now_ms: u64, rows: Vec<Row>) {
        self.observers.iter().for_each(|observe| observe(&rows));
        if let Some((_, queue)) = &self.files
            && let Err(mpsc::TrySendError::Full(job) | mpsc::TrySendError::Disconnected(job)) =
                queue.try_send(Job::Write(now_ms, rows))
            && let Job::Write(_, rows) = job
        {
            self.losses.add(&rows, &"the disk is too slow");
        }
    }

    /// Blocks until all earlier batches are written or lost, but no longer than `limit`.
    pub fn flush(&self, limit: Duration) {
        let (done, wait) = mpsc::sync_channel(1);
        if let Some((_, queue)) = &self.files
            && queue.try_send(Job::Flush(done)).is_ok()
        {
            let _ = wait.recv_timeout(limit);
        }
    }

    /// Erases rows in the files, and those that are still to be written. It blocks, but rows are written meanwhile.
    pub fn erase(&self, mut erasures: Vec<Erasure>) -> Result<(), String> {
        let Some((dir, queue)) = &self.files else {
            return Ok(());
        };
        let mut erased = (self.erased.try_lock()).map_err(|_| "it is still erasing records")?;
        erasures.retain(|erasure| !erased.contains(erasure));
        if erasures.is_empty() {
            return Ok(());
        }
        let (reply, closed) = mpsc::sync_channel(1);
        let _ = queue.send(Job::Erase(erasures.clone(), reply));
        let files = closed.recv().map_err(|_| "it is stopping")?;
        files
            .and_then(|files| erase_files(dir, &files, &erasures))
            .map_err(|why| format!("cannot erase its records: {why}"))?;
        erased.extend(erasures);
        let excess = erased.len().saturating_sub(REMEMBERED);
        erased.drain(..excess);
        Ok(())
    }

    /// Answers a controller's query. It blocks.
    pub fn read(&self, query: &RecordsQuery) -> Result<RecordsPage, String> {
        let (dir, _) = (self.files.as_ref())
            .ok_or("it keeps no records (see data.dir and records.retention_days)")?;
        let page =
            read_page(dir, query).map_err(|why| format!("cannot read its records: {why}"))?;
        Ok(RecordsPage {
            losing_since_ms: self.losses.lock().map_or(0, |(since_ms, _)| since_ms),
            ..page
        })
    }
}

fn write(mut writer: Writer, jobs: &Receiver<Job>, losses: &Losses) {
    let mut recent: Vec<Erasure> = Vec::new();
    for job in jobs {
        let (now_ms, mut rows) = match job {
            Job::Erase(erasures, files) => {
                recent.extend(erasures);
                let _ = files.send(writer.close());
                continue;
            }
            Job::Write(now_ms, rows) => (now_ms, rows),
            Job::Flush(done) => {
                let _ = done.send(());
                continue;
            }
        };
        erase_rows(&recent, &mut rows);
        recent.retain(|erasure| now_ms < erasure.before_ms.saturating_add(LATE_ROWS_MS));
        if let Err(why) = writer.append(now_ms, &block::encode(&rows)) {
            losses.add(&rows, &why);
            continue;
        }
        let Some((since_ms, rows)) = *losses.lock() else {
            continue;
        };
        let body = Body::Lost(Lost { records: rows });
        let lost = Row::new(now_ms, now_ms.saturating_sub(since_ms), None, body);
        if writer.append(now_ms, &block::encode(&[lost])).is_ok() {
            tracing::info!(lost = rows, "records are written again");
            losses.lock().take_if(|it| it.1 == rows);
        }
    }
}
