//! Atomic replacement of files: after a crash or a power cut a file has its old content or the new
//! one.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::Path,
};

/// Who may read a new file. A file that is replaced keeps its mode and its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    /// By the process's umask.
    Usual,
    /// Only its owner. When a file is replaced, a mode that gives access to all users is not kept.
    Owner,
}

/// The user id of root.
const ROOT: u32 = 0;

/// Replaces a file's content: writes `NAME.new` next to it, syncs and renames it, and syncs the
/// directory. If this fails before the rename, the old content stays.
///
/// What root writes for the first time belongs to the owner of the directory: a service that runs as another user has to
/// read what operators write into its directory.
pub fn replace(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let old = match fs::metadata(path) {
        Ok(old) => Some(old),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let kept = old.as_ref().map(|old| old.permissions().mode() & 0o777);
    let (first, kept) = match readers {
        Readers::Usual => (0o666, kept),
        Readers::Owner => (0o600, kept.filter(|mode| mode & 0o007 == 0)),
    };
    let mut name = path
        .file_name()
        .ok_or(io::ErrorKind::InvalidInput)?
        .to_owned();
    name.push(".new");
    let beside = path.with_file_name(name);

    let folder = path.parent().filter(|it| !it.as_os_str().is_empty());
    let folder = File::open(folder.unwrap_or(Path::new(".")))?;
    let owner = match old {
        Some(old) => (old.uid(), old.gid()),
        None => folder.metadata().map(|it| (it.uid(), it.gid()))?,
    };
    // One writer at a time, so that none renames another's incomplete file. Some file systems do
    // not support this lock.
    let _ = folder.lock();
    let write = || {
        // A leftover of a crash, or a file that somebody else created to read the new content.
        match fs::remove_file(&beside) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(first)
            .open(&beside)?;
        if file.metadata()?.uid() == ROOT && owner.0 != ROOT {
            fchown(&file, Some(owner.0), Some(owner.1))?;
        }
        if let Some(mode) = kept {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&beside, path)
    };
    write().inspect_err(|_| {
        // The disk may be full, so do not leave an incomplete file.
        let _ = fs::remove_file(&beside);
    })?;
    folder.sync_all()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn mode(path: &Path) -> u32 {
        let metadata = fs::metadata(path).expect("a file");
        metadata.permissions().mode() & 0o777
    }

    #[test]
    fn the_old_file_is_never_written_to_and_a_leftover_harms_nobody() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("world.json");
        // Of a crash, longer than what comes, and a link to something else.
        let (leftover, other) = (
            folder.path().join("world.json.new"),
            folder.path().join("other"),
        );
        fs::write(&leftover, "half of something that is longer").expect("written");
        replace(&path, b"old", Readers::Usual).expect("replaced");
        assert_eq!(fs::read(&path).expect("whole"), b"old");
        // Whoever has the old one open reads it to its end.
        let before = folder.path().join("before");
        fs::hard_link(&path, &before).expect("linked");
        fs::write(&other, "untouched").expect("written");
        std::os::unix::fs::symlink(&other, &leftover).expect("linked");
        replace(&path, b"new", Readers::Usual).expect("replaced");
        assert_eq!(fs::read(&path).expect("whole"), b"new");
        assert_eq!(fs::read(&before).expect("whole"), b"old");
        assert_eq!(fs::read(&other).expect("whole"), b"untouched");
        assert!(!leftover.exists());
    }

    #[test]
    fn modes_stay_and_secrets_are_for_their_owner() {
        let folder = tempfile::tempdir().expect("a folder");
        let (key, open) = (folder.path().join("key"), folder.path().join("open"));
        let set = |path: &Path, mode| {
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
        };
        replace(&key, b"1", Readers::Owner).expect("replaced");
        assert_eq!(mode(&key), 0o600);
        // An operator lets the service's group read it.
        set(&key, 0o640);
        replace(&key, b"2", Readers::Owner).expect("replaced");
        assert_eq!(mode(&key), 0o640);
        set(&key, 0o644);
        replace(&key, b"3", Readers::Owner).expect("replaced");
        assert_eq!(mode(&key), 0o600);
        replace(&open, b"1", Readers::Usual).expect("replaced");
        set(&open, 0o444);
        replace(&open, b"2", Readers::Usual).expect("replaced");
        assert_eq!(mode(&open), 0o444);
    }

    #[test]
    fn a_service_owns_what_root_writes_into_its_folder() {
        let folder = tempfile::tempdir().expect("a folder");
        let owner = |path: &Path| {
            let metadata = fs::metadata(path).expect("it exists");
            (metadata.uid(), metadata.gid())
        };
        let me = owner(folder.path());
        let (service, other) = ((4_711, 4_712), (4_713, 4_714));
        // Others than root write as themselves.
        let expected = |wanted| if me.0 == ROOT { wanted } else { me };
        let give = |path: &Path, to: (u32, u32)| {
            if me.0 == ROOT {
                std::os::unix::fs::chown(path, Some(to.0), Some(to.1)).expect("given");
            }
        };
        give(folder.path(), service);
        let path = folder.path().join("keys");
        replace(&path, b"1", Readers::Owner).expect("written");
        assert_eq!(owner(&path), expected(service));
        give(&path, other);
        replace(&path, b"2", Readers::Owner).expect("replaced");
        assert_eq!(owner(&path), expected(other));
    }

    #[test]
    fn what_cannot_be_replaced_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("table");
        replace(&path, b"old", Readers::Usual).expect("replaced");
        // A folder is not removed as a file.
        fs::create_dir(folder.path().join("table.new")).expect("made");
        replace(&path, b"new", Readers::Usual).expect_err("no place for the new one");
        assert_eq!(fs::read(&path).expect("whole"), b"old");
        let gone = folder.path().join("gone").join("table");
        assert_eq!(
            replace(&gone, b"new", Readers::Usual)
                .expect_err("no folder")
                .kind(),
            io::ErrorKind::NotFound
        );
    }

    #[test]
    fn whoever_reads_while_many_write_sees_one_of_them_whole() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("table");
        let whole = |content: &[u8]| {
            content.len() == 50_000 && content.iter().all(|byte| *byte == content[0])
        };
        let write = |byte: u8| replace(&path, &[byte; 50_000], Readers::Usual).expect("replaced");
        write(0);
        thread::scope(|scope| {
            let writers: Vec<_> = (1..4)
                .map(|byte| scope.spawn(move || (0..20).for_each(|_| write(byte))))
                .collect();
            while !writers.iter().all(|writer| writer.is_finished()) {
                assert!(whole(&fs::read(&path).expect("there")));
            }
        });
        assert!(whole(&fs::read(&path).expect("there")));
    }
}
