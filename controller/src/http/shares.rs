//! Lasting links to the replay page.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    Page, PageQuery, RecordingRequest, Share, SharePath, ShareRequest, Shares, SharesQuery,
};
use longspan_clock::unix_ms;
use longspan_platform::recordings::{NewShare, Subject};
use longspan_store::archive;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, Query, check_identity, seconds},
    page::Paging,
    recordings::CENTURY,
};

const DEFAULT_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// Share a recording or a class
///
/// Anybody who has the token can replay that at any edge, once it has ended, and nothing else. Only this response has the token.
#[utoipa::path(post, path = "/shares", request_body = ShareRequest, responses((status = OK, body = Share)))]
pub async fn create_share(app: Call, Body(body): Body<ShareRequest>) -> Reply<Share> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let subject = match (body.recording, body.class) {
        (Some(id), None) => Subject::Recording(id),
        (None, Some(id)) => Subject::Class(id),
        _ => return Err(Failure::bad("set either recording or class")),
    };
    body.user.as_deref().map(check_identity).transpose()?;
    let lifetime = (body.ttl_s).map(|s| seconds("ttl_s", s, Duration::ZERO, CENTURY));
    let lifetime = lifetime.unwrap_or(Ok(DEFAULT_LIFETIME))?;
    let chosen = NewShare {
        subject,
        expires_ms: (body.ttl_s != Some(0.0)).then(|| unix_ms() + lifetime.as_millis() as u64),
        download: body.download,
        chat: body.chat,
        user: body.user,
    };
    let recordings = &app.services()?.recordings;
    Ok(Json(
        recordings.share(chosen, app.own_tenant(), &author).await?,
    ))
}

/// List shares
#[utoipa::path(get, path = "/shares", params(SharesQuery, PageQuery), responses((status = OK, body = Shares)))]
pub async fn list_shares(
    app: Call,
    paging: Paging,
    Query(query): Query<SharesQuery>,
) -> Reply<Shares> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|it| app.room(&it, tenant)).transpose()?;
    let scope = archive::Query::of(app.tenant_filter(tenant)?.as_ref(), room.as_ref());
    let (scope, limit) = (scope.below(paging.after.as_deref()), paging.limit()?);
    let found = app.services()?.recordings.shares(&scope, limit + 1).await?;
    let Page { items, next } = Page::new(found, limit, false, |it| it.id.clone());
    Ok(Json(Shares {
        shares: items,
        next,
    }))
}

/// Revoke a share
///
/// Edges that reach a controller refuse it within 5 s, and caches forget its files within a minute.
#[utoipa::path(post, path = "/shares/{id}/revoke", params(SharePath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Share)))]
pub async fn revoke_share(
    app: Call,
    path: Path<SharePath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<Share> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let recordings = &app.services()?.recordings;
    Ok(Json(
        recordings
            .revoke_share(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}
