//! Packet loss of one direction: its share, and the length of its bursts.

use std::time::Duration;

/// Weight of the newest probe in the fast average (0.4 s at 25 ms).
const FAST: f64 = 1.0 / 16.0;
/// Weight of the newest probe in the slow average (6.4 s at 25 ms).
const SLOW: f64 = 1.0 / 256.0;
/// Weight of the newest probe in the long average (50 s at 25 ms), on which the thresholds of the
/// detector rest: one burst changes them little.
const LONG: f64 = 1.0 / 2_048.0;
/// Bursts within the slow average that are taken for chance.
const CHANCE_BURSTS: f64 = 2.0;
/// Weight of the newest burst in the mean burst length.
const BURST: f64 = 1.0 / 32.0;
/// Burst length assumed before the first burst, in probes.
const BURST_ASSUMED: f64 = 4.0;
/// Longest gap that counts as a burst, in probes. A longer one is an outage, which the detector
/// handles.
const BURST_MAX: u32 = 32;
/// Probes that are further apart do not tell how long a burst lasts.
const DENSE: Duration = Duration::from_millis(50);

/// Loss of probes in one direction.
#[derive(Debug, Clone, Default)]
pub struct Loss {
    fast: f64,
    slow: f64,
    long: f64,
    burst_len: Option<f64>,
    burst_us: Option<f64>,
    totals: [u64; 3],
}

impl Loss {
    /// Counts `lost` missing probes followed by `arrived` received ones, sent at the interval
    /// `spacing`.
    pub(super) fn count(&mut self, lost: u32, arrived: u32, spacing: Duration) {
        let lost = lost.min(BURST_MAX);
        let counted = [lost + arrived.min(BURST_MAX), lost, lost.min(1)];
        for (total, more) in self.totals.iter_mut().zip(counted) {
            *total += u64::from(more);
        }
        for _ in 0..lost {
            self.add(1.0);
        }
        for _ in 0..arrived.min(BURST_MAX) {
            self.add(0.0);
        }
        if lost == 0 {
            return;
        }
        average(&mut self.burst_len, lost.into(), BURST_ASSUMED);
        if spacing <= DENSE {
            let duration = spacing * lost;
            average(&mut self.burst_us, duration.as_micros() as f64, 0.0);
        }
    }

    fn add(&mut self, lost: f64) {
        self.fast += FAST * (lost - self.fast);
        self.slow += SLOW * (lost - self.slow);
        self.long += LONG * (lost - self.long);
    }

    /// All probes so far, those that were lost, and the bursts that they were lost in.
    pub fn totals(&self) -> [u64; 3] {
        self.totals
    }

    /// The share lost of the last 256 probes, 0 … 1.
    pub fn mean(&self) -> f64 {
        self.slow
    }

    /// The share lost of the last 16 probes.
    pub fn recent(&self) -> f64 {
        self.fast
    }

    /// The share lost of the last 2,000 probes.
    pub fn long_run(&self) -> f64 {
        self.long
    }

    /// The share to expect, for the cost of the link: the long-run share, unless the last 256
    /// probes differ from it by more than one or two bursts explain. Otherwise paths of nearly
    /// equal cost would change places with every burst.
    pub fn expected(&self) -> f64 {
        let chance = CHANCE_BURSTS * self.burst_len() * SLOW;
        self.long.clamp(self.slow - chance, self.slow + chance)
    }

    /// The mean length of a burst, in probes.
    pub fn burst_len(&self) -> f64 {
        self.burst_len.unwrap_or(BURST_ASSUMED)
    }

    /// The mean duration of a burst; zero until one was seen at a short probe interval.
    pub fn burst_duration(&self) -> Duration {
        Duration::from_micros(self.burst_us.unwrap_or(0.0) as u64)
    }
}

fn average(mean: &mut Option<f64>, sample: f64, assumed: f64) {
    let before = mean.unwrap_or(assumed);
    *mean = Some(before + BURST * (sample - before));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_and_the_burst_length_are_measured() {
        let mut loss = Loss::default();
        for _ in 0..300 {
            loss.count(4, 12, Duration::from_millis(25));
        }
        assert!((0.2..0.4).contains(&loss.mean()), "{loss:?}");
        assert_eq!(loss.burst_len(), 4.0);
        let duration = loss.burst_duration().as_millis();
        assert!((98..=100).contains(&duration), "{duration}");
        assert!((0.2..0.3).contains(&loss.long_run()), "{loss:?}");
    }

    #[test]
    fn a_single_burst_does_not_change_the_expected_loss() {
        let spacing = Duration::from_millis(25);
        let mut loss = Loss::default();
        loss.count(0, 32, spacing);
        loss.count(4, 1, spacing);
        assert!(loss.mean() > 0.014 && loss.expected() < 0.002, "{loss:?}");
        // 15 % for three seconds, then for a minute.
        let mut bad = |seconds: u32| {
            for _ in 0..seconds * 40 / 27 {
                loss.count(4, 23, spacing);
            }
            loss.expected()
        };
        let (soon, then) = (bad(3), bad(60));
        assert!(soon > 0.02, "{soon}");
        assert!((0.1..0.16).contains(&then), "{then}");
        // It ends.
        for _ in 0..20 {
            loss.count(0, 32, spacing);
        }
        assert!(loss.expected() < 0.05, "{loss:?}");
    }

    #[test]
    fn distant_probes_do_not_measure_a_burst_duration() {
        let mut loss = Loss::default();
        loss.count(1, 1, DENSE + Duration::from_millis(1));
        assert_eq!(loss.burst_duration(), Duration::ZERO);
        assert!(loss.burst_len() < BURST_ASSUMED);
        loss.count(1, 1, DENSE);
        assert!(loss.burst_duration() > Duration::ZERO);
    }
}
