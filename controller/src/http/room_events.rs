//! A room's events and attendance.

use axum::{Json, response::Response};
use longspan_api::{
    Attendance, FormatQuery, RoomEvents, RoomPath, SequenceQuery, TenantQuery, TimeZoneQuery,
};

use super::{
    Failure, Reply,
    auth::Call,
    csv::{respond, spreadsheet, spreadsheet_text, spreadsheet_time, text_cell},
    input::{NamedRoom, Query, within},
    page::Paging,
};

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
/// It adds up the room's classes, and is kept for 48 hours after the room's last event. That of a class is kept longer.
/// With `?format=csv` the response is CSV for programs; generated clients use `attendance.csv` instead.
#[utoipa::path(get, path = "/rooms/{room}/attendance", params(RoomPath, TenantQuery),
    responses((status = OK, body = Attendance)))]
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
    attendance_for_excel(&zone, async {
        Ok(app.services()?.logs.attendance(&room).await?)
    })
    .await
}

/// The attendance of a room or class as a file for Excel.
pub async fn attendance_for_excel(
    zone: &TimeZoneQuery,
    attendance: impl Future<Output = Result<Attendance, Failure>>,
) -> Result<Response, Failure> {
    let hours = within("utc_offset", zone.utc_offset.unwrap_or(0.0), -12.0..=14.0)?;
    let time = |at_ms: u64| spreadsheet_time(at_ms.saturating_add_signed((hours * 3.6e6) as i64));
    let mut csv = format!(
        "Identity,Name,First joined (UTC{hours:+}),Last left (UTC{hours:+}),Joins,Duration,Minutes\r\n"
    );
    for attendee in attendance.await?.participants {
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
            // With American settings, LibreOffice shows the duration as a time of day.
            format!("{:.1}", attendee.duration_s / 60.0),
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
