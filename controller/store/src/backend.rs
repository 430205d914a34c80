//! Keys and values: the contract of both backends.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};

/// Pauses between retries. The longest is how soon a recovered store is noticed.
pub const RETRY_PAUSE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(3);

/// A point in the store's history. Each commit or expiry that changes anything creates the next one, which
/// all its changes share.
pub type Revision = u64;

/// The id of a lease, chosen by its creator; above 0.
pub type LeaseId = i64;

/// The most writes (and compares) in one [`Txn`]: below etcd's default of 128 operations.
pub const MAX_OPERATIONS: usize = 100;

/// The longest value in bytes. etcd refuses requests above 1.5 MB; our resources are below 4 KB.
pub const MAX_VALUE: usize = 64 * 1024;

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Arc<str>,
    /// Text; all our resources are JSON.
    pub value: Arc<str>,
    /// The revision of its last put.
    pub revision: Revision,
    /// The lease that it expires with.
    pub lease: Option<LeaseId>,
}

/// All keys below a prefix at one revision, ordered by key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The store's revision when it was read, or the requested one.
    pub revision: Revision,
    /// The keys.
    pub entries: Vec<Entry>,
}

/// The direction in which [`Store::range`] reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// From the lowest key.
    Ascending,
    /// From the highest key. etcd reads the whole range to sort it, so this is for bounded ranges.
    Descending,
}

/// A condition of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compare {
    /// The key does not exist.
    Absent(String),
    /// The key exists.
    Present(String),
    /// The key exists and was last put at this revision.
    Revision(String, Revision),
    /// The key exists and has this value.
    Value(String, String),
}

impl Compare {
    /// The key is still at the revision at which it was read; none: it is still absent.
    pub fn unchanged(key: String, revision: Option<Revision>) -> Compare {
        match revision {
            Some(revision) => Compare::Revision(key, revision),
            None => Compare::Absent(key),
        }
    }
}

/// One change of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Sets the key's value and lease.
    Put {
        /// The key.
        key: String,
        /// At most [`MAX_VALUE`].
        value: String,
        /// The key is deleted when this lease ends.
        lease: Option<LeaseId>,
    },
    /// Deletes the key, if it exists.
    Delete(String),
}

impl Write {
    /// Sets a key that no lease holds.
    pub fn put(key: String, value: String) -> Write {
        let lease = None;
        Write::Put { key, value, lease }
    }

    /// The key that it changes.
    pub fn key(&self) -> &str {
        match self {
            Write::Put { key, .. } | Write::Delete(key) => key,
        }
    }
}

/// Writes that happen together if all conditions hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// The writes; each key at most once.
    pub writes: Vec<Write>,
}

impl Txn {
    /// Checks the limits that both stores share.
    pub fn check(&self) -> Result<(), Error> {
        let invalid = |why: String| Err(Error::Invalid(why));
        let most = self.compares.len().max(self.writes.len());
        if most > MAX_OPERATIONS {
            return invalid(format!("{most} operations; the limit is {MAX_OPERATIONS}"));
        }
        let mut keys = std::collections::HashSet::new();
        for write in &self.writes {
            if !keys.insert(write.key()) {
                return invalid(format!("{} is written twice", write.key()));
            }
            if let Write::Put { key, value, .. } = write
                && value.len() > MAX_VALUE
            {
                let len = value.len();
                return invalid(format!("{key}: {len} bytes; the limit is {MAX_VALUE}"));
            }
        }
        Ok(())
    }
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// It was put.
    Put(Entry),
    /// It was deleted, or its lease ended.
    Delete(Arc<str>),
}

/// All changes of one revision below the watched prefix; never split and never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The revision.
    pub revision: Revision,
    /// The changes; each key at most once.
    pub events: Vec<Event>,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A condition of the commit did not hold; nothing was written.
    #[error("the store was modified concurrently")]
    Conflict,
    /// The lease does not exist or has ended; nothing was written.
    #[error("lease {0:x} not found")]
    LeaseNotFound(LeaseId),
    /// A lease with this id exists already.
    #[error("lease {0:x} already exists")]
    LeaseExists(LeaseId),
    /// The history before this revision was deleted: read again and watch from there.
    #[error("the store's history starts at revision {oldest}")]
    Compacted {
        /// The oldest revision for reads and watches.
        oldest: Revision,
    },
    /// The revision does not exist yet.
    #[error("the store has not reached that revision")]
    Future,
    /// The request exceeds a limit.
    #[error("rejected by the store: {0}")]
    Invalid(String),
    /// The store cannot be reached, or did not answer in time. A commit may have happened.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// The database of the [archive](crate::archive) cannot be used.
    #[error("the history database is unavailable: {0}")]
    Database(String),
    /// Another controller has been elected; nothing was written.
    #[error("this controller is no longer the leader")]
    Deposed,
    /// The leader's cache does not have this kind of resource yet.
    #[error("the leader is still reading the store")]
    Loading,
    /// The value of this key is malformed or of a newer version, and must not be overwritten.
    #[error("{0} was written by a newer release; upgrade this controller")]
    Unreadable(String),
    /// A new resource would exceed its [`Limit`](crate::Limit).
    #[error("{0}")]
    Limit(String),
}

impl Error {
    /// The reason alone, for messages that name the store themselves.
    pub fn reason(&self) -> String {
        match self {
            Error::Unavailable(why) | Error::Database(why) => why.clone(),
            error => error.to_string(),
        }
    }
}

/// The changes below a prefix, in order. Dropping it ends the watch.
pub struct Watch(pub(crate) tokio::sync::mpsc::Receiver<Result<Batch, Error>>);

impl Watch {
    /// The next revision's changes. Waits while the store cannot be reached. After an error nothing more
    /// comes: [`Error::Compacted`] requires a new read, [`Error::Unavailable`] means that the store was
    /// closed.
    ///
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<Batch, Error> {
        let closed = || Err(Error::Unavailable("it was closed".into()));
        self.0.recv().await.unwrap_or_else(closed)
    }
}

/// The contract of both stores. All calls are linearizable: a call sees the effects of all calls that were
/// answered before it was made.
pub trait Store: Send + Sync + 'static {
    /// All keys that begin with `prefix`, now or at an earlier revision. [`Error::Compacted`] or
    /// [`Error::Future`] if that revision is not available.
    fn read<'a>(
        &'a self,
        prefix: &'a str,
        at: Option<Revision>,
    ) -> BoxFuture<'a, Result<Snapshot, Error>>;

    /// The first `limit` keys that begin with `prefix` and come after the key `after` in this order. `limit` is above 0.
    fn range<'a>(
        &'a self,
        prefix: &'a str,
        order: Order,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Snapshot, Error>>;

    /// Exactly this key.
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, Error>> {
        async move {
            let mut first = self.range(key, Order::Ascending, None, 1).await?;
            Ok(first.entries.pop().filter(|entry| *entry.key == *key))
        }
        .boxed()
    }

    /// Performs all writes at one new revision if all conditions hold. Returns that revision, or the current
    /// one if the writes change nothing (deletions of keys that do not exist).
    /// [`Error::Conflict`], [`Error::LeaseNotFound`]: nothing was written.
    /// [`Error::Unavailable`]: it may have happened.
    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, Error>>;

    /// All changes below `prefix` from revision `from` on, including `from`, which may be in the future.
    /// Continues after the store was lost.
    fn watch(&self, prefix: &str, from: Revision) -> Watch;

    /// Creates a lease. It ends `ttl` (or somewhat later) after now or its last
    /// [`keep_alive`](Store::keep_alive), and all its keys are deleted at one revision. A restart of the store
    /// begins a new `ttl`.
    fn grant(&self, lease: LeaseId, ttl: Duration) -> BoxFuture<'_, Result<(), Error>>;

    /// Begins a new `ttl`. [`Error::LeaseNotFound`] if the lease has ended.
    fn keep_alive(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>>;

    /// Ends a lease and deletes its keys. [`Error::LeaseNotFound`] if it has ended.
    fn revoke(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>>;

    /// Allows the store to delete its history before a revision. Does nothing in a store that limits its history
    /// itself.
    fn compact(&self, before: Revision) -> BoxFuture<'_, Result<(), Error>>;
}
