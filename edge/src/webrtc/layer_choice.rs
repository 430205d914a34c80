//! Which size of the picture fits a viewer's connection. Pure.

use std::time::{Duration, Instant};

/// A larger layer is tried after it has seemed to fit for this long.
const PATIENCE: Duration = Duration::from_secs(2);

/// The longest wait, after it has turned out too large several times.
const MAX_PATIENCE: Duration = Duration::from_secs(60);

/// A larger layer that was given up within this time was too large.
const TRIAL: Duration = Duration::from_secs(15);

/// What a connection carries beside the picture: sound, and packets that are sent again.
const OTHERS: u64 = 80_000;

/// Goes to a smaller layer at once, and back to a larger one with patience.
#[derive(Debug)]
pub(super) struct LayerChoice {
    /// 0 is the largest.
    layer: usize,
    /// Since when the next larger one seems to fit.
    fits_since: Option<Instant>,
    patience: Duration,
    /// When a larger one was last tried.
    raised: Option<Instant>,
}

impl Default for LayerChoice {
    fn default() -> LayerChoice {
        LayerChoice {
            layer: 0,
            fits_since: None,
            patience: PATIENCE,
            raised: None,
        }
    }
}

impl LayerChoice {
    /// Chooses for a connection that carries `estimate` bits a second. `rates`: of each layer, the largest first.
    pub(super) fn choose(&mut self, now: Instant, estimate: u64, rates: &[u64]) -> usize {
        let Some(last) = rates.len().checked_sub(1) else {
            return self.layer;
        };
        self.layer = self.layer.min(last);
        let available = estimate.saturating_sub(OTHERS);
        if rates[self.layer] > available && self.layer < last {
            let fitting = rates.iter().position(|rate| *rate <= available);
            self.layer = fitting.unwrap_or(last).max(self.layer + 1);
            self.fits_since = None;
            let since_raised = self.raised.take().map(|raised| now.duration_since(raised));
            self.patience = match since_raised {
                Some(since) if since < TRIAL => (self.patience * 2).min(MAX_PATIENCE),
                _ => PATIENCE,
            };
            return self.layer;
        }
        // Its rate varies, and with it has to fit.
        let larger = self.layer.checked_sub(1).map(|larger| rates[larger]);
        if larger.is_none_or(|rate| rate + rate / 5 > available) {
            self.fits_since = None;
        } else if now.duration_since(*self.fits_since.get_or_insert(now)) >= self.patience {
            self.layer -= 1;
            self.fits_since = None;
            self.raised = Some(now);
        }
        self.layer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATES: [u64; 3] = [1_500_000, 400_000, 120_000];

    #[test]
    fn down_at_once_and_up_with_patience() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut choice = LayerChoice::default();
        assert_eq!(choice.choose(at(0), 100_000, &[]), 0);
        assert_eq!(choice.choose(at(0), 2_500_000, &RATES), 0);
        assert_eq!(choice.choose(at(100), 500_000, &RATES), 1);
        assert_eq!(choice.choose(at(200), 150_000, &RATES), 2);
        // One layer after the other, each after a while.
        assert_eq!(choice.choose(at(300), 2_500_000, &RATES), 2);
        assert_eq!(choice.choose(at(2_299), 2_500_000, &RATES), 2);
        assert_eq!(choice.choose(at(2_300), 2_500_000, &RATES), 1);
        assert_eq!(choice.choose(at(2_400), 2_500_000, &RATES), 1);
        assert_eq!(choice.choose(at(4_400), 2_500_000, &RATES), 0);
        // It was too large: the next trial comes later.
        assert_eq!(choice.choose(at(5_000), 700_000, &RATES), 1);
        assert_eq!(choice.choose(at(5_100), 2_500_000, &RATES), 1);
        assert_eq!(choice.choose(at(9_099), 2_500_000, &RATES), 1);
        assert_eq!(choice.choose(at(9_100), 2_500_000, &RATES), 0);
        // The publisher has stopped the others.
        assert_eq!(choice.choose(at(9_200), 10_000, &RATES[..1]), 0);
    }

    #[test]
    fn the_smallest_stays_however_slow_the_connection() {
        let mut choice = LayerChoice::default();
        let now = Instant::now();
        assert_eq!(choice.choose(now, 0, &RATES), 2);
        assert_eq!(choice.choose(now, 0, &RATES), 2);
    }
}
