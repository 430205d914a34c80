//! Recovery after a failed write: all calls are refused with the reason until the file can be used again.

use std::pin::pin;

use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
    time::Instant,
};

use super::{Disk, Error, Failure, Open, Request, Task, write_result};

/// The state after a failure.
pub(super) struct Lost {
    /// The reason.
    pub why: Failure,
    left: Left,
}

enum Left {
    /// The disk was full at start.
    Nothing,
    /// The database accepts no more writes, and the engine holds changes that were not written.
    Failed(Box<Open>),
    /// A write that has not ended, and when it began.
    Writing(Box<Open>, JoinHandle<Result<(), Failure>>, Instant),
}

impl Lost {
    pub fn at_start(why: Failure) -> Lost {
        let left = Left::Nothing;
        Lost { why, left }
    }

    pub fn failed(why: Failure, open: Open) -> Lost {
        let left = Left::Failed(Box::new(open));
        Lost { why, left }
    }

    pub fn waiting(
        why: Failure,
        open: Open,
        writing: JoinHandle<Result<(), Failure>>,
        begun: Instant,
    ) -> Lost {
        let left = Left::Writing(Box::new(open), writing, begun);
        Lost { why, left }
    }
}

impl Task {
    /// Refuses requests until the file can be used. `None`: the last handle was dropped.
    pub(super) async fn recover(
        &mut self,
        Lost { mut why, left }: Lost,
        queue: &mut mpsc::Receiver<Request>,
    ) -> Option<Open> {
        let mut failed = match left {
            Left::Nothing => None,
            Left::Failed(open) => Some(open),
            Left::Writing(open, writing, begun) => {
                let written = self.refuse(queue, &why, writing).await?;
                self.exclude_slow_write(begun);
                match write_result(&self.path, written) {
                    Ok(()) => return Some(*open),
                    Err(failure) => why = failure,
                }
                Some(open)
            }
        };
        let kept = failed.as_ref().map(|open| open.disk.file());
        loop {
            let wait = tokio::time::sleep(self.backoff.next(crate::RETRY_PAUSE, rand::random()));
            self.refuse(queue, &why, wait).await?;
            let (path, backend, now) = (self.path.clone(), self.backend.clone(), self.now());
            let (begun, failed, kept) = (Instant::now(), failed.take(), kept.clone());
            let reopening = spawn_blocking(move || {
                // Closes the database, which cannot be open twice.
                drop(failed);
                Disk::reopen(&path, &backend, kept.as_deref(), now)
            });
            why = match self.refuse(queue, &why, reopening).await? {
                Ok(Ok((disk, engine))) => {
                    // Leases began a new TTL before the file was read.
                    self.started += begun.elapsed();
                    tracing::info!(path = %self.path.display(), "store reopened");
                    return Some(Open { disk, engine });
                }
                Ok(Err(failure)) => failure,
                Err(broke) => Failure::new(&self.path, broke),
            };
        }
    }

    /// Refuses requests until `until` completes.
    async fn refuse<T>(
        &mut self,
        queue: &mut mpsc::Receiver<Request>,
        why: &Failure,
        until: impl Future<Output = T>,
    ) -> Option<T> {
        let mut until = pin!(until);
        loop {
            tokio::select! {
                biased;
                done = &mut until => return Some(done),
                request = queue.recv() => match request? {
                    Request::Watch(prefix, from, batches) => self.watch(prefix, from, batches),
                    request => request.refuse(Error::Unavailable(why.to_string())),
                }
            }
        }
    }
}

impl Request {
    fn refuse(self, why: Error) {
        match self {
            Request::Read(.., reply) => drop(reply.send(Err(why))),
            Request::Range(.., reply) => drop(reply.send(Err(why))),
            Request::Commit(_, reply) => drop(reply.send(Err(why))),
            Request::Grant(.., reply)
            | Request::KeepAlive(_, reply)
            | Request::Revoke(_, reply) => drop(reply.send(Err(why))),
            Request::Watch(.., batches) => drop(batches.try_send(Err(why))),
        }
    }
}
