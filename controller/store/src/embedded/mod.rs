//! The store for a single controller: a pure engine whose contents are kept in a redb file.
//!
//! One task owns the engine. It applies all waiting requests, writes their changes in one transaction (one flush
//! for all), then answers them and notifies watchers. A request is never answered before its change is on disk.
//!
//! After a failed write (a full disk, a temporary I/O error) redb accepts no more writes until the file is opened
//! again, and the engine holds changes that were not written. So both are dropped, and requests are refused with
//! the reason until the file was opened, written to and read again: see `recovery`.

mod disk;
pub mod engine;
mod file;
mod recovery;
pub mod snapshots;
#[cfg(test)]
mod tests;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_proto::backoff::Backoff;
use longspan_proto::time::Time;
use longspan_task::essential;
use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinError, spawn_blocking},
    time::{Instant, MissedTickBehavior},
};

use super::{Batch, Error, LeaseId, Order, Revision, Snapshot, Store, Txn, Watch};
use disk::Disk;
use engine::{Change, Engine, Page};
use file::{Backend, Failure};
use recovery::Lost;

/// Requests waiting for the task; further callers wait.
// limit: requests waiting for the embedded store | backbone: none | Further ones wait
const QUEUE: usize = 1_024;
/// Requests per flush.
const MAX_PER_FLUSH: usize = 256;
/// Batches that wait for one watcher. At the limit the watch ends with [`Error::Compacted`].
// limit: changes waiting for a watcher of the embedded store | connection | The watcher reads the store again
const WATCH_QUEUE: usize = 4_096;
/// Keys per step of a read. Other requests, such as renewals of leases, are served between two steps.
const PAGE: usize = 1_000;
/// How often the file's existence is checked even if nothing is written.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Leases do not age while a write takes longer than this, because their renewals wait for the same disk.
const NORMAL_WRITE: Duration = Duration::from_millis(250);
/// The store is unavailable while a write takes longer than this. Busy disks sometimes take seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle of the store, which closes when the last one is dropped.
#[derive(Clone)]
pub struct Embedded(mpsc::Sender<Request>);

type Reply<T> = oneshot::Sender<Result<T, Error>>;

enum Request {
    /// Prefix, key after which the page begins, revision, number of keys.
    Read(
        String,
        Option<Arc<str>>,
        Option<Revision>,
        usize,
        Reply<Page>,
    ),
    /// Prefix, order, key after which the range begins, number of keys.
    Range(String, Order, Option<String>, usize, Reply<Snapshot>),
    Commit(Txn, Reply<Revision>),
    Watch(String, Revision, mpsc::Sender<Result<Batch, Error>>),
    Grant(LeaseId, Duration, Reply<()>),
    KeepAlive(LeaseId, Reply<()>),
    Revoke(LeaseId, Reply<()>),
}

impl Embedded {
    /// Opens or creates the file at `path`. The error names it. A full disk is no error: calls are refused until
    /// there is space.
    pub fn open(path: &Path) -> BoxFuture<'_, Result<Embedded, String>> {
        Box::pin(
            async move { Embedded::open_on(path, WRITE_TIMEOUT, Arc::new(file::on_disk)).await },
        )
    }

    async fn open_on(path: &Path, timeout: Duration, backend: Backend) -> Result<Embedded, String> {
        let started = Instant::now();
        let (place, used) = (path.to_owned(), backend.clone());
        let opened = spawn_blocking(move || {
            let disk = Disk::open(&place, &used)?;
            let engine = disk.load(Time::ZERO)?;
            Ok::<_, Failure>(Open { disk, engine })
        });
        let opened = match opened.await.map_err(|e| e.to_string())? {
            Ok(open) => Ok(open),
            Err(why) if why.is_full => Err(Lost::at_start(why)),
            Err(why) => return Err(why.to_string()),
        };
        let (requests, queue) = mpsc::channel(QUEUE);
        let task = Task {
            path: path.to_owned(),
            backend,
            timeout,
            started,
            backoff: Backoff::default(),
            watchers: Vec::new(),
        };
        tokio::spawn(essential("embedded store", task.run(opened, queue)));
        Ok(Embedded(requests))
    }

    async fn request<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T, Error> {
        let closed = || Error::Unavailable("the embedded store has stopped".into());
        let (reply, answer) = oneshot::channel();
        let sent = self.0.send(request(reply)).await;
        sent.map_err(|_| closed())?;
        answer.await.map_err(|_| closed())?
    }

    async fn read_pages(&self, prefix: &str, at: Option<Revision>) -> Result<Snapshot, Error> {
        let page = async |after, at, limit| {
            self.request(|reply| Request::Read(prefix.into(), after, at, limit, reply))
                .await
        };
        let Page { snapshot, mut next } = page(None, at, PAGE).await?;
        let (revision, mut entries) = (snapshot.revision, snapshot.entries);
        while next.is_some() {
            match page(next, Some(revision), PAGE).await {
                Ok(page) => {
                    entries.extend(page.snapshot.entries);
                    next = page.next;
                }
                // So much was written in between that the revision is no longer available.
                Err(Error::Compacted { .. }) if at.is_none() => {
                    return Ok(page(None, None, usize::MAX).await?.snapshot);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Snapshot { revision, entries })
    }
}

impl Store for Embedded {
    fn read<'a>(
        &'a self,
        prefix: &'a str,
        at: Option<Revision>,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        self.read_pages(prefix, at).boxed()
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        order: Order,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        let (prefix, after) = (prefix.into(), after.map(Into::into));
        self.request(move |reply| Request::Range(prefix, order, after, limit, reply))
            .boxed()
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, Error>> {
        self.request(|reply| Request::Commit(txn, reply)).boxed()
    }

    fn watch(&self, prefix: &str, from: Revision) -> Watch {
        let (batches, watch) = mpsc::channel(WATCH_QUEUE);
        let request = Request::Watch(prefix.into(), from, batches);
        let requests = self.0.clone();
        tokio::spawn(async move { requests.send(request).await });
        Watch(watch)
    }

    fn grant(&self, lease: LeaseId, ttl: Duration) -> BoxFuture<'_, Result<(), Error>> {
        self.request(move |reply| Request::Grant(lease, ttl, reply))
            .boxed()
    }

    fn keep_alive(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.request(move |reply| Request::KeepAlive(lease, reply))
            .boxed()
    }

    fn revoke(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.request(move |reply| Request::Revoke(lease, reply))
            .boxed()
    }

    fn compact(&self, _: Revision) -> BoxFuture<'_, Result<(), Error>> {
        std::future::ready(Ok(())).boxed()
    }
}

struct Watcher {
    prefix: String,
    /// The first revision that was not delivered yet.
    next: Revision,
    batches: mpsc::Sender<Result<Batch, Error>>,
}

/// The open file and its contents.
struct Open {
    disk: Disk,
    engine: Engine,
}

struct Task {
    path: PathBuf,
    backend: Backend,
    /// See [`WRITE_TIMEOUT`].
    timeout: Duration,
    /// Time zero of the engine.
    started: Instant,
    /// Between attempts to open the file. Reset by a successful write.
    backoff: Backoff,
    watchers: Vec<Watcher>,
}

/// An answer that waits for the flush.
type Answer = Box<dyn FnOnce(Result<(), Error>) + Send>;

impl Task {
    async fn run(mut self, mut opened: Result<Open, Lost>, mut queue: mpsc::Receiver<Request>) {
        loop {
            opened = match opened {
                Ok(open) => match self.serve(open, &mut queue).await {
                    Some(lost) => Err(lost),
                    None => return,
                },
                Err(lost) => match self.recover(lost, &mut queue).await {
                    Some(open) => Ok(open),
                    None => return,
                },
            };
        }
    }

    /// Serves requests until the file fails, or until the last handle is dropped (`None`).
    async fn serve(&mut self, mut open: Open, queue: &mut mpsc::Receiver<Request>) -> Option<Lost> {
        let mut requests = Vec::new();
        let mut check = tokio::time::interval(CHECK_EVERY);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Watchers may have missed changes while the file could not be used.
        self.notify(&open.engine, &[]);
        loop {
            let expiry = open.engine.next_expiry();
            let expiry = expiry.map(|at| self.started + at.saturating_since(Time::ZERO));
            let timer = async {
                match expiry {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let mut checks_file = false;
            tokio::select! {
                taken = queue.recv_many(&mut requests, MAX_PER_FLUSH) => if taken == 0 { return None },
                _ = check.tick() => checks_file = true,
                () = timer => {}
            }
            open.engine.expire(self.now());
            let requests = requests.drain(..);
            let answers: Vec<Answer> = requests
                .filter_map(|r| self.apply(&mut open.engine, r))
                .collect();
            let (kept, written) = match self.flush(open, checks_file).await {
                Ok(kept) => (Ok(kept), Ok(())),
                Err(lost) => {
                    let why = Error::Unavailable(lost.why.to_string());
                    (Err(lost), Err(why))
                }
            };
            for answer in answers {
                answer(written.clone());
            }
            open = match kept {
                Ok(kept) => kept,
                Err(lost) => return Some(lost),
            };
        }
    }

    fn now(&self) -> Time {
        Time::from_micros(self.started.elapsed().as_micros() as u64)
    }

    fn apply(&mut self, engine: &mut Engine, request: Request) -> Option<Answer> {
        let now = self.now();
        match request {
            Request::Read(prefix, after, at, limit, reply) => {
                let page = engine.page(&prefix, after.as_deref(), at, limit);
                Some(after_flush(page, reply))
            }
            Request::Range(prefix, order, after, limit, reply) => {
                let range = engine.range(&prefix, order, after.as_deref(), limit);
                Some(after_flush(Ok(range), reply))
            }
            Request::Commit(txn, reply) => Some(after_flush(engine.commit(&txn), reply)),
            Request::Grant(id, ttl, reply) => Some(after_flush(engine.grant(now, id, ttl), reply)),
            Request::KeepAlive(id, reply) => Some(after_flush(engine.keep_alive(now, id), reply)),
            Request::Revoke(id, reply) => Some(after_flush(engine.revoke(id), reply)),
            Request::Watch(prefix, from, batches) => {
                self.watch(prefix, from, batches);
                None
            }
        }
    }

    /// The watcher is first notified after the next flush: the history may contain changes that are not written
    /// yet.
    fn watch(
        &mut self,
        prefix: String,
        from: Revision,
        batches: mpsc::Sender<Result<Batch, Error>>,
    ) {
        self.watchers.push(Watcher {
            prefix,
            next: from,
            batches,
        });
    }

    /// Writes the engine's changes, then notifies watchers. `checks_file`: check that the file still exists, even
    /// if nothing is to be written.
    async fn flush(&mut self, mut open: Open, checks_file: bool) -> Result<Open, Lost> {
        let effects = open.engine.take_effects();
        if effects.is_empty() && !checks_file {
            self.notify(&open.engine, &[]);
            return Ok(open);
        }
        let changes = effects.changes.clone();
        let (revision, oldest) = (open.engine.revision(), open.engine.oldest());
        let (begun, writes) = (Instant::now(), !effects.is_empty());
        let mut writing = open.disk.write(effects, revision, oldest);
        let Ok(written) = tokio::time::timeout(self.timeout, &mut writing).await else {
            let why = format!(
                "no write completed within {:?}; check the disk",
                self.timeout
            );
            let why = Failure::new(&self.path, why);
            return Err(Lost::waiting(why, open, writing, begun));
        };
        self.exclude_slow_write(begun);
        if let Err(why) = write_result(&self.path, written) {
            return Err(Lost::failed(why, open));
        }
        if writes {
            self.backoff.reset();
        }
        self.notify(&open.engine, &changes);
        Ok(open)
    }

    /// Stops the engine's clock for the time that a write took longer than normal.
    fn exclude_slow_write(&mut self, begun: Instant) {
        self.started += begun.elapsed().saturating_sub(NORMAL_WRITE);
    }

    /// Sends watchers the changes that they have not seen: `changes`, and earlier ones to new watchers.
    fn notify(&mut self, engine: &Engine, changes: &[Change]) {
        let current = engine.revision();
        let first = changes.first().map_or(current + 1, |c| c.revision);
        self.watchers.retain_mut(|watcher| {
            if watcher.next > current {
                return !watcher.batches.is_closed();
            }
            let due = if watcher.next >= first {
                let due = changes.iter().filter(|c| c.revision >= watcher.next);
                Ok(engine::batches(due, &watcher.prefix))
            } else {
                engine.since(&watcher.prefix, watcher.next)
            };
            watcher.next = current + 1;
            let due = match due {
                Ok(due) => due,
                Err(error) => {
                    let _ = watcher.batches.try_send(Err(error));
                    return false;
                }
            };
            let oldest = engine.revision();
            due.into_iter().all(|batch| {
                // One place stays free for the error.
                if watcher.batches.capacity() > 1 {
                    return watcher.batches.try_send(Ok(batch)).is_ok();
                }
                let lagged = Error::Compacted { oldest };
                let _ = watcher.batches.try_send(Err(lagged));
                false
            })
        });
    }
}

fn after_flush<T: Send + 'static>(result: Result<T, Error>, reply: Reply<T>) -> Answer {
    Box::new(move |written| {
        let _ = reply.send(written.and(result));
    })
}

/// The result of a write, whose task may have panicked.
fn write_result(
    path: &Path,
    written: Result<Result<(), Failure>, JoinError>,
) -> Result<(), Failure> {
    written.unwrap_or_else(|broke| Err(Failure::new(path, broke)))
}
