//! The rooms in use at this edge, and what all their users share.

mod attendance;
mod on_air;
mod telemetry;

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_access::{Verifier, auth::Auth, saved_keys::SavedKeys, webhook::Webhook};
use longspan_clock::unix_ms;
use longspan_proto::ids::RoomName;
use longspan_relay::{
    node::Handle,
    pools::{Pool, Slot},
};
use longspan_telemetry::{INTERVAL, Row};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::telemetry::Unreported;
pub use self::{
    attendance::{MemberObserver, Observer},
    on_air::OnAir,
};
use crate::{
    drain::Admission,
    groups::Seats,
    mutes::Mutes,
    room::{Room, Usage, now},
    roster::Elsewhere,
    sessions::Sessions,
    steering::{self, Steering},
};
pub use longspan_access::auth::TooMany;

/// How often unused rooms are removed.
const SWEEP: Duration = Duration::from_secs(1);

/// Sends an encoded envelope to its recipient, and returns the number of its connections.
pub type SendDirect = Box<dyn Fn(Bytes) -> u32 + Send + Sync>;

/// What [`Rooms`] begins with.
pub struct Config {
    /// Checks tokens.
    pub auth: Auth,
    /// Where their keys are saved; none: there is no data directory.
    pub saved_keys: Option<SavedKeys>,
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
    pub(crate) verifier: Arc<Verifier>,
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
    /// Who is in which breakout group.
    pub seats: Seats,
    /// Who is muted by the room's state.
    pub mutes: Mutes,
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

impl Rooms {
    /// Nothing happens in the background until [`run`](Rooms::run).
    pub fn new(node: Handle, config: Config) -> Rooms {
        crate::metrics::describe();
        let verifier = Verifier::new(node.clone(), config.auth, config.saved_keys);
        let steering = Steering::new(node.clone(), config.steering);
        steering.restore(&verifier.shared_key());
        Rooms {
            verifier: Arc::new(verifier),
            webhook: config.webhook,
            admission: Admission::new(node.clone()),
            steering,
            sessions: Sessions::default(),
            tasks: TaskTracker::new(),
            movable: TaskTracker::new(),
            stop: CancellationToken::new(),
            direct: OnceLock::new(),
            seats: Seats::default(),
            mutes: Mutes::default(),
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

    /// Follows drains and keys, saves the keys and removes unused rooms, until the edge stops.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let sweep = async {
                loop {
                    sleep(SWEEP).await;
                    self.sweep(now());
                }
            };
            let all = async {
                tokio::join!(
                    self.admission.follow_directory(),
                    self.verifier.follow_keys(),
                    self.verifier.save_keys(),
                    sweep
                )
            };
            self.stop.run_until_cancelled(all).await;
        })
    }

    /// Why no user could be admitted, as text for `/readyz`.
    pub fn ready(&self) -> Result<(), String> {
        self.verifier.ready()
    }

    /// The room of this name. From now on its state is followed.
    pub fn get(&self, name: &RoomName) -> Result<Arc<Room>, TooMany> {
        let mut open = self.open.lock();
        if let Some(entry) = open.get_mut(name) {
            entry.idle = None;
            return Ok(entry.room.clone());
        }
        let limit = self.slots.limit();
        let slot = self
            .slots
            .take(&name.tenant, None)
            .ok_or(TooMany { limit })?;
        let room = Arc::new(Room::new(name, &self.node));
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

    /// The rooms in use.
    pub fn names(&self) -> Vec<RoomName> {
        self.open.lock().keys().cloned().collect()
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
