//! The rooms in use at this edge: their state as the controllers report it, and their viewers and
//! members here.

mod attendance;
mod on_air;
mod telemetry;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
pub use longspan_access::auth::TooMany;
use longspan_access::{
    Verifier,
    auth::{Auth, Denied},
    webhook::Webhook,
};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::RoomState,
    ids::{Generation, NodeId, RoomName, Stream},
    wire::ticket::Terms,
};
use longspan_relay::{
    node::{Handle, RoomWatch},
    pools::{Pool, Slot},
    repair::policy::DEADLINE,
};
use longspan_telemetry::{INTERVAL, Row};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{sync::watch, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::telemetry::Unreported;
pub use self::{
    attendance::{Attendance, MemberObserver, Observer},
    on_air::{OnAir, Published},
};
use crate::{
    drain::Admission,
    roster::{Elsewhere, Roster},
    sessions::Sessions,
    steering::{self, Steering},
};

/// A stream that the controllers omit stays available while its frames arrive, with pauses up to this long. Video that
/// stands still is repeated more often.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// How often unused rooms are removed.
const SWEEP: Duration = Duration::from_secs(1);

/// Sends an encoded envelope to its recipient, and returns the number of its connections.
pub type SendDirect = Box<dyn Fn(Bytes) -> u32 + Send + Sync>;

/// What [`Rooms`] begins with.
pub struct Config {
    /// Checks tokens.
    pub auth: Auth,
    /// Calls the application.
    pub webhook: Webhook,
    /// How users are sent to edges.
    pub steering: steering::Config,
    /// Rooms in use here, or requested recently.
    pub limit: usize,
    /// How long an unused room is kept.
    pub linger: Duration,
}

/// All rooms of this edge, and the admission of their users. See the [crate](crate).
pub struct Rooms {
    /// The embedded forwarding node.
    pub node: Handle,
    /// Private, so that no protocol can accept a token without the rest of [`Rooms::authorize`].
    pub(crate) verifier: Verifier,
    /// Calls the application.
    pub webhook: Webhook,
    /// Whether the edge is draining or stopping.
    pub admission: Admission,
    /// Chooses edges for users.
    pub steering: Steering,
    /// The telemetry of sessions.
    pub sessions: Sessions,
    /// All tasks that the edge waits for before it stops its node.
    pub tasks: TaskTracker,
    /// Clients that reconnect to another edge on request. A handover waits for their tokens to be dropped.
    pub movable: TaskTracker,
    /// Cancelled when the edge stops.
    pub stop: CancellationToken,
    /// Takes the controller's messages for single members.
    pub direct: OnceLock<SendDirect>,
    pub(crate) slots: Pool,
    linger: Duration,
    open: Mutex<HashMap<RoomName, Entry>>,
    /// By tenant. Locked before anything else.
    tenants_elsewhere: Mutex<HashMap<String, Elsewhere>>,
    observer: OnceLock<Observer>,
    member_observer: OnceLock<MemberObserver>,
    /// Bytes of recordings since the last rows.
    replayed: Mutex<HashMap<RoomName, u64>>,
    /// Rows of what has ended since the last batch. Nothing else is locked under it.
    pending: Mutex<Vec<Row>>,
}

struct Entry {
    room: Arc<Room>,
    /// Since when the room is unused.
    idle: Option<Instant>,
    /// Its bytes at the last sweep.
    swept: (Instant, u64),
    unreported: Unreported,
    _slot: Slot,
}

/// One room, while it is in use and a little longer.
pub struct Room {
    name: RoomName,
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
    /// Both in bit/s, between the last two sweeps.
    bps: AtomicU64,
    roster: Mutex<Roster>,
    is_large: AtomicBool,
    /// Counts changes of the paths on which its streams arrive.
    changes: watch::Sender<u64>,
    /// One for each reader of its streams.
    arrivals: Mutex<Vec<Weak<Arrivals>>>,
    published: Mutex<Vec<Weak<Mutex<Published>>>>,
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

impl Rooms {
    /// Nothing happens in the background until [`run`](Rooms::run).
    pub fn new(node: Handle, config: Config) -> Rooms {
        crate::metrics::describe();
        Rooms {
            verifier: Verifier::new(node.clone(), config.auth),
            webhook: config.webhook,
            admission: Admission::new(node.clone()),
            steering: Steering::new(node.clone(), config.steering),
            sessions: Sessions::default(),
            tasks: TaskTracker::new(),
            movable: TaskTracker::new(),
            stop: CancellationToken::new(),
            direct: OnceLock::new(),
            slots: node.pools().add("rooms per edge", config.limit),
            node,
            linger: config.linger,
            open: Mutex::default(),
            tenants_elsewhere: Mutex::default(),
            observer: OnceLock::new(),
            member_observer: OnceLock::new(),
            replayed: Mutex::default(),
            pending: Mutex::default(),
        }
    }

    /// Follows drains and removes unused rooms, until the edge stops.
    pub async fn run(self: Arc<Self>) {
        let sweep = async {
            loop {
                sleep(SWEEP).await;
                self.sweep(now());
            }
        };
        let both = async { tokio::join!(self.admission.follow_directory(), sweep) };
        self.stop.run_until_cancelled(both).await;
    }

    /// The room of this name. From now on its state is followed.
    pub fn get(&self, name: &RoomName) -> Result<Arc<Room>, TooMany> {
        let mut open = self.open.lock();
        if let Some(entry) = open.get_mut(name) {
            entry.idle = None;
            return Ok(entry.room.clone());
        }
        let limit = self.slots.limit();
        let slot = self.slots.take(&name.tenant).ok_or(TooMany { limit })?;
        let room = Arc::new(Room {
            name: name.clone(),
            node: self.node.clone(),
            watch: self.node.watch_room(name.clone()),
            viewers: AtomicU32::new(0),
            members: AtomicU32::new(0),
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            transcoded_ms: AtomicU64::new(0),
            bps: AtomicU64::new(0),
            roster: Mutex::default(),
            is_large: AtomicBool::new(false),
            changes: watch::Sender::new(0),
            arrivals: Mutex::default(),
            published: Mutex::default(),
        });
        let entry = Entry {
            room: room.clone(),
            idle: None,
            swept: (now(), 0),
            unreported: Unreported::default(),
            _slot: slot,
        };
        open.insert(name.clone(), entry);
        Ok(room)
    }

    /// The room of this name, if it is in use.
    pub fn find(&self, name: &RoomName) -> Option<Arc<Room>> {
        Some(self.open.lock().get(name)?.room.clone())
    }

    /// Removes rooms that have been unused for long enough. Called every second.
    pub(crate) fn sweep(&self, now: Instant) {
        self.sweep_participants();
        let mut open = self.open.lock();
        open.retain(|_, entry| {
            let room = &entry.room;
            let bytes = room.sent.load(Ordering::Relaxed) + room.received.load(Ordering::Relaxed);
            let (since, before) = std::mem::replace(&mut entry.swept, (now, bytes));
            entry.unreported.add_time(room, now.duration_since(since));
            let seconds = now.duration_since(since).as_secs_f64().max(1.0);
            room.bps.store(
                ((bytes - before) as f64 * 8.0 / seconds) as u64,
                Ordering::Relaxed,
            );
            if Arc::strong_count(room) > 1 || room.roster.lock().count() > 0 {
                entry.idle = None;
                return true;
            }
            let is_kept = now.duration_since(*entry.idle.get_or_insert(now)) < self.linger;
            if !is_kept {
                entry.room.log_usage();
                let (at_ms, span_ms) = (unix_ms(), INTERVAL.as_millis() as u64);
                if let Some(last) = entry.unreported.take(room, at_ms, span_ms) {
                    self.add_row(last);
                }
            }
            is_kept
        });
    }

    /// The members of all rooms, and their bit/s.
    pub(crate) fn totals(&self) -> (u32, u64) {
        let open = self.open.lock();
        let rooms = || open.values().map(|entry| &entry.room);
        let bps = rooms().map(|room| room.bps.load(Ordering::Relaxed));
        (rooms().map(|room| room.members()).sum(), bps.sum())
    }

    /// The traffic of each room in use.
    pub fn usage(&self) -> Vec<Usage> {
        self.open
            .lock()
            .values()
            .map(|entry| entry.room.usage())
            .collect()
    }
}

impl Room {
    /// Its name.
    pub fn name(&self) -> &RoomName {
        &self.name
    }

    /// Its state as the controllers report it; `None` until the first report.
    pub fn state(&self) -> watch::Receiver<Option<Arc<RoomState>>> {
        self.watch.state()
    }

    /// Its state; waits at most `wait` for the first report.
    pub async fn known(&self, wait: Duration) -> Option<Arc<RoomState>> {
        let mut state = self.state();
        let known = tokio::time::timeout(wait, state.wait_for(Option::is_some)).await;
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

    fn usage(&self) -> Usage {
        Usage {
            tenant: self.name.tenant.to_string(),
            room: self.name.room.to_string(),
            sent_bytes: self.sent.load(Ordering::Relaxed),
            received_bytes: self.received.load(Ordering::Relaxed),
        }
    }

    fn log_usage(&self) {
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
        let Room { watch, .. } = &*self.room;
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

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
