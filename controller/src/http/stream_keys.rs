//! Stream keys: `/api/v1/stream-keys`.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    self as api, CredentialPath, CredentialState, ErrorCode, Event, NewStreamKey, RevokeRequest,
    Revoked, StreamGrant, StreamKeyRequest,
};
use longspan_proto::{
    ids::{RoomName, Stream},
    stream_key::StreamKey,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, MAX_IDENTITY, Path, parsed, seconds, within},
};
use crate::{
    clock::unix_ms,
    stream_keys::{self, Error, NewKey},
};

const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Create a stream key, with which an encoder publishes one stream
#[utoipa::path(post, path = "/stream-keys",
    request_body = StreamKeyRequest, responses((status = OK, body = NewStreamKey)))]
pub async fn create_stream_key(
    app: Call,
    Body(body): Body<StreamKeyRequest>,
) -> Reply<NewStreamKey> {
    let owner = app.owner(body.owner.as_deref())?;
    let room = app.room(&body.room, body.tenant.as_deref())?;
    let stream: Stream = parsed(&body.stream)?;
    if stream.is_reserved() {
        let message = format!("invalid stream {stream}: names that start with @ are reserved");
        return Err(Failure::bad(message));
    }
    within(
        "the length of identity",
        body.identity.len(),
        1..=MAX_IDENTITY,
    )?;
    let ttl = body.ttl_s.map(|s| seconds("ttl_s", s, MIN_TTL, MAX_TTL));
    let ttl = ttl.transpose()?;
    app.require_leader().await?;
    let new = NewKey {
        room: room.clone(),
        stream,
        identity: body.identity.clone(),
        ttl,
    };
    let key = stream_keys::create(&*app.handle.store, new, unix_ms()).await;
    let key = key.map_err(failure)?;
    let event = Event::StreamKeyMade {
        key: key.id().to_owned(),
        room: room.to_string(),
        stream: body.stream.clone(),
        identity: body.identity.clone(),
        owner,
    };
    app.report(event).await;
    Ok(Json(NewStreamKey {
        id: key.id().to_owned(),
        key: key.to_string(),
        grant: grant(room, body.stream, body.identity),
        ttl_s: ttl.map(|ttl| ttl.as_secs_f64()),
    }))
}

/// List stream keys
#[utoipa::path(get, path = "/stream-keys", responses((status = OK, body = Vec<api::StreamKey>)))]
pub async fn list_stream_keys(app: Call) -> Reply<Vec<api::StreamKey>> {
    let keys = stream_keys::list(&*app.handle.store).await;
    let keys = keys.map_err(failure)?.into_iter();
    let keys = keys.filter(|(_, key)| app.own_tenant().is_none_or(|own| *own == key.room.tenant));
    let keys = keys.map(|(id, key)| api::StreamKey {
        id,
        state: match key.has_ended(unix_ms()) {
            true => CredentialState::Expired,
            false => CredentialState::Active,
        },
        grant: grant(key.room, key.stream.into(), key.identity),
        made_ms: key.made_ms,
        ends_ms: key.ends_ms,
    });
    Ok(Json(keys.collect()))
}

/// Revoke a stream key
///
/// A publisher that uses it is disconnected within a minute.
#[utoipa::path(post, path = "/stream-keys/{id}/revoke", params(CredentialPath),
    request_body = Option<RevokeRequest>, responses((status = OK, body = Revoked)))]
pub async fn revoke_stream_key(
    app: Call,
    Path(path): Path<CredentialPath>,
    Body(body): Body<RevokeRequest>,
) -> Reply<Revoked> {
    let owner = app.owner(body.owner.as_deref())?;
    let id = path.id;
    if !StreamKey::is_id(&id) {
        return Err(Failure::bad(format!("invalid stream key ID {id:?}")));
    }
    app.require_leader().await?;
    let revoked = stream_keys::revoke(&*app.handle.store, &id, app.own_tenant()).await;
    if !revoked.map_err(failure)? {
        return Err(Failure::not_found(format!("stream key {id} not found")));
    }
    let key = id.clone();
    app.report(Event::StreamKeyRevoked { key, owner }).await;
    Ok(Json(Revoked { id, revoked: true }))
}

fn grant(name: RoomName, stream: String, identity: String) -> StreamGrant {
    StreamGrant {
        tenant: name.tenant.into(),
        room: name.room.into(),
        stream,
        identity,
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::TooMany => Failure::conflict(ErrorCode::TooManyStreamKeys, error),
        _ => Failure::unavailable(error),
    }
}
