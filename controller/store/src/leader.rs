//! The store as the elected controller uses it, for one term.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::{
    future::BoxFuture,
    future::{join_all, join3},
};
use longspan_api::{Event, LimitUsage};
use longspan_proto::ids::{RoomName, Tenant};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    Author, Collection, Compare, Error, ROOT, Resource, Revision, Store, Transaction, Write,
    audit::{self, Number},
    cache::{Feed, Sink},
    collection::{Kind, Removal},
    encode,
};
use longspan_clock::unix_ms;

/// The key of the election. Its revision is the fence of every transaction.
pub const ELECTION: &str = "/longspan/v1/election";

/// How often a transaction is planned while others change the same resources, and the longest first pause. The pauses
/// grow linearly, to 1.2 s in all at most.
const ATTEMPTS: u32 = 16;
const PAUSE: Duration = Duration::from_millis(10);

/// How long a transaction waits for a leader whose lease has expired to be elected again, and how often it looks.
const REELECTION: Duration = Duration::from_secs(5);
const REELECTION_CHECK: Duration = Duration::from_millis(100);
/// How often expired resources are deleted.
const SWEEP: Duration = Duration::from_secs(60);

/// How often the leader checks that the store still has its newest audit record.
const RESTORE_CHECK: Duration = Duration::from_secs(5);

/// Clones are the same leader. Get all [collections](Leader::collection), then [`run`](Leader::run) it.
#[derive(Clone)]
pub struct Leader(Arc<Inner>);

struct Inner {
    store: Arc<dyn Store>,
    election: AtomicU64,
    is_campaigning: AtomicBool,
    last_audit: AtomicU64,
    /// The key of the newest audit record that it has committed. Without it the store has been restored from a backup,
    /// which revisions do not show once they have overtaken the earlier ones.
    witness: Mutex<Option<String>>,
    restored: Notify,
    kinds: Mutex<Vec<Arc<dyn Kind>>>,
    feeds: Mutex<Vec<Arc<Feed>>>,
    observer: Box<dyn Fn(&Event) + Send + Sync>,
}

impl Leader {
    /// `observer` gets the events of each committed transaction. Nothing is committed before [`elected`](Self::elected).
    pub fn new(store: Arc<dyn Store>, observer: impl Fn(&Event) + Send + Sync + 'static) -> Leader {
        Leader(Arc::new(Inner {
            store,
            election: AtomicU64::new(0),
            is_campaigning: AtomicBool::new(false),
            last_audit: AtomicU64::new(0),
            witness: Mutex::default(),
            restored: Notify::new(),
            kinds: Mutex::default(),
            feeds: Mutex::default(),
            observer: Box::new(observer),
        }))
    }

    /// Sets the revision of [`ELECTION`], and the [last number](audit::last_number) of the audit log as of then.
    pub fn elected(&self, election: Revision, last_audit: u64) {
        self.0.last_audit.fetch_max(last_audit, SeqCst);
        self.0.election.store(election, SeqCst);
        self.set_campaigning(false);
    }

    /// Says whether it tries to be elected again. Meanwhile an election with another revision may be its own.
    pub fn set_campaigning(&self, is_campaigning: bool) {
        self.0.is_campaigning.store(is_campaigning, SeqCst);
    }

    /// Has the cache read again: the store may have been restored from a backup.
    pub fn reload(&self) {
        self.0.witness.lock().take();
        self.feeds().iter().for_each(|feed| feed.reload());
    }

    /// The same, and withholds the cache until then: the store is known to have lost changes.
    pub fn invalidate(&self) {
        self.feeds().iter().for_each(|feed| feed.invalidate());
    }

    /// Returns when the store has lost committed changes. The cache is read again, and so must any other copy be.
    pub async fn restored(&self) -> Error {
        self.0.restored.notified().await;
        restored()
    }

    /// The store, for reading what is not cached.
    pub fn store(&self) -> &dyn Store {
        &*self.0.store
    }

    /// Makes a kind of resource known. Its service calls this once, and shares the result with other services.
    pub fn collection<R: Resource>(&self) -> Collection<R> {
        let feed = R::IS_CACHED.then(|| {
            let top = R::KEYS[0].split_inclusive('/').next().unwrap_or_default();
            let (prefix, mut feeds) = (format!("{ROOT}{top}"), self.0.feeds.lock());
            let known = feeds.iter().find(|feed| feed.prefix == prefix).cloned();
            known.unwrap_or_else(|| feeds.push_mut(Arc::new(Feed::new(prefix))).clone())
        });
        let collection = Collection::new(feed);
        self.0.kinds.lock().push(Arc::new(collection.clone()));
        collection
    }

    /// The names of all kinds, each with whether it has one of these keys.
    pub fn kinds_of(&self, keys: &[String]) -> Vec<(&'static str, bool)> {
        let is_among = |kind: &dyn Kind| keys.iter().any(|key| kind.has_key(key));
        let kinds = self.0.kinds.lock();
        kinds
            .iter()
            .map(|kind| (kind.name(), is_among(&**kind)))
            .collect()
    }

    /// Feeds the cache and deletes what has expired, until it is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (feeds, kinds) = (self.feeds(), self.cached_kinds());
            let following = feeds.iter().map(|feed| {
                let is_fed =
                    |kind: &&Arc<dyn Kind>| kind.feed().is_some_and(|own| Arc::ptr_eq(own, feed));
                let tables = kinds.iter().filter(is_fed).cloned();
                feed.run(
                    self.store(),
                    tables.map(|kind| kind as Arc<dyn Sink>).collect(),
                )
            });
            let following: Vec<_> = following.collect();
            let sweeping = async {
                loop {
                    sleep(SWEEP).await;
                    if let Err(why) = self.sweep(unix_ms()).await {
                        tracing::debug!(%why, "cannot delete expired resources");
                    }
                }
            };
            let checking = async {
                loop {
                    sleep(RESTORE_CHECK).await;
                    let _ = self.check_witness().await;
                }
            };
            join3(join_all(following), sweeping, checking).await;
        })
    }

    /// Plans a transaction from the cache and commits it; again if a resource that it read has changed meanwhile.
    /// Returns the plan's result, and the revision as [`commit`](Self::commit) does.
    pub async fn transact<T, E: From<Error>>(
        &self,
        mut plan: impl FnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<(T, Revision), E> {
        for attempt in 1..=ATTEMPTS {
            let mut tx = Transaction::default();
            let value = match (plan(&mut tx), tx.awaited.take()) {
                (Err(_), Some(feed)) if feed.reaches(0).await => continue,
                (planned, _) => planned?,
            };
            let election = self.0.election.load(SeqCst);
            match self.commit(tx).await {
                Err(Error::Deposed) if self.is_reelected(election).await => {}
                Err(Error::Conflict) => sleep((PAUSE * attempt).mul_f64(rand::random())).await,
                committed => return Ok((value, committed?)),
            }
        }
        Err(Error::Conflict.into())
    }

    /// Waits for the election after this one. A stall of a few seconds ends a lease, even if no other controller takes over.
    async fn is_reelected(&self, lost: Revision) -> bool {
        let has_won = || self.0.election.load(SeqCst) != lost;
        let decided = async {
            while !has_won()
                && (matches!(self.store().get(ELECTION).await, Ok(None))
                    || self.0.is_campaigning.load(SeqCst))
            {
                sleep(REELECTION_CHECK).await;
            }
        };
        let _ = timeout(REELECTION, decided).await;
        has_won()
    }

    /// Commits a transaction once, and returns its revision when the cache has it; 0 if it has nothing to write.
    /// After [`Error::Unavailable`] all of it may have happened; after any other error nothing has.
    pub async fn commit(&self, mut tx: Transaction) -> Result<Revision, Error> {
        let mut txn = tx.take();
        let tenant = tx.tenants.first().filter(|_| tx.tenants.len() == 1);
        for (actor, event) in &tx.events {
            let record = |actor| self.audit_record_of(actor, event, tenant);
            txn.writes.extend(actor.clone().map(record));
        }
        if txn.writes.is_empty() {
            return Ok(0);
        }
        let (election, prefix) = (self.0.election.load(SeqCst), audit::Record::prefix());
        let is_audit =
            |write: &&Write| matches!(write, Write::Put { key, .. } if key.starts_with(&prefix));
        let mut feeds = self.feeds();
        // No change waits while a new leader reads the audit log.
        feeds.retain(|feed| {
            let mut changes = txn.writes.iter().filter(|write| !is_audit(write));
            changes.any(|write| write.key().starts_with(&feed.prefix))
        });
        txn.compares
            .push(Compare::Revision(ELECTION.to_owned(), election));
        txn.compares
            .extend(self.0.witness.lock().clone().map(Compare::Present));
        let newest = txn
            .writes
            .iter()
            .rfind(is_audit)
            .map(|write| write.key().to_owned());
        let revision = match self.store().commit(txn).await {
            Err(Error::Conflict) => {
                self.check_elected().await?;
                self.check_witness().await.and(Err(Error::Conflict))
            }
            committed => committed,
        }?;
        {
            let mut witness = self.0.witness.lock();
            *witness = witness.take().max(newest);
        }
        tx.events
            .iter()
            .for_each(|(_, event)| (self.0.observer)(event));
        for feed in feeds {
            feed.catch_up(revision).await;
        }
        Ok(revision)
    }

    /// The write of the next audit record, for a transaction of the pure state, which has its own fence.
    pub fn audit_record(&self, actor: String, event: &Event) -> Write {
        self.audit_record_of(actor, event, None)
    }

    fn audit_record_of(&self, actor: String, event: &Event, tenant: Option<&Tenant>) -> Write {
        let number = Number(self.0.last_audit.fetch_add(1, SeqCst) + 1);
        let record = audit::Record {
            at_ms: unix_ms(),
            actor,
            what: serde_json::to_value(event).unwrap_or_default(),
            tenant: tenant.map(Tenant::to_string),
        };
        Write::put(audit::Record::key(&number), encode(&record))
    }

    /// Gives later audit records higher numbers than this.
    pub(crate) fn continue_audit_after(&self, number: u64) {
        self.0.last_audit.fetch_max(number, SeqCst);
    }

    /// Whether a key has to stay in the store: the witness, and the audit record from which the next leader counts on.
    pub(crate) fn needs(&self, key: &str) -> bool {
        let newest = Number(self.0.last_audit.load(SeqCst));
        self.0.witness.lock().as_deref() == Some(key) || key == audit::Record::key(&newest)
    }

    /// Fails if another controller has been elected.
    pub(crate) async fn check_elected(&self) -> Result<(), Error> {
        match self.store().get(ELECTION).await? {
            Some(entry) if entry.revision == self.0.election.load(SeqCst) => Ok(()),
            _ => Err(Error::Deposed),
        }
    }

    /// The kinds of which a tenant has resources that are [in use](Resource::in_use), each with their number.
    pub async fn in_use(&self, tenant: &Tenant) -> Result<Vec<(&'static str, usize)>, Error> {
        for feed in self.feeds() {
            feed.reaches(0).await;
        }
        let mut counts = Vec::new();
        for kind in self.cached_kinds() {
            counts.push((kind.name(), kind.in_use(tenant)?));
        }
        counts.retain(|(_, count)| *count > 0);
        Ok(counts)
    }

    /// The use of every collection's limits.
    pub async fn limits(&self) -> Result<Vec<LimitUsage>, Error> {
        for feed in self.feeds() {
            feed.reaches(0).await;
        }
        let all: Result<Vec<_>, _> = self
            .cached_kinds()
            .iter()
            .map(|kind| kind.limits())
            .collect();
        Ok(all?.concat())
    }

    /// Removes what a tenant owns in all collections, except the keys in `kept`. It takes several transactions, each
    /// complete with its audit records, so it can be repeated after a failure. Returns the revision of the last, or 0.
    pub async fn remove_owned(
        &self,
        tenant: &Tenant,
        kept: &[String],
        author: &Author,
    ) -> Result<Revision, Error> {
        self.remove(Removal {
            tenant,
            room: None,
            kept,
            author,
            now_ms: unix_ms(),
        })
        .await
    }

    /// The same for the resources that name a [room](Resource::room).
    pub async fn remove_of_room(
        &self,
        room: &RoomName,
        author: &Author,
    ) -> Result<Revision, Error> {
        self.remove(Removal {
            tenant: &room.tenant,
            room: Some(&room.room),
            kept: &[],
            author,
            now_ms: unix_ms(),
        })
        .await
    }

    async fn remove(&self, removal: Removal<'_>) -> Result<Revision, Error> {
        let (mut last, mut kinds) = (0, self.cached_kinds());
        kinds.sort_by_key(|kind| kind.is_removed_last());
        for kind in kinds {
            let mut after: Option<String> = None;
            while let (next @ Some(_), revision) = self
                .transact(|tx| kind.remove_owned(tx, &removal, after.as_deref()))
                .await?
            {
                (after, last) = (next, last.max(revision));
            }
        }
        Ok(last)
    }

    /// Deletes the resources that have expired.
    pub(crate) async fn sweep(&self, now_ms: u64) -> Result<(), Error> {
        for kind in self.cached_kinds() {
            while self.transact(|tx| kind.delete_expired(tx, now_ms)).await?.1 > 0 {}
        }
        Ok(())
    }

    /// Fails once after the store has lost the witness.
    async fn check_witness(&self) -> Result<(), Error> {
        let Some(key) = self.0.witness.lock().clone() else {
            return Ok(());
        };
        // An earlier witness may have moved to the database.
        if self.store().get(&key).await?.is_some()
            || (self.0.witness.lock().take_if(|witness| *witness == key)).is_none()
        {
            return Ok(());
        }
        self.invalidate();
        self.0.restored.notify_one();
        Err(restored())
    }

    fn feeds(&self) -> Vec<Arc<Feed>> {
        self.0.feeds.lock().clone()
    }

    fn cached_kinds(&self) -> Vec<Arc<dyn Kind>> {
        let kinds = self.0.kinds.lock();
        kinds
            .iter()
            .filter(|kind| kind.feed().is_some())
            .cloned()
            .collect()
    }
}

fn restored() -> Error {
    Error::Unavailable("it was restored from a backup".into())
}
