//! Decides whether a user may publish, watch or join: by token or stream key, then by the application's webhook.

use std::net::IpAddr;

use longspan_proto::{
    ids::{Room, Stream},
    stream_key::{Error as KeyError, StreamKey},
};

use crate::{
    auth::{Access, Denied, Verb},
    clock::wall_seconds,
    permit::Permit,
    protocol::Protocol,
    stream_key,
    streams::Streams,
    webhook::AuthRequest,
};

/// What a client presents, and how it is connected.
#[derive(Clone, Copy)]
pub struct Credential<'a> {
    /// A token; or a stream key, which only allows publishing.
    pub secret: Option<&'a str>,
    /// The client's address.
    pub address: IpAddr,
    /// The client's protocol.
    pub protocol: Protocol,
}

/// What a client requests.
#[derive(Debug, Clone)]
pub enum Action {
    /// Publish a stream. Only a client with a stream key need not name it.
    Publish(Option<(Room, Stream)>),
    /// Watch a stream.
    Watch(Room, Stream),
    /// List a room's streams.
    List(Room),
    /// Join a room's messages.
    Join(Room),
}

impl Streams {
    /// Checks whether `credential` allows `action`.
    pub async fn authorize(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Permit, Denied> {
        let (verb, room, stream) = match action {
            Action::Publish(Some((room, stream))) => (Verb::Publish, Some(room), Some(stream)),
            Action::Publish(None) => (Verb::Publish, None, None),
            Action::Watch(room, stream) => (Verb::Watch, Some(room), Some(stream)),
            Action::List(room) => (Verb::Watch, Some(room), None),
            Action::Join(room) => (Verb::Join, Some(room), None),
        };
        let key = parse_key(credential.secret.filter(|_| verb == Verb::Publish))?;
        let (access, stream) = match (&key, room) {
            (Some(key), room) => {
                let (access, stream) = self.check_key(key, room.zip(stream)).await?;
                (access, Some(stream))
            }
            (None, Some(room)) => (self.check_token(credential, &room, verb)?, stream),
            (None, None) => return Err(Denied::KeyInvalid(KeyError::Prefix.to_string())),
        };
        let protocol = credential.protocol;
        let permit = Permit {
            access,
            protocol,
            verb,
            stream,
            key,
        };
        self.webhook
            .check(|| auth_request(&permit, credential.address))
            .await?;
        Ok(permit)
    }

    fn check_token(
        &self,
        credential: Credential<'_>,
        room: &Room,
        verb: Verb,
    ) -> Result<Access, Denied> {
        let mut access = self
            .auth
            .admit(credential.secret, room, verb, wall_seconds())?;
        if verb != Verb::Join && !self.auth.streams_end() {
            access.expires = None;
        }
        Ok(access)
    }

    async fn check_key(
        &self,
        key: &StreamKey,
        named: Option<(Room, Stream)>,
    ) -> Result<(Access, Stream), Denied> {
        let (access, stream) = stream_key::look_up(&self.node, key).await?;
        match named {
            Some((room, named)) if (&room, &named) != (&access.room.room, &stream) => {
                Err(Denied::KeyMismatch {
                    own: format!("{}/{stream}", access.room.room),
                    requested: format!("{room}/{named}"),
                })
            }
            _ => Ok((access, stream)),
        }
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
            (Verb::Watch, Some(_)) => "play",
            (Verb::Watch, None) | (Verb::Join, _) => "join",
        },
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        stream: permit.stream.as_ref().map(Stream::to_string),
        identity: identity.clone(),
        protocol: permit.protocol.name,
        address,
    }
}
