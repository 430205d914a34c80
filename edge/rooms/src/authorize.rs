//! The check that every request with a token or stream key passes (docs/developer/tokens.md, "The check").

use std::{net::IpAddr, sync::Arc, time::Duration};

use longspan_access::{
    CONTROLLER_WAIT, RECONNECT_WAIT,
    auth::{self, Access, Denied, TooMany, Verb},
    control::{self, Marks},
    webhook::AuthRequest,
};
use longspan_clock::{unix_ms, unix_time};
use longspan_proto::{
    ids::{NodeId, Room, RoomName, Stream},
    stream_key::{Error as KeyError, StreamKey},
};
use longspan_relay::pools::{Slot, User};

use crate::{
    permit::{Meet, Permit},
    protocol::Protocol,
    rooms::Rooms,
    roster::Session,
};

/// How long a user waits for a room that only a controller can open. An election takes less.
const ELECTION_WAIT: Duration = Duration::from_secs(8);

/// What a client presents, and how it is connected.
#[derive(Clone, Copy)]
pub struct Credential<'a> {
    /// A token; or a stream key, which only allows publishing.
    pub secret: Option<&'a str>,
    /// The client's address.
    pub address: IpAddr,
    /// The client's protocol.
    pub protocol: Protocol,
    /// The client's TCP connection, which counts for its tenant once that is known.
    pub connection: Option<&'a Slot>,
}

/// What a client requests.
#[derive(Debug, Clone)]
pub enum Action {
    /// Publish a stream. Only a client with a stream key need not name it.
    Publish(Option<(Room, Stream)>),
    /// Watch a stream.
    Watch(Room, Stream),
    /// Share a stream's segments with other viewers, for as long as the token is valid.
    Share(Room, Stream),
    /// Report the playback of a stream, or test a connection for it. The application's webhook is not called.
    Report(Room, Stream),
    /// List a room's streams.
    List(Room),
    /// Join a room's messages.
    Join(Room),
    /// Join a room in a session that may then [publish and watch](Rooms::authorize_within).
    Meet(Room, Meet),
    /// Moderate a room.
    Administer(Room),
    /// List, add or delete a room's decks of slides.
    Present(Room),
    /// Get one of its slides.
    GetSlide(Room),
    /// Watch a room's recordings, also after its end.
    Replay(Room),
    /// Export one of them.
    Export(Room),
}

impl Action {
    /// Whether its user becomes a participant.
    fn attends(&self) -> bool {
        matches!(
            self,
            Action::Publish(_)
                | Action::Watch(..)
                | Action::Share(..)
                | Action::Join(_)
                | Action::Meet(..)
        )
    }

    /// Whether it must wait for the room's bans: it reads or changes stored data, and has no session that could be
    /// ended when they arrive.
    fn needs_control(&self) -> bool {
        !self.attends() && !matches!(self, Action::Report(..) | Action::List(_))
    }

    /// The grant that it needs, and the names that the client has given.
    fn into_parts(self) -> (Verb, Option<Room>, Option<Stream>) {
        match self {
            Action::Publish(Some((room, stream))) => (Verb::Publish, Some(room), Some(stream)),
            Action::Publish(None) => (Verb::Publish, None, None),
            Action::Watch(room, stream)
            | Action::Share(room, stream)
            | Action::Report(room, stream) => (Verb::Watch, Some(room), Some(stream)),
            Action::List(room) | Action::GetSlide(room) => (Verb::Watch, Some(room), None),
            Action::Join(room) | Action::Meet(room, _) => (Verb::Join, Some(room), None),
            Action::Administer(room) => (Verb::Administer, Some(room), None),
            Action::Present(room) => (Verb::Present, Some(room), None),
            Action::Replay(room) => (Verb::Replay, Some(room), None),
            Action::Export(room) => (Verb::Export, Some(room), None),
        }
    }

    /// What the credential of a redirect is valid for. Names have no spaces.
    pub(crate) fn scope(&self, edge: &NodeId) -> String {
        match self {
            Action::Watch(room, stream) | Action::Report(room, stream) => {
                format!("{edge} watch {room} {stream}")
            }
            Action::Publish(Some((room, stream))) => format!("{edge} publish {room} {stream}"),
            _ => format!("{edge} nothing"),
        }
    }
}

impl Rooms {
    /// Checks whether `credential` allows `action`.
    pub async fn authorize(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Permit, Denied> {
        let (attends, is_report) = (action.attends(), matches!(action, Action::Report(..)));
        let mut permit = self.authenticate(credential, action).await?;
        // An edge that goes away refuses the session later, and names other edges.
        if permit.room.is_none() && (!attends || self.admission.is_open()) {
            let limit = self.slots.limit();
            return Err(TooMany { limit }.into());
        }
        if is_report {
            return Ok(permit);
        }
        // A user who is refused later must not have become a participant.
        if let Some(room) = permit
            .room
            .as_ref()
            .filter(|_| attends && permit.marks.is_none())
            && let Some(why) = self.why_to_wait(room.name())
            && room.settings(ELECTION_WAIT).await.is_none()
        {
            return Err(Denied::SettingsUnavailable(why));
        }
        // A link to a recording leads to an edge within the residency.
        if let Some(room) = permit
            .room
            .as_ref()
            .filter(|_| !permit.verb.is_for_recordings())
        {
            room.check_residency()?;
        }
        self.check_seat(&mut permit).await?;
        self.webhook
            .check(&self.verifier, || auth_request(&permit, credential.address))
            .await?;
        if attends {
            if permit.marks.is_none() {
                self.check_schedule(&permit).await?;
            }
            self.check_name(&permit).await?;
            self.check_control(&mut permit, true)?;
        }
        Ok(permit)
    }

    /// Why a room's settings are unknown, if its users have to wait for them. They do whenever relays can tell them.
    fn why_to_wait(&self, room: &RoomName) -> Option<String> {
        let can_ask = self.node.knowledge().check().is_ok() && !self.node.attached().is_empty();
        let silent = can_ask.then(|| "neither a controller nor a relay answers".to_owned());
        self.node.check_snapshot(room).err().or(silent)
    }

    /// Checks whether the user of an open session may publish or watch a stream. The token is not checked again.
    pub async fn authorize_within(
        &self,
        session: &Permit,
        verb: Verb,
        stream: Stream,
    ) -> Result<Permit, Denied> {
        let mut permit = Permit::new(session.access.clone(), session.protocol, verb, Some(stream));
        (permit.address, permit.room) = (session.address, session.room.clone());
        permit.meet.clone_from(&session.meet);
        permit.verifier.clone_from(&session.verifier);
        self.check_seat(&mut permit).await?;
        if let Some(address) = permit.address {
            self.webhook
                .check(&self.verifier, || auth_request(&permit, address))
                .await?;
        }
        self.check_control(&mut permit, true)?;
        Ok(permit)
    }

    /// Checks the room's control if that was unknown when `permit` was given. For a response that has waited for the
    /// room's state; a session follows [`Permit::ended`] instead.
    pub fn recheck(&self, permit: &mut Permit) -> Result<(), Denied> {
        match permit.marks {
            Some(_) => Ok(()),
            None => self.check_control(permit, false),
        }
    }

    /// Replaces whose tokens are accepted from now on. An error changes nothing.
    pub fn change_auth(&self, config: &auth::Config) -> Result<(), auth::ConfigError> {
        self.verifier.change(config)
    }

    /// Checks the token or stream key, and the room's control: the part of [`authorize`](Rooms::authorize) that
    /// [`steer`](Rooms::steer) shares. Beyond the limit on rooms the permit has no room.
    pub(crate) async fn authenticate(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Permit, Denied> {
        let opened = self
            .steering
            .open(credential.secret, |edge| action.scope(edge))
            .await?;
        let secret = opened
            .as_ref()
            .map(|content| &*content.secret)
            .or(credential.secret);
        let (auth, needs_control) = (&self.verifier.auth, action.needs_control());
        let enters = action.attends() || matches!(action, Action::List(_));
        let always_expires = matches!(action, Action::Join(_) | Action::Share(..));
        let meet = match &action {
            Action::Meet(_, meet) => Some(meet.clone()),
            _ => None,
        };
        let checked_at = meet.as_ref().and_then(|meet| meet.began);
        let (verb, room, stream) = action.into_parts();
        let key = parse_key(secret.filter(|_| verb == Verb::Publish))?;
        let (mut access, stream) = match (&key, room) {
            (Some(key), room) => {
                // Calls to a controller are boxed: each HLS request would otherwise copy and hold their 19 KB.
                let (access, stream) =
                    Box::pin(self.verifier.check_key(key, room.zip(stream))).await?;
                (access, Some(stream))
            }
            (None, Some(room)) => (
                self.verifier
                    .check_token(secret, &room, verb, checked_at)
                    .await?,
                stream,
            ),
            (None, None) => return Err(Denied::KeyInvalid(KeyError::Prefix.to_string())),
        };
        if key.is_none() && !always_expires && !auth.streams_end() {
            access.expires = None;
        }
        if let Some(own) = auth.tenant().filter(|it| *it != access.room.tenant) {
            let why = format!("this edge serves only the tenant {own}");
            return Err(Denied::Forbidden(why));
        }
        if let Some(connection) = credential.connection
            && !connection.assign(
                &access.room.tenant,
                User::new(&access.room, &access.identity),
            )
        {
            let limit = connection.pool().limit();
            return Err(Denied::TooManyConnections { limit });
        }
        let mut permit = Permit::new(access, credential.protocol, verb, stream);
        permit.key = key;
        permit.verifier = Some(self.verifier.clone());
        permit.address = Some(credential.address);
        permit.room = self.get(&permit.access.room).ok();
        if let Some(room) = &permit.room {
            let has_controller = self.node.has_controller();
            if needs_control || has_controller || self.node.knowledge().check().is_ok() {
                room.settings(CONTROLLER_WAIT).await;
            }
            if !has_controller {
                self.node
                    .check_room(room.name())
                    .map_err(Denied::SettingsUnavailable)?;
            }
            if needs_control {
                room.settings(RECONNECT_WAIT - CONTROLLER_WAIT)
                    .await
                    .ok_or(Denied::KeysUnavailable)?;
            }
        }
        if let Some(meet) = meet {
            permit.meet = meet;
            refresh(&mut permit).await?;
        }
        if enters {
            self.check_schedule(&permit).await?;
        }
        self.check_control(&mut permit, false)?;
        Ok(permit)
    }

    /// Checks the token of an agent's worker.
    pub async fn authorize_worker(&self, token: &str) -> Result<auth::Worker, Denied> {
        self.verifier.check_worker(token).await
    }

    /// Checks the stream's breakout group. A stream key is for one stream, which its creator has chosen.
    async fn check_seat(&self, permit: &mut Permit) -> Result<(), Denied> {
        let stream = permit.stream.as_ref().filter(|_| permit.key.is_none());
        let seat = (self.seats).check(&permit.access, permit.room.as_ref(), stream);
        permit.seat = seat.await?;
        Ok(())
    }

    /// Checks the room's control. With `attends` the user becomes a participant.
    fn check_control(&self, permit: &mut Permit, attends: bool) -> Result<(), Denied> {
        let state = permit
            .room
            .as_ref()
            .and_then(|room| room.state().borrow().clone());
        let (sent, none) = (
            state.as_ref().and_then(|it| it.control.as_ref()),
            Default::default(),
        );
        let (control, access) = (sent.unwrap_or(&none), &permit.access);
        let published = permit.published().cloned();
        let now_ms = unix_ms();
        match permit.verb.is_for_recordings() {
            true => control::check_identity(control, access, now_ms)?,
            false => control::check(control, access, published.as_ref(), now_ms)?,
        }
        permit.marks = sent.map(|it| Marks::new(it, &access.identity, published.as_ref(), now_ms));
        if let Some(room) = permit.room.as_ref().filter(|_| attends) {
            let session = Session {
                protocol: permit.protocol.name,
                published,
                rank: access.rank(),
                is_agent: permit.meet.is_agent,
                livekit: permit.meet.livekit.clone(),
                ..Session::default()
            };
            permit.attendance = self.attend(room, control, access, session)?.map(Arc::new);
        }
        Ok(())
    }
}

/// Lets a LiveKit session outlast its token until its class ends, if its tenant allows that.
async fn refresh(permit: &mut Permit) -> Result<(), Denied> {
    let has_expired = permit.access.time_left(unix_time()) == Some(Duration::ZERO);
    let began_ms = permit.meet.began.unwrap_or_default().saturating_mul(1_000);
    let (mut outlasts, mut ended_ms) = (false, 0);
    if let Some(room) = &permit.room {
        if has_expired {
            room.settings(RECONNECT_WAIT)
                .await
                .ok_or(Denied::KeysUnavailable)?;
        }
        (outlasts, ended_ms) = room.with_control(|it| (it.livekit_refresh, it.ended_ms));
    }
    if has_expired && !outlasts {
        return Err(Denied::Invalid("it has expired".to_owned()));
    } else if has_expired && began_ms.saturating_add(1_000) <= ended_ms {
        return Err(Denied::RoomEnded);
    }
    permit.access.expires.take_if(|_| outlasts);
    Ok(())
}

/// `None` if the secret is something else than a stream key.
fn parse_key(secret: Option<&str>) -> Result<Option<StreamKey>, Denied> {
    match secret.map(str::parse) {
        None | Some(Err(KeyError::Prefix)) => Ok(None),
        Some(Err(error)) => Err(Denied::KeyInvalid(error.to_string())),
        Some(Ok(key)) => Ok(Some(key)),
    }
}

fn auth_request(permit: &Permit, address: IpAddr) -> AuthRequest {
    let Access { room, identity, .. } = &permit.access;
    AuthRequest {
        action: match (permit.verb, &permit.stream) {
            (Verb::Publish, _) => "publish",
            (Verb::Watch, Some(_)) | (Verb::Replay | Verb::Export, _) => "play",
            (Verb::Watch, None) | (Verb::Join | Verb::Administer | Verb::Present, _) => "join",
        },
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        stream: permit.stream.as_ref().map(Stream::to_string),
        identity: identity.clone(),
        protocol: permit.protocol.name,
        address,
    }
}
