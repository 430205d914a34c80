//! How a session begins, and how it resumes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use livekit_protocol::{
    Codec, ConnectionQuality, IceServer, JoinResponse, ParticipantInfo, ParticipantUpdate,
    ReconnectResponse, RoomUpdate, participant_info::State, signal_response::Message as Response,
};
use longspan_clock::unix_ms;
use longspan_rooms::Permit;
use longspan_webrtc::{Labels, Server};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::{End, Session, negotiation::Negotiation};
use crate::{
    Client, Refusal, Service,
    announced::Announced,
    attachments::Attachments,
    bridge::{self, Bridge},
    claims::Ticket,
    client::Application,
    events::TrackEvents,
    exchange::follow_edges,
    meeting::MAX_PARTICIPANTS,
    participant::Profile,
    publications::Publications,
    socket::Socket,
    subscriptions::Subscriptions,
    view,
    wire::Record,
};

const LABELS: Labels = Labels {
    reliable: "_reliable",
    lossy: "_lossy",
};

/// A client pings so often, and resumes after so long without a message, in seconds. That is how it notices a dead machine.
const PING_INTERVAL_S: i32 = 2;
const PING_TIMEOUT_S: i32 = 7;

/// How long a new client waits for the participants at other edges. Later ones come as updates.
const OTHERS: Duration = Duration::from_secs(1);

/// A refreshed token is valid for this long, and is replaced after half of it.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);

/// A client that asks for another video codec falls back to the first.
const CODECS: [&str; 4] = ["video/VP8", "video/H264", "audio/opus", "audio/red"];

impl Session {
    /// Takes a seat in the room. The client is told nothing until the session [runs](Session::run).
    pub(crate) async fn open(
        service: &Arc<Service>,
        server: &Arc<Server>,
        permit: Permit,
        application: Application,
        client: &Client,
    ) -> Result<Session, Refusal> {
        let (streams, access, now) = (&service.streams, &permit.access, Instant::now());
        let (room, meeting) = (
            streams.rooms.get(&access.room)?,
            service.meeting(&access.room),
        );
        let limit = application.limit(&permit, &room, &streams.node);
        let Application {
            join,
            ticket,
            profile,
            sid,
            received,
            ..
        } = application;
        let (subscriber, events) = server.open_peer(&permit, LABELS, true).await?;
        let subscriber = Arc::new(subscriber);
        let (publisher, other_events) = match join.is_single {
            true => (subscriber.clone(), None),
            false => server
                .open_peer(&permit, LABELS, false)
                .await
                .map(|(peer, events)| (Arc::new(peer), Some(events)))?,
        };
        let first_profile = Profile {
            name: access.name.clone(),
            is_hidden: access.hidden,
            ..profile
        };
        let (profile, mut rights) = (
            match ticket.profile.clone() {
                Some(changes) => first_profile.with_changes(changes),
                None => first_profile.clone(),
            },
            (permit.rights()).with_mute(streams.rooms.mutes.follow(&permit)),
        );
        // It replaces a known session of its identity, whatever the clock of that one's edge.
        let earlier = meeting
            .view
            .borrow()
            .get(&access.identity)
            .map_or(0, |it| it.info.joined_at_ms + 1);
        let joined_at_ms = earlier.max(unix_ms() as i64);
        let sdk = join.request.client_info.clone().unwrap_or_default();
        let base = ParticipantInfo {
            sid,
            identity: access.identity.clone(),
            state: State::Joined.into(),
            joined_at: joined_at_ms / 1_000,
            joined_at_ms,
            region: service.region(),
            client_protocol: sdk.client_protocol,
            capabilities: sdk.capabilities.into_iter().take(16).collect(),
            ..ParticipantInfo::default()
        };
        let own = profile.describe(rights.get(), base.clone());
        let follow = || {
            let edges = follow_edges(service.clone(), meeting.clone(), room.clone());
            let chat =
                bridge::deliver_chat(service.messages.clone(), meeting.clone(), room.clone());
            AbortOnDropHandle::new(tokio::spawn(async { tokio::join!(edges, chat).0 }))
        };
        let mut record = Record {
            info: own.clone(),
            ..Record::default()
        };
        // Nobody sees it before it is admitted.
        record.info.permission.get_or_insert_default().hidden |= limit > 0;
        let seat = meeting
            .join(record, follow)
            .ok_or(Refusal::Full(MAX_PARTICIPANTS))?;
        // A client that joins again is in a hurry, and its last edge may be dead.
        if ticket.began.is_none() {
            let _ = timeout(OTHERS, meeting.is_complete.subscribe().wait_for(|it| *it)).await;
        }
        view::check_limit(&meeting.view.borrow(), &base, limit)?;
        let is_automatic = join
            .request
            .connection_settings
            .is_none_or(|it| it.auto_subscribe);
        Ok(Session {
            seat,
            bridge: Bridge::new(service.messages.clone(), room.clone(), access.clone()),
            track_events: TrackEvents::new(streams.rooms.clone(), room.clone()),
            was_lost: false,
            service: service.clone(),
            may_speak: rights.get().audio,
            rights,
            meter: streams.rooms.session(&permit, room.clone()),
            request: Some(join.request),
            socket: None,
            heard: now,
            due: now,
            attachments: Attachments::new(
                streams.clone(),
                permit.clone(),
                publisher.clone(),
                subscriber.clone(),
            ),
            publisher,
            subscriber,
            events,
            other_events,
            negotiation: Negotiation::new(join.is_single),
            base,
            profile,
            first_profile,
            audience: None,
            publications: Publications::new(&access.identity),
            subscriptions: Subscriptions::new(is_automatic),
            sender: Default::default(),
            losses: [0.0; 2],
            speaking: Default::default(),
            announced: Announced::default(),
            own,
            quality: ConnectionQuality::Excellent,
            room_info: Default::default(),
            ticket: Ticket {
                began: ticket.began.or(Some(received)),
                ..ticket
            },
            refreshed: None,
            listing: None,
            _member: (!permit.meet.is_agent).then(|| room.member()),
            _connection: client.connection.clone(),
            room,
            permit,
        })
    }

    /// Answers the join request.
    pub(super) async fn begin(&mut self) -> Result<(), End> {
        let (request, meeting) = (
            self.request.take().unwrap_or_default(),
            self.seat.meeting.clone(),
        );
        if self.profile.can_update_metadata {
            let _ = self.profile.update(
                String::new(),
                request.metadata,
                request.participant_attributes,
            );
        }
        let view = meeting.view.borrow().clone();
        let others = self
            .announced
            .poll(&view, &self.base.identity, |_| None)
            .unwrap_or_default();
        (self.own, self.room_info) = (self.record().info, self.describe_room());
        let response = JoinResponse {
            room: Some(self.room_info.clone()),
            participant: Some(self.announced.versioned(self.own.clone())),
            other_participants: others.participants,
            server_version: self.service.server_info().version,
            server_region: self.base.region.clone(),
            server_info: Some(self.service.server_info()),
            ice_servers: self.ice_servers(),
            subscriber_primary: !self.negotiation.is_single,
            ping_interval: PING_INTERVAL_S,
            ping_timeout: PING_TIMEOUT_S,
            enabled_publish_codecs: CODECS
                .map(|mime| Codec {
                    mime: mime.to_owned(),
                    ..Codec::default()
                })
                .into(),
            fast_publish: self
                .own
                .permission
                .as_ref()
                .is_some_and(|it| it.can_publish),
            ..JoinResponse::default()
        };
        self.send(Response::Join(response));
        self.refresh_token();
        self.tell_all_qualities();
        request
            .add_track_requests
            .into_iter()
            .for_each(|track| self.add_track(track));
        if let Some(offer) = request.publisher_offer {
            self.answer(offer).await?;
        }
        self.settle().await
    }

    /// Continues on a new WebSocket, with all that the client may have missed.
    pub(super) fn resume(&mut self, socket: Socket) {
        (self.socket, self.heard, self.refreshed) = (Some(socket), Instant::now(), None);
        self.send(Response::Reconnect(ReconnectResponse {
            ice_servers: self.ice_servers(),
            server_info: Some(self.service.server_info()),
            last_message_seq: self.sender.last_sequence,
            client_configuration: None,
        }));
        let own = self.announced.versioned(self.own.clone());
        for participants in [vec![own]].into_iter().chain(self.announced.repeat()) {
            self.send(Response::Update(ParticipantUpdate { participants }));
        }
        self.send(Response::RoomUpdate(RoomUpdate {
            room: Some(self.room_info.clone()),
        }));
        self.tell_all_qualities();
        self.repeat_publications();
        self.resume_negotiation();
    }

    /// Sends the token with which the client resumes or joins again, if the last one is old or outdated.
    pub(super) fn refresh_token(&mut self) {
        let profile = (self.profile != self.first_profile)
            .then(|| self.profile.changes_from(&self.first_profile));
        let is_recent = self
            .refreshed
            .is_some_and(|at| at.elapsed() < TOKEN_LIFETIME / 2);
        if is_recent && self.ticket.profile == profile {
            return;
        }
        let streams = &self.service.streams;
        self.ticket = Ticket {
            token: std::mem::take(&mut self.ticket.token),
            began: self.ticket.began,
            edge: Some(streams.node.id().clone()),
            profile,
        };
        let json = serde_json::to_string(&self.ticket).unwrap_or_default();
        if let Some(token) = streams.rooms.steering.seal_session(json, TOKEN_LIFETIME) {
            self.refreshed = Some(Instant::now());
            self.send(Response::RefreshToken(token));
        }
    }

    fn ice_servers(&self) -> Vec<IceServer> {
        let names = format!("{},{}", self.subscriber.name(), self.publisher.name());
        let servers = self
            .service
            .ice
            .servers(&self.permit.access, &names)
            .into_iter();
        let convert = |server: longspan_webrtc::IceServer| {
            let (username, credential) = server.credentials.unwrap_or_default();
            IceServer {
                urls: vec![server.url],
                username,
                credential,
            }
        };
        servers.map(convert).collect()
    }
}
