//! Classes, and how long they are kept.

use std::time::Duration;

use axum::{Json, response::Response};
use longspan_api::{
    Attendance, ClassDetails, ClassPath, ClassRetention, ClassRetentionRequest, Classes,
    ClassesQuery, RoomMessages, SequenceQuery, TenantQuery, TimeZoneQuery,
};
use longspan_store::archive;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, Query, seconds},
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
    let classes = (services.classes).list(scope, period, paging.after.as_deref(), paging.limit()?);
    Ok(Json(classes.await?))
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
