//! Measures interruptions. Pure: the time is an argument, in ms of a monotonic clock.

/// A longer wait is a stall: players' buffers hide shorter ones.
pub const STALL_MS: u64 = 500;
/// The same for one track alone, in ms: an unchanged screen is sent about once a second.
pub const STILL_STALL_MS: u64 = 2_500;

/// An encoder's clock may be slower by one part in so many.
const DRIFT: u64 = 200;

/// Counts waits that take too long. One that spans several rows is counted in the first, and its length is divided
/// among them.
#[derive(Debug, Default)]
pub struct Stalls {
    /// When the current wait becomes a stall, and up to when it has been counted.
    waiting: Option<(Option<u64>, u64)>,
    count: u32,
    total_ms: u64,
    /// The start of the first stall in that total, and the end of the last.
    time: Option<(u64, u64)>,
    /// When a track's last frame arrived, its timestamp, and by how much it was behind.
    played: Option<(u64, u64, u64)>,
}

impl Stalls {
    /// Ends the current wait, if there is one, and begins one that is a stall after `limit_ms`.
    pub fn wait(&mut self, now_ms: u64, limit_ms: u64) {
        self.count_until(now_ms);
        self.waiting = Some((Some(now_ms + limit_ms), now_ms));
    }

    /// A frame of one track has arrived. Frames that trickle in without a gap, but slower than they play, starve a player
    /// too: falling behind by twice `limit_ms` is a stall.
    pub fn play(&mut self, now_ms: u64, timestamp_ms: u64, limit_ms: u64) {
        let clock_ms = now_ms - now_ms / DRIFT;
        let last = self
            .played
            .filter(|(_, last_ms, _)| *last_ms <= timestamp_ms);
        let mut behind_ms = last.map_or(0, |(arrived_ms, last_ms, behind_ms)| {
            // A longer gap is a pause of the track.
            let waited_ms = clock_ms.saturating_sub(arrived_ms).min(limit_ms);
            (behind_ms + waited_ms).saturating_sub(timestamp_ms - last_ms)
        });
        if behind_ms > 2 * limit_ms {
            self.count += 1;
            self.add(
                now_ms.saturating_sub(std::mem::take(&mut behind_ms)),
                now_ms,
            );
        }
        self.played = Some((clock_ms, timestamp_ms, behind_ms));
    }

    /// Ends the current wait.
    pub fn stop(&mut self, now_ms: u64) {
        self.count_until(now_ms);
        self.waiting = None;
    }

    /// The number of stalls and their length in ms, since the last call.
    pub fn take(&mut self, now_ms: u64) -> (u32, u32) {
        self.count_until(now_ms);
        let total_ms = std::mem::take(&mut self.total_ms) as u32;
        (std::mem::take(&mut self.count), total_ms)
    }

    /// How long ago the first stall since the last call began, and the last one ended, in ms. Without any, both are 0.
    pub fn take_ages(&mut self, now_ms: u64) -> (u32, u32) {
        let age = |at_ms| now_ms.saturating_sub(at_ms) as u32;
        self.time
            .take()
            .map_or((0, 0), |(from_ms, to_ms)| (age(from_ms), age(to_ms)))
    }

    fn count_until(&mut self, now_ms: u64) {
        if let Some((due_ms, counted_ms)) = &mut self.waiting
            && due_ms.is_none_or(|due_ms| now_ms > due_ms)
        {
            self.played = None;
            self.count += u32::from(due_ms.take().is_some());
            let from_ms = std::mem::replace(counted_ms, now_ms);
            self.add(from_ms, now_ms);
        }
    }

    fn add(&mut self, from_ms: u64, to_ms: u64) {
        self.total_ms += to_ms.saturating_sub(from_ms);
        self.time = Some((self.time.map_or(from_ms, |it| it.0.min(from_ms)), to_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_that_trickle_in_stall_and_a_slow_clock_does_not() {
        let stalled_ms = |per_mille: u64, seconds: u64| {
            let mut stalls = Stalls::default();
            for now_ms in (0..seconds * 1_000).step_by(20) {
                stalls.wait(now_ms, STALL_MS);
                stalls.play(now_ms, now_ms * per_mille / 1_000, STALL_MS);
            }
            stalls.take(seconds * 1_000).1
        };
        assert!((4_000..=4_500).contains(&stalled_ms(850, 30)));
        assert_eq!(stalled_ms(997, 3_600), 0);
    }

    #[test]
    fn only_a_wait_beyond_the_limit_is_a_stall() {
        let mut stalls = Stalls::default();
        for now_ms in [0, 500, 1_001] {
            stalls.wait(now_ms, 500);
        }
        stalls.stop(1_100);
        assert_eq!(stalls.take(9_000), (1, 501));
    }

    #[test]
    fn a_long_stall_is_divided_among_rows() {
        let mut stalls = Stalls::default();
        stalls.wait(7_000, 500);
        assert_eq!(stalls.take(10_000), (1, 3_000));
        assert_eq!(stalls.take(20_000), (0, 10_000));
        stalls.wait(20_100, 500);
        assert_eq!(stalls.take(20_200), (0, 100));
    }
}
