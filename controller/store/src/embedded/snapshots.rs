//! Daily copies of the embedded store. Each is a store file, so restoring one is copying it.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use longspan_proto::time::Utc;
use tokio::task::spawn_blocking;

use super::{
    disk::Disk,
    file::{self, Backend},
};
use crate::{Error, ROOT, Snapshot, Store};

const PREFIX: &str = "store-";
const SUFFIX: &str = ".redb";
/// `2026-12-29`
const DATE_LEN: usize = 10;
/// A snapshot has this name until it is complete.
const PARTIAL: &str = "partial";

/// Where snapshots are kept, and how many.
#[derive(Debug, Clone)]
pub struct Snapshots {
    /// It is created if it does not exist.
    pub directory: PathBuf,
    /// Older ones are deleted; 0: all are, and none is taken.
    pub count: usize,
}

impl Snapshots {
    /// Takes the snapshot of this day (UTC) unless it exists, and then deletes the oldest.
    pub fn take_due<'a>(
        &'a self,
        store: &'a dyn Store,
        unix_ms: u64,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let date = Utc(unix_ms).to_string();
            let today = (self.directory).join(format!("{PREFIX}{}{SUFFIX}", &date[..DATE_LEN]));
            let contents = match self.count == 0 || today.exists() {
                true => None,
                false => Some(store.read(ROOT, None).await?),
            };
            let own = self.clone();
            let taken = spawn_blocking(move || {
                if let Some(contents) = contents {
                    own.write(&today, &contents)?;
                }
                own.delete_oldest(&today)
            });
            let taken = taken.await.unwrap_or_else(|broke| Err(broke.into()));
            taken.map_err(|why| Error::Unavailable(format!("{}: {why}", self.directory.display())))
        })
    }

    fn write(&self, path: &Path, contents: &Snapshot) -> io::Result<()> {
        let mut builder = DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let partial = self.directory.join(PARTIAL);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&partial)?;
        let backend: Backend = Arc::new(file::on_disk);
        let filled = Disk::open(&partial, &backend).and_then(|disk| disk.fill(contents));
        if let Err(why) = filled {
            // It may use space that the store needs.
            fs::remove_file(&partial)?;
            return Err(io::Error::other(why.to_string()));
        }
        fs::rename(&partial, path)?;
        File::open(&self.directory)?.sync_all()
    }

    /// One from the future, after a wrong clock, counts as the oldest: it would otherwise never be deleted.
    fn delete_oldest(&self, today: &Path) -> io::Result<()> {
        let mut paths = Vec::new();
        if self.directory.exists() {
            for entry in fs::read_dir(&self.directory)? {
                paths.push(entry?.path());
            }
        }
        paths.retain(|path| is_snapshot(path));
        paths.sort_by_cached_key(|path| (**path <= *today, path.clone()));
        paths
            .iter()
            .rev()
            .skip(self.count)
            .try_for_each(fs::remove_file)
    }
}

fn is_snapshot(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let date = name.and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
    date.is_some_and(|date| {
        date.len() == DATE_LEN
            && date
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'-')
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Txn, Write, embedded::Embedded};

    const DAY_MS: u64 = 24 * 3_600_000;

    #[tokio::test]
    async fn the_last_days_are_kept_and_each_opens_as_a_store() {
        let dir = tempfile::tempdir().unwrap();
        let store = Embedded::open(&dir.path().join("store")).await.unwrap();
        store.grant(1, Duration::from_secs(600)).await.unwrap();
        let mut snapshots = Snapshots {
            directory: dir.path().join("snapshots"),
            count: 2,
        };
        let mut revisions = Vec::new();
        for (value, day) in [("future", 999), ("a", 0), ("b", 1), ("c", 2), ("late", 2)] {
            let leased = Write::Put {
                key: format!("{ROOT}leased"),
                value: value.into(),
                lease: Some(1),
            };
            let writes = vec![Write::put(format!("{ROOT}key"), value.to_owned()), leased];
            let compares = Vec::new();
            revisions.push(store.commit(Txn { compares, writes }).await.unwrap());
            snapshots.take_due(&store, day * DAY_MS).await.unwrap();
        }
        let directory = snapshots.directory.clone();
        let names = || {
            let entries = fs::read_dir(&directory).unwrap();
            let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
            names.sort();
            names
        };
        assert_eq!(names(), ["store-1970-01-02.redb", "store-1970-01-03.redb"]);

        let restored = Embedded::open(&directory.join(&names()[1])).await.unwrap();
        let contents = restored.read(ROOT, None).await.unwrap();
        let values = Vec::from_iter(contents.entries.iter().map(|entry| &*entry.value));
        assert_eq!((contents.revision, values), (revisions[3], vec!["c"]));

        fs::write(directory.join("store-own.redb"), "").unwrap();
        snapshots.count = 0;
        snapshots.take_due(&store, 3 * DAY_MS).await.unwrap();
        assert_eq!(names(), ["store-own.redb"]);
    }
}
