//! One client's session, from its join to its leave. It outlasts its WebSocket, so that the client can resume.
//!
//! Each input changes the pure parts. [`Session::settle`] then derives everything else from them: the participant that
//! others see, the messages to the client, and the streams of its peer connections.

mod negotiation;
mod opening;
mod requests;
mod updates;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use livekit_protocol::{
    ConnectionQuality, DisconnectReason, JoinRequest, LeaveRequest, ParticipantInfo, RegionInfo,
    RegionSettings, SignalResponse, SubscriptionPermission, leave_request::Action as Next,
    participant_info::State, signal_response::Message as Response,
};
use longspan_access::auth::Denied;
use longspan_rooms::{
    Attendance, CountGuard, Permit, RightsWatch, Room,
    clock::sleep_until_some,
    drain::AdmissionState,
    metrics::{self, rejected},
    pools::Slot,
};
use longspan_webrtc::{Peer, PeerEvent};
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep, sleep_until},
};

use self::negotiation::Negotiation;
use crate::{
    Service,
    announced::Announced,
    attachments::Attachments,
    bridge::Bridge,
    claims::Ticket,
    data,
    events::TrackEvents,
    meeting::{Mail, Seat},
    participant::Profile,
    publications::Publications,
    socket::Socket,
    subscriptions::Subscriptions,
};

const TICK: Duration = Duration::from_millis(500);

/// A WebSocket that is silent for this long is closed, and a session without one ends after as long again.
const ABSENCE: Duration = Duration::from_secs(20);

/// How far ahead of their pace a client's requests are read.
const BURST: Duration = Duration::from_secs(10);

/// How long the peer connections stay open after a leave, so that the client learns the reason first.
const FAREWELL: Duration = Duration::from_secs(1);

/// The participants of a room leave a draining edge this far apart: edges take a thousand joins a second.
const PER_PARTICIPANT: Duration = Duration::from_millis(1);

/// See the [module](self).
pub(crate) struct Session {
    service: Arc<Service>,
    permit: Permit,
    rights: RightsWatch,
    /// As of the last time that it settled. Nothing wakes the session when the room's messages mute it.
    may_speak: bool,
    room: Arc<Room>,
    seat: Seat,
    meter: metrics::Session,
    /// Until the session begins.
    request: Option<JoinRequest>,

    socket: Option<Socket>,
    /// When the client last sent a message, or lost its socket.
    heard: Instant,
    /// When it is within its rate of requests again.
    due: Instant,

    /// The peer connection on which the client makes offers.
    publisher: Arc<Peer>,
    /// The one on which it receives; the same, if it has only one.
    subscriber: Arc<Peer>,
    events: mpsc::Receiver<PeerEvent>,
    /// Those of `publisher`, if that is another.
    other_events: Option<mpsc::Receiver<PeerEvent>>,
    negotiation: Negotiation,
    attachments: Attachments,

    /// What never changes, and its state.
    base: ParticipantInfo,
    profile: Profile,
    /// That of the application's token.
    first_profile: Profile,
    audience: Option<SubscriptionPermission>,
    publications: Publications,
    subscriptions: Subscriptions,
    sender: data::Sender,
    bridge: Bridge,
    track_events: TrackEvents,
    /// Of `subscriber`, and of `publisher` if that is another.
    losses: [f32; 2],
    /// The audio sections in which it speaks.
    speaking: BTreeSet<String>,

    announced: Announced,
    /// What the client was last told of itself, its connection and the room.
    own: ParticipantInfo,
    quality: ConnectionQuality,
    was_lost: bool,
    room_info: livekit_protocol::Room,
    /// What its refreshed token holds, and when that was sent.
    ticket: Ticket,
    refreshed: Option<Instant>,

    /// Shows it to the members of other protocols, unless it is hidden.
    listing: Option<Attendance>,
    /// An agent is none, so that its job ends with the last user.
    _member: Option<CountGuard>,
    _connection: Option<Arc<Slot>>,
}

/// Why a session ends.
enum End {
    /// The client has left, or is gone.
    Gone(DisconnectReason, &'static str),
    /// It is told to leave, or to join again.
    Leave(DisconnectReason, Next, &'static str),
}

impl End {
    const LEFT: End = End::Gone(DisconnectReason::ClientInitiated, "disconnected");
}

impl From<Denied> for End {
    fn from(denied: Denied) -> End {
        let (reason, next) = match denied {
            Denied::Removed | Denied::Banned { .. } => {
                (DisconnectReason::ParticipantRemoved, Next::Disconnect)
            }
            Denied::RoomEnded | Denied::UnscheduledClass => {
                (DisconnectReason::RoomDeleted, Next::Disconnect)
            }
            // The protocol has no such reason. The refusal of its next join tells it.
            _ => (DisconnectReason::StateMismatch, Next::Reconnect),
        };
        End::Leave(reason, next, denied.slug())
    }
}

/// The message that ends a session.
pub(crate) fn leave(
    reason: DisconnectReason,
    next: Next,
    regions: Option<RegionSettings>,
) -> Bytes {
    encode(Response::Leave(LeaveRequest {
        can_reconnect: next != Next::Disconnect,
        reason: reason.into(),
        action: next.into(),
        regions,
    }))
}

fn encode(message: Response) -> Bytes {
    SignalResponse {
        message: Some(message),
    }
    .encode_to_vec()
    .into()
}

/// Never returns without a queue.
async fn next<T>(queue: Option<&mut mpsc::Receiver<T>>) -> Option<T> {
    match queue {
        Some(queue) => queue.recv().await,
        None => std::future::pending().await,
    }
}

impl Session {
    pub(crate) async fn run(mut self, socket: Socket) {
        let _movable = self.service.streams.rooms.movable.token();
        self.socket = Some(socket);
        let Err(mut end) = self.serve().await;
        if matches!(end, End::Leave(DisconnectReason::MediaFailure, ..)) && self.is_leaving().await
        {
            end = End::LEFT;
        }
        let (End::Gone(reason, slug) | End::Leave(reason, _, slug)) = end;
        self.seat.set_reason(reason);
        self.permit.set_end(slug);
        let (End::Leave(_, next, _), Some(socket)) = (end, self.socket.take()) else {
            return;
        };
        rejected(slug);
        let region = |url: String| RegionInfo {
            region: url.clone(),
            url,
            distance: 0,
        };
        let others = self
            .service
            .streams
            .rooms
            .admission
            .alternatives()
            .into_iter()
            .map(region);
        let regions = (next == Next::Reconnect).then(|| RegionSettings {
            regions: others.collect(),
        });
        let _ = socket.sender.try_send(leave(reason, next, regions));
        let _peers = (self.publisher.clone(), self.subscriber.clone());
        drop(self);
        let _ = tokio::time::timeout(FAREWELL, socket.sender.closed()).await;
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, End> {
        let (meeting, streams) = (self.seat.meeting.clone(), self.service.streams.clone());
        let (mut view, mut speakers, mut room) = (
            meeting.view.subscribe(),
            meeting.speakers.subscribe(),
            self.room.state(),
        );
        let (ended, drained) = (
            self.permit.ended(),
            drained(self.service.clone(), self.room.members()),
        );
        tokio::pin!(ended, drained);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.begin().await?;
        speakers.mark_changed();
        loop {
            let (requests, due) = (self.socket.as_mut().map(|it| &mut it.receiver), self.due);
            let request = async {
                if due > Instant::now() + BURST {
                    sleep_until((due - BURST).into()).await;
                }
                next(requests).await
            };
            let has_changed = tokio::select! {
                request = request => self.handle_request(request).await?,
                event = self.events.recv() => self.handle_event(event, 0)?,
                event = next(self.other_events.as_mut()) => self.handle_event(event, 1)?,
                Some(mail) = self.seat.mail.recv() => self.handle_mail(mail).await?,
                Some(report) = self.attachments.reports.recv() => self.handle_report(report),
                Ok(()) = view.changed() => true,
                Ok(()) = room.changed() => true,
                Ok(()) = speakers.changed() => {
                    let current = speakers.borrow_and_update().clone();
                    self.tell_speakers(&current)
                }
                () = sleep_until_some(self.negotiation.confirms_at.map(Into::into)) => self.confirm(),
                _ = ticks.tick() => self.tick()?,
                () = self.seat.overrun.cancelled() => return Err(too_slow()),
                denied = &mut ended => return Err(denied.into()),
                () = &mut drained => return Err(End::Leave(DisconnectReason::Migration, Next::Reconnect, "going_away")),
                () = streams.stop.cancelled() => return Err(End::Leave(DisconnectReason::ServerShutdown, Next::Reconnect, "going_away")),
            };
            if has_changed {
                view.mark_unchanged();
                self.settle().await?;
            }
        }
    }

    /// Like all handlers, returns whether the session has to [settle](Session::settle).
    fn handle_event(&mut self, event: Option<PeerEvent>, peer: usize) -> Result<bool, End> {
        match event {
            None => {
                return Err(End::Leave(
                    DisconnectReason::MediaFailure,
                    Next::Reconnect,
                    "timeout",
                ));
            }
            Some(PeerEvent::Overrun) => return Err(too_slow()),
            Some(PeerEvent::Connected) => {
                self.base.set_state(State::Active);
                return Ok(true);
            }
            Some(PeerEvent::Data(bytes, is_reliable)) => {
                self.meter.received(bytes.len());
                match (self.sender).accept(
                    &bytes,
                    is_reliable,
                    &self.own,
                    &self.permit.access.grants,
                ) {
                    Ok(Some(packet)) => {
                        let others = self.announced.participants();
                        match self.bridge.copy(&packet.0, &self.own, others) {
                            Ok(()) => self.seat.send(packet.0),
                            Err(why) => rejected(why.slug()),
                        }
                    }
                    Ok(None) => {}
                    Err(slug) => rejected(slug),
                }
            }
            Some(PeerEvent::Paused(mid, is_paused)) => self.tell_paused(&mid, is_paused),
            Some(PeerEvent::Level(mid, level)) => self.set_level(mid, level),
            Some(PeerEvent::Loss(loss)) => {
                self.losses[peer] = loss;
                return Ok(self.tell_quality());
            }
        }
        Ok(false)
    }

    async fn handle_mail(&mut self, mail: Mail) -> Result<bool, End> {
        match mail {
            Mail::Packet(packet) => {
                self.subscriber
                    .send(packet.data.clone(), packet.is_reliable)
                    .await;
                return Ok(false);
            }
            Mail::Resume(socket) => self.resume(socket),
            Mail::Command(command, answer) => {
                let result = self.obey(*command);
                self.settle().await?;
                let _ = answer.send(result.map(|()| self.record()));
            }
        }
        Ok(true)
    }

    fn tick(&mut self) -> Result<bool, End> {
        if self.heard.elapsed() > ABSENCE {
            self.socket
                .as_ref()
                .ok_or(End::Gone(DisconnectReason::ConnectionTimeout, "timeout"))?;
            self.lose_socket();
        }
        self.check_negotiation()?;
        self.refresh_token();
        self.tell_room();
        let is_outdated = self.may_speak != self.rights.get().audio;
        Ok(self.tell_quality() | self.review_demand() | is_outdated)
    }

    /// A client that does not take its messages has to resume.
    fn send(&mut self, message: Response) {
        let (Some(socket), bytes) = (&self.socket, encode(message)) else {
            return;
        };
        self.meter.sent(bytes.len());
        if socket.sender.try_send(bytes).is_err() {
            self.lose_socket();
        }
    }

    fn lose_socket(&mut self) {
        (self.socket, self.heard) = (None, Instant::now());
    }
}

fn too_slow() -> End {
    End::Leave(DisconnectReason::StateMismatch, Next::Reconnect, "too_slow")
}

/// Completes when a client is to move: at once if another edge can take it, else at the drain's deadline.
async fn drained(service: Arc<Service>, place: u32) {
    let admission = &service.streams.rooms.admission;
    loop {
        admission.wait_until_closed().await;
        sleep(PER_PARTICIPANT * place).await;
        let state = *admission.watch().borrow();
        if state == AdmissionState::DrainExpired
            || (state != AdmissionState::Open && !admission.alternatives().is_empty())
        {
            return;
        }
        sleep(TICK).await;
    }
}
