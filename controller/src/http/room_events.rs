//! Webhooks, and a room's events and attendance.

use axum::{Json, response::Response};
use longspan_api::{
    Attendance, FormatQuery, PageQuery, RoomEvents, RoomPath, SequenceQuery, TenantFilter,
    TenantQuery, TimeZoneQuery, Webhook, WebhookPath, WebhookRequest,
};

use super::{
    Failure, Reply,
    auth::Call,
    csv::{respond, spreadsheet, spreadsheet_text, spreadsheet_time, text_cell},
    input::{Body, NamedRoom, Path, Query, within},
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
#[utoipa::path(get, path = "/rooms/{room}/attendance", params(RoomPath, TenantQuery, FormatQuery),
    responses((status = OK, content((Attendance = "application/json"), (String = "text/csv")))))]
pub async fn get_attendance(
    app: Call,
    NamedRoom(room): NamedRoom,
    Query(query): Query<FormatQuery>,
) -> Result<Response, Failure> {
    let attendance = async { Ok(app.services()?.logs.attendance(&room).await?) };
    respond(query.format.as_deref(), attendance, csv).await
}

/// Get the attendance as a file for Excel
///
/// CSV with a byte order mark, student numbers as text, and times that spreadsheets recognize.
#[utoipa::path(get, path = "/rooms/{room}/attendance.csv", params(RoomPath, TenantQuery, TimeZoneQuery),
    responses((status = OK, content((String = "text/csv")))))]
pub async fn get_attendance_csv(
    app: Call,
    NamedRoom(room): NamedRoom,
    Query(zone): Query<TimeZoneQuery>,
) -> Result<Response, Failure> {
    let hours = within("utc_offset", zone.utc_offset.unwrap_or(0.0), -12.0..=14.0)?;
    let time = |at_ms: u64| spreadsheet_time(at_ms.saturating_add_signed((hours * 3.6e6) as i64));
    let mut csv = format!(
        "Identity,Name,First joined (UTC{hours:+}),Last left (UTC{hours:+}),Joins,Duration\r\n"
    );
    for attendee in app.services()?.logs.attendance(&room).await?.participants {
        let seconds = attendee.duration_s.round() as u64;
        let cells = [
            spreadsheet_text(&attendee.identity),
            spreadsheet_text(&attendee.name),
            time(attendee.first_joined_ms),
            attendee.last_left_ms.map(time).unwrap_or_default(),
            attendee.joins.to_string(),
            format!(
                "{}:{:02}:{:02}",
                seconds / 3_600,
                seconds / 60 % 60,
                seconds % 60
            ),
        ];
        csv.extend([&cells.join(","), "\r\n"]);
    }
    Ok(spreadsheet(&csv))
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
