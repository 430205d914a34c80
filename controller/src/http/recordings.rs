//! Recordings, their policies and their stores.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    MoveRecordingRequest, PageQuery, Recording, RecordingLink, RecordingPath, RecordingPolicy,
    RecordingPolicyRequest, RecordingRequest, RecordingScan, RecordingStore, RecordingStorePath,
    RecordingStoreRequest, Recordings, RecordingsQuery, RoomPath, ScanRecordingsRequest,
    TenantQuery, TestedRecordingStore,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, NamedRoom, Path, Query, parsed, seconds},
    page::{Paging, scope_key},
};
use longspan_platform::recordings::Policy;
use longspan_store::{Author, archive};

/// The longest retention.
pub const CENTURY: Duration = Duration::from_secs(36_600 * 24 * 3_600);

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
        app.services()?.recordings.start(&room, &author).await?,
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
    Ok(Json(app.services()?.recordings.stop(&room, &author).await?))
}

/// List recordings
#[utoipa::path(get, path = "/recordings", params(RecordingsQuery), responses((status = OK, body = Recordings)))]
pub async fn list_recordings(
    app: Call,
    paging: Paging,
    Query(query): Query<RecordingsQuery>,
) -> Reply<Recordings> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|it| app.room(&it, tenant)).transpose()?;
    let scope = archive::Query::of(app.tenant_filter(tenant)?.as_ref(), room.as_ref());
    let (scope, limit) = (scope.below(paging.after.as_deref()), paging.limit()?);
    let recordings = &app.services()?.recordings;
    Ok(Json(
        match (query.in_progress, query.only_on, query.store) {
            (Some(true), None, None) => recordings.list_in_progress(scope, limit).await?,
            (None | Some(false), Some(edge), None) => {
                recordings
                    .list_only_on(&parsed(&edge)?, scope, limit)
                    .await?
            }
            (None | Some(false), None, store) => {
                recordings.list(scope, store.as_deref(), limit).await?
            }
            _ => {
                return Err(Failure::bad(
                    "set only one of in_progress, only_on and store",
                ));
            }
        },
    ))
}

/// Get a recording
#[utoipa::path(get, path = "/recordings/{id}", params(RecordingPath), responses((status = OK, body = Recording)))]
pub async fn get_recording(app: Call, path: Path<RecordingPath>) -> Reply<Recording> {
    Ok(Json(
        app.services()?
            .recordings
            .get(&path.id, app.own_tenant())
            .await?,
    ))
}

/// Get a link to a recording
///
/// The link is a folder for players. Anybody who has it can play and download the recording for some hours. The request is
/// audited. For a page that a person can open, create a share.
#[utoipa::path(post, path = "/recordings/{id}/link", params(RecordingPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = RecordingLink)))]
pub async fn link_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<RecordingLink> {
    let (author, services) = (author(&app, &body)?, app.services()?);
    Ok(Json(
        services
            .recordings
            .create_link(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// Verify a recording
///
/// An edge reads all its segments and checks their hashes. Its gaps are then listed again.
#[utoipa::path(post, path = "/recordings/{id}/verify", params(RecordingPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Recording)))]
pub async fn verify_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<Recording> {
    let (author, recordings) = (author(&app, &body)?, &app.services()?.recordings);
    Ok(Json(
        recordings
            .verify(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// Export a recording as one MP4 file
///
/// An edge that transcodes composes it once the recording is ready. `export` shows the progress, and the file is then
/// `lesson.mp4` below a link. A repeated request changes nothing, unless the export has failed or gaps were filled since.
#[utoipa::path(post, path = "/recordings/{id}/export", params(RecordingPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Recording)))]
pub async fn export_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<Recording> {
    let (author, recordings) = (author(&app, &body)?, &app.services()?.recordings);
    Ok(Json(
        recordings
            .export(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// Move a recording to another store
///
/// It must be ready, and plays throughout. `is_moving` is true until its old copy is deleted.
#[utoipa::path(post, path = "/recordings/{id}/move", params(RecordingPath),
    request_body = MoveRecordingRequest, responses((status = OK, body = Recording)))]
pub async fn move_recording(
    app: Call,
    path: Path<RecordingPath>,
    Body(body): Body<MoveRecordingRequest>,
) -> Reply<Recording> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let recordings = &app.services()?.recordings;
    Ok(Json(
        recordings.move_to(&path.id, &body.store, &author).await?,
    ))
}

/// Scan a store for recordings that are not listed
///
/// Each request takes one step. What it finds is listed, checked and finished.
#[utoipa::path(post, path = "/recordings/scan", request_body = Option<ScanRecordingsRequest>,
    responses((status = OK, body = RecordingScan)))]
pub async fn scan_recordings(
    app: Call,
    Body(body): Body<ScanRecordingsRequest>,
) -> Reply<RecordingScan> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let (store, after) = (
        body.store.as_deref(),
        body.after.as_deref().unwrap_or_default(),
    );
    Ok(Json(
        app.services()?
            .recordings
            .scan(store, after, &author)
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
    let (author, services) = (author(&app, &body)?, app.services()?);
    Ok(Json(
        services
            .recordings
            .delete(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// List recording policies
///
/// The key for `after` is `TENANT/ROOM`, or `TENANT/` for a tenant's own.
#[utoipa::path(get, path = "/recording-policies", params(TenantQuery, PageQuery), responses((status = OK, body = Vec<RecordingPolicy>)))]
pub async fn list_recording_policies(
    app: Call,
    paging: Paging,
    Query(query): Query<TenantQuery>,
) -> Reply<Vec<RecordingPolicy>> {
    let tenant = app.tenant_filter(query.tenant.as_deref())?;
    let policies = app.services()?.recordings.policies(tenant.as_ref()).await?;
    Ok(Json(paging.cut(policies, |policy| {
        scope_key(&policy.tenant, &policy.room)
    })))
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
        ..Policy::default()
    };
    if change == Policy::default() && !body.reset {
        return Err(Failure::bad("nothing to change: set auto, keep_s or reset"));
    }
    let services = app.services()?;
    Ok(Json(
        services
            .recordings
            .set_policy((tenant, room), change, body.reset, &author)
            .await?,
    ))
}

/// List the stores for recordings
///
/// The key for `after` is `name`.
#[utoipa::path(get, path = "/recording-stores", params(PageQuery), responses((status = OK, body = Vec<RecordingStore>)))]
pub async fn list_recording_stores(app: Call, paging: Paging) -> Reply<Vec<RecordingStore>> {
    let stores = app.services()?.stores.list().await?;
    Ok(Json(paging.cut(stores, |store| store.name.clone())))
}

/// Create or replace a store for recordings
///
/// An edge tests the bucket first. The controller itself does not contact it.
#[utoipa::path(post, path = "/recording-stores", request_body = RecordingStoreRequest,
    responses((status = OK, body = TestedRecordingStore)))]
pub async fn set_recording_store(
    app: Call,
    Body(body): Body<RecordingStoreRequest>,
) -> Reply<TestedRecordingStore> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(app.services()?.set_store(&body, &author).await?))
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
        app.services()?.remove_store(&path.name, &author).await?,
    ))
}
