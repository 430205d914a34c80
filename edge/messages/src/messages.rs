//! Admits members to their rooms, and sends them elsewhere when the edge goes away.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{extract::ws::WebSocketUpgrade, response::Response};
use longspan_access::auth::{Access, MAX_IDENTITY};
use longspan_proto::{
    control::{answer::Reply, query::Request},
    ids::RoomName,
    wire::envelope::{Envelope, MAX_MEMBER},
};
use longspan_relay::node::IncomingQuery;
use longspan_rooms::{
    IsMuted, Permit, Protocol, Room, Rooms, TooMany,
    drain::{AdmissionState, GoingAway},
    groups::{STATE_WAIT, Seat, is_staff},
    pools::Slot,
};
use longspan_task::essential;
use metrics::{Unit, describe_counter, describe_histogram};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    context::Context,
    events::Events,
    follower::Follower,
    goaway::GoAway,
    hub::{Hub, Membership},
    limits::Limits,
    member::Member,
    member_writer::MemberWriter,
    outbox::MemberKey,
    permissions::Permissions,
    poster::Poster,
    shared_socket::SharedSocket,
    socket::{self, Connection},
    view::View,
    wire::Encoding,
};

/// The protocol of members.
pub const WEBSOCKET: Protocol = Protocol::http("ws");

/// How often an edge that stops checks whether its members are gone.
const MEMBER_CHECK: Duration = Duration::from_millis(20);

/// The shortest notice that members of a drained edge get. Not [`Limits::goaway`], which may be
/// zero: unlike a stopping process, a drain does not make anybody wait.
const MIN_DRAIN_NOTICE: Duration = Duration::from_secs(5);

type Hubs = Mutex<HashMap<RoomName, Arc<Hub>>>;

/// The messages of all rooms at one edge.
pub struct Messages {
    context: Arc<Context>,
    hubs: Arc<Hubs>,
    next_key: AtomicU64,
    events: Arc<Events>,
}

/// Why a member cannot connect here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefused {
    /// The limit on members is reached.
    #[error(
        "this edge has reached its limit of {limit} members (limits.members), or the user or the tenant has its share of it; try another"
    )]
    TooManyMembers {
        /// The limit.
        limit: usize,
    },
    /// The client offers only unknown subprotocols.
    #[error("none of the subprotocols {0:?} is supported; use one of: {known}", known = Encoding::PROTOCOLS.join(", "))]
    UnknownSubprotocol(String),
    /// The edge is draining or stopping.
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    /// The limit on rooms is reached.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
}

impl Messages {
    /// Its tasks end when the edge stops. `events_dir` keeps the events that cannot be reported yet.
    pub fn new(rooms: Arc<Rooms>, limits: Limits, events_dir: Option<PathBuf>) -> Arc<Messages> {
        describe_histogram!(
            "longspan_log_ack_seconds",
            Unit::Seconds,
            "Time from a member's message reaching its edge to the acknowledgement by the room's leader"
        );
        describe_counter!(
            "longspan_log_gaps_total",
            Unit::Count,
            "Gaps in a room's message log reported to members"
        );
        let events = Events::start(&rooms, events_dir);
        let hubs = Arc::<Hubs>::default();
        let erasures =
            (rooms.node).queries_for(|request| matches!(request, Request::EraseViews(_)));
        let erase = essential(
            "view erasure",
            erase_views(erasures, hubs.clone(), events.clone()),
        );
        (rooms.tasks).spawn(rooms.stop.clone().run_until_cancelled_owned(erase));
        let known = Arc::downgrade(&hubs);
        let send = move |envelope| {
            let message = Envelope::decode(envelope).ok()?;
            let hub = known.upgrade()?.lock().get(&message.room)?.clone();
            Some(hub.send_direct(message))
        };
        let _ = rooms.direct.set(Box::new(move |it| send(it).unwrap_or(0)));
        let messages = Arc::new(Messages {
            context: Arc::new(Context::new(rooms.clone(), limits)),
            hubs,
            next_key: AtomicU64::new(1),
            events,
        });
        let weak = Arc::downgrade(&messages);
        rooms.seats.set_source(Arc::new(move |seat, is_held| {
            let messages = weak.upgrade();
            Box::pin(async move {
                match messages {
                    Some(messages) => messages.wait_for_seat(seat, is_held).await,
                    None => std::future::pending().await,
                }
            })
        }));
        let weak = Arc::downgrade(&messages);
        rooms.mutes.set_source(Box::new(move |room, identity| {
            Some(weak.upgrade()?.follow_mute(room, identity))
        }));
        if limits.presence {
            let weak = Arc::downgrade(&messages);
            rooms.observe_members(Box::new(move |room| {
                if let Some(messages) = weak.upgrade() {
                    messages.with_hub(room.clone(), |hub| hub.members_changed());
                }
            }));
        }
        messages
    }

    /// For an edge whose tasks have ended: whether the rooms' journals have all its joins and leaves.
    pub fn has_reported_events(&self) -> bool {
        !self.events.has_unreported.load(Ordering::Relaxed)
    }

    /// Admits a member and serves its WebSocket. `socket`: the connection, if the room's hub may write to it
    /// directly. `skips`: state that was overwritten since may be left out. `history`: the welcome has the newest
    /// `log` messages.
    pub fn accept(
        self: &Arc<Self>,
        permit: Permit,
        upgrade: WebSocketUpgrade,
        socket: Option<Arc<SharedSocket>>,
        skips: bool,
        history: bool,
    ) -> Result<Response, JoinRefused> {
        let (context, access) = (self.context.clone(), &permit.access);
        let (upgrade, encoding) =
            socket::negotiate(upgrade).map_err(JoinRefused::UnknownSubprotocol)?;
        let name = name(access);
        context.rooms.admission.admit(WEBSOCKET)?;
        let limit = context.limits.members;
        let slot = context
            .slot(access)
            .ok_or(JoinRefused::TooManyMembers { limit })?;
        let room = context.rooms.get(&access.room)?;
        let mut membership = self.join(
            room.clone(),
            name.clone(),
            slot,
            MemberWriter::new(socket, encoding),
        );
        membership.in_room = Some(room.member());
        let tasks = context.rooms.tasks.clone();
        Ok(upgrade.on_upgrade(move |socket| {
            tasks.track_future(async move {
                let member = Member::new(
                    context.clock.now(),
                    context.limits.member,
                    permit.access.room.clone(),
                    name,
                    Permissions::of(&permit.access),
                );
                let connection = Connection {
                    context: &context,
                    session: context.rooms.session(&permit, room),
                    socket,
                    encoding,
                    member: member
                        .skipping(skips)
                        .with_history(history)
                        .with_introduction(&permit.access.name, permit.access.rank()),
                    membership,
                    permit: &permit,
                    rights: permit.rights(),
                };
                connection.run(permit.ended()).await;
            })
        }))
    }

    /// Registers a member at the room's hub.
    fn join(
        self: &Arc<Self>,
        room: Arc<Room>,
        name: Arc<str>,
        slot: Slot,
        writer: MemberWriter,
    ) -> Membership {
        let key = MemberKey(self.next_key.fetch_add(1, Ordering::Relaxed));
        self.with_hub(room, |hub| hub.join(key, name, slot, writer))
    }

    /// Publishes for a user of another protocol. `None` at the limit of members.
    pub fn poster(self: &Arc<Self>, room: Arc<Room>, access: &Access) -> Option<Poster> {
        let (name, slot) = (name(access), self.context.slot(access)?);
        // Without a name it gets no direct message, which would count as delivered.
        let membership = self.join(
            room,
            "".into(),
            slot,
            MemberWriter::new(None, Encoding::Json),
        );
        Some(Poster::new(self.context.clone(), membership, name))
    }

    /// Whether the chat is locked for a user, if this edge follows the room's messages.
    pub fn is_chat_locked(&self, access: &Access) -> bool {
        let hub = self.hubs.lock().get(&access.room).cloned();
        let permissions = Permissions::of(access);
        hub.is_some_and(|hub| hub.view(|view| permissions.is_chat_locked(&access.identity, view)))
    }

    /// Whether a user may get a page of a deck: a student only one that the board has shown.
    pub async fn allows_slide(
        self: &Arc<Self>,
        room: Arc<Room>,
        access: &Access,
        (deck, page): (&str, u32),
    ) -> bool {
        if is_staff(access) {
            return true;
        }
        let (hub, changes) = self.with_hub(room, |hub| (hub.clone(), hub.follow()));
        let shown = hub.wait_for(changes, |view| view.has_shown(deck, page));
        timeout(STATE_WAIT, shown).await.is_ok()
    }

    async fn wait_for_seat(self: &Arc<Self>, seat: Seat, is_held: bool) {
        let (hub, _in_use) = self.with_hub(seat.room, |hub| (hub.clone(), hub.follow()));
        let number = |view: &View| view.group_of(&seat.identity).map(|group| group.number);
        let is_met = |view: &View| (number(view) == Some(seat.group)) == is_held;
        hub.wait_for(hub.follow_arrangement(), is_met).await;
    }

    /// While the view is not loaded, the last answer holds.
    fn follow_mute(self: &Arc<Self>, room: Arc<Room>, identity: String) -> IsMuted {
        let (hub, in_use) = self.with_hub(room, |hub| (hub.clone(), hub.follow()));
        let (mut changes, mut is_muted) = (hub.follow_arrangement(), false);
        changes.mark_changed();
        Box::new(move || {
            let _in_use = &in_use;
            if changes.has_changed().unwrap_or(false) {
                changes.mark_unchanged();
                let now = hub.view(|view| view.is_loaded().then(|| view.is_muted(&identity)));
                is_muted = now.unwrap_or(is_muted);
            }
            is_muted
        })
    }

    /// Reads a room's messages.
    pub fn follow(self: &Arc<Self>, room: Arc<Room>) -> Follower {
        self.with_hub(room, |hub| Follower::new(hub.clone()))
    }

    /// Calls `enter` under the lock, because an unused hub may be removed at any time. Starts the hub if there is none.
    fn with_hub<T>(self: &Arc<Self>, room: Arc<Room>, enter: impl FnOnce(&Arc<Hub>) -> T) -> T {
        let Context { rooms, limits, .. } = &*self.context;
        let mut hubs = self.hubs.lock();
        let hub = hubs.entry(room.name().clone()).or_insert_with(|| {
            let hub = Arc::new(Hub::new(rooms.node.clone(), room, *limits));
            let (messages, running) = (self.clone(), hub.clone());
            rooms.tasks.spawn(async move {
                let remove_if_empty = || messages.remove_if_empty(&running);
                essential("room hub", running.run(&messages.context, remove_if_empty)).await;
            });
            hub
        });
        hub.follow_class();
        enter(hub)
    }

    /// Removes a hub unless it is in use; whether it was removed.
    fn remove_if_empty(&self, hub: &Hub) -> bool {
        let mut hubs = self.hubs.lock();
        let is_empty = hub.is_unused();
        if is_empty {
            hubs.remove(hub.room());
        }
        is_empty
    }

    /// Sends members to other edges while this one is drained. Never returns.
    pub async fn follow_admission(&self) {
        let mut admission = self.context.rooms.admission.watch();
        loop {
            let state = *admission.borrow_and_update();
            let goaway = match state {
                AdmissionState::Open => None,
                AdmissionState::Draining => {
                    let least = self.context.limits.goaway.max(MIN_DRAIN_NOTICE);
                    Some(self.notice(least, self.context.rooms.admission.time_left()))
                }
                AdmissionState::DrainExpired => Some(GoAway::Close),
                // `send_members_away` takes over.
                AdmissionState::Stopping => return std::future::pending().await,
            };
            self.context.goaway.send_replace(goaway);
            let _ = admission.changed().await;
        }
    }

    /// For an edge that stops: sends members to other edges, and returns when all are gone or the
    /// deadline has passed.
    pub async fn send_members_away(&self) {
        let notice = self.notice(self.context.limits.goaway, Duration::MAX);
        let deadline = notice.deadline();
        self.context.goaway.send_replace(Some(notice));
        let all_gone = async {
            while self.context.members() > 0 {
                sleep(MEMBER_CHECK).await;
            }
        };
        let _ = timeout(deadline, all_gone).await;
    }

    fn notice(&self, least: Duration, most: Duration) -> GoAway {
        let members = self.context.members();
        let notice = GoAway::notice(
            self.context.rooms.admission.alternatives(),
            members,
            least,
            most,
        );
        tracing::info!(members, leaving = ?notice, "asking members to reconnect to another edge");
        notice
    }
}

/// Unloads the views of erased rooms. The log announces an erasure too, but a member could join before that arrives.
/// Also erases unreported events.
async fn erase_views(
    mut queries: mpsc::Receiver<IncomingQuery>,
    hubs: Arc<Hubs>,
    events: Arc<Events>,
) {
    while let Some(IncomingQuery { request, responder }) = queries.recv().await {
        if let Request::EraseViews(all) = request {
            let is_erased = |room| {
                all.erasures
                    .iter()
                    .any(|erasure| erasure.identity.is_empty() && erasure.covers_room(room))
            };
            let hubs = Vec::from_iter(hubs.lock().values().cloned());
            for hub in hubs.iter().filter(|hub| is_erased(hub.room())) {
                hub.unload();
            }
            let erased = events.erase(&all.erasures).await;
            responder.reply(erased.map_or_else(Reply::Error, |()| Reply::Done(Default::default())));
        }
    }
}

/// The member's name: the token's subject, or a random one.
fn name(access: &Access) -> Arc<str> {
    const { assert!(MAX_IDENTITY <= MAX_MEMBER) };
    match access.identity.as_str() {
        "" => format!("m-{:016x}", rand::random::<u64>()).into(),
        identity => identity.into(),
    }
}
