//! The result of authorization, which publishing and watching require.

use std::time::Duration;

use longspan_proto::{
    ids::{RoomName, Stream},
    stream_key::StreamKey,
};
use tokio::time::sleep;

use crate::{
    auth::{Access, Denied, Verb},
    clock::wall_micros,
    protocol::Protocol,
};

/// Allows one user one action.
#[derive(Clone)]
pub struct Permit {
    /// The user's identity, room and grants.
    pub access: Access,
    pub(crate) protocol: Protocol,
    pub(crate) verb: Verb,
    pub(crate) stream: Option<Stream>,
    /// The key that the user presented. It may be revoked later.
    pub(crate) key: Option<StreamKey>,
}

impl Permit {
    /// For a publisher or viewer that is part of the edge itself. Never expires.
    pub fn internal(
        protocol: Protocol,
        verb: Verb,
        room: RoomName,
        stream: Stream,
        identity: &str,
    ) -> Permit {
        Permit {
            access: Access::without_grants(room, identity.to_owned(), None),
            protocol,
            verb,
            stream: Some(stream),
            key: None,
        }
    }

    /// The stream to which it allows `verb`.
    pub(crate) fn stream(&self, verb: Verb) -> Result<&Stream, Denied> {
        let stream = self.stream.as_ref().filter(|_| self.verb == verb);
        stream.ok_or_else(|| Denied::Forbidden("it was checked for another action".to_owned()))
    }

    /// Completes when the session must end because its token has expired; never if it may continue.
    pub fn expired(&self) -> impl Future<Output = ()> + Send + use<> {
        let left = self.access.time_left(Duration::from_micros(wall_micros()));
        async move {
            match left {
                Some(left) => sleep(left).await,
                None => std::future::pending().await,
            }
        }
    }
}
