//! Bookings: the classes that are planned in a room.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::UnreachedEdge;

/// Books a class.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateBookingRequest {
    /// Its room, which is created if necessary.
    pub room: String,
    /// The room's tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Its start, Unix ms, at most 366 days ahead. Default: now.
    pub starts_ms: Option<u64>,
    /// Its length in seconds, at most a day. Default: 3,600.
    pub duration_s: Option<f64>,
    /// The heading of its page. At most 200 bytes.
    pub title: Option<String>,
    /// Any text for your backend. Participants do not get it. At most 1024 bytes.
    pub metadata: Option<String>,
    /// The participants to plan capacity for: in the room's home region, or without one in all regions. Default: 30.
    pub expected_participants: Option<u32>,
    /// Further participants, by region.
    pub expected_by_region: Option<BTreeMap<String, u32>>,
    /// If another class was next and has been prepared, clear its messages and state. Otherwise the request is refused then.
    #[serde(default)]
    pub force: bool,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Changes a booking. Omitted fields keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeBookingRequest {
    /// Its start, Unix ms. Only until it has started.
    pub starts_ms: Option<u64>,
    /// Its length in seconds, at most a day.
    pub duration_s: Option<f64>,
    /// Its title; empty: none.
    pub title: Option<String>,
    /// Its metadata; empty: none.
    pub metadata: Option<String>,
    /// The participants to plan capacity for. Either of these two fields replaces both.
    pub expected_participants: Option<u32>,
    /// Further participants, by region.
    pub expected_by_region: Option<BTreeMap<String, u32>>,
    /// If another class was next and has been prepared, clear its messages and state. Otherwise the request is refused then.
    #[serde(default)]
    pub force: bool,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Cancels a booking, or ends its class.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BookingRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// A booked class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Booking {
    /// The ID of the class, for tokens and in its events, its recordings and the history.
    pub id: String,
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// How far it is.
    pub state: BookingState,
    /// Its start, Unix ms.
    pub starts_ms: u64,
    /// Its length in seconds. Null if it was booked with its room, without one.
    pub duration_s: Option<u32>,
    /// Its title.
    pub title: Option<String>,
    /// Its metadata.
    pub metadata: Option<String>,
    /// The participants that capacity is planned for.
    pub expected_participants: Option<u32>,
    /// Further participants, by region.
    pub expected_by_region: BTreeMap<String, u32>,
    /// After a change: the room's edges that have not confirmed it. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<UnreachedEdge>,
}

string_enum! {
    /// How far a booking is.
    BookingState {
        /// Its start is still to come.
        Booked = "booked",
        /// Its start has passed, and it has not ended.
        Started = "started",
        /// It has ended, whether or not somebody came. It can be read for 7 more days.
        Ended = "ended",
    }
}

/// One page of the bookings that have not ended, the earliest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Bookings {
    /// The bookings.
    pub bookings: Vec<Booking>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

/// Selects bookings.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct BookingsQuery {
    /// List only this tenant's; with a room, its tenant.
    pub tenant: Option<String>,
    /// List only this room's.
    pub room: Option<String>,
    /// List only those that start at or after this time, Unix ms.
    pub from_ms: Option<u64>,
    /// List only those that start before this time, Unix ms.
    pub to_ms: Option<u64>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}
