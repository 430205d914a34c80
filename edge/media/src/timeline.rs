//! One continuous timeline for viewers across several generations of a stream.

/// The gap between the last sample of one generation and the first of the next, in µs: one frame at
/// 25 frames per second.
pub const SPLICE_GAP: u64 = 40_000;

/// A longer jump forward between two generations is removed, in µs. Players would show nothing
/// during the jump, and some never resume.
pub const MAX_JUMP: u64 = 1_000_000;

/// Maps each generation's timestamps to one timeline that does not run backwards.
///
/// The first generation's timestamps do not change. A later generation keeps the current offset if
/// it begins at most [`MAX_JUMP`] after the last sample, and not before it. Otherwise it gets an
/// offset that places it [`SPLICE_GAP`] after the last sample.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    offset: i64,
    last: Option<u64>,
    splice: bool,
}

impl Timeline {
    /// A timeline without samples.
    pub fn new() -> Timeline {
        Timeline::default()
    }

    /// Another generation begins with the next sample.
    pub fn splice(&mut self) {
        self.splice = self.last.is_some();
    }

    /// Maps a timestamp to this timeline, in µs.
    pub fn map(&mut self, timestamp: u64) -> u64 {
        if let (true, Some(last)) = (self.splice, self.last) {
            self.splice = false;
            let moved = timestamp.saturating_add_signed(self.offset);
            if moved < last || moved > last.saturating_add(MAX_JUMP) {
                self.offset = last.saturating_add(SPLICE_GAP) as i64 - timestamp as i64;
            }
        }
        let moved = timestamp.saturating_add_signed(self.offset);
        self.last = Some(self.last.map_or(moved, |last| last.max(moved)));
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_generation_is_unchanged() {
        let mut timeline = Timeline::new();
        for timestamp in [50, 10, 9_000_000_000, 3] {
            assert_eq!(timeline.map(timestamp), timestamp);
        }
    }

    #[test]
    fn a_restarted_clock_follows_the_last_sample() {
        let mut timeline = Timeline::new();
        timeline.map(5_000_000);
        timeline.splice();
        assert_eq!(timeline.map(100), 5_040_000);
        assert_eq!(timeline.map(20_100), 5_060_000);
        // The other track of the new generation may begin a little earlier.
        assert_eq!(timeline.map(0), 5_039_900);
        // A generation that continues the restarted clock.
        timeline.splice();
        assert_eq!(timeline.map(30_100), 5_070_000);
    }

    #[test]
    fn a_long_jump_is_removed_and_a_short_one_kept() {
        let mut timeline = Timeline::new();
        timeline.map(1_000);
        timeline.splice();
        assert_eq!(timeline.map(MAX_JUMP + 1_000), MAX_JUMP + 1_000);
        timeline.splice();
        assert_eq!(timeline.map(3 * MAX_JUMP), MAX_JUMP + 1_000 + SPLICE_GAP);
    }
}
