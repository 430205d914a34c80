//! When a booked class gives way to the next. The controller follows these rules, and so does each edge.

use longspan_proto::control::{RoomControl, ScheduledClass};

/// A class that has overrun is over when its room has been empty for this long, in ms.
const EMPTY_MS: u64 = 20_000;

/// A request to end a room this soon after its last end may be a repetition, in ms.
const REPEATED_MS: u64 = 10_000;
/// The controller ends an empty class this long before the next is due, in ms, because it can date that better than an edge.
pub const EARLY_MS: u64 = 3_000;

/// Why a request to end a room would harm a class that it is not meant for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EndError {
    /// It would clear what was prepared.
    #[error("the room's next class has not started")]
    NotStarted,
    /// It may be meant for the class before.
    #[error(
        "the previous class has only just ended, and the next has started; to end that one too, repeat this in 10 s"
    )]
    Repeated,
}

/// Checks a request to end a room that names no class.
pub fn check_end(control: &RoomControl, now_ms: u64) -> Result<(), EndError> {
    match control.schedule.first() {
        Some(first) if now_ms < first.starts_ms => Err(EndError::NotStarted),
        Some(first)
            if (1..=control.ended_ms).contains(&first.starts_ms)
                && first.ends_ms > 0
                && now_ms < control.ended_ms + REPEATED_MS =>
        {
            Err(EndError::Repeated)
        }
        _ => Ok(()),
    }
}

/// Whether the second class of a schedule is waiting for the first to end.
pub fn is_next_due(schedule: &[ScheduledClass], now_ms: u64) -> bool {
    schedule.get(1).is_some_and(|next| next.starts_ms <= now_ms)
}

/// Whether the time of the first class has passed. It continues for as long as it has users.
pub fn is_time_up(schedule: &[ScheduledClass], now_ms: u64) -> bool {
    is_over(schedule, 0, now_ms)
}

/// Whether the first class is over, in a room that has been empty since `emptied_ms`.
pub fn is_over(schedule: &[ScheduledClass], emptied_ms: u64, now_ms: u64) -> bool {
    let has_passed = |first: &ScheduledClass| {
        (1..=now_ms).contains(&first.ends_ms)
            && (emptied_ms <= first.ends_ms || emptied_ms + EMPTY_MS <= now_ms)
    };
    is_next_due(schedule, now_ms) || schedule.first().is_some_and(has_passed)
}

/// Removes the class that an end at this time is for, and those whose whole time has passed behind it.
pub(crate) fn end(control: &mut RoomControl, at_ms: u64) {
    let schedule = &mut control.schedule;
    if schedule.first().is_some_and(|it| it.starts_ms <= at_ms) {
        schedule.remove(0);
        while is_time_up(schedule, at_ms) {
            schedule.remove(0);
        }
        control.starts_ms = schedule.first().map_or(0, |it| it.starts_ms);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Details, Request, apply, decide};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn booked(times: &[(u64, u64)]) -> RoomControl {
        let class = |&(starts_ms, ends_ms)| ScheduledClass {
            starts_ms,
            ends_ms,
            ..ScheduledClass::default()
        };
        RoomControl {
            starts_ms: times[0].0,
            schedule: times.iter().map(class).collect(),
            ..RoomControl::default()
        }
    }

    #[test]
    fn an_empty_class_is_over_after_its_time_or_when_the_next_is_due() {
        for (times, emptied_ms, now_ms, expected) in [
            (&[(100, 200)][..], 110, 199, false),
            (&[(100, 200)], 200, 200, true),
            (&[(100, 200)], 201, 200 + EMPTY_MS, false),
            (&[(100, 200)], 201, 201 + EMPTY_MS, true),
            (&[(100, 200), (300, 400)], 299, 300, true),
            (&[(100, 0)], 110, 9_000_000, false),
            (&[(0, 0), (300, 400)], 110, 300, true),
        ] {
            let schedule = booked(times).schedule;
            let is_over = is_over(&schedule, emptied_ms, now_ms);
            assert_eq!(is_over, expected, "{times:?} at {now_ms}");
        }
    }

    #[test]
    fn an_end_opens_the_room_for_the_next_class_and_cancels_none() {
        for (at_ms, left, starts_ms, closed_until_ms) in [
            (50, 3, 100, 50),
            (150, 2, 200, 150),
            (250, 2, 200, 250),
            (350, 1, 400, 350),
            (500, 0, 0, 3_600_500),
        ] {
            let mut control = booked(&[(100, 200), (200, 300), (400, 500)]);
            let end = decide(&control, Request::End(HOUR), Details::default(), at_ms);
            apply(&mut control, &end);
            apply(&mut control, &end);
            assert_eq!(
                (
                    control.schedule.len(),
                    control.starts_ms,
                    control.closed_until_ms
                ),
                (left, starts_ms, closed_until_ms),
                "at {at_ms}"
            );
        }
    }

    #[test]
    fn a_repeated_end_spares_the_next_class() {
        let control = |ended_ms| RoomControl {
            ended_ms,
            ..booked(&[(200, 900_000)])
        };
        assert_eq!(check_end(&control(150), 199), Err(EndError::NotStarted));
        assert_eq!(check_end(&control(150), 200), Ok(()));
        assert_eq!(
            check_end(&control(250), 249 + REPEATED_MS),
            Err(EndError::Repeated)
        );
        assert_eq!(check_end(&control(250), 250 + REPEATED_MS), Ok(()));
    }

    #[test]
    fn of_two_nodes_that_end_a_class_neither_ends_the_next() {
        let mut control = booked(&[(100, 200), (200, 300)]);
        for now_ms in [201, 202] {
            let request = Request::EndClass { after_ms: 0 };
            let end = decide(&control, request, Details::default(), now_ms);
            apply(&mut control, &end);
        }
        assert_eq!((control.schedule.len(), control.ended_ms), (1, 201));
    }
}
