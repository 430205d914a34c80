//! The feeds that run at this edge, of all protocols: who uses them, and when they end.

use std::{
    any::Any,
    collections::HashMap,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use longspan_proto::ids::{RoomName, Stream};
use longspan_relay::pools::{Pool, Slot, User};
use metrics::gauge;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::subscribe::{Reader, Selection, StartAt, Status, WatchError};

/// How often a feed is checked for users.
const IDLE_CHECK: Duration = Duration::from_secs(1);

/// The most feeds of one stream; more are rejected like too many streams. Formats times renditions stay below it,
/// but any rendition can be requested while the catalog does not arrive.
const MAX_FEEDS: usize = 32;

/// Converts one subscription once, for all viewers of a format.
pub trait Feed: Any + Send + Sync {
    /// Where its subscription starts.
    const START: StartAt = StartAt::Newest;

    /// Whether each user is a viewer with a session, rather than a single request.
    const HAS_SESSIONS: bool = true;

    /// Consumes the stream. The future is dropped when the feed is unused, or the edge is drained or stops.
    fn run(&self, reader: Reader) -> impl Future<Output = ()> + Send;

    /// Called once, when the feed has left the registry.
    fn close(&self) {}

    /// Whether it only serves what is left of an ended stream. A new feed replaces it then.
    fn has_ended(&self) -> bool {
        false
    }
}

/// A running feed. It keeps running while one of these exists.
pub struct FeedRef<F> {
    feed: Arc<F>,
    entry: Arc<Entry>,
}

/// What this edge knows about a stream from its feeds.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// Viewers at this edge. HLS viewers have no session and are not counted.
    pub viewers: usize,
    /// The path and the complete catalog, once they are known.
    pub status: Status,
}

type Key = (RoomName, Stream);

pub(crate) struct Registry {
    slots: Pool,
    streams: Mutex<HashMap<Key, Vec<Arc<Entry>>>>,
}

pub(crate) struct Entry {
    feed: Arc<dyn Any + Send + Sync>,
    selection: Selection,
    status: Arc<Mutex<Status>>,
    has_sessions: bool,
    users: AtomicUsize,
    last_used: Mutex<Instant>,
    removed: CancellationToken,
    /// The feeds of a stream share one, until they leave the registry.
    slot: Mutex<Option<Arc<Slot>>>,
}

impl Registry {
    /// Each stream takes one of `slots`.
    pub(crate) fn new(slots: Pool) -> Registry {
        Registry {
            slots,
            streams: Mutex::default(),
        }
    }

    /// The feed of this type and selection, if one runs.
    pub(crate) fn get<F: Feed>(&self, selection: &Selection) -> Option<FeedRef<F>> {
        find(self.streams.lock().get(&key(selection))?, selection)
    }

    /// The same; unless it has ended, or else a new one. The caller runs a new feed, which comes with its reader,
    /// and [removes](Registry::remove) it afterwards.
    pub(crate) fn get_or_insert<F: Feed>(
        &self,
        selection: &Selection,
        user: Option<User>,
        create: impl FnOnce() -> Result<(F, Reader), WatchError>,
    ) -> Result<(FeedRef<F>, Option<Reader>), WatchError> {
        let mut streams = self.streams.lock();
        let feeds = streams.get(&key(selection));
        let known = feeds.and_then(|feeds| find::<F>(feeds, selection));
        if let Some(running) = known.filter(|feed| !feed.has_ended()) {
            return Ok((running, None));
        }
        let slot = match feeds {
            Some(feeds) if feeds.len() >= MAX_FEEDS => None,
            Some(feeds) => feeds.iter().find_map(|feed| feed.slot.lock().clone()),
            None => self.slots.take(&selection.room.tenant, user).map(Arc::new),
        };
        let limit = self.slots.limit();
        let slot = slot.ok_or(WatchError::TooManyStreams { limit })?;
        let (feed, reader) = create()?;
        let feed = Arc::new(feed);
        let entry = Arc::new(Entry {
            feed: feed.clone(),
            selection: selection.clone(),
            status: reader.status(),
            has_sessions: F::HAS_SESSIONS,
            users: AtomicUsize::new(0),
            last_used: Mutex::new(Instant::now()),
            removed: CancellationToken::new(),
            slot: Mutex::new(Some(slot)),
        });
        let feeds = streams.entry(key(selection)).or_default();
        feeds.retain(|ended| !(ended.feed.is::<F>() && ended.selection == *selection));
        feeds.push(entry.clone());
        gauge!("longspan_live_streams").set(streams.len() as f64);
        Ok((FeedRef::new(feed, entry), Some(reader)))
    }

    /// Removes a feed once it has been unused for `linger`.
    pub(crate) async fn remove_when_unused(&self, entry: &Arc<Entry>, linger: Duration) {
        loop {
            sleep(IDLE_CHECK).await;
            if self.remove_if(entry, || {
                entry.users() == 0 && entry.last_used.lock().elapsed() >= linger
            }) {
                return;
            }
        }
    }

    pub(crate) fn remove(&self, entry: &Arc<Entry>) {
        self.remove_if(entry, || true);
    }

    /// Checks the condition under the lock, so that nobody joins in between.
    fn remove_if(&self, entry: &Arc<Entry>, condition: impl FnOnce() -> bool) -> bool {
        let mut streams = self.streams.lock();
        if !condition() {
            return false;
        }
        let key = key(&entry.selection);
        if let Some(feeds) = streams.get_mut(&key) {
            feeds.retain(|other| !Arc::ptr_eq(other, entry));
            if feeds.is_empty() {
                streams.remove(&key);
            }
        }
        gauge!("longspan_live_streams").set(streams.len() as f64);
        entry.slot.lock().take();
        entry.removed.cancel();
        true
    }

    pub(crate) fn watched(&self, room: &RoomName, stream: &Stream) -> Watched {
        let streams = self.streams.lock();
        let mut watched = Watched::default();
        for entry in streams
            .get(&(room.clone(), stream.clone()))
            .into_iter()
            .flatten()
        {
            let Status { path, catalog, .. } = entry.status.lock().clone();
            watched.viewers += if entry.has_sessions { entry.users() } else { 0 };
            watched.status = Status {
                path: watched.status.path.or(path),
                catalog: watched.status.catalog.or(catalog),
                refusal: None,
            };
        }
        watched
    }
}

fn key(selection: &Selection) -> Key {
    (selection.room.clone(), selection.stream.clone())
}

fn find<F: Feed>(feeds: &[Arc<Entry>], selection: &Selection) -> Option<FeedRef<F>> {
    let mut selected = feeds.iter().filter(|entry| entry.selection == *selection);
    selected.find_map(|entry| {
        Some(FeedRef::new(
            entry.feed.clone().downcast().ok()?,
            entry.clone(),
        ))
    })
}

impl Entry {
    fn users(&self) -> usize {
        self.users.load(Ordering::Acquire)
    }
}

impl<F> FeedRef<F> {
    fn new(feed: Arc<F>, entry: Arc<Entry>) -> FeedRef<F> {
        entry.users.fetch_add(1, Ordering::Relaxed);
        FeedRef { feed, entry }
    }

    /// For the feed's own task, which is no user.
    pub(crate) fn parts(&self) -> (Arc<F>, Arc<Entry>) {
        (self.feed.clone(), self.entry.clone())
    }

    /// What the feed receives.
    pub fn selection(&self) -> &Selection {
        &self.entry.selection
    }

    /// Why the feed has ended although its stream continues.
    pub fn refusal(&self) -> Option<WatchError> {
        self.entry.status.lock().refusal.clone()
    }

    /// Completes when the feed has ended. Its viewers must be disconnected then.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<F> {
        self.entry.removed.clone().cancelled_owned()
    }
}

impl<F> Deref for FeedRef<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.feed
    }
}

impl<F> Drop for FeedRef<F> {
    fn drop(&mut self) {
        *self.entry.last_used.lock() = Instant::now();
        self.entry.users.fetch_sub(1, Ordering::Release);
    }
}
