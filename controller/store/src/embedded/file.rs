//! The store's file: opens it, and detects and repairs its removal.

use std::{
    fmt::{self, Display},
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
};

use redb::{Builder, Database, DatabaseError, backends::FileBackend};
use rustix::fs::{Advice, fadvise};

/// Opens a database in a file. Tests use one that fails.
pub type Backend = Arc<dyn Fn(File) -> Result<Database, DatabaseError> + Send + Sync>;

/// The operating system's files.
pub fn on_disk(file: File) -> Result<Database, DatabaseError> {
    Builder::new().create_with_backend(FileBackend::new(file))
}

/// Why the file cannot be used.
#[derive(Debug, Clone)]
pub struct Failure {
    /// Names the file, and says what to do where that is known.
    pub why: Arc<str>,
    /// The disk is full; nothing else is wrong.
    pub is_full: bool,
}

impl Failure {
    /// `path` is the file.
    pub fn new(path: &Path, why: impl Display) -> Failure {
        Failure {
            why: format!("{}: {why}", path.display()).into(),
            is_full: false,
        }
    }

    /// From an error of the database in the file.
    pub fn of(path: &Path, error: impl Into<redb::Error>) -> Failure {
        use ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        match error.into() {
            redb::Error::DatabaseAlreadyOpen => {
                Failure::new(path, "another process has this store open")
            }
            redb::Error::Io(why)
                if matches!(why.kind(), StorageFull | QuotaExceeded | FileTooLarge) =>
            {
                let advice = "free up disk space; no restart is needed";
                Failure {
                    is_full: true,
                    ..Failure::new(path, format!("{why}: {advice}"))
                }
            }
            redb::Error::Io(why) => Failure::new(path, why),
            why => Failure::new(path, why),
        }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// Opens or creates the file at `path`.
pub fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
}

/// Whether `path` still names this open file. Data written to a file without a name is lost when the process
/// ends.
pub fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let there = match fs::metadata(path) {
        Ok(there) => there,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let ours = file.metadata()?;
    Ok((there.dev(), there.ino()) == (ours.dev(), ours.ino()))
}

/// Drops the file's pages from the kernel's cache, so that it is read from the disk. After a failed sync the cache
/// may hold pages that were never written (fsync(2), "Errors").
pub fn forget_pages(file: &File) -> io::Result<()> {
    file.sync_all()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Copies a removed file that is still open back to its path, atomically. Nothing may write to it meanwhile.
pub fn put_back(file: &File, path: &Path) -> io::Result<()> {
    // If the path is a symbolic link, the link stays.
    let linked = fs::read_link(path).ok();
    let linked = linked.map(|to| path.parent().unwrap_or(path).join(to));
    let path = linked.as_deref().unwrap_or(path);
    let mut name = path.as_os_str().to_owned();
    name.push(".restoring");
    let copy = Path::new(&name);
    let copied = copy_to(file, copy).and_then(|()| fs::rename(copy, path));
    if copied.is_err() {
        // It may use the space that is missing.
        let _ = fs::remove_file(copy);
    }
    copied?;
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => File::open(folder)?.sync_all(),
        _ => File::open(".")?.sync_all(),
    }
}

fn copy_to(file: &File, to: &Path) -> io::Result<()> {
    use std::io::{Seek, SeekFrom};
    let mut from = file;
    from.seek(SeekFrom::Start(0))?;
    let mut copy = File::create(to)?;
    copy.set_permissions(file.metadata()?.permissions())?;
    io::copy(&mut from, &mut copy)?;
    copy.sync_all()
}
