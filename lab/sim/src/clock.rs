//! The clock of a node, which differs from the world's and drifts.

use longspan_proto::time::Time;

/// Starts at `offset_us` and runs too fast by `ppm`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    pub offset_us: u64,
    pub ppm: i64,
}

impl Clock {
    /// Its time at the world's `at`.
    pub fn local_time(&self, at: Time) -> Time {
        // Fits: 2^63 µs at 1,000,000 ppm are a hundred days.
        let true_us = at.as_micros() as i64;
        let skew = true_us * self.ppm / 1_000_000;
        Time::from_micros((true_us + skew) as u64 + self.offset_us)
    }

    /// The first moment of the world at which it has reached `time`.
    pub fn global_time(&self, time: Time) -> Time {
        let local = time.as_micros() as i64 - self.offset_us as i64;
        let rate = 1_000_000 + self.ppm;
        let mut at =
            Time::from_micros(((local.max(0) * 1_000_000 / rate) as u64).saturating_sub(2));
        while self.local_time(at) < time {
            at = Time::from_micros(at.as_micros() + 1);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversions_are_inverse() {
        for ppm in [-200, -1, 0, 1, 137] {
            let clock = Clock {
                offset_us: 86_400_000_123,
                ppm,
            };
            for us in [0, 1, 999_999, 3_600_000_000, 123_456_789_012] {
                let at = Time::from_micros(us);
                let back = clock.global_time(clock.local_time(at));
                assert!(
                    back <= at && clock.local_time(back) == clock.local_time(at),
                    "{ppm} {us}"
                );
            }
        }
    }
}
