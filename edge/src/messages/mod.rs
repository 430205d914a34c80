//! The room's messages at the edge: a WebSocket for each member, `GET /rooms/ROOM/messages`
//! (docs/messages.md).
//!
//! Pure: [`wire`] (the protocol with members, in JSON and CBOR), [`member`] (the protocol state of
//! one member), [`view`] (state and recent messages of a room), [`outbox`] (requests that the
//! leader of the room's log has not answered), [`leader_discovery`] (which relay of a placement
//! group to try next), [`presence`] (which members are here, and when to report them),
//! [`batching`] (when new messages are written to the members), [`goaway`] (the notice to members
//! of an edge that drains or stops).
//! Around them `hub` connects a room to the leader of its log, and `socket` a member to its room.
//! `member_writer` lets both write to the same connection.

pub mod batching;
pub mod goaway;
mod hub;
mod leader;
pub mod leader_discovery;
pub mod member;
mod member_writer;
pub mod outbox;
pub mod presence;
mod rate;
mod socket;
pub mod view;
pub mod wire;

#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use longspan_proto::ids::{Room, RoomName};
use longspan_relay::node::Handle;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{goaway::GoAway, hub::Hub, member_writer::MemberWriter};
use crate::{
    auth::{Access, Denied},
    clock::Clock,
    drain::{Admission, AdmissionState, GoingAway},
    http::Caller,
    rooms::{Rooms, TooMany},
};

pub(crate) use socket::router;

/// How often an edge that stops checks whether its members are gone.
const MEMBER_CHECK: Duration = Duration::from_millis(20);

/// The shortest notice that members of a drained edge get. Not [`Limits::goaway`], which may be
/// zero: unlike a stopping process, a drain does not make anybody wait.
const MIN_DRAIN_NOTICE: Duration = Duration::from_secs(5);

/// Decides whether a caller may join a room.
pub(crate) type Authorize =
    Arc<dyn Fn(Caller, Room) -> BoxFuture<'static, Result<Access, Denied>> + Send + Sync>;

/// Limits of an edge's members and their rooms. Exceeding one is answered with an error that names
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Members connected to this edge; one more is refused with 503 `too_many_members`.
    pub members: usize,
    /// Of each member.
    pub member: member::Limits,
    /// Of each room.
    pub view: view::Limits,
    /// Of each room.
    pub outbox: outbox::Limits,
    /// Messages a second that all members of a room at this edge may publish in the long run; more
    /// are answered `room_rate_limited`. Each of them goes to every member.
    pub room_rate: u32,
    /// The same at once.
    pub room_burst: u32,
    /// Whether rooms are told which members are here.
    pub presence: bool,
    /// How long members have to move to another edge before this one stops. Another second is added
    /// for each thousand members, so that the other edges are not overrun.
    pub goaway: Duration,
    /// How long a room is followed after its last member left, for members that reconnect.
    pub linger: Duration,
    /// A member that accepts no data for this long is disconnected.
    pub write: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            members: 20_000,
            member: member::Limits::default(),
            view: view::Limits::default(),
            outbox: outbox::Limits::default(),
            room_rate: 1_000,
            room_burst: 2_000,
            presence: true,
            goaway: Duration::from_secs(5),
            linger: Duration::from_secs(30),
            write: Duration::from_secs(20),
        }
    }
}

/// The messages of all rooms at one edge.
pub(crate) struct Messages {
    node: Handle,
    rooms: Arc<Rooms>,
    limits: Limits,
    authorize: Authorize,
    clock: Clock,
    hubs: Mutex<HashMap<RoomName, Arc<Hub>>>,
    members: AtomicUsize,
    next_key: AtomicU64,
    tasks: TaskTracker,
    stop: CancellationToken,
    admission: Arc<Admission>,
    /// Set while members are to leave this edge.
    goaway: watch::Sender<Option<GoAway>>,
}

/// Why a member cannot connect here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum JoinRefused {
    #[error("this edge has {limit} members, the limit; try another")]
    TooManyMembers { limit: usize },
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
}

impl Messages {
    /// Spawns its tasks in `tasks`; they end with `stop`.
    pub(crate) fn new(
        node: Handle,
        rooms: Arc<Rooms>,
        limits: Limits,
        authorize: Authorize,
        admission: Arc<Admission>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Messages {
        describe();
        Messages {
            node,
            rooms,
            limits,
            authorize,
            clock: Clock::new(),
            hubs: Mutex::default(),
            members: AtomicUsize::new(0),
            next_key: AtomicU64::new(1),
            tasks,
            stop,
            admission,
            goaway: watch::Sender::new(None),
        }
    }

    /// Sends members to other edges while this one is drained. Never returns.
    pub(crate) async fn follow_admission(&self) {
        let mut admission = self.admission.watch();
        loop {
            let state = *admission.borrow_and_update();
            let goaway = match state {
                AdmissionState::Open => None,
                AdmissionState::Draining => {
                    let least = self.limits.goaway.max(MIN_DRAIN_NOTICE);
                    Some(self.notice(least, self.admission.time_left()))
                }
                AdmissionState::DrainExpired => Some(GoAway::Close),
                // `send_members_away` takes over.
                AdmissionState::Stopping => return std::future::pending().await,
            };
            self.goaway.send_replace(goaway);
            let _ = admission.changed().await;
        }
    }

    /// For an edge that stops: sends members to other edges, and returns when all are gone or the
    /// deadline has passed.
    pub(crate) async fn send_members_away(&self) {
        let notice = self.notice(self.limits.goaway, Duration::MAX);
        let deadline = notice.deadline();
        self.goaway.send_replace(Some(notice));
        let all_gone = async {
            while self.members.load(Ordering::Relaxed) > 0 {
                sleep(MEMBER_CHECK).await;
            }
        };
        let _ = timeout(deadline, all_gone).await;
    }

    fn notice(&self, least: Duration, most: Duration) -> GoAway {
        let members = self.members.load(Ordering::Relaxed);
        let notice = GoAway::notice(self.admission.alternatives(), members, least, most);
        tracing::info!(members, leaving = ?notice, "members are told to go");
        notice
    }

    /// How long a room is followed after its last member left: nobody reconnects to an edge that
    /// admits nobody.
    fn linger(&self) -> Duration {
        match self.admission.is_open() {
            true => self.limits.linger,
            false => Duration::ZERO,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RoomName, Arc<Hub>>> {
        self.hubs.lock()
    }

    /// Admits a member and registers it at the room's hub, which is started if there is none.
    fn join(
        self: &Arc<Self>,
        name: &RoomName,
        writer: MemberWriter,
    ) -> Result<hub::Membership, JoinRefused> {
        self.admission.admit_http()?;
        let limit = self.limits.members;
        let counted = self
            .members
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |members| {
                (members < limit).then_some(members + 1)
            });
        if counted.is_err() {
            return Err(JoinRefused::TooManyMembers { limit });
        }
        let slot = MemberSlot(self.clone());
        let room = self.rooms.get(name)?;
        let mut hubs = self.lock();
        let hub = hubs.entry(name.clone()).or_insert_with(|| {
            let hub = Arc::new(Hub::new(self.node.clone(), room, self.limits));
            let (messages, running) = (self.clone(), hub.clone());
            self.tasks
                .spawn(async move { running.run(&messages).await });
            hub
        });
        // Under the lock, because a hub without members may be removed at any time.
        let key = outbox::MemberKey(self.next_key.fetch_add(1, Ordering::Relaxed));
        Ok(hub.join(key, slot, writer))
    }

    /// Removes a hub unless it has members; whether it was removed.
    fn remove_if_empty(&self, hub: &Hub) -> bool {
        let mut hubs = self.lock();
        let is_empty = hub.members() == 0;
        if is_empty {
            hubs.remove(hub.room());
        }
        is_empty
    }
}

/// One of the [`Limits::members`] that may be connected; given back when dropped.
struct MemberSlot(Arc<Messages>);

impl MemberSlot {
    fn messages(&self) -> &Messages {
        &self.0
    }
}

impl Drop for MemberSlot {
    fn drop(&mut self) {
        self.0.members.fetch_sub(1, Ordering::Relaxed);
    }
}

fn describe() {
    use metrics::{Unit, describe_counter, describe_histogram};
    describe_histogram!(
        "longspan_log_ack_seconds",
        Unit::Seconds,
        "From a member's message reaching its edge to the ack of the leader of the room's log."
    );
    describe_counter!(
        "longspan_log_gaps_total",
        Unit::Count,
        "Gaps that were told to members."
    );
}
