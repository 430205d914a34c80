//! The snapshot, its age and the room actions in the data directory.
//!
//! Each file is a version byte, the SHA-256 of the rest, and a protobuf message.

use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use longspan_autonomy::Saved;
use longspan_files::Readers;
use longspan_proto::{
    control::{RoomAction, RoomActions, Snapshot},
    version::{PREVIOUS, Version},
};
use prost::Message;

const VERSION: u8 = 1;
const SNAPSHOT: &str = "snapshot.bin";
/// The same without entries, so that a confirmation does not write those again.
const CONFIRMATION: &str = "snapshot-age.bin";
const ACTIONS: &str = "actions.bin";
/// Later actions are in files of the same format that are numbered from 1, until one is dropped or there are this many.
const ADDITIONS: usize = 1_024;

fn addition(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("actions-{number}.bin"))
}

#[derive(Clone, PartialEq, Message)]
struct Dated {
    #[prost(message, required, tag = "1")]
    snapshot: Snapshot,
    /// When it was written, and its age then. So a clock that is set back does not make it younger.
    #[prost(uint64, tag = "2")]
    unix_ms: u64,
    #[prost(uint64, tag = "3")]
    age_ms: u64,
}

/// Without a directory nothing is kept.
#[derive(Default)]
pub(super) struct Disk {
    dir: Option<PathBuf>,
    /// What the files have.
    pub digest: Option<u64>,
    actions: HashSet<String>,
    additions: usize,
}

impl Disk {
    /// A file that cannot be read is logged, and counts as missing.
    pub fn open(dir: Option<PathBuf>, unix_ms: u64) -> (Disk, Saved) {
        let Some(dir) = dir else {
            return Default::default();
        };
        let snapshot = read::<Dated>(&dir.join(SNAPSHOT)).and_then(|whole| {
            match read::<Dated>(&dir.join(CONFIRMATION)) {
                Some(mut newer) if newer.snapshot.digest == whole.snapshot.digest => {
                    newer.snapshot.entries = whole.snapshot.entries;
                    Some(newer)
                }
                Some(newer) if newer.snapshot.revision > whole.snapshot.revision => {
                    tracing::warn!(
                        "the saved snapshot is older than one that this node has had; ignoring it"
                    );
                    None
                }
                _ => Some(whole),
            }
        });
        let snapshot = snapshot.map(|it| {
            (
                it.snapshot,
                Duration::from_millis(it.age_ms.saturating_add(unix_ms.saturating_sub(it.unix_ms))),
            )
        });
        let mut actions = read::<RoomActions>(&dir.join(ACTIONS))
            .unwrap_or_default()
            .actions;
        let additions = (1..).take_while(|it| addition(&dir, *it).exists()).count();
        let added = (1..=additions).filter_map(|it| read::<RoomActions>(&addition(&dir, it)));
        actions.extend(added.flat_map(|it| it.actions));
        let digest = snapshot.as_ref().map(|(whole, _)| whole.digest);
        (
            Disk {
                dir: Some(dir),
                digest,
                actions: ids(&actions),
                additions,
            },
            Saved { snapshot, actions },
        )
    }

    /// Writes what has changed. The snapshot comes first, because it has the results of the actions that are gone.
    pub fn save(&mut self, saved: Saved, unix_ms: u64) -> io::Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };
        // The previous release reads only the first file of actions.
        let version = saved
            .snapshot
            .as_ref()
            .map_or(0, |(it, _)| it.backbone_version);
        let may_add = Version::from_wire(version) > PREVIOUS && self.additions < ADDITIONS;
        if let Some((snapshot, age)) = saved.snapshot {
            let mut dated = Dated {
                snapshot,
                unix_ms,
                age_ms: age.as_millis() as u64,
            };
            if self.digest != Some(dated.snapshot.digest) {
                let path = dir.join(SNAPSHOT);
                self.digest = None;
                // The old one may lack a ban that this node knows of.
                write(&path, &dated).inspect_err(|_| drop(fs::remove_file(&path)))?;
                self.digest = Some(dated.snapshot.digest);
            }
            dated.snapshot.entries.clear();
            write(&dir.join(CONFIRMATION), &dated)?;
        }
        let held = ids(&saved.actions);
        let mut file = RoomActions {
            actions: saved.actions,
            ..RoomActions::default()
        };
        if held == self.actions {
            return Ok(());
        } else if may_add && held.is_superset(&self.actions) {
            file.actions.retain(|it| !self.actions.contains(&it.id));
            write(&addition(dir, self.additions + 1), &file)?;
            self.additions += 1;
        } else {
            write(&dir.join(ACTIONS), &file)?;
            // What a crash leaves of them is delivered again, which has no effect.
            while self.additions > 0 {
                fs::remove_file(addition(dir, self.additions))?;
                self.additions -= 1;
            }
        }
        self.actions = held;
        Ok(())
    }
}

fn ids(actions: &[RoomAction]) -> HashSet<String> {
    actions.iter().map(|it| it.id.clone()).collect()
}

fn write(path: &Path, message: &impl Message) -> io::Result<()> {
    longspan_files::replace(path, &encode_file(message), Readers::Owner)
}

pub(crate) fn encode_file(message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [&[VERSION], digest(&SHA256, &body).as_ref(), &body].concat()
}

/// The message in a file of saved state.
pub fn decode_file<M: Message + Default>(file: &[u8]) -> io::Result<M> {
    match file.split_at_checked(1 + SHA256_OUTPUT_LEN) {
        Some(([VERSION, sum @ ..], body)) if digest(&SHA256, body).as_ref() == sum => {
            M::decode(body).map_err(io::Error::other)
        }
        _ => Err(io::Error::other("it is damaged, or of a later release")),
    }
}

pub(crate) fn read<M: Message + Default>(path: &Path) -> Option<M> {
    let read = fs::read(path).and_then(|file| decode_file(&file));
    if let Err(error) = &read
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot read saved state; ignoring it");
    }
    read.ok()
}

#[cfg(test)]
mod tests {
    use longspan_proto::control::SnapshotEntry;

    use super::*;

    fn saved(revision: u64, age_ms: u64) -> Saved {
        let entries = vec![SnapshotEntry {
            key: "k".into(),
            ..Default::default()
        }];
        let snapshot = Snapshot {
            revision,
            digest: revision,
            entries,
            ..Default::default()
        };
        Saved {
            snapshot: Some((snapshot, Duration::from_millis(age_ms))),
            actions: vec![RoomAction {
                id: "a".into(),
                ..Default::default()
            }],
        }
    }

    #[test]
    fn files_of_version_1_open() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/registries/fixture");
        assert_eq!(Disk::open(Some(dir), 120).1, saved(7, 29));
    }

    #[test]
    fn numbered_files_of_actions_open() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/registries/fixture-additions");
        let actions = Disk::open(Some(dir), 0).1.actions;
        assert_eq!(
            Vec::from_iter(actions.iter().map(|it| &it.id)),
            ["a", "b", "c"]
        );
    }

    #[test]
    fn the_age_survives_a_restart_and_a_clock_that_is_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let open = |unix_ms| Disk::open(Some(dir.path().into()), unix_ms);
        open(0).0.save(saved(7, 0), 1_000).unwrap();
        assert_eq!(open(5_000).1, saved(7, 4_000));
        open(0).0.save(saved(7, 8_000), 9_000).unwrap();
        assert_eq!(open(1_000).1, saved(7, 8_000));
    }

    #[test]
    fn a_new_action_is_added_without_writing_the_others_again() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Disk::open(Some(dir.path().into()), 0);
        let holding = |ids: &[&str]| {
            let mut saved = saved(7, 0);
            saved.snapshot.as_mut().unwrap().0.backbone_version =
                longspan_proto::version::CURRENT.to_wire();
            saved.actions = Vec::from_iter(ids.iter().map(|id| RoomAction {
                id: (*id).into(),
                ..Default::default()
            }));
            saved
        };
        for (ids, additions) in [
            (&["a"][..], 1),
            (&["a", "b"], 2),
            (&["b", "c"], 0),
            (&["b", "c", "d"], 1),
        ] {
            open().0.save(holding(ids), 0).unwrap();
            let (disk, found) = open();
            assert_eq!((found, disk.additions), (holding(ids), additions));
        }
        let added = read::<RoomActions>(&addition(dir.path(), 1)).unwrap();
        assert_eq!(added.actions, holding(&["d"]).actions);
    }

    #[test]
    fn an_older_or_truncated_snapshot_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let (path, open) = (dir.path().join(SNAPSHOT), || {
            Disk::open(Some(dir.path().into()), 0)
        });
        open().0.save(saved(7, 0), 0).unwrap();
        let older = fs::read(&path).unwrap();
        open().0.save(saved(8, 0), 0).unwrap();
        let newer = fs::read(&path).unwrap();
        for content in (0..newer.len())
            .map(|len| &newer[..len])
            .chain([&older[..]])
        {
            fs::write(&path, content).unwrap();
            assert_eq!(open().1.snapshot, None);
        }
    }
}
