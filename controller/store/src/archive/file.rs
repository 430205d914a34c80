//! One controller's file of history. It takes what exceeds the store's [pools](super::Pool) while that controller leads.

use std::{
    fs::{self, OpenOptions},
    ops::ControlFlow,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use longspan_proto::ids::NodeId;
use parking_lot::Mutex;
use redb::{
    Builder, Database, ReadableDatabase, ReadableTable, TableDefinition, backends::FileBackend,
};

use super::{Columns, Query, row::scope_label};
use crate::Error;

/// By kind and ID: the key and the value that the store had.
const VALUES: TableDefinition<(&str, &str), (&str, &str)> = TableDefinition::new("values-v1");
/// By kind, scope and ID. Each row is in the scopes of all rows, of its tenant and of its room.
const INDEX: TableDefinition<(&str, &str, &str), Indexed> = TableDefinition::new("index-v1");
/// Tenant, room, actor, action, label, start, end and expiry.
type Indexed<'a> = (
    &'a str,
    &'a str,
    &'a str,
    &'a str,
    &'a str,
    u64,
    u64,
    Option<u64>,
);

const CACHE_BYTES: usize = 32 << 20;

/// A resource in the file.
pub(super) struct Filed {
    pub kind: String,
    pub columns: Columns,
    /// Its key in the store.
    pub key: String,
    pub value: String,
}

/// The file exists only while it has rows. Clones are the same file.
#[derive(Clone)]
pub struct HistoryFile {
    pub(super) owner: NodeId,
    path: Arc<Path>,
    opened: Arc<Mutex<Option<Arc<Database>>>>,
    /// Held while rows move between the file and the store.
    pub(super) moving: Arc<tokio::sync::Mutex<()>>,
}

impl HistoryFile {
    /// The file of the controller `owner`. It is opened when it is used.
    pub fn new(owner: NodeId, path: PathBuf) -> HistoryFile {
        HistoryFile {
            owner,
            path: path.into(),
            opened: Arc::default(),
            moving: Arc::default(),
        }
    }

    /// Its size. None if it does not exist.
    pub fn bytes(&self) -> Option<u64> {
        fs::metadata(&self.path).ok().map(|it| it.len())
    }

    /// The first `limit` rows of a kind that match and are `wanted`, the highest ID first.
    pub(super) async fn select(
        &self,
        kind: &'static str,
        query: &Query,
        limit: usize,
        wanted: impl Fn(&Columns) -> bool + Send + 'static,
    ) -> Result<Vec<Filed>, Error> {
        let query = query.clone();
        let select = move |database: &Database| {
            let tx = database.begin_read()?;
            let (index, values) = (tx.open_table(INDEX)?, tx.open_table(VALUES)?);
            let scope = match query.tenant.as_str() {
                "" => String::new(),
                tenant => scope_label(tenant, &query.room),
            };
            let below = match query.below.as_str() {
                "" => "\u{10ffff}",
                id => id.max(&query.first),
            };
            let range = index.range((kind, &*scope, &*query.first)..(kind, &*scope, below))?;
            let mut found = Vec::new();
            for entry in range.rev() {
                let (key, indexed) = entry?;
                let columns = columns(key.value().2, indexed.value());
                if query.matches(&columns) && wanted(&columns) {
                    found.extend(filed(&values, kind, columns)?);
                }
                if found.len() >= limit {
                    break;
                }
            }
            Ok(found)
        };
        self.with(false, select).await
    }

    /// Rows of any kind, until `has_enough` breaks.
    pub(super) async fn some(
        &self,
        mut has_enough: impl FnMut(&Filed) -> ControlFlow<()> + Send + 'static,
    ) -> Result<Vec<Filed>, Error> {
        let read = move |database: &Database| {
            let tx = database.begin_read()?;
            let (index, values) = (tx.open_table(INDEX)?, tx.open_table(VALUES)?);
            let mut found = Vec::new();
            for entry in values.iter()?.rev() {
                let key = entry?.0;
                let (kind, id) = key.value();
                if let Some(indexed) = index.get((kind, "", id))? {
                    found.extend(filed(&values, kind, columns(id, indexed.value()))?);
                }
                if found.last().is_some_and(|it| has_enough(it).is_break()) {
                    break;
                }
            }
            Ok(found)
        };
        self.with(false, read).await
    }

    /// Deletes rows by kind and ID, and then puts others, in one transaction.
    pub(super) async fn write(
        &self,
        deleted: Vec<(String, String)>,
        put: Vec<Filed>,
    ) -> Result<(), Error> {
        if deleted.is_empty() && put.is_empty() {
            return Ok(());
        }
        let creates = !put.is_empty();
        let write = move |database: &Database| {
            let mut tx = database.begin_write()?;
            // Otherwise the whole file is read after a crash.
            tx.set_quick_repair(true);
            {
                let (mut index, mut values) = (tx.open_table(INDEX)?, tx.open_table(VALUES)?);
                for (kind, id) in deleted.iter().map(|(kind, id)| (&**kind, &**id)) {
                    values.remove((kind, id))?;
                    let row = (index.remove((kind, "", id))?).map(|it| columns(id, it.value()));
                    for scope in row.iter().flat_map(scopes) {
                        index.remove((kind, &*scope, id))?;
                    }
                }
                for filed in &put {
                    let (kind, it) = (&*filed.kind, &filed.columns);
                    values.insert((kind, &*it.id), (&*filed.key, &*filed.value))?;
                    let indexed: Indexed = (
                        &it.tenant,
                        &it.room,
                        &it.actor,
                        &it.action,
                        &it.label,
                        it.from_ms,
                        it.to_ms,
                        it.expires_ms,
                    );
                    for scope in scopes(it) {
                        index.insert((kind, &*scope, &*it.id), indexed)?;
                    }
                }
            }
            Ok(tx.commit()?)
        };
        self.with(creates, write).await
    }

    /// Creates the file without rows.
    pub(super) async fn create(&self) -> Result<(), Error> {
        self.with(true, |_| Ok(())).await
    }

    /// Deletes the file, which has no rows.
    pub(super) fn remove(&self) {
        let mut opened = self.opened.lock();
        *opened = None;
        let _ = fs::remove_file(&self.path);
    }

    /// The default value if there is no file, unless it `creates` one.
    async fn with<T: Default + Send + 'static>(
        &self,
        creates: bool,
        work: impl FnOnce(&Database) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, Error> {
        if !creates && self.bytes().is_none() {
            return Ok(T::default());
        }
        let file = self.clone();
        let done = tokio::task::spawn_blocking(move || match work(&*file.open()?) {
            // Its first transaction has failed.
            Err(redb::Error::TableDoesNotExist(_)) => Ok(T::default()),
            // After an error of the disk, redb has to be opened again.
            done => done.inspect_err(|_| *file.opened.lock() = None),
        });
        let failure = |why: String| Error::Database(format!("{}: {why}", self.path.display()));
        let done = done.await.map_err(|why| failure(why.to_string()))?;
        done.map_err(|why| failure(why.to_string()))
    }

    fn open(&self) -> Result<Arc<Database>, redb::Error> {
        let mut opened = self.opened.lock();
        if let Some(database) = opened.as_ref().filter(|_| self.path.exists()) {
            return Ok(database.clone());
        }
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).mode(0o600);
        let database = Builder::new()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(FileBackend::new(options.open(&self.path)?))?;
        Ok(opened.insert(Arc::new(database)).clone())
    }
}

fn scopes(row: &Columns) -> [String; 3] {
    let [tenant, room] = ["", &row.room].map(|room| scope_label(&row.tenant, room));
    [String::new(), tenant, room]
}

fn columns(id: &str, indexed: Indexed) -> Columns {
    let (tenant, room, actor, action, label, from_ms, to_ms, expires_ms) = indexed;
    Columns {
        id: id.into(),
        tenant: tenant.into(),
        room: room.into(),
        actor: actor.into(),
        action: action.into(),
        label: label.into(),
        from_ms,
        to_ms,
        expires_ms,
        bytes: 0,
    }
}

fn filed(
    values: &impl ReadableTable<(&'static str, &'static str), (&'static str, &'static str)>,
    kind: &str,
    columns: Columns,
) -> Result<Option<Filed>, redb::Error> {
    let stored = values.get((kind, &*columns.id))?;
    Ok(stored.map(|stored| Filed {
        kind: kind.into(),
        key: stored.value().0.into(),
        value: stored.value().1.into(),
        columns,
    }))
}
