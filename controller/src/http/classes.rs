//! Classes, and how long they are kept.

use std::time::Duration;

use axum::{Json, response::Response};
use longspan_api::{
    Attendance, ClassDetails, ClassPath, ClassReport, ClassRetention, ClassRetentionRequest,
    Classes, ClassesQuery, RoomMessages, SequenceQuery, TenantQuery, TimeZoneQuery,
};
use longspan_store::archive;

use super::{
    Failure, Reply,
    auth::Call,
    csv::{spreadsheet, spreadsheet_text, spreadsheet_time},
    input::{Body, Path, Query, seconds, within},
    page::Paging,
    recordings::CENTURY,
    room_events::attendance_for_excel,
};

/// List classes, the newest first
///
/// A class is one use of a room, from its `room.started` to its `room.ended`.
#[utoipa::path(get, path = "/classes", params(ClassesQuery), responses((status = OK, body = Classes)))]
pub async fn list_classes(
    app: Call,
    paging: Paging,
    Query(query): Query<ClassesQuery>,
) -> Reply<Classes> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|room| app.room(&room, tenant)).transpose()?;
    let scope = archive::Query::of(app.tenant_filter(tenant)?.as_ref(), room.as_ref());
    let (services, period) = (app.services()?, (query.from_ms, query.to_ms));
    let (classes, after, limit) = (&services.classes, paging.after.as_deref(), paging.limit()?);
    Ok(Json(match (query.impaired, query.search) {
        (Some(true), Some(_)) => {
            return Err(Failure::bad("impaired and search are mutually exclusive"));
        }
        (_, Some(text)) => {
            Box::pin(services.search_classes((scope, period), &text, after, limit)).await?
        }
        (Some(true), None) => classes.list_impaired(scope, period, after, limit).await?,
        _ => classes.list(scope, period, after, limit).await?,
    }))
}

/// Get one page of classes as a file for Excel
#[utoipa::path(get, path = "/classes.csv", params(ClassesQuery, TimeZoneQuery),
    responses((status = OK, content((String = "text/csv")))))]
pub async fn list_classes_csv(
    app: Call,
    paging: Paging,
    query: Query<ClassesQuery>,
    Query(zone): Query<TimeZoneQuery>,
) -> Result<Response, Failure> {
    let hours = within("utc_offset", zone.utc_offset.unwrap_or(0.0), -12.0..=14.0)?;
    let time = |at_ms: u64| spreadsheet_time(at_ms.saturating_add_signed((hours * 3.6e6) as i64));
    let text = |text: &Option<String>| spreadsheet_text(text.as_deref().unwrap_or_default());
    let mut csv = format!(
        "Class,Tenant,Room,Title,Metadata,Started (UTC{hours:+}),Ended (UTC{hours:+}),Participants,Impaired participants,\
         Seconds without audio,Seconds without video,Mean seconds interrupted,Delay (ms),Cause,Culprit,Complete\r\n"
    );
    let list = list_classes(app, paging, query).await?.0;
    for missing in list.missing {
        let note = format!(
            "Classes may be missing from {}: {}",
            missing.node, missing.reason
        );
        csv += &(spreadsheet_text(&note) + "\r\n");
    }
    for class in list.classes {
        let cells = [
            class.id,
            spreadsheet_text(&class.tenant),
            spreadsheet_text(&class.room),
            text(&class.title),
            text(&class.metadata),
            time(class.started_ms),
            class.ended_ms.map(time).unwrap_or_default(),
            class
                .participants
                .map(|it| it.to_string())
                .unwrap_or_default(),
        ];
        let figures = class.quality.map(|it| {
            [
                it.impaired_participants.to_string(),
                it.without_audio_s.to_string(),
                it.without_video_s.to_string(),
                it.mean_interrupted_s.to_string(),
                it.delay_ms.map(|ms| ms.to_string()).unwrap_or_default(),
                it.cause.to_string(),
                text(&it.culprit),
                it.is_complete.to_string(),
            ]
        });
        csv.extend([
            &[cells, figures.unwrap_or_default()].concat().join(","),
            "\r\n",
        ]);
    }
    Ok(spreadsheet(&csv))
}

/// Get how a class went, for each participant
#[utoipa::path(get, path = "/classes/{id}/why", params(ClassPath), responses((status = OK, body = ClassReport)))]
pub async fn get_class_report(app: Call, path: Path<ClassPath>) -> Reply<ClassReport> {
    let services = app.services()?;
    Ok(Json(
        services.classes.report(&path.id, app.own_tenant()).await?,
    ))
}

/// Get a class with its recordings and usage
#[utoipa::path(get, path = "/classes/{id}", params(ClassPath), responses((status = OK, body = ClassDetails)))]
pub async fn get_class(app: Call, path: Path<ClassPath>) -> Reply<ClassDetails> {
    Ok(Json(
        app.services()?.class(&path.id, app.own_tenant()).await?,
    ))
}

/// Get each participant's time in a class
#[utoipa::path(get, path = "/classes/{id}/attendance", params(ClassPath), responses((status = OK, body = Attendance)))]
pub async fn get_class_attendance(app: Call, path: Path<ClassPath>) -> Reply<Attendance> {
    Ok(Json(
        app.services()?
            .class_attendance(&path.id, app.own_tenant())
            .await?,
    ))
}

/// List the `log` messages of a class
///
/// They are kept for at least an hour after its end, also when the next class has begun.
#[utoipa::path(get, path = "/classes/{id}/messages", params(ClassPath, SequenceQuery),
    responses((status = OK, body = RoomMessages)))]
pub async fn list_class_messages(
    app: Call,
    path: Path<ClassPath>,
    paging: Paging,
) -> Reply<RoomMessages> {
    let (after, limit) = (paging.after_number()?.unwrap_or(0), paging.limit()?);
    let services = app.services()?;
    let page = services.class_messages(&path.id, app.own_tenant(), after, limit);
    Ok(Json(page.await?))
}

/// Get the attendance of a class as a file for Excel
#[utoipa::path(get, path = "/classes/{id}/attendance.csv", params(ClassPath, TimeZoneQuery),
    responses((status = OK, content((String = "text/csv")))))]
pub async fn get_class_attendance_csv(
    app: Call,
    path: Path<ClassPath>,
    Query(zone): Query<TimeZoneQuery>,
) -> Result<Response, Failure> {
    attendance_for_excel(&zone, async {
        Ok(get_class_attendance(app, path).await?.0)
    })
    .await
}

/// Get how long a tenant's classes are kept
#[utoipa::path(get, path = "/class-retention", params(TenantQuery), responses((status = OK, body = ClassRetention)))]
pub async fn get_class_retention(
    app: Call,
    Query(query): Query<TenantQuery>,
) -> Reply<ClassRetention> {
    let tenant = app.tenant(query.tenant.as_deref())?;
    Ok(Json(app.services()?.classes.retention_of(&tenant).await?))
}

/// Set how long a tenant's classes are kept
///
/// It applies to their attendance and usage too. Recordings have a policy of their own.
#[utoipa::path(post, path = "/class-retention", request_body = ClassRetentionRequest,
    responses((status = OK, body = ClassRetention)))]
pub async fn set_class_retention(
    app: Call,
    Body(body): Body<ClassRetentionRequest>,
) -> Reply<ClassRetention> {
    let tenant = app.tenant(body.tenant.as_deref())?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let keep = seconds("keep_s", body.keep_s, Duration::ZERO, CENTURY)?;
    Ok(Json(
        app.services()?
            .classes
            .set_retention(&tenant, keep, &author)
            .await?,
    ))
}
