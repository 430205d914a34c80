//! What a request says of a booking.

use longspan_api::Expected;
use longspan_proto::{ids::RoomName, text::hex};
use longspan_store::archive::time_id;

use super::booking::Booking;
use crate::{
    Error,
    classes::class::{Label, PREFIX},
    secrets::random,
};

/// The values that a request gives a booking. It keeps the others.
#[derive(Debug, Clone, Default)]
pub struct Terms {
    /// Its start, Unix ms.
    pub starts_ms: Option<u64>,
    /// Its length and its size.
    pub expected: Expected,
    /// Its title; empty: none.
    pub title: Option<String>,
    /// Its metadata; empty: none.
    pub metadata: Option<String>,
    /// If it changes which class is next, what was prepared for the other is cleared. Otherwise it is refused then.
    pub force: bool,
}

impl Terms {
    /// A booking with a new ID.
    pub(crate) fn booking(&self, room: &RoomName, now_ms: u64) -> Result<Booking, Error> {
        let mut booking = Booking {
            tenant: room.tenant.clone(),
            room: room.room.clone(),
            label: Label {
                id: time_id(PREFIX, now_ms) + &hex(&random::<6>()?),
                ..Label::default()
            },
            starts_ms: now_ms,
            expected: Expected::default(),
            booked_ms: now_ms,
            is_of_creation: false,
            end: None,
        };
        self.apply(&mut booking, now_ms);
        Ok(booking)
    }

    pub(super) fn apply(&self, booking: &mut Booking, now_ms: u64) {
        if let Some(starts_ms) = self.starts_ms.filter(|ms| *ms != booking.starts_ms) {
            (booking.starts_ms, booking.booked_ms) = (starts_ms, now_ms);
        }
        let (new, own) = (&self.expected, &mut booking.expected);
        let duration_s = new.expected_duration_s.or(own.expected_duration_s);
        if new.expected_participants.is_some() || !new.expected_by_region.is_empty() {
            own.clone_from(new);
        }
        own.expected_duration_s = duration_s;
        let label = &mut booking.label;
        for (new, own) in [
            (&self.title, &mut label.title),
            (&self.metadata, &mut label.metadata),
        ] {
            if let Some(text) = new {
                *own = Some(text.clone()).filter(|it| !it.is_empty());
            }
        }
    }
}
