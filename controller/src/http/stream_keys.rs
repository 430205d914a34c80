//! Stream keys: `/api/v1/stream-keys`.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    self as api, CredentialPath, CredentialState, ErrorCode, NewStreamKey, PageQuery,
    RevokeRequest, Revoked, StreamGrant, StreamKeyRequest,
};
use longspan_proto::{
    ids::{RoomName, Stream},
    stream_key::StreamKey,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, check_identity, parsed, seconds},
    page::Paging,
};
use longspan_clock::unix_ms;
use longspan_platform::stream_keys::{Error, NewKey};

const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Create a stream key, with which an encoder publishes one stream
#[utoipa::path(post, path = "/stream-keys",
    request_body = StreamKeyRequest, responses((status = OK, body = NewStreamKey)))]
pub async fn create_stream_key(
    app: Call,
    Body(body): Body<StreamKeyRequest>,
) -> Reply<NewStreamKey> {
    let author = app.author(None, body.owner.as_deref())?;
    let room = app.room(&body.room, body.tenant.as_deref())?;
    let stream: Stream = parsed(&body.stream)?;
    if stream.is_reserved() {
        let message = format!("invalid stream {stream}: names that start with @ are reserved");
        return Err(Failure::bad(message));
    }
    check_identity(&body.identity)?;
    let ttl = body.ttl_s.map(|s| seconds("ttl_s", s, MIN_TTL, MAX_TTL));
    let ttl = ttl.transpose()?;

    let new = NewKey {
        room: room.clone(),
        stream,
        identity: body.identity.clone(),
        ttl,
    };
    let key = app
        .services()?
        .stream_keys
        .create(new, &author)
        .await
        .map_err(failure)?;
    Ok(Json(NewStreamKey {
        id: key.id().to_owned(),
        key: key.to_string(),
        grant: grant(room, body.stream, body.identity),
        ttl_s: ttl.map(|ttl| ttl.as_secs_f64()),
    }))
}

/// List stream keys
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/stream-keys", params(PageQuery), responses((status = OK, body = Vec<api::StreamKey>)))]
pub async fn list_stream_keys(app: Call, paging: Paging) -> Reply<Vec<api::StreamKey>> {
    let keys = app.services()?.stream_keys.list(app.own_tenant()).await;
    let keys = keys.map_err(failure)?.into_iter();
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
    Ok(Json(paging.cut(keys.collect(), |key| key.id.clone())))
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
    let author = app.author(None, body.owner.as_deref())?;
    let id = path.id;
    if !StreamKey::is_id(&id) {
        return Err(Failure::bad(format!("invalid stream key ID {id:?}")));
    }

    match app
        .services()?
        .stream_keys
        .revoke(&id, app.own_tenant(), &author)
        .await
    {
        Ok(()) => Ok(Json(Revoked { id, revoked: true })),
        Err(Error::Unknown) => Err(Failure::not_found(format!("stream key {id} not found"))),
        Err(why) => Err(failure(why)),
    }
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
        Error::Store(longspan_store::Error::Limit(_)) => {
            Failure::conflict(ErrorCode::TooManyStreamKeys, error)
        }
        _ => Failure::unavailable(error),
    }
}
