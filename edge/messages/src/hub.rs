//! One room at this edge: follows the room's log, forwards members' requests to its leader and
//! hands them the answers. The driver of [`View`], the outbox and the presence reporter.

mod follow;
mod forward;
mod state;

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_proto::{
    ids::RoomName,
    time::Time,
    version::CURRENT,
    wire::{envelope::Envelope, room::Request},
};
use longspan_relay::node::{Handle, RoomView};
use longspan_roomlog::Retention;
use longspan_rooms::{CountGuard, Room, pools::Slot};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::yield_now,
    time::{MissedTickBehavior, interval, sleep},
};

use self::state::{LocalMember, SessionProgress, State};
use super::{
    batching::Batching,
    leader::Leader,
    member,
    member_writer::{MemberWriter, NextFrame},
    outbox::MemberKey,
    view::{Cursor, Next, View},
    wire::{self, Encoding},
};
use crate::{context::Context, limits::Limits};

pub(super) use self::state::LeaderResponse;

/// How often timeouts are checked. Requests time out this much late at most.
const TICK: Duration = Duration::from_millis(250);

/// Responses queued for a member. A member may have fewer requests in flight.
// limit: responses to a member | connection | Not reached: a member has fewer unanswered messages
const RESPONSE_QUEUE: usize = 256;

/// Members written to before the hub yields to its other work: about a millisecond.
const WRITE_CHUNK: usize = 64;

/// See the [module](self).
pub(super) struct Hub {
    node: Handle,
    room: Arc<Room>,
    limits: Limits,
    state: Mutex<State>,
    /// The view has something new for the members.
    view_changed: Notify,
    /// The same for followers, which have its receivers.
    followers: watch::Sender<()>,
    /// The last [`View::arrangement`], for those who wait for nothing else.
    arrangement: watch::Sender<u64>,
    /// The leader of the room's placement group that was found last.
    leader: watch::Sender<Option<Leader>>,
    /// Something waits to be sent to the leader.
    has_requests: Notify,
    /// The leader has not answered for too long: call it again.
    call_stalled: Notify,
    /// The view was unloaded: read the room again.
    unloaded: Notify,
}

/// Why a request was not queued for the room's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotQueued {
    /// The queue is full.
    Busy { limit: usize },
    /// The room's members at this edge publish more than this many messages a second.
    RateLimited { limit: u32 },
}

/// A member's registration at a hub; ends when dropped.
pub(super) struct Membership {
    pub hub: Arc<Hub>,
    pub key: MemberKey,
    pub responses: mpsc::Receiver<LeaderResponse>,
    pub writer: Arc<MemberWriter>,
    _slot: Slot,
    /// None for a user who is counted by another protocol.
    pub in_room: Option<CountGuard>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut state = self.hub.lock();
        state.leave(self.key);
        state
            .sessions
            .retain(|_, progress| progress.member != self.key);
    }
}

impl Hub {
    pub fn new(node: Handle, room: Arc<Room>, limits: Limits) -> Hub {
        Hub {
            node,
            room,
            limits,
            state: Mutex::new(State::new(&limits)),
            view_changed: Notify::new(),
            followers: watch::Sender::new(()),
            arrangement: watch::Sender::new(0),
            leader: watch::Sender::new(None),
            has_requests: Notify::new(),
            call_stalled: Notify::new(),
            unloaded: Notify::new(),
        }
    }

    pub fn room(&self) -> &RoomName {
        self.room.name()
    }

    /// Whether it has neither members nor followers.
    pub fn is_unused(&self) -> bool {
        self.is_empty() && self.followers.is_closed()
    }

    /// Whether no member is connected to it, or has to be reported by it.
    fn is_empty(&self) -> bool {
        self.room.with_roster(|it| it.member_counts().present) == 0
            && self.lock().local_members() == 0
    }

    /// Reports the room's members anew.
    pub fn members_changed(&self) {
        self.has_requests.notify_one();
    }

    /// Notifies of new messages, and keeps the hub in use.
    pub fn follow(&self) -> watch::Receiver<()> {
        self.followers.subscribe()
    }

    /// Notifies when [`View::arrangement`] changes.
    pub fn follow_arrangement(&self) -> watch::Receiver<u64> {
        self.arrangement.subscribe()
    }

    /// Completes once the view is loaded and `is_met`. It is checked again at each of the `changes`.
    pub async fn wait_for<T>(
        &self,
        mut changes: watch::Receiver<T>,
        is_met: impl Fn(&View) -> bool,
    ) {
        while !self.view(|view| view.is_loaded() && is_met(view)) {
            // The hub has the sender.
            let _ = changes.changed().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn join(
        self: &Arc<Self>,
        key: MemberKey,
        name: Arc<str>,
        slot: Slot,
        writer: MemberWriter,
    ) -> Membership {
        let (sender, responses) = mpsc::channel(RESPONSE_QUEUE);
        let writer = Arc::new(writer);
        let member = LocalMember {
            name,
            responses: sender,
            writer: writer.clone(),
        };
        self.lock().join(key, member);
        Membership {
            hub: self.clone(),
            key,

            responses,
            writer,
            _slot: slot,
            in_room: None,
        }
    }

    /// Has the log begin the next class once the room is open again. Until it has, nobody gets the room's state.
    pub fn follow_class(&self) {
        let state = self.room.state().borrow().clone();
        let control = state.as_ref().and_then(|state| state.control.as_ref());
        let Some(control) = control.filter(|it| it.closed_until_ms <= unix_ms()) else {
            return;
        };
        let after_ms = if control.keeps_state || control.inherits_ms == control.ended_ms {
            0
        } else {
            control.ended_ms
        };
        let mut state = self.lock();
        if state.class_after_ms != Some(after_ms) && self.node.backbone_version() >= CURRENT {
            state.class_after_ms = Some(after_ms);
            state.view.expect_class(after_ms);
            self.has_requests.notify_one();
        }
    }

    /// Sends a message to its recipient only. Returns the number of its connections.
    pub fn send_direct(&self, message: Envelope) -> u32 {
        self.lock().send_direct(message)
    }

    /// Forgets the room's messages and state, so that no member joins before they are read again.
    pub fn unload(&self) {
        self.lock().view.unload();
        self.unloaded.notify_one();
    }

    /// Calls `read` with the room's view, under the hub's lock.
    pub fn view<T>(&self, read: impl FnOnce(&View) -> T) -> T {
        read(&self.lock().view)
    }

    /// Queues a member's request for the leader, after `preceding`, which has no answer.
    pub fn ask_leader(
        &self,
        now: Time,
        key: MemberKey,
        preceding: Option<Request>,
        request: &Request,
    ) -> Result<(), NotQueued> {
        let mut state = self.lock();
        if let Request::Publish(message) = request
            && !state.rate.allows(now, message)
        {
            let limit = self.limits.room_rate;
            return Err(NotQueued::RateLimited { limit });
        }
        let pushed = state.outbox.push(now, key, preceding, request);
        pushed.map_err(|full| NotQueued::Busy { limit: full.limit })?;
        let session = match request {
            Request::Publish(message) => message.session,
            Request::QueryHeld { session } | Request::Skip { session, .. } => *session,
            // Sent by the hub itself, never for a member.
            Request::Roster(_)
            | Request::Heartbeat { .. }
            | Request::Events(_)
            | Request::BeginClass { .. } => return Ok(()),
        };
        let progress = state.sessions.entry(session).or_insert(SessionProgress {
            member: key,
            n: 0,
            is_ephemeral: false,
        });
        progress.member = key;
        drop(state);
        self.has_requests.notify_one();
        Ok(())
    }

    /// Serves the room until it has had no members for [`Limits::linger`], and `remove_if_empty` succeeds.
    pub async fn run(&self, context: &Context, remove_if_empty: impl Fn() -> bool) {
        let room = self.room.state();
        tokio::select! {
            () = self.follow_settings(room.clone()) => {}
            () = self.follow_log(context, room.clone()) => {}
            () = self.forward_requests(context, room) => {}
            () = self.check_timeouts(context, remove_if_empty) => {}
            () = self.write_to_members(context) => {}
            () = context.rooms.stop.cancelled() => {}
        }
    }

    /// Follows the room's ends, and applies the operators' retention policy to members that resume.
    async fn follow_settings(&self, mut room: RoomView) {
        loop {
            let policy = room.borrow_and_update().as_ref().and_then(|room| room.keep);
            let retention = policy
                .as_ref()
                .map_or(Retention::ALL, Retention::from_control);
            self.lock().view.set_retention(retention);
            self.follow_class();
            if room.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Times out requests and stalled calls. Returns when the room has been empty for long enough.
    async fn check_timeouts(&self, context: &Context, remove_if_empty: impl Fn() -> bool) {
        let mut idle = Duration::ZERO;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let now = context.clock.now();
            let mut state = self.lock();
            let is_stalled = state.outbox.is_stalled(now);
            // The log may have had no space for the room.
            if state.view.awaits_class() {
                state.class_sent = None;
                self.has_requests.notify_one();
            }
            for request in state.outbox.expire(now) {
                let (n, why) = (request.n, state.why_no_leader());
                state.respond(request.member, LeaderResponse::Unavailable { n, why });
            }
            drop(state);
            if is_stalled {
                self.call_stalled.notify_one();
            }
            idle = if self.is_empty() {
                idle + TICK
            } else {
                Duration::ZERO
            };
            if idle >= context.linger() && remove_if_empty() {
                return;
            }
        }
    }

    /// Writes new messages to the members, in batches where they are frequent.
    async fn write_to_members(&self, context: &Context) {
        let mut batching = Batching::default();
        loop {
            self.view_changed.notified().await;
            self.followers.send_replace(());
            let arrangement = self.view(View::arrangement);
            (self.arrangement)
                .send_if_modified(|last| std::mem::replace(last, arrangement) != arrangement);
            let now = context.clock.now();
            let (here, in_room) = {
                let state = self.lock();
                (state.local_members(), state.room_members())
            };
            let wait = batching.schedule(now, here, in_room).saturating_since(now);
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let writers = self.lock().writers();
            for chunk in writers.chunks(WRITE_CHUNK) {
                chunk.iter().for_each(|writer| writer.prefetch());
                // Most members are at the same cursor and get the same frame. Made anew for each
                // chunk: new messages may have come since.
                let mut frames: Vec<((Cursor, Encoding), NextFrame)> = Vec::new();
                for writer in chunk {
                    writer.write_next(|cursor, encoding| {
                        let key = (cursor, encoding);
                        if let Some((_, frame)) = frames.iter().find(|(of, _)| *of == key) {
                            return frame.clone();
                        }
                        let frame = self.next_frame(cursor, encoding);
                        frames.push((key, frame.clone()));
                        frame
                    });
                }
                yield_now().await;
            }
        }
    }

    fn next_frame(&self, mut cursor: Cursor, encoding: Encoding) -> NextFrame {
        let (has_totals, next) = self.view(|view| {
            let has_totals = view.has_new_totals(cursor);
            (has_totals, member::next_batch(view, &mut cursor))
        });
        match next {
            // These differ between members.
            _ if has_totals => NextFrame::ForTask,
            Next::Events(batch) if batch.events.iter().any(|event| event.privacy().is_some()) => {
                NextFrame::ForTask
            }
            Next::Nothing => NextFrame::Nothing,
            Next::Gap { .. } => NextFrame::ForTask,
            Next::Events(batch) => {
                let encoded = wire::encode_batch(encoding, &batch.events, batch.skipped);
                NextFrame::Frame(cursor, wire::websocket_frame(encoding, &encoded))
            }
        }
    }
}
