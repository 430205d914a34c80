//! Watches of etcd that survive its outages.

use etcd_client::{EventType, GetOptions, WatchOptions, WatchResponse, WatchStream};
use longspan_proto::backoff::Backoff;
use tokio::sync::mpsc;

use super::{
    calls::Calls,
    convert::{Keys, range_end},
    members::Member,
};
use crate::{Batch, Error, Event, Revision};

/// After this many failures in a row at the same revision, about 15 s, a warning is logged.
const WARN_AFTER: u32 = 10;

/// Starts again after the last revision that it delivered.
pub struct Watcher {
    pub calls: Calls,
    pub keys: Keys,
    /// As it stands in etcd.
    pub prefix: String,
    pub next: Revision,
    pub batches: mpsc::Sender<Result<Batch, Error>>,
}

impl Watcher {
    /// Runs until the receiver is dropped, or the history does not reach back far enough.
    pub async fn run(mut self) {
        let mut backoff = Backoff::default();
        let mut failures: u32 = 0;
        while !self.batches.is_closed() {
            let before = self.next;
            match self.follow().await {
                Ok(()) => return,
                Err(Error::Compacted { oldest }) => {
                    let _ = self.batches.send(Err(Error::Compacted { oldest })).await;
                    return;
                }
                Err(why) => {
                    failures = if self.next == before { failures + 1 } else { 1 };
                    if failures.is_multiple_of(WARN_AFTER) {
                        let from = self.next;
                        tracing::warn!(%why, failures, from, "etcd watch keeps failing");
                    } else {
                        tracing::debug!(%why, "restarting etcd watch");
                    }
                }
            }
            if self.next != before {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next(crate::RETRY_PAUSE, rand::random())).await;
        }
    }

    /// Delivers changes until the stream breaks (`Err`) or the receiver is dropped (`Ok`).
    async fn follow(&mut self) -> Result<(), Error> {
        let options = WatchOptions::new()
            .with_range(range_end(&self.prefix))
            .with_start_revision(self.next as i64);
        let key = self.prefix.as_bytes();
        let opening = self.calls.repeatable(|mut member| {
            let (key, options) = (key.to_vec(), options.clone());
            async move {
                // A watch that etcd refuses is opened all the same and then ends without a reason. A read tells it,
                // and has the user signed in again.
                if member.access.user.is_some() {
                    let one = GetOptions::new().with_limit(1).with_keys_only();
                    member.kv.get(key.clone(), Some(one)).await?;
                }
                let stream = member.watch.watch(key, Some(options)).await?;
                Ok((member, stream))
            }
        });
        let (member, stream) = opening.await?;
        let ended = self.deliver(&member, stream).await;
        if let Err(Error::Unavailable(_)) = ended {
            member.pass_over();
        }
        ended
    }

    async fn deliver(&mut self, member: &Member, mut stream: WatchStream) -> Result<(), Error> {
        loop {
            let answer = tokio::select! {
                () = self.batches.closed() => return Ok(()),
                // A member that hangs is noticed by a call before it misses a ping.
                () = member.passed_over() => {
                    return Err(Error::Unavailable("switched to another etcd member".into()));
                }
                answer = stream.message() => answer,
            };
            let answer = match answer {
                Ok(answer) => answer,
                Err(error) => {
                    let why = self.calls.explain(&error, member).await;
                    return Err(Error::Unavailable(why.text()));
                }
            };
            let Some(answer) = answer else {
                return Err(Error::Unavailable("etcd closed the watch".into()));
            };
            if answer.compact_revision() > 0 {
                let oldest = answer.compact_revision() as Revision;
                return Err(Error::Compacted { oldest });
            }
            if answer.canceled() {
                return Err(Error::Unavailable(answer.cancel_reason().to_owned()));
            }
            for batch in batches(&answer, &self.keys) {
                self.next = batch.revision + 1;
                if self.batches.send(Ok(batch)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// etcd orders events by revision and never splits a revision over two answers (unless asked to).
fn batches(answer: &WatchResponse, keys: &Keys) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for event in answer.events() {
        let Some(kv) = event.kv() else { continue };
        let revision = kv.mod_revision() as Revision;
        let event = match event.event_type() {
            EventType::Put => Event::Put(keys.entry(kv)),
            EventType::Delete => Event::Delete(keys.own(kv.key())),
        };
        match batches.last_mut() {
            Some(batch) if batch.revision == revision => batch.events.push(event),
            _ => batches.push(Batch {
                revision,
                events: vec![event],
            }),
        }
    }
    batches
}
