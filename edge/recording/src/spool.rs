//! Data on the edge's disk that waits for upload: a folder for each recording, and in it a numbered file for each index
//! entry, which has that entry as its first line. Beside them is the recorder's report.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use longspan_clock::unix_micros;
use longspan_files::Readers;
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};

use crate::index::Entry;

/// What is left to the disk's other users, in bytes.
const RESERVE: u64 = 64 << 20;
/// A spool that no job has used for this long is deleted. The controller waits a day less for a lost recorder.
pub const ABANDONED: Duration = Duration::from_secs(8 * 24 * 3_600);
const REPORT: &str = "report.json";

/// The spools of all recordings. Its methods block.
pub struct Spools {
    root: PathBuf,
    limit: u64,
    used: AtomicU64,
    /// The last result of [`Spools::free`].
    free: AtomicU64,
}

/// The spool of one recording.
pub struct Spool {
    all: Arc<Spools>,
    folder: PathBuf,
    /// By number.
    files: Mutex<BTreeMap<u64, File>>,
    /// How often files have been removed.
    uploads: AtomicU64,
    /// Numbers begin at the time in µs, so they rise across restarts.
    next: AtomicU64,
}

struct File {
    size: u64,
    /// None if it is damaged.
    entry: Option<Entry>,
    written: Instant,
}

/// Runs file operations where they delay no user.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

fn files(folder: &Path) -> BTreeMap<u64, u64> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let file = |it: fs::DirEntry| {
        Some((
            it.file_name().to_str()?.parse().ok()?,
            it.metadata().ok()?.len(),
        ))
    };
    entries.filter_map(file).collect()
}

impl Spools {
    /// `limit` is in bytes.
    pub fn open(root: PathBuf, limit: u64) -> io::Result<Arc<Spools>> {
        fs::create_dir_all(&root)?;
        let folders = fs::read_dir(&root)?.flatten();
        let used = folders.flat_map(|it| files(&it.path()).into_values());
        let used = AtomicU64::new(used.sum());
        let free = AtomicU64::new(limit);
        Ok(Arc::new(Spools {
            root,
            limit,
            used,
            free,
        }))
    }

    pub fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// What fits within the limit and on the disk.
    pub fn free(&self) -> u64 {
        let disk =
            rustix::fs::statvfs(&self.root).map(|it| it.f_bavail.saturating_mul(it.f_frsize));
        let disk = disk.unwrap_or(u64::MAX).saturating_sub(RESERVE);
        let free = disk.min(self.limit.saturating_sub(self.used()));
        self.free.store(free, Relaxed);
        free
    }

    pub fn spool(self: &Arc<Self>, id: &str) -> Arc<Spool> {
        let folder = self.root.join(id);
        let files = files(&folder);
        let last = files.keys().next_back().copied().unwrap_or(0);
        let file = |(number, size): (u64, u64)| {
            let opened = fs::File::open(folder.join(number.to_string())).ok();
            let line = opened.and_then(|file| BufReader::new(file).lines().next()?.ok());
            let entry = line.and_then(|line| serde_json::from_str(&line).ok());
            let written = Instant::now();
            (
                number,
                File {
                    size,
                    entry,
                    written,
                },
            )
        };
        Arc::new(Spool {
            all: self.clone(),
            next: AtomicU64::new(unix_micros().max(last + 1)),
            files: Mutex::new(files.into_iter().map(file).collect()),
            uploads: AtomicU64::new(0),
            folder,
        })
    }

    /// The recordings' IDs, and when each spool was last written, Unix ms.
    pub fn list(&self) -> Vec<(String, u64)> {
        let describe = |folder: fs::DirEntry| {
            let written = folder
                .metadata()
                .ok()?
                .modified()
                .ok()?
                .duration_since(UNIX_EPOCH)
                .ok()?;
            Some((
                folder.file_name().into_string().ok()?,
                written.as_millis() as u64,
            ))
        };
        let folders = fs::read_dir(&self.root).into_iter().flatten().flatten();
        folders.filter_map(describe).collect()
    }

    pub fn report(&self, id: &str) -> Option<Vec<u8>> {
        fs::read(self.root.join(id).join(REPORT)).ok()
    }

    pub fn write_report(&self, id: &str, report: &[u8]) -> io::Result<()> {
        let folder = self.root.join(id);
        fs::create_dir_all(&folder)?;
        longspan_files::replace(&folder.join(REPORT), report, Readers::Usual)
    }

    pub fn delete(&self, id: &str) -> io::Result<()> {
        let folder = self.root.join(id);
        let bytes = files(&folder).into_values().sum();
        match fs::remove_dir_all(folder) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(why),
            _ => self.release(bytes),
        }
        Ok(())
    }

    /// Deletes old spools for which `is_wanted` is false.
    pub fn delete_abandoned(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<()> {
        for folder in fs::read_dir(&self.root)?.flatten() {
            let id = folder.file_name().to_string_lossy().into_owned();
            let age = folder.metadata()?.modified()?.elapsed().unwrap_or_default();
            if age >= ABANDONED && !is_wanted(&id) {
                tracing::warn!(recording = id, "deleting an abandoned spool");
                self.delete(&id)?;
            }
        }
        Ok(())
    }

    fn release(&self, bytes: u64) {
        let less = |used: u64| Some(used.saturating_sub(bytes));
        let _ = self.used.try_update(Relaxed, Relaxed, less);
    }
}

impl Spool {
    pub fn bytes(&self) -> u64 {
        self.files.lock().values().map(|file| file.size).sum()
    }

    /// Whether the spools would be full if it waited to grow.
    pub fn is_tight(&self) -> bool {
        self.all.free.load(Relaxed) < 2 * self.all.used()
    }

    /// Since when it has had its oldest frame or message.
    pub fn age(&self) -> Duration {
        let age = |file: &File| match &file.entry {
            Some(Entry::Segment(it)) => file.written.elapsed() + Duration::from_micros(it.duration),
            _ => file.written.elapsed(),
        };
        self.files
            .lock()
            .values()
            .map(age)
            .max()
            .unwrap_or_default()
    }

    /// The numbers of the oldest files, in at most `limit` batches. Each has at most `count` files, and about `bytes`.
    pub fn batches(&self, limit: usize, count: usize, bytes: u64) -> Vec<Vec<u64>> {
        let (mut batches, mut sum) = (Vec::<Vec<u64>>::new(), 0);
        for (number, file) in self.files.lock().iter() {
            if batches
                .last()
                .is_none_or(|last| last.len() >= count || sum >= bytes)
            {
                if batches.len() == limit {
                    break;
                }
                batches.push(Vec::new());
                sum = 0;
            }
            batches
                .last_mut()
                .into_iter()
                .for_each(|last| last.push(*number));
            sum += file.size;
        }
        batches
    }

    /// Its entries, and a number that changes when any have been uploaded.
    pub fn entries(&self) -> (Vec<Entry>, u64) {
        let files = self.files.lock();
        let entries = files.values().filter_map(|file| file.entry.clone());
        (entries.collect(), self.uploads.load(Relaxed))
    }

    /// The data of the entry with this path.
    pub async fn find(&self, path: &str) -> Option<Bytes> {
        let number = {
            let files = self.files.lock();
            let is_wanted = |file: &File| file.entry.as_ref().is_some_and(|it| it.path() == path);
            *files.iter().find(|(_, file)| is_wanted(file))?.0
        };
        Some(self.read(number).await.ok()??.1)
    }

    pub async fn push(self: &Arc<Self>, entry: Entry, object: Bytes) -> io::Result<()> {
        let spool = self.clone();
        blocking(move || {
            let line = entry.line();
            let size = (line.len() + object.len()) as u64;
            if spool.all.free() < size {
                let why = "its disk is full, or it has reached recording.spool_mb";
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            let number = spool.next.fetch_add(1, Relaxed);
            let path = spool.folder.join(number.to_string());
            fs::create_dir_all(&spool.folder)?;
            let mut file = fs::File::create(&path)?;
            let written = file.write_all(&line).and_then(|()| file.write_all(&object));
            written.inspect_err(|_| drop(fs::remove_file(&path)))?;
            spool.all.used.fetch_add(size, Relaxed);
            let (entry, written) = (Some(entry), Instant::now());
            spool.files.lock().insert(
                number,
                File {
                    size,
                    entry,
                    written,
                },
            );
            Ok(())
        })
        .await
    }

    /// None if the file is gone or truncated, as after a crash.
    pub async fn read(&self, number: u64) -> io::Result<Option<(Entry, Bytes)>> {
        let path = self.folder.join(number.to_string());
        let mut bytes = match blocking(move || fs::read(path)).await {
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => Bytes::from(bytes?),
        };
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let line = bytes.split_to(end.map_or(0, |it| it + 1));
        let entry = serde_json::from_slice::<Entry>(&line).ok();
        Ok(entry
            .filter(|it| it.size() == bytes.len() as u64)
            .map(|it| (it, bytes)))
    }

    pub async fn remove(self: &Arc<Self>, numbers: Vec<u64>) -> io::Result<()> {
        let spool = self.clone();
        self.uploads.fetch_add(1, Relaxed);
        blocking(move || {
            for number in numbers {
                match fs::remove_file(spool.folder.join(number.to_string())) {
                    Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(why),
                    _ => spool.all.release(
                        spool
                            .files
                            .lock()
                            .remove(&number)
                            .map_or(0, |file| file.size),
                    ),
                }
            }
            Ok(())
        })
        .await
    }
}
