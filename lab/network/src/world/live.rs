//! A world that may change while it is used, also through its file.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, SystemTime},
};

use longspan_proto::{ids::Net, time::Time};
use parking_lot::Mutex;

use super::{Change, ChangeError, Counts, EmulatedLink, Endpoint, Error, World};
use crate::wan::Verdict;

/// Interval at which the file is checked for changes.
pub const POLL: Duration = Duration::from_millis(100);

/// The present world. Clones share it.
#[derive(Debug, Clone)]
pub struct LiveWorld(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    world: Mutex<Arc<World>>,
    /// Increases with each change, so that users notice it cheaply.
    version: AtomicU64,
}

/// Modification time, size and inode of the file. Writers replace the file by renaming, so the
/// inode changes even if the file system's clock is coarse.
#[derive(PartialEq)]
struct Stamp(Option<SystemTime>, u64, u64);

impl LiveWorld {
    /// Reads the file and watches it until the last clone is dropped.
    pub fn open(path: &Path) -> Result<LiveWorld, Error> {
        let stamp = stamp(path);
        let live = LiveWorld(Arc::new(Shared {
            path: path.to_owned(),
            world: Mutex::new(Arc::new(World::read(path)?)),
            version: AtomicU64::new(1),
        }));
        let shared = Arc::downgrade(&live.0);
        let spawned = thread::Builder::new()
            .name("world".to_owned())
            .spawn(move || watch(&shared, stamp));
        spawned.map_err(|source| Error::Io {
            path: path.to_owned(),
            source,
        })?;
        Ok(live)
    }

    /// The present world.
    pub fn world(&self) -> Arc<World> {
        self.0.world.lock().clone()
    }

    /// A world without a file. [`LiveWorld::apply`] changes it.
    pub fn of(world: World) -> LiveWorld {
        LiveWorld(Arc::new(Shared {
            path: PathBuf::new(),
            world: Mutex::new(Arc::new(world)),
            version: AtomicU64::new(1),
        }))
    }

    /// Changes the world in this process from the next packet on. If there is a file, its next
    /// change replaces the whole world.
    pub fn apply(&self, change: &Change) -> Result<(), ChangeError> {
        let mut current = self.0.world.lock();
        let mut world = World::clone(&current);
        world.apply(change)?;
        *current = Arc::new(world);
        self.0.version.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    /// A link that applies every change of the world at its next packet.
    pub fn link(&self, from: Endpoint, to: Endpoint, net: Net) -> LiveLink {
        // Read first, so that a concurrent change is applied twice instead of missed.
        let version = self.version();
        LiveLink {
            link: EmulatedLink::new(&self.world(), from, to, net),
            live: self.clone(),
            version,
        }
    }

    /// Increases with each change of the world.
    pub fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }
}

/// A link with the version of the world that it knows.
#[derive(Debug)]
pub struct LiveLink {
    live: LiveWorld,
    version: u64,
    link: EmulatedLink,
}

impl LiveLink {
    /// Decides whether and when a packet of `bytes` bytes that is sent at `now` arrives.
    pub fn send(&mut self, now: Time, bytes: usize) -> Verdict {
        let version = self.live.version();
        if version != self.version {
            self.version = version;
            self.link.update(&self.live.world());
        }
        self.link.send(now, bytes)
    }

    /// The counters so far.
    pub fn counts(&self) -> Counts {
        self.link.counts()
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    use std::os::unix::fs::MetadataExt;
    let metadata = fs::metadata(path).ok()?;
    Some(Stamp(
        metadata.modified().ok(),
        metadata.len(),
        metadata.ino(),
    ))
}

fn watch(shared: &Weak<Shared>, mut seen: Option<Stamp>) {
    loop {
        thread::sleep(POLL);
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let now = stamp(&shared.path);
        if now == seen || now.is_none() {
            continue;
        }
        seen = now;
        match World::read(&shared.path) {
            Ok(world) => {
                let mut current = shared.world.lock();
                *current = Arc::new(world);
                drop(current);
                shared.version.fetch_add(1, Ordering::AcqRel);
            }
            // Logged once for each version of the file.
            Err(error) => tracing::warn!("keeping the last valid world file: {error}"),
        }
    }
}
