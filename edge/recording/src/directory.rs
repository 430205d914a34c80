//! The store of recordings without a bucket: a directory, which edges may share over a network file system.
//!
//! Calls to such a file system can hang for ever. So few threads make them, and nobody waits long for one.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

/// Edges that see the same file share the directory.
const MARKER: &str = "longspan-store-id";
/// The calls that are under way at once.
// limit: calls to the recording directory at once | node: none | Further ones wait, and fail after 30 s
const CALLS: usize = 16;
/// How long a call may take, with its wait for a turn.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The directory counts as hung when its check takes longer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the start of the edge waits for the first check.
const FIRST_CHECK: Duration = Duration::from_secs(2);

/// See the [module](self).
pub struct Directory {
    root: PathBuf,
    /// The file that remembers how it was last seen: its mount point, its path and its ID, a line each.
    mount_file: Option<PathBuf>,
    calls: Arc<Semaphore>,
    checks: Arc<Semaphore>,
    health: Mutex<Health>,
}

/// The result of the last check.
#[derive(Debug, Clone, Default)]
pub struct Health {
    /// What identifies the directory; empty if it has never been usable.
    pub id: String,
    pub has_recordings: bool,
    pub free_bytes: u64,
    /// Why it cannot be used now.
    pub problem: Option<String>,
}

impl Directory {
    /// Creates it if necessary. One that cannot be used now is tried again by [`check`](Directory::check).
    pub fn new(root: PathBuf, mount_file: Option<PathBuf>) -> Directory {
        let root = std::path::absolute(&root).unwrap_or(root);
        // So it takes recordings into its spool while the file system is not mounted.
        let seen = last_seen(&root, mount_file.as_deref());
        let health = Health {
            has_recordings: seen.is_some(),
            id: seen.map(|(_, id)| id).unwrap_or_default(),
            ..Health::default()
        };
        let directory = Directory {
            root,
            mount_file,
            calls: Arc::new(Semaphore::new(CALLS)),
            checks: Arc::new(Semaphore::new(1)),
            health: Mutex::new(health),
        };
        let (sender, opened) = std::sync::mpsc::channel();
        let (root, mount_file) = (directory.root.clone(), directory.mount_file.clone());
        std::thread::spawn(move || sender.send(open(&root, mount_file.as_deref())));
        let opened = opened.recv_timeout(FIRST_CHECK);
        directory.set_health(opened.unwrap_or_else(|_| Err(hung(FIRST_CHECK))));
        directory
    }

    pub fn health(&self) -> Health {
        self.health.lock().clone()
    }

    /// Notices a file system that hangs, and one that has been mounted or unmounted.
    pub async fn check(&self) {
        let (root, mount_file) = (self.root.clone(), self.mount_file.clone());
        let open = move || open(&root, mount_file.as_deref());
        self.set_health(bounded(&self.checks, CHECK_TIMEOUT, open).await);
    }

    fn set_health(&self, opened: io::Result<Health>) {
        let mut health = self.health.lock();
        match opened {
            Ok(opened) => *health = opened,
            Err(why) => {
                let root = self.root.display();
                health.problem = Some(format!("cannot use recording.directory {root}: {why}"));
            }
        }
    }

    /// Makes a call with the root and a path below it.
    async fn call<T: Send + 'static>(
        &self,
        path: &str,
        call: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if let Some(problem) = self.health().problem {
            return Err(io::Error::other(problem));
        }
        let (root, path) = (self.root.clone(), self.root.join(path));
        let checked = move || match root.join(MARKER).try_exists()? {
            true => call(&root, &path),
            // Files must neither go to a bare mount point, nor count as missing there.
            false => Err(io::Error::other(format!("{} is gone", root.display()))),
        };
        bounded(&self.calls, CALL_TIMEOUT, checked).await
    }

    /// Creates or replaces a file, whole or not at all.
    pub async fn put(&self, path: &str, bytes: bytes::Bytes) -> io::Result<()> {
        self.call(path, move |root, path| {
            let (folder, mode) = (path.parent().unwrap_or(root), shared_mode(root)?);
            create_folder(folder, mode)?;
            let staged = write_beside(path, &bytes, mode)?;
            fs::rename(staged, path)?;
            File::open(folder)?.sync_all()
        })
        .await
    }

    /// As much of the range as the file has.
    pub async fn get(&self, path: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.call(path, move |_, path| {
            let mut file = File::open(path)?;
            let length = file.metadata()?.len().min(range.end);
            let length = length.saturating_sub(range.start);
            let mut bytes = Vec::with_capacity(length as usize);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(length).read_to_end(&mut bytes)?;
            Ok(bytes)
        })
        .await
    }

    pub async fn size(&self, path: &str) -> io::Result<u64> {
        self.call(path, |_, path| Ok(fs::metadata(path)?.len()))
            .await
    }

    /// The names in a folder, each with whether it is a folder. One that does not exist is empty.
    pub async fn children(&self, path: &str) -> io::Result<Vec<(String, bool)>> {
        self.call(path, |_, path| {
            let entries = match fs::read_dir(path) {
                Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                entries => entries?,
            };
            let child = |entry: io::Result<fs::DirEntry>| {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                Ok((name, entry.file_type()?.is_dir()))
            };
            entries.map(child).collect()
        })
        .await
    }

    /// Also deletes the folders that it leaves empty.
    pub async fn delete(&self, path: &str) -> io::Result<()> {
        self.call(path, |root, path| {
            fs::remove_file(path)?;
            let mut folders = path.ancestors().skip(1).take_while(|up| *up != root);
            let _ = folders.try_for_each(fs::remove_dir);
            Ok(())
        })
        .await
    }
}

/// Makes a call on a thread of its own, which keeps its turn for as long as the call takes.
async fn bounded<T: Send + 'static>(
    turns: &Arc<Semaphore>,
    limit: Duration,
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let run = async {
        let turn = turns.clone().acquire_owned().await;
        spawn_blocking(move || (call(), turn).0).await?
    };
    let result = timeout(limit, run).await;
    result.unwrap_or_else(|_| Err(hung(limit)))
}

fn hung(limit: Duration) -> io::Error {
    let why = format!("no response within {} s", limit.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// The mount point and the ID that this root had.
fn last_seen(root: &Path, mount_file: Option<&Path>) -> Option<(String, String)> {
    let text = fs::read_to_string(mount_file?).ok()?;
    match Vec::from_iter(text.lines())[..] {
        [mount, path, id] if root == Path::new(path) => Some((mount.into(), id.into())),
        _ => None,
    }
}

fn open(root: &Path, mount_file: Option<&Path>) -> io::Result<Health> {
    let marker = root.join(MARKER);
    let is_new = !marker.try_exists()?;
    let seen = last_seen(root, mount_file);
    let remembered = seen.as_ref().map(|(mount, _)| mount.as_str());
    let fstab = is_new.then(|| fs::read_to_string("/etc/fstab").unwrap_or_default());
    let is_absent = |mount: &&str| root.starts_with(mount) && !is_mount_point(Path::new(mount));
    if let Some(mount) = mount_points(&fstab.unwrap_or_default()).find(is_absent) {
        return Err(io::Error::other(format!("{mount} is not mounted")));
    }
    if let Some((mount, file)) = remembered.filter(is_absent).zip(mount_file) {
        return Err(io::Error::other(format!(
            "{mount} is not mounted; if it is no longer a mount point, delete {}",
            file.display()
        )));
    }
    if is_new {
        fs::create_dir_all(root)?;
        // Of edges that start together, the first one names it.
        let id = format!("{:032x}", rand::random::<u128>());
        let own = write_beside(&marker, id.as_bytes(), shared_mode(root)?)?;
        if fs::hard_link(&own, &marker).is_err() && !marker.exists() {
            fs::copy(&own, &marker)?;
        }
        fs::remove_file(own)?;
    }
    let id = String::from_iter(fs::read_to_string(marker)?.trim().chars().take(64));
    let mount = root.ancestors().find(|path| is_mount_point(path));
    if let Some((file, mount)) = mount_file.zip(mount.and_then(Path::to_str))
        && seen != Some((mount.into(), id.clone()))
    {
        let _ = fs::write(file, format!("{mount}\n{}\n{id}\n", root.display()));
    }
    let mut entries = fs::read_dir(root)?.flatten();
    let is_tenant = |entry: fs::DirEntry| {
        entry.file_name() != "lost+found" && entry.file_type().is_ok_and(|kind| kind.is_dir())
    };
    let disk = rustix::fs::statvfs(root)?;
    Ok(Health {
        id,
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        has_recordings: entries.any(is_tenant),
        problem: None,
    })
}

/// Those of fstab(5), without bind mounts: these may be on their parent's device.
fn mount_points(fstab: &str) -> impl Iterator<Item = &str> {
    fstab.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (source, mount, options) = (fields.next()?, fields.next()?, fields.nth(1)?);
        let is_own = !source.starts_with('#') && !options.contains("bind");
        (is_own && mount.starts_with('/')).then_some(mount)
    })
}

fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let parent = path.parent();
    parent.is_none_or(|parent| device(path).is_some() && device(path) != device(parent))
}

/// The mode of folders below the root: all who may use the root may use them, whatever their user's ID is on their machine.
/// The service may neither set a file's group nor the setgid bit. So below a root that is closed to others, "others" stands for
/// its group.
fn shared_mode(root: &Path) -> io::Result<u32> {
    let mode = fs::metadata(root)?.mode() & 0o777;
    Ok(match mode & 0o7 {
        0 => 0o700 | mode | (mode & 0o70) >> 3,
        _ => 0o700 | mode,
    })
}

fn create_folder(folder: &Path, mode: u32) -> io::Result<()> {
    match fs::create_dir(folder) {
        // Some file systems have no modes.
        Ok(()) => drop(fs::set_permissions(folder, Permissions::from_mode(mode))),
        Err(why) if why.kind() == io::ErrorKind::AlreadyExists => {}
        Err(why) if why.kind() == io::ErrorKind::NotFound => {
            create_folder(folder.parent().ok_or(why)?, mode)?;
            return create_folder(folder, mode);
        }
        Err(why) => return Err(why),
    }
    Ok(())
}

/// Writes a temporary file in the folder of `path`, whose mode is `mode`.
fn write_beside(path: &Path, bytes: &[u8], mode: u32) -> io::Result<PathBuf> {
    let mut staged = path.as_os_str().to_owned();
    staged.push(format!("#{}", rand::random::<u32>()));
    let mut file = File::create(&staged)?;
    let _ = file.set_permissions(Permissions::from_mode(mode & 0o666));
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(&staged)))?;
    Ok(staged.into())
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn calls_that_hang_take_few_threads_and_fail() {
        let turns = Arc::new(Semaphore::new(2));
        let (open, gate) = std::sync::mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        let call = |_| {
            let gate = gate.clone();
            let hang = move || gate.lock().recv().map_err(io::Error::other);
            bounded(&turns, Duration::from_millis(50), hang)
        };
        let results = join_all((0..600).map(call)).await;
        let timed_out =
            |result: io::Result<()>| result.unwrap_err().kind() == io::ErrorKind::TimedOut;
        assert!(results.into_iter().all(timed_out));
        // Only the calls that have begun hold it.
        assert_eq!(Arc::strong_count(&gate), 1 + 2);
        drop(open);
    }

    #[tokio::test]
    async fn a_directory_whose_file_system_is_not_mounted_gets_no_new_id() {
        let data = TempDir::new().unwrap();
        let (mount, file) = (data.path().join("nfs"), data.path().join("mount"));
        fs::write(&file, format!("{0}\n{0}/recordings\nold", mount.display())).unwrap();
        let directory = Directory::new(mount.join("recordings"), Some(file.clone()));
        directory.check().await;
        let problem = directory.health().problem.unwrap();
        assert!(problem.contains("nfs is not mounted"), "{problem}");
        assert!(directory.put("a/b", "c".into()).await.is_err());
        assert!(!mount.exists());
        assert_eq!(directory.health().id, "old");

        fs::remove_file(file).unwrap();
        directory.check().await;
        assert_eq!(directory.health().id.len(), 32);
        // Unmounted while it is in use.
        fs::remove_dir_all(&mount).unwrap();
        let error = directory.size("a/b").await.unwrap_err();
        assert_ne!(error.kind(), io::ErrorKind::NotFound);

        let fstab = "# /x /y nfs rw\nnas:/r /mnt/r nfs rw 0 0\n/a /b none bind\n/s none swap sw\n";
        assert_eq!(Vec::from_iter(mount_points(fstab)), ["/mnt/r"]);
    }

    #[tokio::test]
    async fn files_are_open_to_all_who_may_use_the_directory() {
        for (root, folder, file) in [
            (0o700, 0o700, 0o600),
            (0o770, 0o777, 0o666),
            (0o755, 0o755, 0o644),
        ] {
            let data = TempDir::new().unwrap();
            fs::set_permissions(data.path(), Permissions::from_mode(root)).unwrap();
            let directory = Directory::new(data.path().into(), None);
            directory.check().await;
            directory.put("a/b/c", "d".into()).await.unwrap();
            let mode = |path| fs::metadata(data.path().join(path)).unwrap().mode() & 0o777;
            let modes = ["a", "a/b", "a/b/c", MARKER].map(mode);
            assert_eq!(modes, [folder, folder, file, file]);
        }
    }
}
