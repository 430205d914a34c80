//! Stream keys. The controllers know which stream a key is for, and so do the relays' snapshots.

use std::{pin::pin, time::Duration};

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    digest::{SHA256, digest},
};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{KnownStreamKey, StreamKeyReply},
    ids::{NameError, Room, RoomName, Stream, Tenant},
    snapshot::STREAM_KEYS,
    stream_key::StreamKey,
    text::hex,
};
use longspan_relay::node::{ClaimError, Handle};
use prost::Message;
use tokio::time::sleep;

use crate::{
    auth::{Access, Denied},
    controller::check_stream_key,
};

/// How long a near controller has before the snapshot is asked too. It takes longer when its store is down.
const HEAD_START: Duration = Duration::from_millis(300);

/// A verdict, or [`Denied::KeyUnchecked`].
type Checked = Result<StreamKeyReply, Denied>;

/// The identity and the stream of a key.
pub(crate) async fn look_up(node: &Handle, key: &StreamKey) -> Result<(Access, Stream), Denied> {
    let mut exact = pin!(check(node, key));
    let early = async {
        if node.should_wait_for_controller() {
            sleep(HEAD_START).await;
        }
        ask_relays(node, key).await
    };
    let reply = tokio::select! {
        biased;
        checked = &mut exact => checked?,
        Some(checked) = early => match checked {
            // The key may be newer than the snapshot.
            Err(_) if node.has_controller() => exact.await?,
            checked => checked?,
        },
    };
    parse(reply).map_err(|error| Denied::KeyUnchecked(error.to_string()))
}

/// Asks a controller, and the relays if none answers.
async fn check(node: &Handle, key: &StreamKey) -> Checked {
    node.await_failover().await;
    match check_stream_key(node, &key.to_string()).await {
        Ok(reply) => Ok(reply),
        Err(ClaimError::Unavailable(why)) => {
            (ask_relays(node, key).await).unwrap_or(Err(Denied::KeyUnchecked(why)))
        }
        Err(refused) => Err(Denied::KeyInvalid(refused.to_string())),
    }
}

/// `None`: no valid snapshot is in reach. The refusals are those of a controller.
async fn ask_relays(node: &Handle, key: &StreamKey) -> Option<Checked> {
    node.knowledge().check().ok()?;
    let refuse = |why: &str| {
        let message = why.to_owned();
        Some(Err(Denied::KeyInvalid(
            ClaimError::Refused { message }.to_string(),
        )))
    };
    let Some(entry) = node
        .look_up(&format!("{STREAM_KEYS}{}", key.id()))
        .await
        .ok()?
    else {
        return refuse("unknown stream key; it was revoked or never created");
    };
    let known = KnownStreamKey::decode(entry).ok()?;
    let (grant, hash) = (
        known.grant?,
        hex(digest(&SHA256, key.secret().as_bytes()).as_ref()),
    );
    if verify_slices_are_equal(hash.as_bytes(), known.secret_hash.as_bytes()).is_err() {
        refuse("invalid stream key; copy it again")
    } else if (1..unix_ms()).contains(&grant.ends_ms) {
        refuse("this stream key has expired; request a new one")
    } else {
        Some(Ok(grant))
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

/// Checks a key at intervals until it is invalid, and returns why. It stays valid while nobody can tell.
pub async fn revoked(node: &Handle, key: &StreamKey, interval: Duration) -> String {
    loop {
        sleep(interval).await;
        if let Err(Denied::KeyInvalid(why)) = check(node, key).await {
            return why;
        }
    }
}
