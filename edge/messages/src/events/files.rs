//! The unreported events on an edge's disk. Each file has those of one room: a version, then `StoredEvents` of `journal.proto`.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use longspan_files::{Readers, replace};
use longspan_proto::control::StoredEvents;
use prost::Message;

/// The first byte.
const VERSION: u8 = 1;
// limit: bytes of unreported events on an edge's disk | node: none | Further ones are kept only in memory
const MAX_BYTES: usize = 256 << 20;
/// A file takes a multiple of this.
const BLOCK: usize = 4 << 10;

pub(super) struct Files {
    dir: PathBuf,
    /// By the number that is the file's name.
    sizes: BTreeMap<u64, usize>,
    bytes: usize,
}

impl Files {
    /// Also returns what an earlier process has left. What cannot be read is removed, because no erasure would reach it.
    pub fn open(dir: PathBuf) -> (Files, Vec<(u64, StoredEvents)>) {
        let (mut sizes, mut found) = (BTreeMap::new(), Vec::new());
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            let id = entry
                .file_name()
                .to_str()
                .and_then(|name| name.parse().ok());
            let content = fs::read(entry.path()).unwrap_or_default();
            let stored = content
                .strip_prefix(&[VERSION])
                .and_then(|rest| StoredEvents::decode(rest).ok());
            if let Some((id, stored)) = id.zip(stored) {
                sizes.insert(id, content.len().next_multiple_of(BLOCK));
                found.push((id, stored));
            } else {
                tracing::warn!(path = %entry.path().display(), "removing an unreadable file of events");
                let _ = fs::remove_file(entry.path());
            }
        }
        let bytes = sizes.values().sum();
        (Files { dir, sizes, bytes }, found)
    }

    pub fn ids(&self) -> Vec<u64> {
        self.sizes.keys().copied().collect()
    }

    pub fn has(&self, id: u64) -> bool {
        self.sizes.contains_key(&id)
    }

    pub fn write(&mut self, id: u64, stored: &StoredEvents) -> io::Result<()> {
        let content = [vec![VERSION], stored.encode_to_vec()].concat();
        let size = content.len().next_multiple_of(BLOCK);
        let bytes = self.bytes - self.sizes.get(&id).unwrap_or(&0) + size;
        if bytes > MAX_BYTES {
            return Err(io::Error::other(format!(
                "the limit of {} MB is reached",
                MAX_BYTES >> 20
            )));
        }
        fs::create_dir_all(&self.dir)?;
        replace(&self.dir.join(id.to_string()), &content, Readers::Owner)?;
        self.sizes.insert(id, size);
        self.bytes = bytes;
        Ok(())
    }

    pub fn remove(&mut self, id: u64) -> io::Result<()> {
        match fs::remove_file(self.dir.join(id.to_string())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.bytes -= self.sizes.remove(&id).unwrap_or(0),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The room `t/r`, which `m` joined at 2 ms.
    const VERSION_1: &[u8] =
        b"\x01\x0a\x01t\x12\x01r\x1a\x09\x18\x01\x22\x05\x18\x02\x22\x01m\x28\x07";

    #[test]
    fn version_1_opens_and_damaged_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in [
            ("1", VERSION_1),
            ("1.new", VERSION_1),
            ("2", &VERSION_1[..12]),
        ] {
            fs::write(dir.path().join(name), content).unwrap();
        }
        let (mut files, found) = Files::open(dir.path().into());
        let [(id, stored)] = found.try_into().unwrap();
        assert_eq!(stored.report.as_ref().unwrap().events[0].identity, "m");
        files.write(3, &stored).unwrap();
        files.remove(id).unwrap();
        assert_eq!(fs::read(dir.path().join("3")).unwrap(), VERSION_1);
        assert_eq!(
            (fs::read_dir(dir.path()).unwrap().count(), files.bytes),
            (1, BLOCK)
        );

        files.bytes = MAX_BYTES;
        assert!(files.write(3, &stored).is_ok() && files.write(4, &stored).is_err());
    }
}
