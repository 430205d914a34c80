//! The target duration of a stream's playlists. It never changes (RFC 8216 §6.2.1), so a group that is too long for it
//! becomes several segments.

use std::ops::RangeInclusive;

use super::part::MIN_REST;
use crate::{Catalog, MAX_BREAKS};

/// Target durations in seconds. The first group may be shorter than the usual 2 s, and 10 s is the longest usual key
/// frame interval.
const TARGETS: RangeInclusive<u64> = 2..=10;

/// How much longer than the target a segment may be, in µs. With [`MIN_REST`] it still rounds to it (§4.3.3.1).
const EXCESS: u64 = 400_000;

/// The target duration in seconds of a stream whose first group lasts this many µs.
pub(super) fn of_first_group(duration: u64) -> u64 {
    let seconds = duration.saturating_sub(EXCESS).div_ceil(1_000_000);
    seconds.clamp(*TARGETS.start(), *TARGETS.end())
}

/// The catalog's target duration in seconds; the longest one while it has none.
pub(super) fn of_catalog(catalog: &Catalog) -> u64 {
    let (shortest, longest) = (*TARGETS.start(), *TARGETS.end());
    catalog
        .hls_target
        .unwrap_or(longest)
        .clamp(shortest, longest)
}

/// After how many µs of a long group the next segment begins.
pub(super) fn split_after(target: u64) -> u64 {
    target * 1_000_000 + EXCESS
}

/// How many more segments than groups there are before a group.
pub fn extra_segments(catalog: &Catalog, group: u64) -> u64 {
    let before = catalog.hls_splits.iter().rfind(|(from, _)| *from <= group);
    before.map_or(0, |(_, extra)| *extra)
}

/// Writes the target duration and the splits into the catalog, at the publisher's edge. So all edges give a segment
/// the same number, whenever they begin to receive the stream.
#[derive(Debug, Default)]
pub struct SplitCounter {
    /// The newest group, and its first timestamp in µs.
    open: Option<(u64, u64)>,
}

impl SplitCounter {
    /// The leading track has reached `timestamp`, in µs. Returns whether the catalog has changed.
    pub fn advance(&mut self, catalog: &mut Catalog, timestamp: u64) -> bool {
        let Some((group, start)) = self.open else {
            return false;
        };
        let lasted = timestamp.saturating_sub(start + MIN_REST + 1);
        let extra = extra_segments(catalog, group) + lasted / split_after(of_catalog(catalog));
        if extra <= extra_segments(catalog, group + 1) {
            return false;
        }
        catalog.hls_splits.retain(|(from, _)| *from <= group);
        if catalog.hls_splits.len() == MAX_BREAKS {
            catalog.hls_splits.remove(0);
        }
        catalog.hls_splits.push((group + 1, extra));
        true
    }

    /// A track begins a group at `timestamp`. Returns whether the catalog has changed.
    pub fn begin(&mut self, catalog: &mut Catalog, group: u64, timestamp: u64) -> bool {
        if self.open.is_some_and(|(open, _)| group <= open) {
            return false;
        }
        let is_split = self.advance(catalog, timestamp);
        let previous = self.open.replace((group, timestamp));
        let first = previous.filter(|_| catalog.hls_target.is_none());
        if let Some((_, start)) = first {
            catalog.hls_target = Some(of_first_group(timestamp.saturating_sub(start)));
        }
        is_split || first.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_group_sets_the_target() {
        let targets = [900, 2_400, 2_401, 4_000, 60_000].map(|ms| of_first_group(ms * 1_000));
        assert_eq!(targets, [2, 2, 3, 4, 10]);
    }

    #[test]
    fn long_groups_are_counted_while_they_last() {
        let (mut counter, mut catalog) = (SplitCounter::default(), Catalog::default());
        assert!(!counter.begin(&mut catalog, 0, 0));
        assert!(counter.begin(&mut catalog, 1, 2_000_000));
        assert!(!counter.advance(&mut catalog, 4_450_000));
        assert!(counter.advance(&mut catalog, 4_450_001));
        assert!(counter.begin(&mut catalog, 2, 9_000_000));
        assert!(!counter.begin(&mut catalog, 3, 11_000_000));
        assert_eq!(catalog.hls_target, Some(2));
        let extra = [1, 2, 3].map(|group| extra_segments(&catalog, group));
        assert_eq!(extra, [0, 2, 2]);
    }
}
