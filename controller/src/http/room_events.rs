//! Webhooks, and a room's events and attendance.

use axum::{
    Json,
    http::header,
    response::{IntoResponse, Response},
};
use longspan_api::{
    Attendance, AttendanceQuery, PageQuery, RoomEvents, RoomPath, SequenceQuery, TenantFilter,
    TenantQuery, Webhook, WebhookPath, WebhookRequest,
};

use super::{
    Failure, Reply,
    auth::Call,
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
    let is_csv = match query.format.as_deref() {
        None | Some("json") => false,
        Some("csv") => true,
        Some(_) => return Err(Failure::bad("format must be json or csv")),
    };
    let attendance = app.services()?.logs.attendance(&room).await?;
    let csv_type = [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];
    Ok(match is_csv {
        true => (csv_type, csv(&attendance)).into_response(),
        false => Json(attendance).into_response(),
    })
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

/// Unless a text begins with a letter, a spreadsheet may take it for a formula or a number. An apostrophe prevents that.
/// One also follows each character at which a spreadsheet with other settings would begin a new cell.
pub fn text_cell(text: &str) -> String {
    let (mut cell, mut may_begin_cell) = (String::from('"'), true);
    for c in text.chars() {
        if may_begin_cell && !c.is_alphabetic() {
            cell.push('\'');
        }
        cell.extend([c].into_iter().chain((c == '"').then_some('"')));
        may_begin_cell = matches!(c, ';' | '\t' | '\r' | '\n');
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        for (name, cell) in [
            ("", r#""""#),
            ("安娜", r#""安娜""#),
            (r#"Lee, "Bo""#, r#""Lee, ""Bo""""#),
            ("=1+1", r#""'=1+1""#),
            (" @A1", r#""' @A1""#),
            ("007", r#""'007""#),
            ("a;=1+1", r#""a;'=1+1""#),
        ] {
            assert_eq!(text_cell(name), cell);
        }
    }
}
