//! Stream keys. Only the controllers know which stream a key is for.

use std::time::Duration;

use crate::controller::check_stream_key;
use longspan_proto::{
    control::StreamKeyReply,
    ids::{NameError, Room, RoomName, Stream, Tenant},
    stream_key::StreamKey,
};
use longspan_relay::node::{ClaimError, Handle};
use tokio::time::sleep;

use crate::auth::{Access, Denied};

/// The identity and the stream of a key.
pub(crate) async fn look_up(node: &Handle, key: &StreamKey) -> Result<(Access, Stream), Denied> {
    node.await_failover().await;
    match check_stream_key(node, &key.to_string()).await {
        Ok(reply) => parse(reply).map_err(|error| Denied::KeyUnchecked(error.to_string())),
        Err(ClaimError::Unavailable(why)) => Err(Denied::KeyUnchecked(why)),
        Err(refused) => Err(Denied::KeyInvalid(refused.to_string())),
    }
}

fn parse(reply: StreamKeyReply) -> Result<(Access, Stream), NameError> {
    let room = RoomName {
        tenant: Tenant::new(&reply.tenant)?,
        room: Room::new(&reply.room)?,
    };
    let expires = (reply.ends_ms > 0).then(|| reply.ends_ms.div_ceil(1_000));
    let access = Access {
        issued_ms: reply.made_ms,
        ..Access::without_grants(room, reply.identity, expires)
    };
    Ok((access, Stream::new(&reply.stream)?))
}

/// Checks a key at intervals until it is invalid, and returns why. It stays valid while no controller responds.
pub async fn revoked(node: &Handle, key: &StreamKey, interval: Duration) -> String {
    loop {
        sleep(interval).await;
        if let Err(Denied::KeyInvalid(why)) = look_up(node, key).await {
            return why;
        }
    }
}
