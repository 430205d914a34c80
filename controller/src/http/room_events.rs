//! Webhooks, and a room's events and attendance.

use axum::{Json, response::Response};
use longspan_api::{
    Attendance, AttendanceQuery, PageQuery, RoomEvents, RoomPath, SequenceQuery, TenantFilter,
    TenantQuery, Webhook, WebhookPath, WebhookRequest,
};

use super::{
    Failure, Reply,
    auth::Call,
    csv::{respond, text_cell},
    input::{Body, NamedRoom, Path, Query},
    page::Paging,
};

/// List webhooks
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/webhooks", params(TenantFilter, PageQuery), responses((status = OK, body = Vec<Webhook>)))]
pub async fn list_webhooks(
    app: Call,
    paging: Paging,
    Query(filter): Query<TenantFilter>,
) -> Reply<Vec<Webhook>> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let webhooks = app.services()?.webhooks.list(tenant.as_ref()).await?;
    Ok(Json(paging.cut(webhooks, |webhook| webhook.id.clone())))
}

/// Create a webhook
///
/// Each event of the tenant's rooms is posted to the URL as a `RoomEvent`, signed as Standard Webhooks specifies: at
/// least once, in order per room, and with retries for a day. Only this response has the secret.
#[utoipa::path(post, path = "/webhooks", params(TenantFilter), request_body = WebhookRequest,
    responses((status = OK, body = Webhook)))]
pub async fn create_webhook(
    app: Call,
    Query(filter): Query<TenantFilter>,
    Body(body): Body<WebhookRequest>,
) -> Reply<Webhook> {
    app.tenant_filter(filter.tenant.as_deref())?;
    let tenant = app.tenant(body.tenant.or(filter.tenant).as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    Ok(Json(
        services
            .webhooks
            .create(&tenant, &body.url, &author)
            .await?,
    ))
}

/// Remove a webhook
#[utoipa::path(post, path = "/webhooks/{id}/remove", params(WebhookPath, TenantFilter),
    responses((status = OK, body = Webhook)))]
pub async fn remove_webhook(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
) -> Reply<Webhook> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    Ok(Json(
        services
            .webhooks
            .remove(tenant.as_ref(), &path.id, &author)
            .await?,
    ))
}

/// List a room's events
///
/// They are kept for 48 hours after the room's last event.
#[utoipa::path(get, path = "/rooms/{room}/events", params(RoomPath, TenantQuery, SequenceQuery),
    responses((status = OK, body = RoomEvents)))]
pub async fn list_room_events(
    app: Call,
    NamedRoom(room): NamedRoom,
    paging: Paging,
) -> Reply<RoomEvents> {
    let (after, limit) = (paging.after_number()?.unwrap_or(0), paging.limit()?);
    Ok(Json(
        app.services()?
            .logs
            .room_events(&room, after, limit)
            .await?,
    ))
}

/// Get each participant's time in a room
///
/// It is kept for 48 hours after the room's last event.
#[utoipa::path(get, path = "/rooms/{room}/attendance", params(RoomPath, TenantQuery, AttendanceQuery),
    responses((status = OK, content((Attendance = "application/json"), (String = "text/csv")))))]
pub async fn get_attendance(
    app: Call,
    NamedRoom(room): NamedRoom,
    Query(query): Query<AttendanceQuery>,
) -> Result<Response, Failure> {
    let services = app.services()?;
    respond(
        query.format.as_deref(),
        services.logs.attendance(&room),
        csv,
    )
    .await
}

/// RFC 4180.
fn csv(attendance: &Attendance) -> String {
    let mut csv = "identity,name,first_joined_ms,last_left_ms,joins,duration_s\r\n".to_owned();
    for it in &attendance.participants {
        let cells = [
            text_cell(&it.identity),
            text_cell(&it.name),
            it.first_joined_ms.to_string(),
            it.last_left_ms.map(|ms| ms.to_string()).unwrap_or_default(),
            it.joins.to_string(),
            it.duration_s.to_string(),
        ];
        csv.extend([&cells.join(","), "\r\n"]);
    }
    csv
}
