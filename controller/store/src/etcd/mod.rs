//! The store for several controllers: etcd 3.4 and newer.

mod calls;
mod convert;
mod fault;
mod handshake;
mod history;
mod members;
mod settings;
#[cfg(test)]
mod system {
    mod tests;
}
mod watch;

use std::{sync::Arc, time::Duration};

use etcd_client::{GetOptions, LeaseGrantOptions, SortOrder, SortTarget};
use futures_util::{FutureExt, future::BoxFuture};
use longspan_task::essential;
use tokio::sync::mpsc;

use self::{
    calls::Calls,
    convert::{Keys, range_end},
    history::History,
    members::Member,
    watch::Watcher,
};
pub use self::{
    fault::Fault,
    settings::{Access, EtcdConfig, Pem},
};
use super::{Entry, Error, LeaseId, Order, Revision, Snapshot, Store, Txn, Watch, Write};

/// Keys in the first answer. Larger reads consist of several calls at one revision.
const PAGE: usize = 1_000;
/// etcd counts all remaining keys for each answer, so further answers are larger: up to this many keys …
const MAX_PAGE: usize = 16_000;
/// … or about this many bytes, by the size of the resources so far.
const PAGE_BYTES: usize = 4 << 20;
/// Batches that wait for one watcher; further ones wait in etcd.
// limit: changes waiting for a watcher of etcd | connection | Further ones wait in etcd
const WATCH_QUEUE: usize = 1_024;

/// A client of an etcd cluster.
#[derive(Clone)]
pub struct Etcd {
    calls: Calls,
    keys: Keys,
    history: Arc<History>,
}

impl Etcd {
    /// Connects lazily, so it succeeds while etcd is down. `timeout` applies to each call.
    pub fn open(config: EtcdConfig, timeout: Duration) -> BoxFuture<'static, Result<Etcd, String>> {
        Box::pin(async move {
            let (keys, compact) = (Keys::new(&config.prefix), config.compact);
            Ok(Etcd {
                calls: Calls::open(config, timeout).await?,
                keys,
                history: Arc::new(History::new(compact)),
            })
        })
    }

    /// Asks each member once, and says which do not answer as they should.
    pub fn try_out(&self) -> BoxFuture<'_, Vec<Fault>> {
        Box::pin(async move {
            let key = self.keys.full(history::OURS).into_bytes();
            self.calls.try_out(&key).await
        })
    }

    async fn read_pages(&self, prefix: &str, at: Option<Revision>) -> Result<Snapshot, Error> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut revision = at;
        let below = self.keys.full(prefix);
        let mut from = below.clone().into_bytes();
        let mut page = PAGE;
        loop {
            let known = self.history.newest();
            let answer = self
                .calls
                .repeatable(|mut member| {
                    let from = from.clone();
                    // Keys are ordered anyway. With a sort option, etcd would read all following keys for each page.
                    let mut options = GetOptions::new()
                        .with_range(range_end(&below))
                        .with_limit(page as i64);
                    if let Some(revision) = revision {
                        options = options.with_revision(revision as i64);
                    }
                    async move { member.kv.get(from, Some(options)).await }
                })
                .await
                .map_err(|error| match (error, at) {
                    // etcd does not name the oldest revision; it is later than the requested one.
                    (Error::Compacted { .. }, at) => Error::Compacted {
                        oldest: at.or(revision).unwrap_or(0) + 1,
                    },
                    (error, _) => error,
                })?;
            let current = answer.header().map_or(0, |h| h.revision() as Revision);
            self.history.check(known, current)?;
            revision = revision.or(Some(current));
            entries.extend(answer.kvs().iter().map(|kv| self.keys.entry(kv)));
            match answer.kvs().last() {
                Some(last) if answer.more() => {
                    from = last.key().to_vec();
                    from.push(0);
                    let sizes = answer
                        .kvs()
                        .iter()
                        .map(|kv| kv.key().len() + kv.value().len());
                    let size = sizes.sum::<usize>() / answer.kvs().len();
                    page = (PAGE_BYTES / size.max(1)).clamp(PAGE, MAX_PAGE);
                }
                _ => {
                    return Ok(Snapshot {
                        revision: revision.unwrap_or(current),
                        entries,
                    });
                }
            }
        }
    }

    async fn read_range(
        &self,
        prefix: &str,
        order: Order,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Snapshot, Error> {
        let below = self.keys.full(prefix);
        let (mut end, mut from) = (range_end(&below), below.into_bytes());
        let mut options = GetOptions::new().with_limit(limit.try_into().unwrap_or(i64::MAX));
        match (order, after.map(|key| self.keys.full(key).into_bytes())) {
            (Order::Ascending, Some(after)) => from = from.max([after, vec![0]].concat()),
            (Order::Descending, Some(after)) => end = end.min(after),
            (_, None) => {}
        }
        if order == Order::Descending {
            options = options.with_sort(SortTarget::Key, SortOrder::Descend);
        }
        let (options, known) = (options.with_range(end), self.history.newest());
        let answer = self.calls.repeatable(|mut member| {
            let (from, options) = (from.clone(), options.clone());
            async move { member.kv.get(from, Some(options)).await }
        });
        let answer = answer.await?;
        let revision = answer.header().map_or(0, |h| h.revision() as Revision);
        self.history.check(known, revision)?;
        let entries = answer.kvs().iter().map(|kv| self.keys.entry(kv)).collect();
        Ok(Snapshot { revision, entries })
    }

    async fn try_commit(&self, txn: Txn) -> Result<Revision, Error> {
        txn.check()?;
        let lease = txn.writes.iter().find_map(|w| match w {
            Write::Put { lease, .. } => *lease,
            Write::Delete(_) => None,
        });
        let keys = &self.keys;
        let when: Vec<_> = txn.compares.into_iter().map(|c| keys.compare(c)).collect();
        let then: Vec<_> = txn.writes.into_iter().map(|w| keys.operation(w)).collect();
        let txn = etcd_client::Txn::new().when(when).and_then(then);
        let known = self.history.newest();
        let answer = self.calls.once(|mut member| {
            let txn = txn.clone();
            async move { member.kv.txn(txn).await }
        });
        let answer = answer.await;
        let answer = answer.map_err(|error| match error {
            Error::LeaseNotFound(_) => Error::LeaseNotFound(lease.unwrap_or(0)),
            error => error,
        })?;
        let revision = answer.header().map_or(0, |h| h.revision() as Revision);
        self.history.check(known, revision)?;
        match answer.succeeded() {
            true => Ok(revision),
            false => Err(Error::Conflict),
        }
    }
}

impl Store for Etcd {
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
        self.read_range(prefix, order, after, limit).boxed()
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, Error>> {
        self.try_commit(txn).boxed()
    }

    fn watch(&self, prefix: &str, from: Revision) -> Watch {
        let (batches, watch) = mpsc::channel(WATCH_QUEUE);
        let watcher = Watcher {
            calls: self.calls.clone(),
            keys: self.keys.clone(),
            prefix: self.keys.full(prefix),
            next: from,
            batches,
        };
        tokio::spawn(essential("etcd watch", watcher.run()));
        Watch(watch)
    }

    fn grant(&self, lease: LeaseId, ttl: Duration) -> BoxFuture<'_, Result<(), Error>> {
        // In whole seconds, rounded up.
        let seconds = ttl.as_millis().div_ceil(1_000) as i64;
        let granted = self.calls.once(move |mut member| async move {
            let options = LeaseGrantOptions::new().with_id(lease);
            member.lease.grant(seconds, Some(options)).await
        });
        of_lease(lease, granted)
    }

    fn keep_alive(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        let kept = self
            .calls
            .repeatable(move |mut member| async move { member.lease.keep_alive(lease).await });
        of_lease(lease, kept)
    }

    fn revoke(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        let revoked = self
            .calls
            .once(move |mut member| async move { member.lease.revoke(lease).await });
        of_lease(lease, revoked)
    }

    fn compact(&self, before: Revision) -> BoxFuture<'_, Result<(), Error>> {
        let at = before as i64;
        let compacting = async move {
            if !self.history.may_compact(&self.calls, &self.keys).await? {
                return Ok(false);
            }
            let compact = async |mut member: Member| match member.kv.compact(at, None).await {
                Ok(_) => Ok(true),
                // Some versions let only root do it.
                Err(error) if fault::is_forbidden(&error) => Ok(false),
                Err(error) => Err(error),
            };
            self.calls.repeatable(compact).await
        };
        async move {
            match compacting.await {
                // Another controller has compacted as far already.
                Ok(true) | Err(Error::Compacted { .. }) => Ok(()),
                Ok(false) => {
                    self.history.leave();
                    Ok(())
                }
                Err(error) => Err(error),
            }
        }
        .boxed()
    }
}

/// Adds the lease's id to errors.
fn of_lease<'a, T>(
    lease: LeaseId,
    call: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> BoxFuture<'a, Result<(), Error>> {
    async move {
        match call.await {
            Ok(_) => Ok(()),
            Err(Error::LeaseNotFound(_)) => Err(Error::LeaseNotFound(lease)),
            Err(Error::LeaseExists(_)) => Err(Error::LeaseExists(lease)),
            Err(error) => Err(error),
        }
    }
    .boxed()
}
