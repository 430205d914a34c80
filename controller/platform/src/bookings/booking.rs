//! A booking as it is stored, and what follows from the bookings of one room. Pure. Times are Unix ms.

use std::{ops::Range, sync::Arc};

use longspan_api::{self as api, BookingState, Expected};
use longspan_proto::{
    control::ScheduledClass,
    ids::{Room, RoomName, Tenant},
    time::Utc,
};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use crate::{Error, classes::class::Label};

/// A booking is kept for this long after its end, in ms. The history has its class by then.
pub(crate) const KEPT_MS: u64 = 7 * 24 * 3_600_000;
// limit: bookings that have not ended | room | A further one is refused
const MAX_BOOKINGS: usize = 2_000;
/// A week of three classes a day.
// limit: next bookings that edges know | room | Without a controller, later ones count as not booked. A token that names a later one is refused
const MAX_SCHEDULED: usize = 24;
/// Edges get the titles of the classes that start within this time of the first, in ms.
const TITLED_MS: u64 = 8 * 24 * 3_600_000;
/// How far the clock of a room's log may be behind an edge's, in ms.
const SKEW_MS: u64 = 2_000;

/// A class that is planned.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Booking {
    /// The room's tenant.
    pub tenant: Tenant,
    /// The room.
    pub room: Room,
    /// What its class is called.
    #[serde(flatten)]
    pub label: Label,
    /// Its start.
    pub starts_ms: u64,
    /// Its size and length.
    #[serde(flatten)]
    pub expected: Expected,
    /// When its start was set.
    pub booked_ms: u64,
    /// The creation of its room has booked it, and a repetition of that moves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_creation: bool,
    /// None until it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<End>,
}

/// The end of a booking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// When it ended.
    pub at_ms: u64,
    /// When a controller learned of that.
    pub recorded_ms: u64,
}

impl Resource for Booking {
    const KIND: &str = "booking";
    const KEYS: &[&str] = &["bookings/{}"];
    const LIMIT: Limit = Limit::per_tenant(200_000, "bookings", "book less far ahead");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn room(&self, _: &String) -> Option<Room> {
        Some(self.room.clone())
    }

    fn indexes(&self, _: &String) -> Vec<String> {
        vec![self.name().to_string()]
    }

    fn is_over(&self) -> bool {
        self.end.is_some()
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        /// One that nothing has ended lasts as long as an unused room.
        const UNUSED_MS: u64 = 180 * 24 * 3_600_000;
        let expiry = self.end.map(|end| end.recorded_ms + KEPT_MS);
        expiry.unwrap_or(self.starts_ms.max(self.booked_ms) + UNUSED_MS) < now_ms
    }
}

impl Booking {
    /// Its room.
    pub fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    /// Its booked end; none if it has no duration.
    pub(crate) fn ends_ms(&self) -> Option<u64> {
        let duration_s = self.expected.expected_duration_s?;
        Some(self.starts_ms + u64::from(duration_s) * 1_000)
    }

    /// The time that no other booking may share.
    fn time(&self) -> Range<u64> {
        self.starts_ms..self.ends_ms().unwrap_or(self.starts_ms + 1)
    }

    /// As the operator API shows it.
    pub(super) fn view(&self, now_ms: u64) -> api::Booking {
        api::Booking {
            id: self.label.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            state: match self.end {
                Some(_) => BookingState::Ended,
                None if now_ms < self.starts_ms => BookingState::Booked,
                None => BookingState::Started,
            },
            starts_ms: self.starts_ms,
            duration_s: self.expected.expected_duration_s,
            title: self.label.title.clone(),
            metadata: self.label.metadata.clone(),
            expected_participants: self.expected.expected_participants,
            expected_by_region: self.expected.expected_by_region.clone(),
            unreached: Vec::new(),
        }
    }
}

/// The bookings of one room that have not ended, the earliest first.
#[derive(Debug, Default)]
pub(crate) struct Timetable(Vec<Arc<Booking>>);

impl Timetable {
    pub fn new<'a>(all: impl Iterator<Item = &'a Arc<Booking>>) -> Timetable {
        let mut open = Vec::from_iter(all.filter(|it| it.end.is_none()).cloned());
        open.sort_by_key(|it| it.starts_ms);
        Timetable(open)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Booking> {
        self.0.iter().map(|it| &**it)
    }

    pub fn remove(&mut self, id: &str) -> Option<Arc<Booking>> {
        let at = self.0.iter().position(|it| it.label.id == id)?;
        Some(self.0.remove(at))
    }

    /// Adds a booking, or replaces the one with its ID.
    pub fn put(&mut self, new: &Booking) -> Result<(), Error> {
        self.remove(&new.label.id);
        let time = new.time();
        let overlaps = |it: &&Booking| it.starts_ms < time.end && time.start < it.time().end;
        if let Some(other) = self.iter().find(overlaps) {
            let until = other.ends_ms().map(|ms| format!(" until {}", Utc(ms)));
            return Err(Error::Refused(format!(
                "it overlaps {}, which is booked from {}{}",
                other.label.id,
                Utc(other.starts_ms),
                until.unwrap_or_default()
            )));
        } else if self.0.len() >= MAX_BOOKINGS {
            let why = format!("the limit of {MAX_BOOKINGS} bookings per room is reached");
            return Err(Error::Refused(why));
        }
        let at = self.0.partition_point(|it| it.starts_ms < new.starts_ms);
        self.0.insert(at, Arc::new(new.clone()));
        Ok(())
    }

    /// Updates what edges get. A running class that nobody has booked stays the first.
    pub fn update(&self, schedule: &mut Vec<ScheduledClass>) {
        let titled_ms = self.0.first().map_or(0, |it| it.starts_ms) + TITLED_MS;
        schedule.retain(|it| it.id.is_empty() && !self.0.is_empty());
        schedule.extend(self.iter().take(MAX_SCHEDULED).map(|it| {
            let title = it.label.title.clone();
            ScheduledClass {
                id: it.label.id.clone(),
                starts_ms: it.starts_ms,
                ends_ms: it.ends_ms().unwrap_or(0),
                title: title
                    .filter(|_| it.starts_ms < titled_ms)
                    .unwrap_or_default(),
            }
        }));
    }
}

/// Of a room's bookings, the one whose class may have begun at this time.
pub(crate) fn at<'a>(
    all: impl Iterator<Item = &'a Arc<Booking>>,
    class_ms: u64,
) -> Option<&'a Booking> {
    let could_begin = |it: &&Arc<Booking>| {
        let is_in_advance = it.booked_ms + SKEW_MS <= class_ms;
        let skew_ms = if is_in_advance { SKEW_MS } else { 0 };
        it.starts_ms.max(it.booked_ms) <= class_ms + skew_ms
            && it.end.is_none_or(|end| class_ms < end.at_ms)
    };
    let best = (all.filter(could_begin)).max_by_key(|it| (it.starts_ms <= class_ms, it.starts_ms));
    best.map(|it| &**it)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn booking(id: &str, starts_s: u64, duration_s: u32) -> Booking {
        let stored = format!(
            r#"{{"tenant":"north","room":"math","id":"{id}","title":"T","starts_ms":{starts_s}000,"expected_duration_s":{duration_s},"booked_ms":1}}"#
        );
        serde_json::from_str(&stored).unwrap()
    }

    #[test]
    fn version_1_stays_readable() {
        let stored = r#"{"tenant":"north","room":"math","id":"cls-1","title":"Fractions","metadata":"order 7","starts_ms":5000,"expected_participants":2,"expected_by_region":{"sg":3},"expected_duration_s":60,"booked_ms":1,"is_of_creation":true,"end":{"at_ms":9000,"recorded_ms":9500}}"#;
        let booking: Booking = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&booking).unwrap(), stored);
        assert!(!booking.has_expired(9_500 + KEPT_MS) && booking.has_expired(9_501 + KEPT_MS));
    }

    #[test]
    fn bookings_may_touch_but_not_overlap() {
        let mut timetable = Timetable::default();
        for (id, starts_s, duration_s, is_accepted) in [
            ("b", 200, 100, true),
            ("a", 100, 100, true),
            ("c", 299, 100, false),
            ("c", 50, 900, false),
            ("b", 250, 100, true),
            ("c", 200, 50, true),
        ] {
            let put = timetable.put(&booking(id, starts_s, duration_s));
            assert_eq!(put.is_ok(), is_accepted, "{id} at {starts_s}: {put:?}");
        }
        let mut schedule = vec![ScheduledClass::default()];
        timetable.update(&mut schedule);
        let ids = Vec::from_iter(schedule.iter().map(|it| it.id.as_str()));
        assert_eq!(ids, ["", "a", "c", "b"]);
    }

    #[test]
    fn a_class_belongs_to_the_booking_that_was_open_when_it_began() {
        let ended = |booking, at_ms| {
            let end = Some(End {
                at_ms,
                recorded_ms: at_ms,
            });
            Booking { end, ..booking }
        };
        let all = [
            ended(booking("a", 100, 100), 230_000),
            ended(booking("b", 200, 100), 250_000),
            booking("c", 400, 100),
        ]
        .map(Arc::new);
        for (class_ms, id) in [
            (97_000, None),
            (99_000, Some("a")),
            (199_000, Some("a")),
            (230_000, Some("b")),
            (260_000, None),
            (450_000, Some("c")),
        ] {
            let found = at(all.iter(), class_ms).map(|it| it.label.id.as_str());
            assert_eq!(found, id, "{class_ms}");
        }
    }
}
