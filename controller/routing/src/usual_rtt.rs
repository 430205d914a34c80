//! What a link's round trip usually is, so that operators see when it is worse.
//!
//! It follows the measurements by small steps, downwards faster than upwards. So it rests where one in five
//! measurements is lower, a disturbance of some hours stays visible, and a path that is longer for good becomes
//! the usual one within a day.

use std::time::Duration;

use longspan_proto::time::Time;

/// The measurements of a new link settle within this time.
const SETTLING: Duration = Duration::from_secs(10);
/// The steps upwards in an hour, as a share.
const RISE_PER_HOUR: f64 = 0.1;
/// A new link's steps are larger: as a share, this much of the time since it was new.
const RISE_BY_AGE: f64 = 0.5;
/// Steps downwards are larger by this factor.
const FALL: f64 = 4.0;
/// The longest time between two measurements that counts; during an outage there are none.
const LONGEST_STEP: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct UsualRtt {
    us: f64,
    since: Time,
    last: Time,
}

impl UsualRtt {
    pub fn new(now: Time, rtt_us: u64) -> UsualRtt {
        UsualRtt {
            us: rtt_us as f64,
            since: now,
            last: now,
        }
    }

    pub fn measured(&mut self, now: Time, rtt_us: u64) {
        let rtt = rtt_us as f64;
        let age = now.saturating_since(self.since);
        let time = now.saturating_since(self.last).min(LONGEST_STEP);
        self.last = now;
        if age < SETTLING {
            self.us = rtt;
            return;
        }
        let seconds = time.as_secs_f64();
        let by_age = RISE_BY_AGE * seconds / age.as_secs_f64();
        let step = self.us * by_age.max(RISE_PER_HOUR * seconds / 3_600.0);
        self.us = rtt.clamp(self.us - FALL * step, self.us + step);
    }

    pub fn us(self) -> f64 {
        self.us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;

    /// Measures every second.
    fn measure(
        usual: &mut UsualRtt,
        seconds: std::ops::Range<u64>,
        rtt_us: impl Fn(u64) -> u64,
    ) -> f64 {
        for second in seconds {
            usual.measured(Time::from_micros(second * 1_000_000), rtt_us(second));
        }
        usual.us()
    }

    #[test]
    fn a_new_link_takes_any_value_until_it_has_settled() {
        let mut usual = UsualRtt::new(Time::ZERO, 90_000);
        assert_eq!(measure(&mut usual, 1..10, |_| 50_000), 50_000.0);
        let soon = measure(&mut usual, 10..40, |_| 400_000);
        assert!(
            soon < 110_000.0,
            "a fault half a minute later is seen: {soon}"
        );
    }

    #[test]
    fn a_disturbance_of_an_hour_stays_visible() {
        let mut usual = UsualRtt::new(Time::ZERO, 50_000);
        measure(&mut usual, 1..10 * HOUR, |_| 50_000);
        let hour = measure(&mut usual, 10 * HOUR..11 * HOUR, |_| 400_000);
        assert!((55_000.0..55_500.0).contains(&hour), "{hour}");
        let repaired = measure(&mut usual, 11 * HOUR..12 * HOUR, |_| 50_000);
        assert_eq!(repaired, 50_000.0);
    }

    #[test]
    fn single_measurements_do_not_move_it() {
        let mut usual = UsualRtt::new(Time::ZERO, 50_000);
        let noisy =
            |second| [50_000, 60_000, 55_000, 20_000, 58_000, 52_000, 300_000][second as usize % 7];
        let usual = measure(&mut usual, 1..20 * HOUR, noisy);
        assert!((48_000.0..53_000.0).contains(&usual), "{usual}");
    }

    #[test]
    fn a_path_that_is_longer_for_good_becomes_the_usual_one() {
        let mut usual = UsualRtt::new(Time::ZERO, 50_000);
        measure(&mut usual, 1..HOUR, |_| 50_000);
        assert_eq!(measure(&mut usual, HOUR..24 * HOUR, |_| 100_000), 100_000.0);
    }
}
