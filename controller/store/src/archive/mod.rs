//! History: the store holds what is live, and a PostgreSQL database what is over.
//!
//! Every change is a [`Transaction`] of the store, so it needs no database. A finished resource is then copied to the
//! database and deleted from the store, which is thus the outbox. Without a database it stays within its [`Pool`], and
//! the rest moves to the leader's [`HistoryFile`].
//!
//! * `row`: what a [`Historic`] kind declares; `shelf`: reads one kind from both places.
//! * `upkeep`: moves, trims and erases one kind; `mover`: does so for all.
//! * `file`: a controller's file; `overflow`: one kind in it; `parts`: its way to another leader.
//! * `postgres`: connections and schema; `sql`: the statements.
//! * `connection_string` and `options`: the syntax and meaning of its URL; `tls` and `legacy_certificate`: whom it trusts.

mod connection_string;
mod file;
mod legacy_certificate;
mod mover;
mod options;
mod overflow;
#[cfg(test)]
mod overflow_tests;
mod parts;
mod postgres;
mod row;
mod shelf;
mod sql;
#[cfg(test)]
mod system {
    mod connections;
    mod tests;
}
mod tls;
mod upkeep;
#[cfg(test)]
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use longspan_api::AuditRecord;
use longspan_proto::ids::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};

use self::upkeep::Upkeep;
pub use self::{
    connection_string::ConnectionString,
    file::HistoryFile,
    mover::Mover,
    parts::Part,
    postgres::Database,
    row::{Columns, Erasure, Historic, Pool, Query, Retention, Stage, time_id},
    shelf::Shelf,
};
use crate::{Collection, Error, Leader, Order, Resource, Transaction, audit::Record};

/// The connections that the requests of one tenant may use at once.
// limit: connections to the database at once | tenant | Further requests wait
const TENANT_CONNECTIONS: usize = 4;
/// The erasures of one tenant that may wait for the database. A further one is refused.
// limit: erasures waiting for the database | tenant | A further one is refused
pub const MAX_ERASURES: usize = 50_000;

/// Names the database for all controllers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// Its URL, encrypted.
    pub sealed_url: String,
    /// Its URL without secrets.
    pub address: String,
    /// The CAs of its certificate, in PEM; none: the system's.
    pub ca: Option<String>,
    /// Where it and the store are, as the operator states.
    pub countries: Vec<String>,
    /// A random name, which the database holds too.
    pub backbone: String,
    /// History is moving back to the store. Then this is deleted.
    pub is_returning: bool,
    /// When it was set, Unix ms.
    pub changed_ms: u64,
}

impl Resource for Setting {
    const KIND: &str = "database";
    const KEYS: &[&str] = &["platform/database"];
    type Id = ();
}

/// How far the database had been written. It is behind this after it has been restored from a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The time of a recent write, Unix ms.
    pub written_ms: u64,
    /// The first and last time of the writes that it has lost. The operator deletes this.
    pub lost: Option<(u64, u64)>,
    /// Before there is a setting: the [name](Setting::backbone) with which a database may have been claimed already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
}

impl Resource for Mark {
    const KIND: &str = "database mark";
    const KEYS: &[&str] = &["platform/database-mark"];
    type Id = ();
}

/// The result of [`Archive::trim`].
#[derive(Debug, Default)]
pub struct Trimmed {
    /// The number of resources of each pool that were deleted.
    pub dropped: Vec<(Pool, usize)>,
    /// Why the file cannot be written. The store then keeps twice as much.
    pub failure: Option<String>,
}

/// Decrypts a setting.
type Opener =
    Box<dyn Fn(Arc<Setting>) -> BoxFuture<'static, Result<Database, Error>> + Send + Sync>;

/// The history of all kinds, for one term. Clones are the same archive.
#[derive(Clone)]
pub struct Archive {
    shared: Arc<Shared>,
    shelves: Arc<Mutex<Vec<Arc<dyn Upkeep>>>>,
    audit: Shelf<Record>,
}

struct Shared {
    leader: Leader,
    setting: Collection<Setting>,
    mark: Collection<Mark>,
    erasures: Collection<Erasure>,
    file: HistoryFile,
    parts: Collection<Part>,
    open: Opener,
    opened: tokio::sync::Mutex<Option<(Arc<Setting>, Arc<Database>)>>,
    turns: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    /// The keys that the database has, but the leader still needs in the store.
    copied: Mutex<Vec<String>>,
    /// The stored erasures that have been applied once.
    applied: watch::Sender<BTreeSet<String>>,
}

impl Shared {
    /// None if there is no setting.
    async fn database(&self) -> Result<Option<Arc<Database>>, Error> {
        let mut opened = self.opened.lock().await;
        let setting = self.setting.read().await?.get(&()).cloned();
        opened.take_if(|(before, _)| Some(&*before) != setting.as_ref());
        if let Some(setting) = setting.filter(|_| opened.is_none()) {
            *opened = Some((setting.clone(), Arc::new((self.open)(setting).await?)));
        }
        Ok(opened.as_ref().map(|(_, database)| database.clone()))
    }
}

impl Archive {
    /// An archive with the audit log. Get all [shelves](Archive::shelf), then run a [`Mover`].
    pub fn new(
        leader: &Leader,
        file: HistoryFile,
        open: impl Fn(Arc<Setting>) -> BoxFuture<'static, Result<Database, Error>>
        + Send
        + Sync
        + 'static,
    ) -> Archive {
        let shared = Arc::new(Shared {
            leader: leader.clone(),
            setting: leader.collection(),
            mark: leader.collection(),
            erasures: leader.collection(),
            file,
            parts: leader.collection(),
            open: Box::new(open),
            opened: Default::default(),
            turns: Mutex::default(),
            copied: Mutex::default(),
            applied: watch::Sender::default(),
        });
        let audit = Shelf {
            shared: shared.clone(),
            stored: leader.collection(),
        };
        let shelves: Vec<Arc<dyn Upkeep>> = vec![Arc::new(audit.clone())];
        Archive {
            shared,
            shelves: Arc::new(shelves.into()),
            audit,
        }
    }

    /// Makes a kind of history known. Its service calls this once.
    pub fn shelf<R: Historic>(&self) -> Shelf<R> {
        let shelf = Shelf {
            shared: self.shared.clone(),
            stored: self.shared.leader.collection(),
        };
        self.shelves.lock().push(Arc::new(shelf.clone()));
        shelf
    }

    /// The setting of the database.
    pub fn setting(&self) -> &Collection<Setting> {
        &self.shared.setting
    }

    /// The [other roles](Database::readers) that can read the database's history.
    pub async fn readers(&self) -> Result<Vec<String>, Error> {
        match self.shared.database().await? {
            Some(database) => database.readers().await,
            None => Ok(Vec::new()),
        }
    }

    /// Whether the database has lost writes.
    pub fn mark(&self) -> &Collection<Mark> {
        &self.shared.mark
    }

    /// The controllers that have history in their files.
    pub fn parts(&self) -> &Collection<Part> {
        &self.shared.parts
    }

    /// The other controllers whose files may have what an erasure covers: more than audit records.
    pub async fn unerasable_parts(&self) -> Result<Vec<NodeId>, Error> {
        let parts = self.parts().read().await?;
        let others = parts.all().filter(|(owner, part)| {
            **owner != self.shared.file.owner && part.until_ms.keys().any(|it| it != Record::KIND)
        });
        Ok(others.map(|(owner, _)| owner.clone()).collect())
    }

    /// The [missing parts](Shelf::missing_parts) of the audit log.
    pub async fn missing_audit_parts(&self, from_ms: u64) -> Result<Vec<(NodeId, u64)>, Error> {
        self.audit.missing_parts(from_ms).await
    }

    /// The pending erasures, and those of whole tenants; with their tenant as the label.
    pub fn erasures(&self) -> &Collection<Erasure> {
        &self.shared.erasures
    }

    /// Hides history when the transaction commits, and has it erased.
    pub fn erase(&self, tx: &mut Transaction, id: &String, erasure: &Erasure) -> Result<(), Error> {
        let is_partial = erasure.is_partial();
        let pending = self.erasures().scan(tx)?.find(&erasure.tenant).count();
        if is_partial && pending >= MAX_ERASURES {
            return Err(Error::Limit(format!(
                "the limit of {MAX_ERASURES} erasures per tenant that wait for the database is reached"
            )));
        }
        let all = self.erasures().scan(tx)?;
        let is_replaced = |earlier: &Erasure| !is_partial && earlier.is_final;
        for (earlier, _) in all
            .find(&erasure.tenant)
            .filter(|(_, earlier)| is_replaced(earlier))
            .take(1)
        {
            self.erasures().delete(tx, earlier)?;
        }
        self.erasures().put(tx, id, erasure)
    }

    /// Returns when an erasure has been applied to the store and the database.
    pub async fn applied(&self, id: &String) {
        let is_done = || {
            self.erasures()
                .view()
                .is_ok_and(|pending| pending.get(id).is_none_or(|erasure| erasure.is_final))
        };
        let mut applied = self.shared.applied.subscribe();
        let _ = applied
            .wait_for(|applied| applied.contains(id) || is_done())
            .await;
    }

    /// The number of resources that a database would get now.
    pub fn waiting(&self) -> Result<usize, Error> {
        self.shelves().iter().map(|shelf| shelf.waiting()).sum()
    }

    /// How much of each pool is used.
    pub fn pools(&self) -> Result<Vec<(Pool, usize)>, Error> {
        let pools: Result<Vec<_>, _> = self.shelves().iter().map(|shelf| shelf.pools()).collect();
        Ok(pools?.concat())
    }

    /// Moves what exceeds the pools to the file. Call it between the [`Mover`]'s rounds, so that no row escapes an erasure.
    pub async fn trim(&self) -> Result<Trimmed, Error> {
        let setting = self.setting().read().await?.get(&()).cloned();
        let mut trimmed = Trimmed::default();
        for shelf in self.shelves() {
            shelf.trim(setting.as_deref(), &mut trimmed).await?;
        }
        Ok(trimmed)
    }

    /// Fails if the store could not hold what would return from the database.
    pub async fn check_fit(&self) -> Result<(), Error> {
        for shelf in self.returning_shelves() {
            shelf.check_fit().await?;
        }
        Ok(())
    }

    /// The newest `limit` audit records that match and have a number below `before`.
    pub async fn audit_records(
        &self,
        query: Query,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<AuditRecord>, Error> {
        self.catch_up_with_audit().await?;
        let mut query = query.below(before.map(Record::first_row).as_deref());
        let is_filed = self.shared.file.bytes().is_some();
        if query.from_ms.or(query.to_ms).is_some() && !is_filed {
            // The store first, as in every read.
            let stored = {
                let table = self.audit.read().await?;
                Vec::from_iter(shelf::matching(&table, &query).map(|(_, _, row)| row.id))
            };
            let bounds = self
                .shared
                .request(&query.tenant, sql::id_bounds(&query))
                .await?;
            let archived = bounds
                .iter()
                .flat_map(|row| [0, 1].map(|at| row.get::<_, Option<String>>(at)));
            let ids = Vec::from_iter(archived.flatten().chain(stored));
            let Some((first, last)) = ids.iter().min().zip(ids.iter().max()) else {
                return Ok(Vec::new());
            };
            query.first.clone_from(first);
            query = query.below(Some(&format!("{last}\u{1}")));
        }
        let records = self.audit.list(query, limit, |_| true).await?;
        Ok(records
            .iter()
            .map(|(row, record)| record.view(row))
            .collect())
    }

    /// Deletes the audit records that have expired.
    pub async fn delete_expired_audit(&self, now_ms: u64) -> Result<(), Error> {
        self.audit
            .delete_expired(&Retention::default(), now_ms)
            .await
    }

    /// No commit waits for the cache to have its audit record, so readers do.
    async fn catch_up_with_audit(&self) -> Result<(), Error> {
        /// More than can be in flight.
        const TAIL: usize = 10_000;
        let newest = self
            .audit
            .read()
            .await?
            .all()
            .next_back()
            .map(|(id, _)| Record::key(id));
        let (store, prefix) = (self.shared.leader.store(), Record::prefix());
        let tail = store
            .range(&prefix, Order::Ascending, newest.as_deref(), TAIL)
            .await?;
        if let Some(revision) = tail.entries.iter().map(|entry| entry.revision).max() {
            self.audit.catch_up(revision).await;
        }
        Ok(())
    }

    fn shelves(&self) -> Vec<Arc<dyn Upkeep>> {
        self.shelves.lock().clone()
    }

    /// Audit records stay in the database: the store holds only a few days of them.
    fn returning_shelves(&self) -> Vec<Arc<dyn Upkeep>> {
        let mut shelves = self.shelves();
        shelves.retain(|shelf| shelf.kind() != Record::KIND);
        shelves
    }
}
