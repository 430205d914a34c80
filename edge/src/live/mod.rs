//! Streams that are watched at this edge.
//!
//! ```text
//! subscriptions ─► Source ─► Follower ─► Interleaver ─► Muxing ─► Ring ─► Viewer …
//!                               └──────► HlsFeed (segments)
//! ```
//!
//! A stream is received once, and muxed once for each format, for any number of viewers: a [`Viewer`] is a
//! [cursor](ring::Cursor) into a [ring](ring::Ring) of frames. When another generation replaces the
//! current one, viewers stay connected and continue at its first key frame.

mod catalog_cache;
mod follower;
mod format;
mod hls_feed;
mod hub;
pub(crate) mod key_frame;
mod lateness;
mod layer_choice;
mod media_track;
mod muxing;
pub mod ring;
mod rtc_feed;
mod rtc_frame;
mod shared_ring;
mod source;
mod subscription;
mod viewer;

use std::{collections::HashMap, sync::Arc};

use longspan_proto::ids::{NodeId, RoomName, Stream, Track};
use longspan_relay::node::Handle;
use metrics::gauge;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::layer_choice::LayerChoice;
use self::{catalog_cache::CatalogCache, follower::Follower, hub::Hub, source::StartAt};
pub use self::{
    format::{Format, Frame, Header},
    hls_feed::{HlsFeed, PlaylistError},
    rtc_feed::{FeedId, Frames, RtcFeed, RtcViewer},
    rtc_frame::RtcFrame,
    viewer::Viewer,
};
use crate::{
    clock::Clock,
    config::Limits,
    drain::{Admission, GoingAway},
    media::Catalog,
    rooms::{Origin, Room, Rooms, TooMany, origin},
};

/// Why a stream cannot be watched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// Nobody publishes it.
    #[error("nobody publishes the stream {stream:?} in the room {room:?}")]
    UnknownStream {
        /// The room.
        room: String,
        /// The stream.
        stream: String,
    },
    /// The stream has no such rendition.
    #[error("the stream {stream:?} has no track {track:?} to choose; it has: {known}")]
    UnknownTrack {
        /// The stream.
        stream: String,
        /// The name that was asked for.
        track: String,
        /// The names of its renditions.
        known: String,
    },
    /// No controller has sent the room's state yet.
    #[error("the state of the room {room:?} is not known: no controller answered in time")]
    Unavailable {
        /// The room.
        room: String,
    },
    /// It is published, but no media arrives.
    #[error("the stream {stream:?} is on, but nothing of it arrived within {seconds} s")]
    Silent {
        /// The stream.
        stream: String,
        /// How long this edge waited.
        seconds: u64,
    },
    /// The limit on viewers is reached.
    #[error("this edge has {limit} viewers already, which is its limit")]
    TooManyViewers {
        /// The limit.
        limit: usize,
    },
    /// The limit on watched streams is reached.
    #[error("{limit} streams are watched at this edge already, which is its limit")]
    TooManyStreams {
        /// The limit.
        limit: usize,
    },
    /// The limit on rooms is reached.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
    /// The edge is draining.
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    /// The edge is stopping.
    #[error("this edge is stopping; use another one")]
    Stopping,
}

impl WatchError {
    /// The error's code in responses and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            WatchError::UnknownStream { .. } => "unknown_stream",
            WatchError::UnknownTrack { .. } => "unknown_track",
            WatchError::Unavailable { .. } => "unavailable",
            WatchError::Silent { .. } => "silent_stream",
            WatchError::TooManyViewers { .. } => "too_many_viewers",
            WatchError::TooManyStreams { .. } => "too_many_streams",
            WatchError::TooManyRooms(_) => "too_many_rooms",
            WatchError::GoingAway(_) => "going_away",
            WatchError::Stopping => "stopping",
        }
    }
}

type Key = (RoomName, Stream);

/// A stream, and the rendition that its viewers have chosen.
type HubKey = (RoomName, Stream, Option<Track>);

/// All streams that are watched at this edge.
pub struct Live {
    node: Handle,
    rooms: Arc<Rooms>,
    limits: Limits,
    clock: Clock,
    permits: Arc<Semaphore>,
    hubs: Mutex<HashMap<HubKey, Arc<Hub>>>,
    feeds: Mutex<HashMap<HubKey, Arc<HlsFeed>>>,
    rtc_feeds: Mutex<HashMap<Key, Arc<RtcFeed>>>,
    catalogs: CatalogCache,
    admission: Arc<Admission>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Live {
    pub(crate) fn new(
        node: Handle,
        rooms: Arc<Rooms>,
        limits: Limits,
        admission: Arc<Admission>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Live {
        Live {
            node,
            rooms,
            limits,
            clock: Clock::new(),
            permits: Arc::new(Semaphore::new(limits.viewers)),
            hubs: Mutex::default(),
            feeds: Mutex::default(),
            rtc_feeds: Mutex::default(),
            catalogs: CatalogCache::default(),
            admission,
            tasks,
            stop,
        }
    }

    /// The stream's room, if the stream is published.
    pub async fn find(&self, room: &RoomName, stream: &Stream) -> Result<Arc<Room>, WatchError> {
        let room = self.rooms.get(room)?;
        let Some(state) = room.known(self.limits.room_wait).await else {
            let room = room.name().room.to_string();
            return Err(WatchError::Unavailable { room });
        };
        if origin(&state, stream).is_none() {
            return Err(WatchError::UnknownStream {
                room: room.name().room.to_string(),
                stream: stream.to_string(),
            });
        }
        Ok(room)
    }

    /// Joins a published stream as a viewer. `chosen`: a rendition in place of the track of its kind.
    pub async fn watch(
        self: &Arc<Live>,
        room: &RoomName,
        stream: &Stream,
        chosen: Option<&Track>,
        format: Format,
    ) -> Result<Viewer, WatchError> {
        match format {
            Format::Rtmp => self.admission.admit_rtmp()?,
            Format::Flv | Format::Mp4 => self.admission.admit_http()?,
        }
        let permit = self.permit()?;
        let room = self.find(room, stream).await?;
        if let Some(chosen) = chosen {
            self.check_rendition(&room, stream, chosen).await?;
        }
        loop {
            let hub = self.hub(&room, stream, chosen)?;
            // A closed hub leaves the table in a moment.
            if let Some(ring) = hub.join(format) {
                let in_room = room.viewer();
                let clock = self.clock;
                return Ok(Viewer::new(clock, hub, ring, format, in_room, permit));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Joins a stream as a viewer over WebRTC. It need not be published yet.
    pub fn watch_rtc(
        self: &Arc<Live>,
        room: &RoomName,
        stream: &Stream,
    ) -> Result<RtcViewer, WatchError> {
        self.admission.admit_http()?;
        let permit = self.permit()?;
        let room = self.rooms.get(room)?;
        let key = (room.name().clone(), stream.clone());
        let mut feeds = lock(&self.rtc_feeds);
        if let Some(feed) = feeds.get(&key).filter(|feed| feed.join()) {
            return Ok(RtcViewer::new(feed.clone(), room.viewer(), permit));
        }
        self.check_stream_limit(feeds.len())?;
        let feed = Arc::new(RtcFeed::new());
        feed.join();
        feeds.insert(key.clone(), feed.clone());
        let follower = self
            .follower(&room, stream, None, StartAt::Newest)
            .for_webrtc();
        let (live, task) = (self.clone(), feed.clone());
        self.tasks.spawn(async move {
            live.while_allowed(task.run(follower, live.limits.linger))
                .await;
            task.close();
            let mut feeds = lock(&live.rtc_feeds);
            if feeds.get(&key).is_some_and(|feed| Arc::ptr_eq(feed, &task)) {
                feeds.remove(&key);
            }
        });
        Ok(RtcViewer::new(feed, room.viewer(), permit))
    }

    fn permit(&self) -> Result<OwnedSemaphorePermit, WatchError> {
        let limit = self.limits.viewers;
        let permit = self.permits.clone().try_acquire_owned();
        permit.map_err(|_| WatchError::TooManyViewers { limit })
    }

    /// Refuses the name of a rendition that the publisher does not send. If its catalog does not come, viewers get the
    /// rendition as soon as there is one.
    async fn check_rendition(
        &self,
        room: &Room,
        stream: &Stream,
        chosen: &Track,
    ) -> Result<(), WatchError> {
        let state = room.state().borrow().clone();
        let Some(origin) = state.and_then(|state| origin(&state, stream)) else {
            return Ok(());
        };
        let Some(catalog) = self.catalog(room.name(), stream, &origin).await else {
            return Ok(());
        };
        let renditions = catalog.renditions.iter();
        let names: Vec<&str> = renditions.map(|it| it.track.name().as_str()).collect();
        if names.contains(&chosen.as_str()) {
            return Ok(());
        }
        Err(WatchError::UnknownTrack {
            stream: stream.to_string(),
            track: chosen.to_string(),
            known: match &names[..] {
                [] => "none".to_owned(),
                names => names.join(", "),
            },
        })
    }

    /// The HLS segments of a stream that is published, or ended recently. `chosen`: of a rendition; a sound comes without
    /// the picture.
    pub async fn hls_feed(
        self: &Arc<Live>,
        room: &RoomName,
        stream: &Stream,
        chosen: Option<&Track>,
    ) -> Result<Arc<HlsFeed>, WatchError> {
        let key = (room.clone(), stream.clone(), chosen.cloned());
        let known = lock(&self.feeds).get(&key).cloned();
        let running = known.as_ref().filter(|feed| !feed.has_ended());
        // Every edge gives a segment the same number, so a player notices nothing when it is sent to another one.
        if let Some(feed) = running.filter(|_| !self.admission.hands_over()) {
            return Ok(feed.clone());
        }
        self.admission.admit_http()?;
        let room = match (self.find(room, stream).await, known) {
            (Ok(room), _) => room,
            // Its playlist says that the stream has ended.
            (Err(_), Some(ended)) => return Ok(ended),
            (Err(error), None) => return Err(error),
        };
        if let Some(chosen) = chosen {
            self.check_rendition(&room, stream, chosen).await?;
        }
        let mut feeds = lock(&self.feeds);
        if let Some(feed) = feeds.get(&key).filter(|feed| !feed.has_ended()) {
            return Ok(feed.clone());
        }
        self.check_stream_limit(feeds.len())?;
        let feed = Arc::new(HlsFeed::new(self.clock, chosen.is_some()));
        feeds.insert(key.clone(), feed.clone());
        let follower = self
            .follower(&room, stream, chosen, StartAt::Oldest)
            .for_hls();
        let (live, task) = (self.clone(), feed.clone());
        self.tasks.spawn(async move {
            live.while_allowed(task.run(follower, live.limits.hls_linger))
                .await;
            let mut feeds = lock(&live.feeds);
            if feeds.get(&key).is_some_and(|feed| Arc::ptr_eq(feed, &task)) {
                feeds.remove(&key);
            }
        });
        Ok(feed)
    }

    /// The HLS segments of a stream, if somebody requested its playlist lately.
    pub fn running_hls_feed(
        &self,
        room: &RoomName,
        stream: &Stream,
        chosen: Option<&Track>,
    ) -> Option<Arc<HlsFeed>> {
        let key = (room.clone(), stream.clone(), chosen.cloned());
        lock(&self.feeds).get(&key).cloned()
    }

    /// How many watch, HLS viewers aside.
    pub(crate) fn viewers(&self) -> usize {
        self.limits.viewers - self.permits.available_permits()
    }

    /// Waits until nobody of these is left.
    pub(crate) async fn viewers_gone(&self) {
        let all = u32::try_from(self.limits.viewers).unwrap_or(u32::MAX);
        let _ = self.permits.acquire_many(all).await;
    }

    /// What this edge knows of a stream. HLS viewers have no session and are not counted.
    pub fn watched(&self, room: &RoomName, stream: &Stream) -> Watched {
        let hubs = lock(&self.hubs);
        let all = hubs
            .iter()
            .filter(|((r, s, _), _)| (r, s) == (room, stream));
        let all: Vec<Arc<Hub>> = all.map(|(_, hub)| hub.clone()).collect();
        let main = hubs.get(&(room.clone(), stream.clone(), None)).cloned();
        drop(hubs);
        let feed = self.running_hls_feed(room, stream, None);
        let key = (room.clone(), stream.clone());
        let rtc_feed = lock(&self.rtc_feeds).get(&key).cloned();
        let path = all.iter().find_map(|hub| hub.path());
        let by_rtc = rtc_feed.as_ref().map_or(0, |feed| feed.viewers());
        Watched {
            viewers: all.iter().map(|hub| hub.viewers()).sum::<usize>() + by_rtc,
            path: path.or_else(|| feed?.path()).or_else(|| rtc_feed?.path()),
            catalog: main.and_then(|hub| hub.catalog()),
        }
    }

    /// A stream's catalog, asked of its publisher's edge.
    pub async fn catalog(
        &self,
        room: &RoomName,
        stream: &Stream,
        origin: &Origin,
    ) -> Option<Arc<Catalog>> {
        self.catalogs.get(&self.node, room, stream, origin).await
    }

    fn hub(
        self: &Arc<Live>,
        room: &Arc<Room>,
        stream: &Stream,
        chosen: Option<&Track>,
    ) -> Result<Arc<Hub>, WatchError> {
        let key = (room.name().clone(), stream.clone(), chosen.cloned());
        let mut hubs = lock(&self.hubs);
        if let Some(hub) = hubs.get(&key) {
            return Ok(hub.clone());
        }
        self.check_stream_limit(hubs.len())?;
        let hub = Arc::new(Hub::new(self.clock, self.limits.ring));
        hubs.insert(key.clone(), hub.clone());
        gauge!("longspan_live_streams").set(hubs.len() as f64);
        let follower = self.follower(room, stream, chosen, StartAt::Newest);
        let (live, task) = (self.clone(), hub.clone());
        self.tasks.spawn(async move {
            let run = task.run(
                follower,
                live.limits.linger,
                live.admission.wait_for_handover(),
            );
            live.while_allowed(run).await;
            task.close();
            let mut hubs = lock(&live.hubs);
            hubs.remove(&key);
            gauge!("longspan_live_streams").set(hubs.len() as f64);
        });
        Ok(hub)
    }

    /// Runs a stream's task until it ends, the edge stops, or its drain is over.
    async fn while_allowed(&self, task: impl Future<Output = ()>) {
        tokio::select! {
            () = task => {}
            () = self.admission.wait_until_drain_expired() => {}
            () = self.stop.cancelled() => {}
        }
    }

    fn check_stream_limit(&self, running: usize) -> Result<(), WatchError> {
        let limit = self.limits.streams;
        if self.stop.is_cancelled() {
            return Err(WatchError::Stopping);
        }
        if running >= limit {
            return Err(WatchError::TooManyStreams { limit });
        }
        Ok(())
    }

    fn follower(
        &self,
        room: &Arc<Room>,
        stream: &Stream,
        chosen: Option<&Track>,
        start_at: StartAt,
    ) -> Follower {
        let limits = &self.limits;
        Follower::new(
            self.node.clone(),
            room.clone(),
            stream.clone(),
            chosen.cloned(),
            start_at,
            limits.budget,
            limits.publisher_grace,
        )
    }
}

/// What this edge knows of a stream.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// Viewers at this edge.
    pub viewers: usize,
    /// The media's path, from the publisher's edge to this node, once it is known.
    pub path: Option<Vec<NodeId>>,
    /// The publisher's catalog, once it is known.
    pub catalog: Option<Arc<Catalog>>,
}

fn lock<K, T>(table: &Mutex<HashMap<K, T>>) -> MutexGuard<'_, HashMap<K, T>> {
    table.lock()
}
