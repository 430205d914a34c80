//! The directory of row files. Each is named for the Unix ms at which it began. Only the newest is written, and never
//! again after a failure or a restart, so only a file's last block can be incomplete.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::block::MAGIC;

/// A file is written for this long, in ms. Rows outlive their retention by at most as much.
const FILE_MS: u64 = 3_600_000;
/// A file has at most this share of the size limit, so that little is deleted at once.
const MIN_FILES: u64 = 16;
/// Rows leave this share of the disk to room logs and recordings, but no more than [`MAX_RESERVE`].
const RESERVE_SHARE: u64 = 20;
const MAX_RESERVE: u64 = 256 << 20;

/// Where rows are kept, and how many.
#[derive(Debug, Clone)]
pub struct Config {
    /// Created when it is needed.
    pub dir: PathBuf,
    /// Older rows are deleted.
    pub retention: Duration,
    /// The oldest files are deleted to keep all below this size.
    pub max_bytes: u64,
}

/// A file in the directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub began_ms: u64,
    pub len: u64,
}

pub(crate) fn path(dir: &Path, began_ms: u64) -> PathBuf {
    dir.join(format!("{began_ms:013}.records"))
}

/// The files, oldest first.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<Entry>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let files = entries.flatten().filter_map(|entry| {
        let name = entry.file_name();
        Some(Entry {
            began_ms: name.to_str()?.strip_suffix(".records")?.parse().ok()?,
            len: entry.metadata().ok()?.len(),
        })
    });
    let mut files: Vec<_> = files.collect();
    files.sort_by_key(|it| it.began_ms);
    Ok(files)
}

/// Appends blocks, and deletes old files.
pub(crate) struct Writer {
    config: Config,
    current: Option<(File, Entry)>,
}

impl Writer {
    pub fn new(config: Config) -> Writer {
        Writer {
            config,
            current: None,
        }
    }

    /// After an error some or all of the blocks are missing.
    pub fn append(&mut self, now_ms: u64, blocks: &[u8]) -> io::Result<()> {
        let (len, max_len) = (blocks.len() as u64, self.config.max_bytes / MIN_FILES);
        let current = self.current.take().filter(|(_, entry)| {
            let age_ms = now_ms.checked_sub(entry.began_ms);
            age_ms.is_some_and(|it| it < FILE_MS) && entry.len + len <= max_len
        });
        if current.is_none() {
            fs::create_dir_all(&self.config.dir)?;
            self.delete_old(now_ms, max_len.max(len))?;
        }
        self.check_space(len)?;
        let (mut file, mut entry) = current.map_or_else(|| self.create(now_ms), Ok)?;
        file.write_all(blocks)?;
        entry.len += len;
        self.current = Some((file, entry));
        Ok(())
    }

    /// Ends the newest file, and returns all files: none of them is written again.
    pub fn close(&mut self) -> io::Result<Vec<Entry>> {
        self.current = None;
        list(&self.config.dir)
    }

    fn create(&self, now_ms: u64) -> io::Result<(File, Entry)> {
        let (dir, mut began_ms) = (&self.config.dir, now_ms);
        while path(dir, began_ms).exists() {
            began_ms += 1;
        }
        // Rows name people.
        let mut options = File::options();
        options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(path(dir, began_ms))?;
        if let Err(error) = file.write_all(&MAGIC) {
            let _ = fs::remove_file(path(dir, began_ms));
            return Err(error);
        }
        let len = MAGIC.len() as u64;
        Ok((file, Entry { began_ms, len }))
    }

    fn check_space(&self, needed: u64) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.config.dir)?;
        let reserve = (disk.f_blocks * disk.f_frsize / RESERVE_SHARE).min(MAX_RESERVE);
        // Some file systems report no size.
        if disk.f_blocks > 0 && disk.f_bavail * disk.f_frsize < reserve + needed {
            return Err(io::Error::other("the disk is full or nearly full"));
        }
        Ok(())
    }

    /// Deletes expired files, and makes room for a new one of `needed` bytes.
    fn delete_old(&self, now_ms: u64, needed: u64) -> io::Result<()> {
        let files = list(&self.config.dir)?;
        let mut total = needed + files.iter().map(|it| it.len).sum::<u64>();
        let expired_ms = now_ms.saturating_sub(self.config.retention.as_millis() as u64);
        for file in files {
            if total <= self.config.max_bytes && file.began_ms.saturating_add(FILE_MS) > expired_ms
            {
                break;
            }
            fs::remove_file(path(&self.config.dir, file.began_ms))?;
            total -= file.len;
        }
        Ok(())
    }
}

/// Whether a file can have rows that end within these times.
pub(crate) fn may_have(file: Entry, from_ms: u64, to_ms: u64) -> bool {
    // A row waits for a tick and for the disk before it is written.
    file.began_ms.saturating_add(FILE_MS) >= from_ms
        && file.began_ms <= to_ms.saturating_add(FILE_MS)
}
