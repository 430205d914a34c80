//! The file in which a relay stores the logs of its groups. All groups share one file, so that one sync covers their
//! writes. A write changes it as [`StoredLog::apply`] does.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use rustix::fs::{Advice, fadvise};

use super::group::{DiskWrite, MemberId, StoredLog};

/// The file's id, see [`Disk::id`].
const FILE: TableDefinition<(), u64> = TableDefinition::new("file");
/// The newest record of each group. It stays after this relay has left the group, so that an older record does not make
/// it join again.
const RECORDS: TableDefinition<u64, &[u8]> = TableDefinition::new("records");
/// The last member id of this relay in a group that it has left.
const PREVIOUS_MEMBERS: TableDefinition<u64, u64> = TableDefinition::new("ended");
/// This relay's member id in each of its groups.
const MEMBERS: TableDefinition<u64, u64> = TableDefinition::new("members");
/// Term, vote and commit index.
const HARD: TableDefinition<u64, &[u8]> = TableDefinition::new("hard");
const SNAPSHOTS: TableDefinition<u64, &[u8]> = TableDefinition::new("snapshots");
/// By group and index.
const ENTRIES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("entries");

/// The number of tables.
const TABLES: usize = 7;

/// The page cache, in bytes. Small, because data is only read at a start.
const CACHE: usize = 16 << 20;

/// This many bytes must fit into a file that failed before its members continue. With less space the next write would
/// fail again.
const FREE_SPACE: usize = 1_000_000;
/// The key under which they are written and deleted. No group has the id 0.
const FREE_SPACE_KEY: (u64, u64) = (0, 0);

/// An open file.
pub struct Disk {
    db: Database,
    path: PathBuf,
    id: u64,
}

/// What is stored of a group besides its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEntry {
    /// The group.
    pub group: u64,
    /// The newest record, encoded.
    pub record: Vec<u8>,
    /// This relay's member id; `None` if it has left the group.
    pub member: Option<MemberId>,
    /// Its previous member id.
    pub previous: Option<MemberId>,
}

/// An error of the file. It accepts no more writes until it is [reopened](Disk::reopen).
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct DiskError(Box<redb::Error>);

impl<E: Into<redb::Error>> From<E> for DiskError {
    fn from(error: E) -> DiskError {
        DiskError(Box::new(error.into()))
    }
}

impl Disk {
    /// Opens the file, or creates it with `new_id` (random, not 0). Fails if another process has it open.
    pub fn open(path: &Path, new_id: u64) -> Result<Disk, DiskError> {
        let db = Database::builder().set_cache_size(CACHE).create(path)?;
        // A complete file is not written to, so that the relay also starts with a full disk.
        let id = match read_id(&db)? {
            Some(id) => id,
            None => create_tables(&db, new_id)?,
        };
        let path = path.to_owned();
        Ok(Disk { db, path, id })
    }

    /// Reopens a file after an error, as a restart would. It must have the same id, and space for more writes.
    pub fn reopen(path: &Path, id: u64) -> Result<Disk, DiskError> {
        drop_page_cache(path)?;
        let db = Database::builder().set_cache_size(CACHE).open(path)?;
        if read_id(&db)? != Some(id) {
            return Err(io::Error::other("the file was replaced").into());
        }
        let txn = db.begin_write()?;
        txn.open_table(ENTRIES)?
            .insert(FREE_SPACE_KEY, &vec![0; FREE_SPACE][..])?;
        txn.commit()?;
        let txn = db.begin_write()?;
        txn.open_table(ENTRIES)?.remove(FREE_SPACE_KEY)?;
        txn.commit()?;
        let path = path.to_owned();
        Ok(Disk { db, path, id })
    }

    /// The file's id, random for each new file. A relay that lost its file has to join its groups as a new member.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// All groups with a record.
    pub fn groups(&self) -> Result<Vec<GroupEntry>, DiskError> {
        let txn = self.db.begin_read()?;
        let (members, previous) = (txn.open_table(MEMBERS)?, txn.open_table(PREVIOUS_MEMBERS)?);
        let mut groups = Vec::new();
        for row in txn.open_table(RECORDS)?.iter()? {
            let (group, record) = row?;
            let group = group.value();
            groups.push(GroupEntry {
                group,
                record: record.value().to_vec(),
                member: members.get(group)?.map(|member| MemberId(member.value())),
                previous: previous.get(group)?.map(|member| MemberId(member.value())),
            });
        }
        Ok(groups)
    }

    /// Stores a newer record of a group.
    pub fn set_record(&self, group: u64, record: &[u8]) -> Result<(), DiskError> {
        let txn = self.db.begin_write()?;
        txn.open_table(RECORDS)?.insert(group, record)?;
        txn.commit()?;
        Ok(())
    }

    /// The groups that this relay belongs to, and its member ids.
    pub fn members(&self) -> Result<Vec<(u64, MemberId)>, DiskError> {
        let table = self.db.begin_read()?.open_table(MEMBERS)?;
        let mut members = Vec::new();
        for row in table.iter()? {
            let (group, member) = row?;
            members.push((group.value(), MemberId(member.value())));
        }
        Ok(members)
    }

    /// Joins a group with a new member id and the member's first log. Deletes the log of an earlier member.
    pub fn join(
        &self,
        group: u64,
        record: &[u8],
        member: MemberId,
        stored: &StoredLog,
    ) -> Result<(), DiskError> {
        let txn = self.db.begin_write()?;
        {
            txn.open_table(RECORDS)?.insert(group, record)?;
            let mut members = txn.open_table(MEMBERS)?;
            let before = members
                .insert(group, member.0)?
                .map(|before| before.value());
            if let Some(before) = before.filter(|before| *before != member.0) {
                txn.open_table(PREVIOUS_MEMBERS)?.insert(group, before)?;
            }
            txn.open_table(HARD)?
                .insert(group, &stored.hard_state[..])?;
            let mut snapshots = txn.open_table(SNAPSHOTS)?;
            match &stored.snapshot {
                Some(snapshot) => snapshots.insert(group, &snapshot[..])?,
                None => snapshots.remove(group)?,
            };
            let mut entries = txn.open_table(ENTRIES)?;
            entries.retain_in((group, 0)..=(group, u64::MAX), |_, _| false)?;
            for (index, entry) in &stored.entries {
                entries.insert((group, *index), &entry[..])?;
            }
        }
        txn.commit()?;
        Ok(())
    }

    /// Leaves a group, and deletes the log.
    pub fn leave(&self, group: u64) -> Result<(), DiskError> {
        let txn = self.db.begin_write()?;
        {
            let member = txn
                .open_table(MEMBERS)?
                .remove(group)?
                .map(|was| was.value());
            if let Some(member) = member {
                txn.open_table(PREVIOUS_MEMBERS)?.insert(group, member)?;
            }
            txn.open_table(HARD)?.remove(group)?;
            txn.open_table(SNAPSHOTS)?.remove(group)?;
            let mut entries = txn.open_table(ENTRIES)?;
            entries.retain_in((group, 0)..=(group, u64::MAX), |_, _| false)?;
        }
        txn.commit()?;
        Ok(())
    }

    /// The log of a group.
    pub fn load(&self, group: u64) -> Result<StoredLog, DiskError> {
        let txn = self.db.begin_read()?;
        let mut stored = StoredLog::default();
        if let Some(hard) = txn.open_table(HARD)?.get(group)? {
            stored.hard_state = hard.value().to_vec().into();
        }
        let snapshots = txn.open_table(SNAPSHOTS)?;
        let snapshot = snapshots.get(group)?;
        stored.snapshot = snapshot.map(|snapshot| snapshot.value().to_vec().into());
        let entries = txn.open_table(ENTRIES)?;
        for row in entries.range((group, 0)..=(group, u64::MAX))? {
            let (at, entry) = row?;
            let (_, index) = at.value();
            stored.entries.insert(index, entry.value().to_vec().into());
        }
        Ok(stored)
    }

    /// Applies all writes in this order and syncs once.
    pub fn write<'a>(
        &self,
        batch: impl IntoIterator<Item = (u64, &'a DiskWrite)>,
    ) -> Result<(), DiskError> {
        let txn = self.db.begin_write()?;
        {
            let mut hard = txn.open_table(HARD)?;
            let mut snapshots = txn.open_table(SNAPSHOTS)?;
            let mut entries = txn.open_table(ENTRIES)?;
            for (group, write) in batch {
                hard.insert(group, &write.hard_state[..])?;
                if let Some(snapshot) = &write.snapshot {
                    snapshots.insert(group, &snapshot[..])?;
                }
                let (first, end) = (write.keep.start, write.keep.end);
                if first > 0 {
                    entries.retain_in((group, 0)..(group, first), |_, _| false)?;
                }
                entries.retain_in((group, end)..=(group, u64::MAX), |_, _| false)?;
                for (index, entry) in &write.entries {
                    entries.insert((group, *index), &entry[..])?;
                }
            }
        }
        txn.commit()?;
        Ok(())
    }
}

/// After a failed sync the page cache may hold data that never reached the disk (fsync(2), "Errors"). Removes it, so that
/// the next read comes from the disk.
fn drop_page_cache(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    file.sync_all()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

/// The id of the file, if it has all tables.
fn read_id(db: &Database) -> Result<Option<u64>, DiskError> {
    let txn = db.begin_read()?;
    if txn.list_tables()?.count() < TABLES {
        return Ok(None);
    }
    Ok(txn.open_table(FILE)?.get(())?.map(|id| id.value()))
}

/// Creates the missing tables, and sets the id if there is none.
fn create_tables(db: &Database, new_id: u64) -> Result<u64, DiskError> {
    let txn = db.begin_write()?;
    txn.open_table(MEMBERS)?;
    txn.open_table(HARD)?;
    txn.open_table(SNAPSHOTS)?;
    txn.open_table(ENTRIES)?;
    txn.open_table(RECORDS)?;
    txn.open_table(PREVIOUS_MEMBERS)?;
    let id = {
        let mut file = txn.open_table(FILE)?;
        let held = file.get(())?.map(|id| id.value());
        match held {
            Some(id) => id,
            None => {
                file.insert((), new_id)?;
                new_id
            }
        }
    };
    txn.commit()?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    fn file() -> tempfile::TempDir {
        tempfile::tempdir().expect("a folder")
    }

    #[test]
    fn only_the_same_file_is_reopened() {
        let folder = file();
        let path = folder.path().join("logs");
        assert!(Disk::reopen(&path, 7).is_err(), "no file is created");
        assert!(!path.exists());
        let disk = Disk::open(&path, 7).unwrap();
        let stored = StoredLog {
            hard_state: Bytes::from_static(b"h"),
            ..StoredLog::default()
        };
        disk.join(1, b"r", MemberId(11), &stored).unwrap();
        drop(disk);
        let disk = Disk::reopen(&path, 7).unwrap();
        assert_eq!((disk.id(), disk.path()), (7, path.as_path()));
        assert_eq!(disk.load(1).unwrap(), stored);
        assert_eq!(disk.load(FREE_SPACE_KEY.0).unwrap(), StoredLog::default());
        drop(disk);
        let error = Disk::reopen(&path, 8).map(drop).unwrap_err();
        assert!(error.to_string().contains("was replaced"), "{error}");
    }

    #[test]
    fn one_process_at_a_time() {
        let folder = file();
        let path = folder.path().join("logs");
        let held = Disk::open(&path, 7).unwrap();
        assert!(Disk::open(&path, 8).is_err());
        assert_eq!(held.id(), 7);
        drop(held);
        assert_eq!(Disk::open(&path, 8).unwrap().id(), 7);
    }

    #[test]
    fn groups_are_independent() {
        let folder = file();
        let disk = Disk::open(&folder.path().join("logs"), 1).unwrap();
        let stored = StoredLog {
            hard_state: Bytes::from_static(b"h"),
            snapshot: Some(Bytes::from_static(b"s")),
            entries: BTreeMap::from([(4, Bytes::from_static(b"e"))]),
        };
        disk.join(1, b"r", MemberId(11), &stored).unwrap();
        disk.join(2, b"r", MemberId(22), &stored).unwrap();
        assert_eq!(
            disk.members().unwrap(),
            [(1, MemberId(11)), (2, MemberId(22))]
        );
        disk.join(1, b"s", MemberId(13), &StoredLog::default())
            .unwrap();
        assert_eq!(disk.load(1).unwrap(), StoredLog::default());
        assert_eq!(disk.load(2).unwrap(), stored);
        disk.leave(2).unwrap();
        assert_eq!(disk.members().unwrap(), [(1, MemberId(13))]);
        assert_eq!(disk.load(2).unwrap(), StoredLog::default());
        disk.set_record(2, b"t").unwrap();
        let entry = |group, record: &[u8], member, previous| GroupEntry {
            group,
            record: record.to_vec(),
            member,
            previous,
        };
        assert_eq!(
            disk.groups().unwrap(),
            [
                entry(1, b"s", Some(MemberId(13)), Some(MemberId(11))),
                entry(2, b"t", None, Some(MemberId(22))),
            ]
        );
    }

    fn write() -> impl Strategy<Value = DiskWrite> {
        let bytes = || vec(any::<u8>(), 0..9).prop_map(Bytes::from);
        let keep = (0u64..20, 0u64..20, any::<bool>());
        (
            bytes(),
            option::of(bytes()),
            keep,
            0u64..20,
            vec(bytes(), 0..5),
        )
            .prop_map(
                |(hard_state, snapshot, (start, end, open), first, entries)| DiskWrite {
                    number: 0,
                    hard_state,
                    snapshot,
                    keep: start..if open { u64::MAX } else { end },
                    entries: (first..).zip(entries).collect(),
                },
            )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]
        /// The file changes as [`StoredLog::apply`] does, also across restarts.
        #[test]
        fn the_file_has_what_was_written(batches in vec(vec((1u64..3, write()), 0..4), 1..8)) {
            let folder = file();
            let path = folder.path().join("logs");
            let mut expected: BTreeMap<u64, StoredLog> = BTreeMap::new();
            for batch in &batches {
                let disk = Disk::open(&path, 1).unwrap();
                disk.write(batch.iter().map(|(group, write)| (*group, write))).unwrap();
                for (group, write) in batch {
                    expected.entry(*group).or_default().apply(write);
                }
                for (group, stored) in &expected {
                    prop_assert_eq!(&disk.load(*group).unwrap(), stored);
                }
            }
        }
    }
}
