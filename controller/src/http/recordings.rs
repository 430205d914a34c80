//! Recordings, their policies and their stores.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    Recording, RecordingLink, RecordingPath, RecordingPolicy, RecordingPolicyRequest,
    RecordingRequest, RecordingStore, RecordingStorePath, RecordingStoreRequest, Recordings,
    RecordingsQuery, RoomPath, TenantQuery,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, NamedRoom, Path, Query, parsed, seconds, within},
};
use crate::platform::{Author, recordings::Policy};

const DEFAULT_PAGE: usize = 100;
const MAX_PAGE: usize = 1_000;
/// The longest retention.
const CENTURY: Duration = Duration::from_secs(36_600 * 24 * 3_600);

fn author(app: &Call, body: &RecordingRequest) -> Result<Author, Failure> {
    app.author(body.reason.as_deref(), body.owner.as_deref())
}

/// Start recording a room
///
/// Returns the recording in progress if there is one.
#[utoipa::path(post, path = "/rooms/{room}/recordings/start", params(RoomPath, TenantQuery),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Recording)))]
pub async fn start_recording(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<RecordingRequest>,
) -> Reply<Recording> {
    let author = author(&app, &body)?;
    Ok(Json(
        app.leader().await?.start_recording(&room, &author).await?,
    ))
}

/// Stop recording a room
///
/// Returns the room's newest recording, which may have ended before. Its policy starts no other recording until the room has been empty for a minute, or is ended.
#[utoipa::path(post, path = "/rooms/{room}/recordings/stop", params(RoomPath, TenantQuery),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Recording)))]
pub async fn stop_recording(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<RecordingRequest>,
) -> Reply<Recording> {
    let author = author(&app, &body)?;
    Ok(Json(
        app.leader().await?.stop_recording(&room, &author).await?,
    ))
}

/// List recordings
#[utoipa::path(get, path = "/recordings", params(RecordingsQuery), responses((status = OK, body = Recordings)))]
pub async fn list_recordings(app: Call, Query(query): Query<RecordingsQuery>) -> Reply<Recordings> {
    let limit = within("limit", query.limit.unwrap_or(DEFAULT_PAGE), 1..=MAX_PAGE)?;
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|it| app.room(&it, tenant)).transpose()?;
    let (scope, after) = ((app.tenant_filter(tenant)?, room), query.after.as_deref());
    Ok(Json(
        app.leader()
            .await?
            .list_recordings(scope, after, limit)
            .await?,
    ))
}

/// Get a recording
#[utoipa::path(get, path = "/recordings/{id}", params(RecordingPath), responses((status = OK, body = Recording)))]
pub async fn get_recording(app: Call, path: Path<RecordingPath>) -> Reply<Recording> {
    Ok(Json(
        app.leader()
            .await?
            .recording(&path.id, app.own_tenant())
            .await?,
    ))
}

/// Get a link to a recording
///
/// Anybody who has the link can play and download the recording until the link expires. The request is audited.
#[utoipa::path(post, path = "/recordings/{id}/link", params(RecordingPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = RecordingLink)))]
pub async fn link_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<RecordingLink> {
    let (author, platform) = (author(&app, &body)?, app.leader().await?);
    Ok(Json(
        platform
            .recording_link(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// Delete a recording
///
/// Stops it if it is in progress. It is listed as `deleting` until its objects are gone.
#[utoipa::path(post, path = "/recordings/{id}/remove", params(RecordingPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Recording)))]
pub async fn remove_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<Recording> {
    let (author, platform) = (author(&app, &body)?, app.leader().await?);
    Ok(Json(
        platform
            .delete_recording(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// List recording policies
#[utoipa::path(get, path = "/recording-policies", params(TenantQuery), responses((status = OK, body = Vec<RecordingPolicy>)))]
pub async fn list_recording_policies(
    app: Call,
    Query(query): Query<TenantQuery>,
) -> Reply<Vec<RecordingPolicy>> {
    let tenant = app.tenant_filter(query.tenant.as_deref())?;
    Ok(Json(
        app.leader()
            .await?
            .recording_policies(tenant.as_ref())
            .await?,
    ))
}

/// Change the recording policy of a tenant or room
#[utoipa::path(post, path = "/recording-policies", request_body = RecordingPolicyRequest,
    responses((status = OK, body = RecordingPolicy)))]
pub async fn set_recording_policy(
    app: Call,
    Body(body): Body<RecordingPolicyRequest>,
) -> Reply<RecordingPolicy> {
    let tenant = app.tenant(body.tenant.as_deref())?;
    let room = body.room.as_deref().map(parsed).transpose()?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let keep = body
        .keep_s
        .map(|s| seconds("keep_s", s, Duration::ZERO, CENTURY));
    let change = Policy {
        auto: body.auto,
        keep_ms: keep.transpose()?.map(|it| it.as_millis() as u64),
    };
    if change == Policy::default() && !body.reset {
        return Err(Failure::bad("nothing to change: set auto, keep_s or reset"));
    }
    let platform = app.leader().await?;
    if change != Policy::default() {
        platform.tenant(&tenant).await?;
    }
    Ok(Json(
        platform
            .set_recording_policy((tenant, room), change, body.reset, &author)
            .await?,
    ))
}

/// List the stores for recordings
#[utoipa::path(get, path = "/recording-stores", responses((status = OK, body = Vec<RecordingStore>)))]
pub async fn list_recording_stores(app: Call) -> Reply<Vec<RecordingStore>> {
    Ok(Json(app.leader().await?.recording_stores().await?))
}

/// Create or replace a store for recordings
///
/// Edges use it with these credentials. The controller does not contact it.
#[utoipa::path(post, path = "/recording-stores", request_body = RecordingStoreRequest,
    responses((status = OK, body = RecordingStore)))]
pub async fn set_recording_store(
    app: Call,
    Body(body): Body<RecordingStoreRequest>,
) -> Reply<RecordingStore> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(
        app.leader()
            .await?
            .set_recording_store(&body, &author)
            .await?,
    ))
}

/// Remove a store that has no recordings
#[utoipa::path(post, path = "/recording-stores/{name}/remove", params(RecordingStorePath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = RecordingStore)))]
pub async fn remove_recording_store(
    app: Call,
    path: Path<RecordingStorePath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<RecordingStore> {
    let author = author(&app, &body)?;
    Ok(Json(
        app.leader()
            .await?
            .remove_recording_store(&path.name, &author)
            .await?,
    ))
}
