//! `longspan class create`, `set`, `cancel` and `end`, and the lists of bookings.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clap::Args;
use longspan_api::{Booking, BookingRequest, Bookings, ChangeBookingRequest, CreateBookingRequest};
use longspan_command::{Context, Outcome, fields, http::escape, output, table};

use super::{
    changes::{self, Audit, seconds},
    printable,
    room_name::Name,
    usage::date,
};

/// Book a class, and print its ID
///
/// The room is created if necessary. From now on it admits students only during its booked classes, until the last has ended.
/// A class that is running continues.
#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    terms: Terms,
}

/// Change a booking; omitted options keep their values
#[derive(Debug, Args)]
pub struct Set {
    /// The ID, as listed by `longspan class ls --booked`
    id: String,
    #[command(flatten)]
    terms: Terms,
}

#[derive(Debug, Args)]
pub struct Class {
    /// The ID, as listed by `longspan class ls --booked`
    id: String,
    #[command(flatten)]
    audit: Audit,
}

#[derive(Debug, Args)]
struct Terms {
    /// Its start, such as 2027-03-01T08:00+08:00 (default zone: UTC) or 15m from now; a new class starts now without it
    #[arg(long, value_name = "TIME", value_parser = start_time)]
    starts: Option<u64>,
    /// Its length, at most 24h; a new class lasts 1h without it
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    duration: Option<Duration>,
    /// The heading of its page, up to 200 bytes
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// Any text for your backend, up to 1024 bytes; participants do not get it
    #[arg(long, value_name = "TEXT")]
    metadata: Option<String>,
    /// Plan capacity for this many participants, instead of 30: in the room's home region, or in the named one; repeated values add up
    #[arg(long, value_name = "[REGION=]N", value_parser = expected)]
    expect: Vec<(String, u32)>,
    /// If another class was next and has been prepared, clear its messages and state
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    audit: Audit,
}

/// Parses a start time as Unix ms.
pub(super) fn start_time(text: &str) -> Result<u64, String> {
    let at = match output::duration(text) {
        Ok(ahead) => SystemTime::now().checked_add(ahead),
        Err(_) => date(text),
    };
    let since_1970 = at.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let ms = since_1970.and_then(|time| u64::try_from(time.as_millis()).ok());
    ms.ok_or_else(|| {
        "expected a time such as 2027-03-01T08:00, 2027-03-01T08:00+08:00 or 15m".into()
    })
}

/// The region is empty if none is named.
pub(super) fn expected(text: &str) -> Result<(String, u32), &'static str> {
    let (region, count) = text.split_once('=').unwrap_or(("", text));
    let count = count
        .trim()
        .parse()
        .map_err(|_| "expected a whole number, such as 30 or sg=30")?;
    Ok((region.trim().into(), count))
}

/// The values of `--expect` without a region, and those with one.
pub(super) fn size(values: Vec<(String, u32)>) -> (Option<u32>, Option<BTreeMap<String, u32>>) {
    let mut by_region = BTreeMap::<_, u32>::new();
    for (region, count) in values {
        let sum = by_region.entry(region).or_default();
        *sum = sum.saturating_add(count);
    }
    (
        by_region.remove(""),
        (!by_region.is_empty()).then_some(by_region),
    )
}

pub(super) fn path(id: &str) -> String {
    format!("/bookings/{}", escape(id))
}

pub async fn create(Create { name, terms }: Create, context: &Context) -> Outcome {
    let (expected_participants, expected_by_region) = size(terms.expect);
    let body = CreateBookingRequest {
        room: name.to_string(),
        tenant: name.tenant,
        starts_ms: terms.starts,
        duration_s: seconds(terms.duration),
        title: terms.title,
        metadata: terms.metadata,
        force: terms.force,
        expected_participants,
        expected_by_region,
        reason: terms.audit.reason,
        owner: terms.audit.owner.name(),
    };
    let json = context.api()?.send("/bookings", &body).await?;
    changes::warn_of_delay(&output::decode::<Booking>(&json)?.unreached);
    printable::show(context.format, json, |it: Booking| format!("{}\n", it.id))
}

pub async fn set(Set { id, terms }: Set, context: &Context) -> Outcome {
    let (expected_participants, expected_by_region) = size(terms.expect);
    let body = ChangeBookingRequest {
        starts_ms: terms.starts,
        duration_s: seconds(terms.duration),
        title: terms.title,
        metadata: terms.metadata,
        force: terms.force,
        expected_participants,
        expected_by_region,
        reason: terms.audit.reason,
        owner: terms.audit.owner.name(),
    };
    let json = context.api()?.send(&path(&id), &body).await?;
    changes::warn_of_delay(&output::decode::<Booking>(&json)?.unreached);
    printable::show(context.format, json, show)
}

/// Cancels or ends a class. `done` says which.
pub async fn finish(
    Class { id, audit }: Class,
    (route, done): (&str, &str),
    context: &Context,
) -> Outcome {
    let body = BookingRequest {
        reason: audit.reason,
        owner: audit.owner.name(),
    };
    let (path, done) = (path(&id) + route, format!("{id}: {done}"));
    changes::apply(context, &path, &body, &done).await
}

pub(super) fn list(page: Bookings) -> String {
    if let Some(next) = &page.next {
        eprintln!("longspan: there are later bookings; list them with --after {next}");
    }
    table! { booking in &page.bookings;
        "ID" => booking.id,
        "TENANT" => booking.tenant,
        "ROOM" => booking.room,
        "STARTS" => output::utc_time(booking.starts_ms),
        "ENDS" => end(booking),
        "STATE" => booking.state,
        "TITLE" => booking.title,
    }
}

pub(super) fn show(booking: Booking) -> String {
    let size = longspan_api::Expected {
        expected_participants: booking.expected_participants,
        expected_by_region: booking.expected_by_region.clone(),
        expected_duration_s: None,
    };
    fields! {
        "Class" => booking.id,
        "Room" => format!("{}/{}", booking.tenant, booking.room),
        "Title" => booking.title,
        "Metadata" => booking.metadata,
        "State" => booking.state,
        "Starts" => output::utc_time(booking.starts_ms),
        "Ends" => end(&booking),
        "Expected" => super::capacity::expected(&size),
    }
}

fn end(booking: &Booking) -> Option<String> {
    let duration_ms = u64::from(booking.duration_s?) * 1_000;
    Some(output::utc_time(booking.starts_ms + duration_ms))
}
