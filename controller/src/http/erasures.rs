//! Removing rooms, erasing participants, and the progress of erasures.

use axum::Json;
use longspan_api::{
    EraseParticipantRequest, Erased, Erasure, PageQuery, RemoveRoomRequest, RoomPath, TenantQuery,
};
use longspan_platform::erasures::Scope;
use longspan_proto::ids::Room;

use super::{
    Reply,
    auth::Call,
    input::{Body, NamedRoom, Query, check_identity, parsed},
    page::Paging,
};

/// Remove a room and erase its data
///
/// Ends the room. Erases its messages, state, events, attendance and session records, and removes its settings,
/// policies, restrictions, stream keys, restreams and CDN setting. Until `erasure.completed_ms` is set, some node still
/// has data of it. A room that the controller no longer knows can be removed too.
#[utoipa::path(post, path = "/rooms/{room}/remove", params(RoomPath, TenantQuery), request_body = Option<RemoveRoomRequest>, responses((status = OK, body = Erased)))]
pub async fn remove_room(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<RemoveRoomRequest>,
) -> Reply<Erased> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(app.services()?.remove_room(&room, &author).await?))
}

/// Erase a participant
///
/// Erases one person in messages, state, events, attendance, session records and recordings. It does not disconnect them. `kept`
/// lists what it cannot change. Until `erasure.completed_ms` is set, some node still has data of them.
#[utoipa::path(post, path = "/participants/erase", request_body = EraseParticipantRequest, responses((status = OK, body = Erased)))]
pub async fn erase_participant(
    app: Call,
    Body(body): Body<EraseParticipantRequest>,
) -> Reply<Erased> {
    let tenant = app.tenant(body.tenant.as_deref())?;
    let room: Option<Room> = body.room.as_deref().map(parsed).transpose()?;
    check_identity(&body.identity)?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    let scope = Scope {
        streams: body.streams,
        ..Scope::now(&tenant, room.as_ref(), Some(&body.identity))
    };
    Ok(Json(match body.dry_run {
        true => services.preview_erasure(scope).await?,
        false => services.erase_participant(scope, &author).await?,
    }))
}

/// List erasures
///
/// Those that are pending, and those that were completed within a day. The key for `after` is `id`.
#[utoipa::path(get, path = "/erasures", params(TenantQuery, PageQuery), responses((status = OK, body = Vec<Erasure>)))]
pub async fn list_erasures(
    app: Call,
    paging: Paging,
    Query(query): Query<TenantQuery>,
) -> Reply<Vec<Erasure>> {
    let (tenant, services) = (app.tenant_filter(query.tenant.as_deref())?, app.services()?);
    // An application learns nothing of an earlier tenant of its name.
    let since_ms = match app.own_tenant() {
        Some(own) => services.tenants.get(own).await?.created_ms,
        None => 0,
    };
    let erasures = services.erasures.list(tenant.as_ref(), since_ms).await?;
    Ok(Json(paging.cut(erasures, |erasure| erasure.id.clone())))
}
