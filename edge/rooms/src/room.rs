//! One room at this edge: its state as the controllers report it, its roster and its streams.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use longspan_access::auth::Denied;
use longspan_clock::unix_ms;
use longspan_media::{VideoCodec, voices::Speakers};
use longspan_proto::{
    control::RoomState,
    ids::{Generation, NodeId, RoomName, Stream},
    wire::ticket::Terms,
};
use longspan_relay::{
    node::{Handle, RoomWatch},
    repair::policy::DEADLINE,
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use crate::roster::{EarlyChanges, Roster};

/// A stream that the controllers omit stays available while its frames arrive, with pauses up to this long. Video that
/// stands still is repeated more often.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// One room, while it is in use and a little longer.
pub struct Room {
    pub(crate) name: RoomName,
    node: Handle,
    watch: RoomWatch,
    viewers: AtomicU32,
    members: AtomicU32,
    /// Bytes to its users.
    pub(crate) sent: AtomicU64,
    /// Bytes from its users.
    pub(crate) received: AtomicU64,
    /// The time for which this edge has transcoded its renditions, since the last row of telemetry.
    pub transcoded_ms: AtomicU64,
    /// Each job that records it holds a clone.
    pub recorders: Arc<()>,
    /// The loudest of its microphones at this edge.
    pub speakers: Mutex<Speakers>,
    /// Both in bit/s, between the last two sweeps.
    pub(crate) bps: AtomicU64,
    pub(crate) roster: Mutex<Roster>,
    /// Held from reading the room's counts or its state until they are reported or changed.
    pub(crate) turn: Mutex<()>,
    pub(crate) early_changes: Mutex<EarlyChanges>,
    /// Held while this edge ends a class whose time is up.
    pub(crate) ending: tokio::sync::Mutex<()>,
    pub(crate) is_large: AtomicBool,
    /// Counts changes of the paths on which its streams arrive.
    changes: watch::Sender<u64>,
    /// One for each reader of its streams.
    arrivals: Mutex<Vec<Weak<Arrivals>>>,
    pub(crate) published: Mutex<Vec<Weak<Mutex<Published>>>>,
}

/// When a reader last received media of a generation. The controllers remove a stream when its publisher's edge loses
/// its lease, although that edge may have lost only them.
pub struct Arrivals {
    stream: Stream,
    origin: Origin,
    last: Mutex<Instant>,
    /// See [`Room::wanted_heights`].
    height: AtomicU32,
}

impl Arrivals {
    /// Media has arrived.
    pub fn record(&self) {
        *self.last.lock() = now();
    }

    /// See [`Room::wanted_heights`].
    pub fn set_wanted_height(&self, height: u32) {
        self.height.store(height, Ordering::Relaxed);
    }
}

/// The traffic between a room's users and this edge, since the room came into use here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Usage {
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// To users.
    pub sent_bytes: u64,
    /// From users.
    pub received_bytes: u64,
}

/// Where a stream enters the backbone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The publisher's edge.
    pub node: NodeId,
    /// The publisher's fencing number.
    pub generation: Generation,
    /// The HLS media sequence number of its group 0.
    pub hls_base: u64,
    /// The ticket that a subscription to its tracks needs.
    pub ticket: Bytes,
}

impl Origin {
    /// The latency budget of the room's mode; `None` in an interactive room.
    pub fn mode_budget(&self) -> Option<Duration> {
        let deadline_ms = Terms::read(&self.ticket).map_or(0, |terms| terms.deadline_ms);
        (deadline_ms > 0).then(|| Duration::from_millis(deadline_ms.into()))
    }

    /// The age up to which the stream's frames are on time.
    pub fn deadline(&self) -> Duration {
        self.mode_budget().unwrap_or(DEADLINE)
    }
}

impl Room {
    pub(crate) fn new(name: &RoomName, node: &Handle) -> Room {
        Room {
            name: name.clone(),
            node: node.clone(),
            watch: node.watch_room(name.clone()),
            viewers: AtomicU32::new(0),
            members: AtomicU32::new(0),
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            transcoded_ms: AtomicU64::new(0),
            recorders: Arc::default(),
            speakers: Mutex::default(),
            bps: AtomicU64::new(0),
            roster: Mutex::default(),
            turn: Mutex::default(),
            early_changes: Mutex::default(),
            ending: Default::default(),
            is_large: AtomicBool::new(false),
            changes: watch::Sender::new(0),
            arrivals: Mutex::default(),
            published: Mutex::default(),
        }
    }

    /// Its name.
    pub fn name(&self) -> &RoomName {
        &self.name
    }

    /// Its state as controllers and registries report it; `None` until the first report.
    pub fn state(&self) -> watch::Receiver<Option<Arc<RoomState>>> {
        self.watch.state()
    }

    /// Its state with all streams and edges; waits at most `wait` for that.
    pub async fn known(&self, wait: Duration) -> Option<Arc<RoomState>> {
        self.wait_for(wait, |state| !state.is_partial).await
    }

    /// The same, as soon as it tells whether this stream is published.
    pub async fn known_for(&self, stream: &Stream, wait: Duration) -> Option<Arc<RoomState>> {
        self.wait_for(wait, |state| {
            !state.is_partial || origin(state, stream).is_some()
        })
        .await
    }

    /// The same, as soon as this stream is published.
    pub async fn known_with(&self, stream: &Stream, wait: Duration) -> Option<Arc<RoomState>> {
        self.wait_for(wait, |state| origin(state, stream).is_some())
            .await
    }

    /// The same, as soon as it has the room's settings and bans.
    pub async fn settings(&self, wait: Duration) -> Option<Arc<RoomState>> {
        self.wait_for(wait, |_| true).await
    }

    async fn wait_for(
        &self,
        wait: Duration,
        is_enough: impl Fn(&RoomState) -> bool,
    ) -> Option<Arc<RoomState>> {
        let mut state = self.state();
        let known = tokio::time::timeout(
            wait,
            state.wait_for(|state| state.as_deref().is_some_and(&is_enough)),
        )
        .await;
        known.ok()?.ok()?.clone()
    }

    /// Whether its residency lets this edge serve its users, as far as its state is known.
    pub fn check_residency(&self) -> Result<(), Denied> {
        let state = self.state().borrow().clone();
        match state.filter(|state| self.node.is_excluded_from(state)) {
            Some(state) => Err(Denied::Residency {
                countries: state.residency.join(", "),
            }),
            None => Ok(()),
        }
    }

    /// Its streams: those in `state`, then those that the controllers omit but whose media arrives here.
    pub fn streams(&self, state: &RoomState) -> Vec<(Stream, Origin)> {
        let named = state
            .streams
            .iter()
            .filter_map(|it| Stream::new(&it.stream).ok());
        let mut streams: Vec<_> = named
            .filter_map(|it| Some((it.clone(), origin(state, &it)?)))
            .collect();
        for arrivals in self.arriving() {
            if streams.iter().all(|(known, _)| *known != arrivals.stream) {
                streams.push((arrivals.stream.clone(), arrivals.origin.clone()));
            }
        }
        streams
    }

    /// The origin of one of its [streams](Room::streams).
    pub fn origin(&self, state: &RoomState, stream: &Stream) -> Option<Origin> {
        origin(state, stream).or_else(|| {
            let arrivals = self
                .arriving()
                .into_iter()
                .find(|it| it.stream == *stream)?;
            Some(arrivals.origin.clone())
        })
    }

    /// Keeps a stream among its [streams](Room::streams) while the result exists and notes arrivals.
    pub fn arrivals(&self, stream: &Stream, origin: &Origin) -> Arc<Arrivals> {
        let arrivals = Arc::new(Arrivals {
            stream: stream.clone(),
            origin: origin.clone(),
            last: Mutex::new(now()),
            height: AtomicU32::new(u32::MAX),
        });
        let mut all = self.arrivals.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&arrivals));
        arrivals
    }

    /// For each stream that is read at this edge, the height in pixels that satisfies all its readers.
    pub fn wanted_heights(&self) -> BTreeMap<String, u32> {
        let mut heights = BTreeMap::new();
        for reader in self.arrivals.lock().iter().filter_map(Weak::upgrade) {
            let height: &mut u32 = heights.entry(reader.stream.to_string()).or_default();
            *height = reader.height.load(Ordering::Relaxed).max(*height);
        }
        heights
    }

    /// The newest generation first.
    fn arriving(&self) -> Vec<Arc<Arrivals>> {
        let mut arriving: Vec<_> = self
            .arrivals
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        arriving.retain(|it| now().duration_since(*it.last.lock()) < MAX_SILENCE);
        arriving.sort_by_key(|it| Reverse(it.origin.generation));
        arriving
    }

    /// Notifies when a stream arrives on another path or in another generation.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Notifies the receivers of [`Room::changes`].
    pub fn changed(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            tenant: self.name.tenant.to_string(),
            room: self.name.room.to_string(),
            sent_bytes: self.sent.load(Ordering::Relaxed),
            received_bytes: self.received.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn log_usage(&self) {
        let Usage {
            tenant,
            room,
            sent_bytes,
            received_bytes,
        } = self.usage();
        if sent_bytes + received_bytes > 0 {
            tracing::info!(
                tenant,
                room,
                sent_bytes,
                received_bytes,
                "room is no longer in use at this edge"
            );
        }
    }

    /// The application's metadata; may be empty.
    pub fn metadata(&self) -> String {
        self.with_control(|control| control.metadata.clone())
    }

    /// Viewers at this edge.
    pub fn viewers(&self) -> u32 {
        self.viewers.load(Ordering::Relaxed)
    }

    /// The connections of members at this edge.
    pub fn members(&self) -> u32 {
        self.members.load(Ordering::Relaxed)
    }

    /// Counts a viewer until the guard is dropped.
    pub fn viewer(self: &Arc<Room>) -> CountGuard {
        CountGuard::new(self.clone(), |room| &room.viewers)
    }

    /// Counts a member's connection until the guard is dropped.
    pub fn member(self: &Arc<Room>) -> CountGuard {
        CountGuard::new(self.clone(), |room| &room.members)
    }
}

/// Counts a viewer or member in a room until dropped.
pub struct CountGuard {
    room: Arc<Room>,
    counter: fn(&Room) -> &AtomicU32,
}

impl CountGuard {
    fn new(room: Arc<Room>, counter: fn(&Room) -> &AtomicU32) -> CountGuard {
        counter(&room).fetch_add(1, Ordering::Relaxed);
        let counted = CountGuard { room, counter };
        counted.report();
        counted
    }

    /// The room.
    pub fn room(&self) -> &Arc<Room> {
        &self.room
    }

    fn report(&self) {
        let Room { watch, turn, .. } = &*self.room;
        // Otherwise a thread with older counts could report last.
        let _turn = turn.lock();
        watch.set_counts(self.room.viewers(), self.room.members());
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        (self.counter)(&self.room).fetch_sub(1, Ordering::Relaxed);
        self.report();
    }
}

/// Where a stream enters the backbone, according to the state of its room.
pub fn origin(state: &RoomState, stream: &Stream) -> Option<Origin> {
    let found = state.streams.iter().find(|s| s.stream == stream.as_str())?;
    let node = NodeId::new(&found.origin)
        .inspect_err(|error| tracing::warn!(%error, %stream, "invalid origin in the room's state"))
        .ok()?;
    Some(Origin {
        node,
        generation: Generation(found.generation),
        hls_base: found.hls_base,
        ticket: found.ticket.clone(),
    })
}

pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// A stream that is published at this edge, and its publisher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    /// The stream's name.
    pub stream: Stream,
    /// The subject of the publisher's token; empty for an anonymous one.
    pub identity: String,
    /// The token's `name`; may be empty.
    pub name: String,
    /// The [name](crate::Protocol::name) of its protocol.
    pub protocol: &'static str,
    /// When it started, Unix ms.
    pub started_ms: u64,
    /// Whether it has had audio.
    pub has_audio: bool,
    /// The codec, width and height, once it has had video.
    pub video: Option<(VideoCodec, u32, u32)>,
    /// Whether the video is a shared screen.
    pub is_screen: bool,
}

/// One session in a room's roster, until it is dropped.
pub struct Attendance {
    pub(crate) room: Arc<Room>,
    pub(crate) identity: String,
    pub(crate) session: u64,
}

impl Drop for Attendance {
    fn drop(&mut self) {
        let mut roster = self.room.roster.lock();
        roster.close(&self.identity, self.session, unix_ms());
    }
}
