//! Which classes somebody has attended. She may replay their recordings.

use std::ops::Range;

use longspan_clock::unix_ms;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::archive::Query;

use super::{
    Classes,
    class::{Attendance, Class, Label, Visitor},
};
use crate::{Error, events::RoomLogs};

/// The newest classes that count.
const STORED: usize = 1_000;
/// The same for those whose attendance only the room's journal has, which keeps it for this long, in ms.
const UNSTORED: usize = 16;
const JOURNAL_MS: u64 = 48 * 3_600_000;

impl Classes {
    /// The time of a class of this room; none if it has not begun.
    pub async fn time_of(&self, room: &RoomName, id: &str) -> Result<Option<Range<u64>>, Error> {
        let class = match self.find(id, Some(&room.tenant)).await {
            Ok(class) if class.room == room.room => class,
            Ok(_) | Err(Error::NotFound(_)) => return Ok(None),
            Err(why) => return Err(why),
        };
        let ended_ms = class.end.as_ref().map_or(u64::MAX, |end| end.at_ms);
        Ok(Some(class.started_ms..ended_ms))
    }

    /// The room and the label of a class of this tenant, or of any, which may only be booked.
    pub(crate) async fn locate(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<(RoomName, Label), Error> {
        let booking = self.bookings.read().await?.get(&id.to_owned()).cloned();
        match booking.filter(|it| tenant.is_none_or(|own| *own == it.name().tenant)) {
            Some(booking) => Ok((booking.name(), booking.label.clone())),
            None => (self.find(id, tenant).await).map(|class| (class.name(), class.label())),
        }
    }

    /// The times of a room's classes that an identity has attended.
    pub async fn attended(
        &self,
        logs: &RoomLogs,
        room: &RoomName,
        identity: &str,
    ) -> Result<Vec<Range<u64>>, Error> {
        let (of_room, now_ms) = (Query::of(None, Some(room)), unix_ms());
        let has_her = |visitors: &[Visitor]| visitors.iter().any(|it| it.0 == identity);
        let lists = (self.attendance).list(of_room.clone(), STORED, |it: &Attendance| {
            has_her(&it.visitors)
        });
        let lists = lists.await?.into_iter();
        let mut times = Vec::from_iter(lists.map(|(_, it)| it.started_ms..it.ended_ms));
        let recent = Query {
            from_ms: Some(now_ms.saturating_sub(JOURNAL_MS)),
            ..of_room
        };
        let is_unstored = |class: &Class| class.end.is_none() || class.is_confined;
        for (_, class) in self.all.list(recent, UNSTORED, is_unstored).await? {
            match self.register(logs, &class).await {
                Ok(register) if register.has(identity) => times
                    .push(class.started_ms..class.end.as_ref().map_or(u64::MAX, |end| end.at_ms)),
                Ok(_) => {}
                // She still gets the others.
                Err(why) => tracing::debug!(%room, %why, "cannot read a class's attendance"),
            }
        }
        Ok(times)
    }
}

/// Whether a recording is of a class. Classes that follow each other may overlap by some moments, so that is not enough.
pub fn is_of(recording: &Range<u64>, class: &Range<u64>) -> bool {
    let length = |time: &Range<u64>| time.end.saturating_sub(time.start);
    let both = recording.start.max(class.start)..recording.end.min(class.end);
    let is_running = |time: &Range<u64>| time.end == u64::MAX;
    // A recording in progress may go on to have the next class.
    (is_running(class) || !is_running(recording))
        && !both.is_empty()
        && length(&both) >= length(recording).min(length(class)) / 2
}

#[cfg(test)]
mod tests {
    use super::is_of;

    #[test]
    fn a_recording_is_not_of_a_class_that_it_only_touches() {
        assert!(is_of(&(2_000..u64::MAX), &(1_000..u64::MAX)));
        let class = 1_000..4_000;
        for (recording, expected) in [
            (1_500..1_600, true),
            (0..9_000, true),
            (900..4_100, true),
            (3_900..8_000, false),
            (0..1_100, false),
            (5_000..5_000, false),
        ] {
            assert_eq!(is_of(&recording, &class), expected, "{recording:?}");
        }
    }
}
