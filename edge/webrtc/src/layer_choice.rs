//! Which resolution fits a viewer's connection, or the backbone. Pure.

use std::time::{Duration, Instant};

/// A larger layer is tried after it has seemed to fit for this long.
const VIEWER_PATIENCE: Duration = Duration::from_secs(2);

/// The same for the backbone, where nothing tells beforehand whether it fits, and a failed trial delays all viewers.
const BACKBONE_PATIENCE: Duration = Duration::from_secs(10);

/// The longest wait, after it has turned out too large several times.
const MAX_PATIENCE: Duration = Duration::from_secs(60);

/// A larger layer that was given up within this time was too large.
const TRIAL: Duration = Duration::from_secs(15);

/// What a connection carries beside the video: audio, and packets that are sent again.
const OTHERS: u64 = 80_000;

/// Goes to a smaller layer at once, and back to a larger one with patience.
#[derive(Debug)]
pub(crate) struct LayerChoice {
    /// 0 is the largest.
    layer: usize,
    /// Since when the next larger one seems to fit.
    fits_since: Option<Instant>,
    first_patience: Duration,
    patience: Duration,
    /// When a larger one was last tried.
    raised: Option<Instant>,
}

impl LayerChoice {
    /// For a viewer's connection.
    pub(crate) fn of_viewer() -> LayerChoice {
        LayerChoice::new(VIEWER_PATIENCE)
    }

    /// For the path from the publisher's edge.
    pub(super) fn of_backbone() -> LayerChoice {
        LayerChoice::new(BACKBONE_PATIENCE)
    }

    fn new(patience: Duration) -> LayerChoice {
        LayerChoice {
            layer: 0,
            fits_since: None,
            first_patience: patience,
            patience,
            raised: None,
        }
    }

    /// The choice among so many layers.
    pub(super) fn among(&self, layers: usize) -> usize {
        self.layer.min(layers.saturating_sub(1))
    }

    /// Chooses for a connection that carries `estimate` bits per second. `rates`: of each layer, the largest first.
    pub(crate) fn by_rate(&mut self, now: Instant, estimate: u64, rates: &[u64]) -> usize {
        let Some(last) = rates.len().checked_sub(1) else {
            return self.layer;
        };
        self.layer = self.layer.min(last);
        let available = estimate.saturating_sub(OTHERS);
        if rates[self.layer] > available && self.layer < last {
            let fitting = rates.iter().position(|rate| *rate <= available);
            return self.lower(now, fitting.unwrap_or(last).max(self.layer + 1));
        }
        // Its rate varies, and with it has to fit.
        let larger = self.layer.checked_sub(1).map(|larger| rates[larger]);
        self.raise(now, larger.is_some_and(|rate| rate + rate / 5 <= available))
    }

    /// Chooses among so many layers for a path that only shows whether the present one comes late.
    pub(super) fn by_lateness(&mut self, now: Instant, is_late: bool, layers: usize) -> usize {
        self.layer = self.among(layers);
        match is_late && self.layer + 1 < layers {
            true => self.lower(now, self.layer + 1),
            false => self.raise(now, !is_late && self.layer > 0),
        }
    }

    fn lower(&mut self, now: Instant, layer: usize) -> usize {
        self.layer = layer;
        self.fits_since = None;
        let since_raised = self.raised.take().map(|raised| now.duration_since(raised));
        self.patience = match since_raised {
            Some(since) if since < TRIAL => (self.patience * 2).min(MAX_PATIENCE),
            _ => self.first_patience,
        };
        layer
    }

    /// `fits`: there is a larger layer, and it seems to fit.
    fn raise(&mut self, now: Instant, fits: bool) -> usize {
        if !fits {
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
        let mut choice = LayerChoice::of_viewer();
        assert_eq!(choice.by_rate(at(0), 100_000, &[]), 0);
        assert_eq!(choice.by_rate(at(0), 2_500_000, &RATES), 0);
        assert_eq!(choice.by_rate(at(100), 500_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(200), 150_000, &RATES), 2);
        // One layer after the other, each after a while.
        assert_eq!(choice.by_rate(at(300), 2_500_000, &RATES), 2);
        assert_eq!(choice.by_rate(at(2_299), 2_500_000, &RATES), 2);
        assert_eq!(choice.by_rate(at(2_300), 2_500_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(2_400), 2_500_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(4_400), 2_500_000, &RATES), 0);
        // It was too large: the next trial comes later.
        assert_eq!(choice.by_rate(at(5_000), 700_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(5_100), 2_500_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(9_099), 2_500_000, &RATES), 1);
        assert_eq!(choice.by_rate(at(9_100), 2_500_000, &RATES), 0);
        // The publisher has stopped the others.
        assert_eq!(choice.by_rate(at(9_200), 10_000, &RATES[..1]), 0);
    }

    #[test]
    fn a_late_layer_is_left_and_tried_again_later_each_time() {
        let start = Instant::now();
        let mut choice = LayerChoice::of_backbone();
        // For 100 s the path carries the middle one of three, and the largest turns out late within 3 s.
        let (mut layer, mut since, mut changes) = (0, 0, Vec::new());
        for second in 0..200 {
            let is_late = layer == 0 && second - since >= 3 && second < 100;
            let chosen = choice.by_lateness(start + Duration::from_secs(second), is_late, 3);
            if chosen != layer {
                (layer, since) = (chosen, second);
                changes.push((second, layer));
            }
        }
        let trials = [(14, 0), (17, 1), (38, 0), (41, 1), (82, 0), (85, 1)];
        assert_eq!(changes, [&[(3, 1)], &trials[..], &[(146, 0)]].concat());
        let now = start + Duration::from_secs(200);
        let steps = [(); 3].map(|()| choice.by_lateness(now, true, 3));
        assert_eq!((steps, choice.among(2)), ([1, 2, 2], 1));
    }

    #[test]
    fn the_smallest_stays_however_slow_the_connection() {
        let mut choice = LayerChoice::of_viewer();
        let now = Instant::now();
        assert_eq!(choice.by_rate(now, 0, &RATES), 2);
        assert_eq!(choice.by_rate(now, 0, &RATES), 2);
    }
}
