//! Decides whether a user may publish, watch or join: by token or stream key, by the room's control, then by the application's webhook.

use std::{net::IpAddr, sync::Arc};

use longspan_access::{
    CONTROLLER_WAIT, RECONNECT_WAIT,
    auth::{Access, Denied, Verb},
    control::{self, Marks},
    webhook::AuthRequest,
};
use longspan_clock::unix_ms;
use longspan_proto::{
    ids::{NodeId, Room, Stream},
    stream_key::{Error as KeyError, StreamKey},
};
use longspan_relay::pools::Slot;

use crate::{permit::Permit, protocol::Protocol, rooms::Rooms};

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
    /// List a room's streams.
    List(Room),
    /// Join a room's messages.
    Join(Room),
    /// Join a room in a session that goes on to [publish and watch](Rooms::authorize_within). With a time in Unix
    /// seconds it continues a session that began then, whose token may have expired unless `auth.streams_end` is set.
    Meet(Room, Option<u64>),
    /// Moderate a room.
    Administer(Room),
    /// Watch a room's recordings, also after its end.
    Replay(Room),
}

impl Action {
    /// What the credential of a redirect is valid for. Names have no spaces.
    pub(crate) fn scope(&self, edge: &NodeId) -> String {
        match self {
            Action::Watch(room, stream) => format!("{edge} watch {room} {stream}"),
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
        let attends = !matches!(
            action,
            Action::List(_) | Action::Administer(_) | Action::Replay(_)
        );
        let mut permit = self.authenticate(credential, action).await?;
        // A link to a recording leads to an edge within the residency.
        if let Some(room) = permit.room.as_ref().filter(|_| permit.verb != Verb::Replay) {
            room.check_residency()?;
        }
        self.webhook
            .check(|| auth_request(&permit, credential.address))
            .await?;
        if attends {
            self.check_control(&mut permit, true)?;
        }
        Ok(permit)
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
        if let Some(address) = permit.address {
            self.webhook
                .check(|| auth_request(&permit, address))
                .await?;
        }
        self.check_control(&mut permit, true)?;
        Ok(permit)
    }

    /// Checks that `credential` allows to watch a stream, for a report or a connection test. The application's
    /// webhook is not called, and the user does not become a participant.
    pub async fn authorize_report(
        &self,
        credential: Credential<'_>,
        room: Room,
        stream: Stream,
    ) -> Result<Permit, Denied> {
        self.authenticate(credential, Action::Watch(room, stream))
            .await
    }

    /// Checks the token or stream key, and the room's control. The user does not become a participant.
    pub(crate) async fn authenticate(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Permit, Denied> {
        let opened = self
            .steering
            .open(credential.secret, |edge| action.scope(edge))
            .await?;
        let credential = Credential {
            secret: opened.as_ref().map(|it| &*it.secret).or(credential.secret),
            ..credential
        };
        let always_expires = matches!(action, Action::Join(_) | Action::Share(..));
        let checked_at = match action {
            Action::Meet(_, began) if !self.verifier.auth.streams_end() => began,
            _ => None,
        };
        let (verb, room, stream) = match action {
            Action::Publish(Some((room, stream))) => (Verb::Publish, Some(room), Some(stream)),
            Action::Publish(None) => (Verb::Publish, None, None),
            Action::Watch(room, stream) | Action::Share(room, stream) => {
                (Verb::Watch, Some(room), Some(stream))
            }
            Action::List(room) => (Verb::Watch, Some(room), None),
            Action::Join(room) | Action::Meet(room, _) => (Verb::Join, Some(room), None),
            Action::Administer(room) => (Verb::Administer, Some(room), None),
            Action::Replay(room) => (Verb::Replay, Some(room), None),
        };
        let key = parse_key(credential.secret.filter(|_| verb == Verb::Publish))?;
        let (mut access, stream) = match (&key, room) {
            (Some(key), room) => {
                // Calls to a controller are boxed: each HLS request would otherwise copy and hold their 19 KB.
                let (access, stream) =
                    Box::pin(self.verifier.check_key(key, room.zip(stream))).await?;
                (access, Some(stream))
            }
            (None, Some(room)) => (
                self.verifier
                    .check_token(credential.secret, &room, verb, checked_at)
                    .await?,
                stream,
            ),
            (None, None) => return Err(Denied::KeyInvalid(KeyError::Prefix.to_string())),
        };
        if key.is_none() && !always_expires && !self.verifier.auth.streams_end() {
            access.expires = None;
        }
        if let Some(own) = self
            .verifier
            .auth
            .tenant()
            .filter(|it| *it != access.room.tenant)
        {
            let why = format!("this edge serves only the tenant {own}");
            return Err(Denied::Forbidden(why));
        }
        if let Some(connection) = credential.connection
            && !connection.assign(&access.room.tenant)
        {
            let limit = connection.pool().limit();
            return Err(Denied::TooManyConnections { limit });
        }
        let mut permit = Permit::new(access, credential.protocol, verb, stream);
        permit.key = key;
        permit.address = Some(credential.address);
        // Beyond the limit on rooms the session itself is refused.
        permit.room = self.get(&permit.access.room).ok();
        if let Some(room) = permit.room.as_ref().filter(|_| verb == Verb::Administer) {
            // Unlike a session, a request cannot be checked later, when the room's bans have arrived.
            room.known(RECONNECT_WAIT)
                .await
                .ok_or(Denied::KeysUnavailable)?;
        } else if let Some(room) = permit.room.as_ref().filter(|_| self.node.has_controller()) {
            room.known(CONTROLLER_WAIT).await;
        }
        self.check_control(&mut permit, false)?;
        Ok(permit)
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
        match permit.verb {
            Verb::Replay => control::check_identity(control, access, now_ms)?,
            _ => control::check(control, access, published.as_ref(), now_ms)?,
        }
        permit.marks = sent.map(|it| Marks::new(it, &access.identity, published.as_ref()));
        if let Some(room) = permit.room.as_ref().filter(|_| attends) {
            let session = (permit.protocol.name, published);
            permit.attendance = self.attend(room, control, access, session)?.map(Arc::new);
        }
        Ok(())
    }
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
            (Verb::Watch, Some(_)) | (Verb::Replay, _) => "play",
            (Verb::Watch, None) | (Verb::Join | Verb::Administer, _) => "join",
        },
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        stream: permit.stream.as_ref().map(Stream::to_string),
        identity: identity.clone(),
        protocol: permit.protocol.name,
        address,
    }
}
