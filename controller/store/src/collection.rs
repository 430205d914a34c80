//! All resources of one kind, as the leader reads and changes them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use longspan_api::LimitUsage;
use longspan_proto::ids::{Room, Tenant};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};
use tokio::sync::watch;

use crate::{
    Author, Entry, Error, Event, Id, Limit, MAX_OPERATIONS, Resource, Revision, Table, Transaction,
    Write,
    cache::{Feed, Sink},
    resource::{MAX_OVER, encode_as},
};

/// The resources that one transaction of a bulk change takes. Each may have an audit record.
pub const BULK: usize = MAX_OPERATIONS / 2 - 1;

/// The cached resources of a kind. Changes wait while it is held.
pub type View<'a, R> = RecursiveRwLockReadGuard<'a, Table<R>>;

/// A service gets one from [`Leader::collection`](crate::Leader::collection). Clones are the same collection.
///
/// Reads come from the cache, and see every transaction that has been committed. A kind that is not
/// [cached](Resource::IS_CACHED) is read from the store, and only written through here.
#[derive(Clone)]
pub struct Collection<R: Resource>(Arc<Inner<R>>);

struct Inner<R: Resource> {
    /// None: the kind is not cached.
    feed: Option<Arc<Feed>>,
    table: RecursiveRwLock<Table<R>>,
    /// The resources that transactions are about to create.
    reserved: Mutex<BTreeMap<R::Id, Reservation>>,
    changes: watch::Sender<()>,
}

struct Reservation {
    tenant: Option<Tenant>,
    transaction: Weak<()>,
}

impl<R: Resource> Collection<R> {
    pub(crate) fn new(feed: Option<Arc<Feed>>) -> Collection<R> {
        Collection(Arc::new(Inner {
            feed,
            table: RecursiveRwLock::default(),
            reserved: Mutex::default(),
            changes: watch::Sender::new(()),
        }))
    }

    /// A collection that no leader feeds, with its own among these entries. The simulation plans transactions with it.
    pub fn detached(entries: &[Entry]) -> Collection<R> {
        let collection = Collection::new(R::IS_CACHED.then(|| Arc::new(Feed::loaded())));
        collection.replace(entries);
        collection
    }

    /// The resources. Waits a moment if a new leader is still reading them.
    pub async fn read(&self) -> Result<View<'_, R>, Error> {
        if let Some(feed) = self.feed().filter(|feed| !feed.is_loaded()) {
            feed.reaches(0).await;
        }
        self.view()
    }

    /// The resources, without waiting.
    pub fn view(&self) -> Result<View<'_, R>, Error> {
        match self.feed().is_some_and(|feed| feed.is_loaded()) {
            true => Ok(self.0.table.read()),
            false => Err(Error::Loading),
        }
    }

    /// The resources, for planning a transaction. Unlike with [`get`](Self::get), it may commit after they change.
    pub fn scan(&self, tx: &mut Transaction) -> Result<View<'_, R>, Error> {
        self.view()
            .inspect_err(|_| tx.awaited = self.feed().cloned())
    }

    /// One resource. The transaction commits only if that is still the same.
    pub fn get(&self, tx: &mut Transaction, id: &R::Id) -> Result<Option<R>, Error> {
        let table = self.scan(tx)?;
        self.expect(tx, id, table.revision(id)?);
        Ok(table.get(id).map(|value| R::clone(value)))
    }

    /// Has the transaction commit only if a resource is at this revision; none: if it does not exist.
    pub fn expect(&self, tx: &mut Transaction, id: &R::Id, revision: Option<Revision>) {
        tx.reads.entry(R::key(id)).or_insert(revision);
    }

    /// Creates or replaces a resource. Fails if it is new and the [limit](Resource::LIMIT) is reached.
    pub fn put(&self, tx: &mut Transaction, id: &R::Id, value: &R) -> Result<(), Error> {
        if R::IS_CACHED && self.get(tx, id)?.is_none_or(|before| before.is_over()) {
            self.reserve(tx, id, value.tenant(id))?;
        }
        self.put_beyond_limit(tx, id, value)
    }

    /// The same without the limit, for what must never be refused, such as a revocation.
    pub fn put_beyond_limit(
        &self,
        tx: &mut Transaction,
        id: &R::Id,
        value: &R,
    ) -> Result<(), Error> {
        let (key, text) = (R::key(id), encode_as(R::VERSION, value));
        tx.tenants.extend(value.tenant(id));
        let is_same = |before: R| encode_as(R::VERSION, &before) == text;
        match R::IS_CACHED && self.get(tx, id)?.is_some_and(is_same) {
            true => tx.writes.remove(&key),
            false => tx.writes.insert(key.clone(), Write::put(key, text)),
        };
        Ok(())
    }

    /// Deletes a resource, if it exists. Returns it if its kind is cached.
    pub fn delete(&self, tx: &mut Transaction, id: &R::Id) -> Result<Option<R>, Error> {
        let before = if R::IS_CACHED {
            self.get(tx, id)?
        } else {
            None
        };
        let key = R::key(id);
        tx.tenants
            .extend(before.as_ref().and_then(|before| before.tenant(id)));
        match R::IS_CACHED && before.is_none() {
            true => tx.writes.remove(&key),
            false => tx.writes.insert(key.clone(), Write::Delete(key)),
        };
        Ok(before)
    }

    /// Reports each change of the cached resources.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Waits until the cache has a resource that was written without a transaction.
    pub async fn catch_up(&self, revision: Revision) {
        if let Some(feed) = self.feed() {
            feed.catch_up(revision).await;
        }
    }

    /// Counts a new resource against the limits, so that concurrent transactions cannot exceed them together.
    fn reserve(
        &self,
        tx: &mut Transaction,
        id: &R::Id,
        tenant: Option<Tenant>,
    ) -> Result<(), Error> {
        let (table, mut reserved) = (self.scan(tx)?, self.0.reserved.lock());
        reserved.retain(|other, reservation| {
            let is_uncounted = table.get(other).is_none_or(|stored| stored.is_over());
            other != id && reservation.transaction.strong_count() > 0 && is_uncounted
        });
        let reached = |limit: usize, scope: &str| {
            let Limit { what, advice, .. } = R::LIMIT;
            Error::Limit(format!(
                "the limit of {limit} {what}{scope} is reached; {advice}"
            ))
        };
        let own = reserved.values().filter(|other| other.tenant == tenant);
        let over = tenant.as_ref().map_or(0, |tenant| table.count_over(tenant));
        let own = table.count(tenant.as_ref()) - over + own.count();
        if over >= MAX_OVER && table.get(id).is_none() {
            return Err(Error::Limit(format!(
                "the limit of {MAX_OVER} {} of ended classes per tenant is reached; retry when some have expired",
                R::LIMIT.what
            )));
        } else if tenant.is_some() && own >= R::LIMIT.per_tenant {
            return Err(reached(R::LIMIT.per_tenant, " per tenant"));
        } else if table.count(None) + reserved.len() >= R::LIMIT.total && own >= R::LIMIT.guaranteed
        {
            return Err(reached(R::LIMIT.total, ""));
        }
        let held = Arc::new(());
        let transaction = Arc::downgrade(&held);
        reserved.insert(
            id.clone(),
            Reservation {
                tenant,
                transaction,
            },
        );
        tx.reservations.push(held);
        Ok(())
    }
}

/// A collection, whatever its kind: what the leader does to all of them. One call changes at most [`BULK`] resources.
pub(crate) trait Kind: Sink {
    fn name(&self) -> &'static str;
    fn feed(&self) -> Option<&Arc<Feed>>;
    fn has_key(&self, key: &str) -> bool;
    fn is_removed_last(&self) -> bool;
    /// The number of a tenant's resources that are [in use](Resource::in_use).
    fn in_use(&self, tenant: &Tenant) -> Result<usize, Error>;
    fn limits(&self) -> Result<Vec<LimitUsage>, Error>;
    fn delete_expired(&self, tx: &mut Transaction, now_ms: u64) -> Result<(), Error>;
    /// Continues after the key `after`. Returns the last key that it has looked at, if there may be more.
    fn remove_owned(
        &self,
        tx: &mut Transaction,
        removal: &Removal,
        after: Option<&str>,
    ) -> Result<Option<String>, Error>;
}

/// The removal of a tenant, or of one of its rooms.
pub(crate) struct Removal<'a> {
    pub tenant: &'a Tenant,
    pub room: Option<&'a Room>,
    /// The keys that stay.
    pub kept: &'a [String],
    pub author: &'a Author,
    pub now_ms: u64,
}

impl<R: Resource> Kind for Collection<R> {
    fn name(&self) -> &'static str {
        R::KIND
    }

    fn feed(&self) -> Option<&Arc<Feed>> {
        self.0.feed.as_ref()
    }

    fn has_key(&self, key: &str) -> bool {
        R::id(key).is_some()
    }

    fn is_removed_last(&self) -> bool {
        R::IS_REMOVED_LAST
    }

    fn in_use(&self, tenant: &Tenant) -> Result<usize, Error> {
        let table = self.view()?;
        let owned = table.of_tenant(Some(tenant));
        Ok(owned.filter_map(|(id, value)| value.in_use(id)).count())
    }

    fn limits(&self) -> Result<Vec<LimitUsage>, Error> {
        let (table, what) = (self.view()?, R::LIMIT.what);
        let total = LimitUsage::new(what, None, table.count(None), R::LIMIT.total);
        let own = table
            .counts()
            .map(|(tenant, used)| LimitUsage::new(what, Some(tenant), used, R::LIMIT.per_tenant));
        Ok(own
            .chain([total])
            .filter(|usage| usage.limit < usize::MAX)
            .collect())
    }

    fn delete_expired(&self, tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
        let table = self.scan(tx)?;
        let expired = table.all().filter(|(_, value)| value.has_expired(now_ms));
        for (id, _) in expired.take(BULK) {
            self.delete(tx, id)?;
        }
        Ok(())
    }

    fn remove_owned(
        &self,
        tx: &mut Transaction,
        removal: &Removal,
        after: Option<&str>,
    ) -> Result<Option<String>, Error> {
        let (table, after) = (self.scan(tx)?, after.and_then(R::id));
        let owned = table.of_tenant(Some(removal.tenant));
        let owned = owned.skip_while(|(id, _)| Some(*id) <= after.as_ref());
        let owned = owned.filter(|(id, value)| {
            (removal.room).is_none_or(|room| value.room(id).as_ref() == Some(room))
        });
        let (mut last, mut others) = (None, Vec::new());
        for (id, before) in owned.take(BULK) {
            if removal.kept.contains(last.insert(R::key(id))) {
                continue;
            }
            match R::clone(before).without_tenant(removal.now_ms) {
                Some(rest) => self.put(tx, id, &rest)?,
                None => drop(self.delete(tx, id)?),
            }
            match before.in_use(id) {
                Some((name, action)) => tx.audit(removal.author, R::KIND, name, action),
                None if tx.writes.contains_key(&R::key(id)) => others.push(id.parts().join("/")),
                None => {}
            }
        }
        if !others.is_empty() {
            let action = match removal.room {
                Some(room) => format!("removed with the room {}/{room}", removal.tenant),
                None => format!("removed with the tenant {}", removal.tenant),
            };
            tx.audit(removal.author, R::KIND, others.join(", "), &action);
        }
        Ok(last)
    }
}

impl<R: Resource> Sink for Collection<R> {
    fn replace(&self, entries: &[Entry]) {
        let mut table = Table::default();
        for entry in entries {
            if let Some(id) = R::id(&entry.key) {
                table.set(id, Some(entry));
            }
        }
        *self.0.table.write() = table;
        self.0.changes.send_replace(());
    }

    fn apply(&self, event: &Event) {
        let (key, entry) = match event {
            Event::Put(entry) => (&entry.key, Some(entry)),
            Event::Delete(key) => (key, None),
        };
        if let Some(id) = R::id(key) {
            self.0.table.write().set(id, entry);
            self.0.changes.send_replace(());
        }
    }
}
