//! Booking classes.

use axum::Json;
use longspan_api::{
    Applied, Booking, BookingRequest, Bookings, BookingsQuery, ChangeBookingRequest, ClassPath,
    CreateBookingRequest,
};
use longspan_platform::bookings::{MAX_CLASS_METADATA, MAX_TITLE, Terms};

use super::{
    Failure, Reply,
    auth::Call,
    capacity::expected,
    input::{Body, Path, Query, within},
    page::Paging,
    room_control::check_start,
};

/// List the bookings that have not ended, the earliest first
#[utoipa::path(get, path = "/bookings", params(BookingsQuery), responses((status = OK, body = Bookings)))]
pub async fn list_bookings(
    app: Call,
    paging: Paging,
    Query(query): Query<BookingsQuery>,
) -> Reply<Bookings> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|room| app.room(&room, tenant)).transpose()?;
    let (tenant, services) = (app.tenant_filter(tenant)?, app.services()?);
    let starts = query.from_ms.unwrap_or(0)..query.to_ms.unwrap_or(u64::MAX);
    let scope = (tenant.as_ref(), room.as_ref());
    let page = services.bookings(scope, starts, paging.after.as_deref(), paging.limit()?);
    Ok(Json(page.await?))
}

/// Book a class
///
/// It interrupts no class that is running. One that overlaps another booking of its room is refused.
#[utoipa::path(post, path = "/bookings", request_body = CreateBookingRequest, responses((status = OK, body = Booking)))]
pub async fn create_booking(app: Call, Body(body): Body<CreateBookingRequest>) -> Reply<Booking> {
    let room = app.room(&body.room, body.tenant.as_deref())?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let size = (body.expected_participants, body.expected_by_region);
    let terms = checked(Terms {
        starts_ms: body.starts_ms,
        expected: expected(&app, size, ("duration_s", body.duration_s)).await?,
        title: body.title,
        metadata: body.metadata,
        force: body.force,
    })?;
    Ok(Json(app.services()?.book(&room, &terms, &author).await?))
}

/// Get a booking
#[utoipa::path(get, path = "/bookings/{id}", params(ClassPath), responses((status = OK, body = Booking)))]
pub async fn get_booking(app: Call, path: Path<ClassPath>) -> Reply<Booking> {
    Ok(Json(
        app.services()?.booking(&path.id, app.own_tenant()).await?,
    ))
}

/// Change a booking
#[utoipa::path(post, path = "/bookings/{id}", params(ClassPath), request_body = ChangeBookingRequest,
    responses((status = OK, body = Booking)))]
pub async fn change_booking(
    app: Call,
    path: Path<ClassPath>,
    Body(body): Body<ChangeBookingRequest>,
) -> Reply<Booking> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let size = (body.expected_participants, body.expected_by_region);
    let terms = checked(Terms {
        starts_ms: body.starts_ms,
        expected: expected(&app, size, ("duration_s", body.duration_s)).await?,
        title: body.title,
        metadata: body.metadata,
        force: body.force,
    })?;
    let services = app.services()?;
    let changed = services.change_booking(&path.id, app.own_tenant(), &terms, &author);
    Ok(Json(changed.await?))
}

/// Cancel a booking that has not started
///
/// If it is its room's next class, the messages and state that were prepared for it are cleared.
#[utoipa::path(post, path = "/bookings/{id}/cancel", params(ClassPath), request_body = Option<BookingRequest>,
    responses((status = OK, body = Applied)))]
pub async fn cancel_booking(
    app: Call,
    path: Path<ClassPath>,
    Body(body): Body<BookingRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    Ok(Json(
        services
            .cancel_booking(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// End a booked class
///
/// Like the end of its room, but it never ends another class, so it is safe to repeat.
#[utoipa::path(post, path = "/bookings/{id}/end", params(ClassPath), request_body = Option<BookingRequest>,
    responses((status = OK, body = Applied)))]
pub async fn end_booking(
    app: Call,
    path: Path<ClassPath>,
    Body(body): Body<BookingRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    Ok(Json(
        services
            .end_booking(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

fn checked(terms: Terms) -> Result<Terms, Failure> {
    let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    within("the length of title", length(&terms.title), 0..=MAX_TITLE)?;
    within(
        "the length of metadata",
        length(&terms.metadata),
        0..=MAX_CLASS_METADATA,
    )?;
    terms.starts_ms.map(check_start).transpose()?;
    Ok(terms)
}
