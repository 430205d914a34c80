//! The redb database with the engine's contents.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use longspan_proto::time::Time;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use tokio::task::{JoinHandle, spawn_blocking};

use super::{
    super::{Entry, Revision, Snapshot},
    engine::{Change, Effects, Engine},
    file::{self, Backend, Failure},
};

const ENTRIES: TableDefinition<&str, &[u8]> = TableDefinition::new("entries");
/// (revision, index within it) → [`Change`].
const HISTORY: TableDefinition<(u64, u32), &[u8]> = TableDefinition::new("history");
/// Lease → TTL in ms.
const LEASES: TableDefinition<i64, u64> = TableDefinition::new("leases");
const META: TableDefinition<&str, u64> = TableDefinition::new("meta");
/// The version of this layout. Files of other versions are refused.
const FORMAT: u64 = 1;

/// Exists only while [`Disk::probe`] runs.
const PROBE: TableDefinition<(), &[u8]> = TableDefinition::new("probe");
/// A disk that was full must accept this much before it is used again. It is more than the resources of a node with
/// 1,000 rooms, the longest common write.
const PROBE_BYTES: usize = 1 << 20;

/// The open file.
pub struct Disk {
    path: PathBuf,
    /// The database's open file. It can still be read after it was removed.
    file: Arc<File>,
    db: Arc<Database>,
    /// The file system has stable inode numbers.
    has_identity: bool,
}

impl Disk {
    /// Opens or creates the file.
    pub fn open(path: &Path, backend: &Backend) -> Result<Disk, Failure> {
        let failed = |why: redb::Error| Failure::of(path, why);
        let file = file::open(path).map_err(|e| failed(e.into()))?;
        let db = file.try_clone().map_err(|e| failed(e.into()))?;
        let db = backend(db).map_err(|e| failed(e.into()))?;
        let disk = Disk {
            has_identity: file::is_at(&file, path).map_err(|e| failed(e.into()))?,
            path: path.to_owned(),
            file: Arc::new(file),
            db: Arc::new(db),
        };
        disk.prepare().map_err(failed)?.map_err(|found| {
            let why = format!("its format version is {found}; this binary supports {FORMAT}");
            Failure::new(path, why)
        })?;
        Ok(disk)
    }

    /// Opens and reads the file again after a failure. `kept` is the file that was open before; if it was removed, it
    /// is restored.
    pub fn reopen(
        path: &Path,
        backend: &Backend,
        kept: Option<&File>,
        now: Time,
    ) -> Result<(Disk, Engine), Failure> {
        let failed = |why: redb::Error| Failure::of(path, why);
        if let Some(kept) = kept {
            restore(kept, path).map_err(|e| failed(e.into()))?;
        }
        let disk = Disk::open(path, backend)?;
        disk.probe().map_err(failed)?;
        let engine = disk.load(now)?;
        Ok((disk, engine))
    }

    /// Creates the tables. `Ok(Err(format))`: the file has another format.
    fn prepare(&self) -> Result<Result<(), u64>, redb::Error> {
        let txn = self.db.begin_write()?;
        {
            txn.open_table(ENTRIES)?;
            txn.open_table(HISTORY)?;
            txn.open_table(LEASES)?;
            // A process that was killed may have left it.
            txn.delete_table(PROBE)?;
            let mut meta = txn.open_table(META)?;
            let format = meta.get("format")?.map(|v| v.value());
            match format {
                Some(FORMAT) => {}
                Some(other) => return Ok(Err(other)),
                None => {
                    meta.insert("format", FORMAT)?;
                }
            }
        }
        txn.commit()?;
        Ok(Ok(()))
    }

    /// Fails if there is no space for normal writes. On a full disk a file can still be opened, and small writes
    /// sometimes succeed.
    fn probe(&self) -> Result<(), redb::Error> {
        let txn = self.db.begin_write()?;
        txn.open_table(PROBE)?
            .insert((), vec![0; PROBE_BYTES].as_slice())?;
        txn.commit()?;
        let txn = self.db.begin_write()?;
        txn.delete_table(PROBE)?;
        txn.commit()?;
        Ok(())
    }

    /// Reads everything.
    pub fn load(&self, now: Time) -> Result<Engine, Failure> {
        self.try_load(now).map_err(|e| Failure::of(&self.path, e))
    }

    fn try_load(&self, now: Time) -> Result<Engine, redb::Error> {
        let txn = self.db.begin_read()?;
        let meta = txn.open_table(META)?;
        let number = |name: &str| -> Result<u64, redb::Error> {
            Ok(meta.get(name)?.map_or(0, |v| v.value()))
        };
        let mut entries: Vec<Entry> = Vec::new();
        for row in txn.open_table(ENTRIES)?.iter()? {
            entries.push(serde_json::from_slice(row?.1.value()).map_err(io::Error::from)?);
        }
        let mut history: Vec<Change> = Vec::new();
        for row in txn.open_table(HISTORY)?.iter()? {
            history.push(serde_json::from_slice(row?.1.value()).map_err(io::Error::from)?);
        }
        let mut leases = Vec::new();
        for row in txn.open_table(LEASES)?.iter()? {
            let (id, ttl) = row?;
            leases.push((id.value(), Duration::from_millis(ttl.value())));
        }
        let (revision, oldest) = (number("revision")?, number("oldest")?);
        Ok(Engine::new(now, revision, oldest, entries, history, leases))
    }

    /// Writes effects durably on a blocking thread. Without effects it only checks that the file exists.
    pub fn write(
        &self,
        effects: Effects,
        revision: Revision,
        oldest: Revision,
    ) -> JoinHandle<Result<(), Failure>> {
        let (db, file, path) = (self.db.clone(), self.file.clone(), self.path.clone());
        let has_identity = self.has_identity;
        spawn_blocking(move || {
            let is_there = match has_identity {
                true => file::is_at(&file, &path),
                false => path.try_exists(),
            };
            if !is_there.map_err(|e| Failure::of(&path, e))? {
                return Err(Failure::new(&path, "it was removed or replaced"));
            }
            if effects.is_empty() {
                return Ok(());
            }
            write(&db, &effects, revision, oldest).map_err(|e| Failure::of(&path, e))
        })
    }

    /// Fills a new file with entries that no lease holds, without any history.
    pub fn fill(&self, snapshot: &Snapshot) -> Result<(), Failure> {
        let fill = || -> Result<(), redb::Error> {
            let txn = self.db.begin_write()?;
            {
                let mut entries = txn.open_table(ENTRIES)?;
                for entry in snapshot
                    .entries
                    .iter()
                    .filter(|entry| entry.lease.is_none())
                {
                    let row = serde_json::to_vec(entry).map_err(io::Error::from)?;
                    entries.insert(&*entry.key, row.as_slice())?;
                }
                let mut meta = txn.open_table(META)?;
                meta.insert("revision", snapshot.revision)?;
                meta.insert("oldest", snapshot.revision)?;
            }
            Ok(txn.commit()?)
        };
        fill().map_err(|e| Failure::of(&self.path, e))
    }

    /// The open file, which stays open after the database is closed.
    pub fn file(&self) -> Arc<File> {
        self.file.clone()
    }
}

/// Prepares `path` to be opened again: what the disk has of `kept`, unless another file has replaced it.
fn restore(kept: &File, path: &Path) -> io::Result<()> {
    let is_gone = !path.try_exists()?;
    if is_gone || file::is_at(kept, path)? {
        file::forget_pages(kept)?;
    }
    if is_gone {
        file::put_back(kept, path)?;
        tracing::warn!(path = %path.display(), "store file was removed while in use; restored it");
    }
    Ok(())
}

fn write(
    db: &Database,
    effects: &Effects,
    revision: Revision,
    oldest: Revision,
) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    {
        let mut entries = txn.open_table(ENTRIES)?;
        let mut history = txn.open_table(HISTORY)?;
        let mut leases = txn.open_table(LEASES)?;
        let mut meta = txn.open_table(META)?;
        let (mut last, mut index) = (0, 0);
        for change in &effects.changes {
            index = if change.revision == last {
                index + 1
            } else {
                0
            };
            last = change.revision;
            let row = serde_json::to_vec(change).map_err(io::Error::from)?;
            history.insert((change.revision, index), row.as_slice())?;
            match &change.after {
                Some(entry) => {
                    let row = serde_json::to_vec(entry).map_err(io::Error::from)?;
                    entries.insert(&*change.key, row.as_slice())?;
                }
                None => {
                    entries.remove(&*change.key)?;
                }
            }
        }
        history.retain_in(..(oldest, 0), |_, _| false)?;
        for (id, ttl) in &effects.leases {
            match ttl {
                Some(ttl) => leases.insert(id, ttl.as_millis() as u64)?,
                None => leases.remove(id)?,
            };
        }
        meta.insert("revision", revision)?;
        meta.insert("oldest", oldest)?;
    }
    txn.commit()?;
    Ok(())
}
