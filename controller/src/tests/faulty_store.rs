//! A store that ends its controller's leadership at a chosen commit.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use longspan_store::{
    ELECTION, Entry, Error, LeaseId, Order, ROOT, Revision, Snapshot, Store, Txn, Watch, Write,
    embedded::Embedded,
};
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fault {
    /// The leader dies, and the commit is lost.
    KilledBefore,
    /// The leader dies, and the commit has happened.
    KilledAfter,
    /// Another controller is elected, and the leader does not notice.
    Deposed,
    /// Its election has ended, and no other controller takes over.
    LeaseExpired,
}

pub struct FaultyStore {
    pub inner: Embedded,
    /// The fault, and how many commits that `is_step` pass before it.
    pub plan: Mutex<Option<(Fault, usize)>>,
    is_step: fn(&Txn) -> bool,
    /// Locked during a commit, so that none of the leader's other tasks commits during the fault.
    is_dead: tokio::sync::Mutex<bool>,
    /// Once the fault has happened: the contents just before it.
    pub at_fault: watch::Sender<Option<Vec<Entry>>>,
    /// The keys that were committed together with an audit record.
    pub audited: Mutex<Vec<String>>,
    _data: tempfile::TempDir,
}

impl FaultyStore {
    /// It has those of the entries that no lease holds.
    pub async fn new(entries: &[Entry], is_step: fn(&Txn) -> bool) -> Arc<FaultyStore> {
        let data = tempfile::tempdir().unwrap();
        let inner = Embedded::open(&data.path().join("store")).await.unwrap();
        for entries in entries.chunks(longspan_store::MAX_OPERATIONS) {
            let kept = entries.iter().filter(|entry| entry.lease.is_none());
            let put = |entry: &Entry| Write::put(entry.key.to_string(), entry.value.to_string());
            let (compares, writes) = (Vec::new(), kept.map(put).collect());
            inner.commit(Txn { compares, writes }).await.unwrap();
        }
        Arc::new(FaultyStore {
            inner,
            plan: Mutex::default(),
            is_step,
            is_dead: false.into(),
            at_fault: watch::Sender::new(None),
            audited: Mutex::default(),
            _data: data,
        })
    }

    pub async fn contents(&self) -> Vec<Entry> {
        self.inner.read(ROOT, None).await.unwrap().entries
    }

    async fn commit_or_fail(&self, txn: Txn) -> Result<Revision, Error> {
        let mut is_dead = self.is_dead.lock().await;
        let died = Err(Error::Unavailable("the leader has died".into()));
        let is_due = |(_, steps): &mut (Fault, usize)| {
            (self.is_step)(&txn) && std::mem::replace(steps, steps.saturating_sub(1)) == 0
        };
        let fault = self.plan.lock().take_if(is_due);
        let Some((fault, _)) = fault else {
            if *is_dead {
                return died;
            }
            let keys: Vec<_> = txn
                .writes
                .iter()
                .map(|write| write.key().to_owned())
                .collect();
            if keys.iter().any(|key| key.contains("/audit/")) {
                self.audited.lock().extend(keys);
            }
            return self.inner.commit(txn).await;
        };
        let before = self.contents().await;
        let result = match fault {
            Fault::KilledBefore => died,
            Fault::KilledAfter => match self.inner.commit(txn).await {
                Ok(_) => died,
                // It conflicts with another task of the leader, so the fault waits for the next attempt.
                Err(conflict) => {
                    *self.plan.lock() = Some((fault, 0));
                    return Err(conflict);
                }
            },
            Fault::LeaseExpired => {
                if let Some(election) = self.inner.read(ELECTION, None).await?.entries.first() {
                    self.inner.revoke(election.lease.unwrap()).await?;
                }
                self.inner.commit(txn).await
            }
            Fault::Deposed => {
                let successor = r#"{"v":1,"id":"controller-2","url":"http://127.0.0.1:1"}"#;
                let writes = vec![Write::put(ELECTION.into(), successor.into())];
                self.inner
                    .commit(Txn {
                        writes,
                        ..Txn::default()
                    })
                    .await?;
                self.inner.commit(txn).await
            }
        };
        *is_dead = matches!(fault, Fault::KilledBefore | Fault::KilledAfter);
        self.at_fault.send_replace(Some(before));
        result
    }
}

impl Store for FaultyStore {
    fn read<'a>(
        &'a self,
        prefix: &'a str,
        at: Option<Revision>,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        self.inner.read(prefix, at)
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        order: Order,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        self.inner.range(prefix, order, after, limit)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, Error>> {
        self.commit_or_fail(txn).boxed()
    }

    fn watch(&self, prefix: &str, from: Revision) -> Watch {
        self.inner.watch(prefix, from)
    }

    fn grant(&self, lease: LeaseId, ttl: std::time::Duration) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.grant(lease, ttl)
    }

    fn keep_alive(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.keep_alive(lease)
    }

    fn revoke(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.revoke(lease)
    }

    fn compact(&self, before: Revision) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.compact(before)
    }
}
