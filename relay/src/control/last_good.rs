//! The last good table and directory, kept on disk so that a node starts without a controller. Also what it
//! knows of the store, so that a loss relaxes nothing.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use longspan_files::Readers;
use longspan_proto::control;
use longspan_topology::{encoding, routes::Routes};
use parking_lot::Mutex;
use prost::Message;

use crate::registries::disk;

/// Files in the data directory; without one nothing is kept.
pub(crate) struct LastGood {
    dir: Option<PathBuf>,
    pending: Arc<Pending>,
}

/// Contents to be written. A newer one replaces one that still waits, so at most one waits for each file, and the newest
/// is written last.
#[derive(Default)]
struct Pending {
    newest: Mutex<HashMap<&'static str, Vec<u8>>>,
    /// Files whose last write failed. Locked during each write.
    failing: Mutex<HashSet<&'static str>>,
}

/// Not `table.pb`: files of that name have an older format, which would decode as an empty table.
const TABLE: &str = "routes.pb";
const DIRECTORY: &str = "directory.pb";
/// These two have the format of the [snapshot's files](disk).
const STORE: &str = "store-state.bin";
const SEALED: &str = "safeguards.bin";

impl LastGood {
    pub fn new(dir: Option<&Path>) -> LastGood {
        LastGood {
            dir: dir.map(Path::to_owned),
            pending: Arc::default(),
        }
    }

    /// Reads the directory and the table. One that cannot be read is logged and treated as missing.
    pub fn load(&self) -> (Option<control::Directory>, Option<control::Table>) {
        (self.read(DIRECTORY), self.read(TABLE))
    }

    /// Reads the store's state and the sealed parts in the same way.
    pub fn load_safeguards(&self) -> (Option<control::StoreState>, control::SealedParts) {
        let Some(dir) = &self.dir else {
            return Default::default();
        };
        let sealed = disk::read(&dir.join(SEALED));
        (disk::read(&dir.join(STORE)), sealed.unwrap_or_default())
    }

    pub fn keep_store(&self, store: &control::StoreState) {
        self.write(STORE, disk::encode_file(store));
    }

    pub fn keep_sealed(&self, parts: &control::SealedParts) {
        self.write(SEALED, disk::encode_file(parts));
    }

    /// The age of the table's file; zero if there is none.
    pub fn table_age(&self) -> Duration {
        let path = self.dir.as_ref().map(|dir| dir.join(TABLE));
        let kept = path.and_then(|path| fs::metadata(path).ok()?.modified().ok());
        kept.and_then(|kept| kept.elapsed().ok())
            .unwrap_or_default()
    }

    /// Writes the whole table, also if the controller sent only a change.
    pub fn keep_table(&self, routes: &Routes) {
        self.write(TABLE, encoding::encode(routes).encode_to_vec());
    }

    pub fn keep_directory(&self, directory: &control::Directory) {
        self.write(DIRECTORY, directory.encode_to_vec());
    }

    fn read<M: Message + Default>(&self, name: &str) -> Option<M> {
        let path = self.dir.as_ref()?.join(name);
        let read = fs::read(&path).and_then(|bytes| {
            M::decode(bytes.as_slice()).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
        });
        match read {
            Ok(message) => Some(message),
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read saved state; ignoring it");
                None
            }
        }
    }

    fn write(&self, name: &'static str, bytes: Vec<u8>) {
        let Some(dir) = self.dir.clone() else { return };
        let pending = self.pending.clone();
        let newest = |pending: &Pending| pending.newest.lock().remove(name);
        let mut before = pending.newest.lock();
        if before.insert(name, bytes).is_some() {
            return;
        }
        drop(before);
        tokio::task::spawn_blocking(move || {
            // One write at a time.
            let mut failing = pending.failing.lock();
            let Some(bytes) = newest(&pending) else {
                return;
            };
            let path = dir.join(name);
            match longspan_files::replace(&path, &bytes, Readers::Usual) {
                Ok(()) => drop(failing.remove(name)),
                // Logged once: a full disk stays full for long, and tables arrive every few seconds.
                Err(error) if failing.insert(name) => {
                    tracing::warn!(path = %path.display(), %error, "cannot save state");
                }
                Err(_) => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safeguards_of_version_1_open() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/registries/fixture");
        let (store, sealed) = LastGood::new(Some(&dir)).load_safeguards();
        let expected = control::StoreState {
            era: 1,
            election: 2,
            audit: 3,
            is_unaccepted: true,
            is_unavailable: false,
        };
        assert_eq!(store, Some(expected));
        let part = control::SealedPart {
            number: 4,
            revision: 5,
            sealed: "x".into(),
        };
        assert_eq!(sealed.parts, [part]);
    }
}
