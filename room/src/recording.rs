//! When a recording begins, and when its class is over. The controller follows these rules, and so does an edge without one.

/// A class is over when its room has been empty for this long, or without a stream for that long.
const EMPTY_MS: u64 = 60_000;
const UNPUBLISHED_MS: u64 = 30 * 60_000;
/// The longest recording.
pub const LONGEST_MS: u64 = 24 * 3_600_000;
/// Streams that begin this long after a stop belong to another class, even if no edge has seen the room empty.
const STOP_LASTS_MS: u64 = 2 * 3_600_000;

/// A recording that starts late begins at most this long ago.
const LATEST_MS: u64 = 3_600_000;

/// The caches have this much of a stream.
pub const CACHED_MS: u64 = 8_000;

/// When an automatic recording was due: with the room's oldest stream. None: the policy came later, at `auto_ms`.
pub fn due_ms(published_ms: u64, auto_ms: u64) -> Option<u64> {
    (auto_ms <= published_ms + CACHED_MS).then_some(published_ms)
}

/// When a new recording begins: after `earlier_ms`, the end of the room or of its last recording. One that a policy starts
/// begins at `due_ms`, however late that is noticed. So what the caches no longer have is a gap.
pub fn start_ms(now_ms: u64, due_ms: Option<u64>, earlier_ms: u64) -> u64 {
    let due_ms = due_ms.unwrap_or(now_ms);
    (due_ms.clamp(now_ms.saturating_sub(LATEST_MS), now_ms)).max(earlier_ms.saturating_add(1))
}

/// What has been seen of a room during one recording, or since its stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Class {
    /// It has had a stream.
    pub has_begun: bool,
    /// Since when it has no stream; 0: it has one.
    pub unpublished_ms: u64,
    /// Since when it is empty; 0: it is not.
    pub empty_ms: u64,
}

impl Class {
    /// Takes the room's present use.
    pub fn observe(&mut self, now_ms: u64, has_streams: bool, has_users: bool) {
        let since = |before: u64, applies: bool| match (applies, before) {
            (false, _) => 0,
            (true, 0) => now_ms,
            (true, before) => before,
        };
        self.unpublished_ms = since(self.unpublished_ms, !has_streams);
        self.empty_ms = since(self.empty_ms, !has_streams && !has_users);
    }

    /// Its end, once it is over. `wait_ms` replaces the usual times.
    pub fn end(&self, now_ms: u64, wait_ms: Option<u64>) -> Option<u64> {
        let has_lasted = |since: u64, time| since > 0 && now_ms >= since + wait_ms.unwrap_or(time);
        let emptied =
            (self.has_begun && has_lasted(self.empty_ms, EMPTY_MS)).then_some(self.empty_ms);
        emptied.or(has_lasted(self.unpublished_ms, UNPUBLISHED_MS).then_some(now_ms))
    }
}

/// Whether a stop on request still prevents automatic recordings. `published_ms`: when the oldest stream began.
pub fn stop_applies(stopped_ms: u64, room_ended_ms: u64, published_ms: Option<u64>) -> bool {
    room_ended_ms < stopped_ms
        && published_ms.is_none_or(|at_ms| at_ms.saturating_sub(stopped_ms) < STOP_LASTS_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_after(
        class: &mut Class,
        now_ms: u64,
        has_streams: bool,
        has_users: bool,
    ) -> Option<u64> {
        class.has_begun |= has_streams;
        class.observe(now_ms, has_streams, has_users);
        class.end(now_ms, None)
    }

    #[test]
    fn a_class_that_has_begun_ends_when_its_room_became_empty() {
        let class = &mut Class::default();
        assert_eq!(end_after(class, 1, false, false), None);
        assert_eq!(end_after(class, 1 + EMPTY_MS, false, false), None);
        assert_eq!(end_after(class, 70_000, true, false), None);
        assert_eq!(end_after(class, 80_000, false, false), None);
        assert_eq!(end_after(class, 79_999 + EMPTY_MS, false, false), None);
        assert_eq!(
            end_after(class, 80_000 + EMPTY_MS, false, false),
            Some(80_000)
        );
        assert_eq!(class.end(80_000 + EMPTY_MS, Some(2 * EMPTY_MS)), None);
    }

    #[test]
    fn users_keep_a_class_without_streams_for_half_an_hour() {
        let class = &mut Class::default();
        end_after(class, 0, true, true);
        end_after(class, 1, false, true);
        assert_eq!(end_after(class, UNPUBLISHED_MS, false, true), None);
        assert_eq!(
            end_after(class, UNPUBLISHED_MS + 1, false, true),
            Some(UNPUBLISHED_MS + 1)
        );
    }

    #[test]
    fn a_recording_begins_when_it_was_due_but_after_the_last_end() {
        let starts = [None, Some(2), Some(10_001)].map(|ms| start_ms(10_000, ms, 0));
        assert_eq!(starts, [10_000, 2, 10_000]);
        assert_eq!(start_ms(LATEST_MS + 9, Some(2), 0), 9);
        assert_eq!(start_ms(10_000, Some(2_000), 3_000), 3_001);
    }

    #[test]
    fn a_stop_applies_only_to_its_own_class() {
        assert!(stop_applies(10, 5, Some(7)) && stop_applies(10, 0, Some(9 + STOP_LASTS_MS)));
        assert!(!stop_applies(10, 11, None) && !stop_applies(10, 0, Some(10 + STOP_LASTS_MS)));
    }
}
