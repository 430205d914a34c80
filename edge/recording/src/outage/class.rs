//! When a class is over, by the controller's rules. Pure. Times are Unix ms.

use longspan_proto::snapshot::RecordingRule;

/// A class is over when its room has been empty for this long, or without a stream for that long.
const EMPTY_MS: u64 = 60_000;
const UNPUBLISHED_MS: u64 = 30 * 60_000;
/// The longest recording.
pub const LONGEST_MS: u64 = 24 * 3_600_000;
/// Streams that begin this long after a stop belong to another class, even if no edge has seen the room empty.
const STOP_LASTS_MS: u64 = 2 * 3_600_000;

/// What has been seen of a room during one recording, or since its stop.
#[derive(Debug, Default)]
pub struct Class {
    /// It has had a stream.
    pub has_begun: bool,
    empty_ms: Option<u64>,
    unpublished_ms: Option<u64>,
}

impl Class {
    /// Returns its end, once it is over.
    pub fn observe(&mut self, now_ms: u64, has_streams: bool, has_users: bool) -> Option<u64> {
        self.has_begun |= has_streams;
        self.unpublished_ms = (!has_streams).then(|| self.unpublished_ms.unwrap_or(now_ms));
        self.empty_ms = (!has_streams && !has_users).then(|| self.empty_ms.unwrap_or(now_ms));
        let emptied = self
            .empty_ms
            .filter(|since| self.has_begun && now_ms >= since + EMPTY_MS);
        let is_idle = self
            .unpublished_ms
            .is_some_and(|since| now_ms >= since + UNPUBLISHED_MS);
        emptied.or(is_idle.then_some(now_ms))
    }
}

/// Whether a stop on request still prevents automatic recordings. `published_ms`: when the oldest stream began.
pub fn stop_applies(stopped_ms: u64, room_ended_ms: u64, published_ms: Option<u64>) -> bool {
    room_ended_ms < stopped_ms
        && published_ms.is_none_or(|at_ms| at_ms.saturating_sub(stopped_ms) < STOP_LASTS_MS)
}

/// Fails if a controller would find no store for a recording.
pub fn check_stores(rule: &RecordingRule, residency: &[String]) -> Result<(), String> {
    let is_allowed = |country: &String| residency.is_empty() || residency.contains(country);
    if rule.stores.is_empty() || rule.stores.iter().any(is_allowed) {
        return Ok(());
    }
    let countries = residency.join(", ");
    Err(format!(
        "no store of the tenant is within the room's residency ({countries})"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_that_has_begun_ends_when_its_room_became_empty() {
        let mut class = Class::default();
        assert_eq!(class.observe(0, false, false), None);
        assert_eq!(class.observe(EMPTY_MS, false, false), None);
        assert_eq!(class.observe(70_000, true, false), None);
        assert_eq!(class.observe(80_000, false, false), None);
        assert_eq!(class.observe(79_999 + EMPTY_MS, false, false), None);
        assert_eq!(class.observe(80_000 + EMPTY_MS, false, false), Some(80_000));
    }

    #[test]
    fn users_keep_a_class_without_streams_for_half_an_hour() {
        let mut class = Class::default();
        class.observe(0, true, true);
        class.observe(1, false, true);
        assert_eq!(class.observe(UNPUBLISHED_MS, false, true), None);
        assert_eq!(
            class.observe(UNPUBLISHED_MS + 1, false, true),
            Some(UNPUBLISHED_MS + 1)
        );
    }

    #[test]
    fn a_stop_applies_only_to_its_own_class() {
        assert!(stop_applies(10, 5, Some(7)) && stop_applies(10, 0, Some(9 + STOP_LASTS_MS)));
        assert!(!stop_applies(10, 11, None) && !stop_applies(10, 0, Some(10 + STOP_LASTS_MS)));
    }

    #[test]
    fn a_room_needs_a_store_within_its_residency_or_a_directory() {
        let mut rule = RecordingRule::default();
        assert!(check_stores(&rule, &["CN".into()]).is_ok());
        rule.stores.push("SG".into());
        assert!(check_stores(&rule, &[]).is_ok() && check_stores(&rule, &["SG".into()]).is_ok());
        assert!(check_stores(&rule, &["CN".into()]).is_err());
    }
}
