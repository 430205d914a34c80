//! Which resolution fits a viewer's connection, or the backbone. Pure.

use std::time::{Duration, Instant};

use crate::budget::PAUSED;

/// A larger layer is tried after it has seemed to fit for this long.
const VIEWER_PATIENCE: Duration = Duration::from_secs(2);

/// The same for the backbone, where nothing tells beforehand whether it fits, and a failed trial delays all viewers.
const BACKBONE_PATIENCE: Duration = Duration::from_secs(10);

/// The least wait after a failed trial, which freezes video that would have played at a lower resolution.
const RETRIAL: Duration = Duration::from_secs(10);

/// The longest wait, after it has turned out too large several times.
const MAX_PATIENCE: Duration = Duration::from_secs(60);

/// A larger layer that was given up within this time was too large.
const TRIAL: Duration = Duration::from_secs(15);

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

    /// The current choice.
    pub(crate) fn layer(&self) -> usize {
        self.layer
    }

    /// Takes the layer that fits now.
    pub(crate) fn follow(&mut self, now: Instant, fitting: usize) -> usize {
        if fitting > self.layer {
            return self.lower(now, fitting);
        }
        self.raise(now, (fitting < self.layer).then_some(fitting))
    }

    /// Switches at once, because the viewer's wishes have changed and not the connection.
    pub(crate) fn restart(&mut self, layer: usize) {
        *self = LayerChoice::new(self.first_patience);
        self.layer = layer;
    }

    /// Switches at once if the choice is smaller.
    pub(crate) fn raise_to(&mut self, layer: usize) {
        self.layer = self.layer.min(layer);
    }

    /// Chooses among so many layers for a path that only shows whether the present one comes late.
    pub(super) fn by_lateness(&mut self, now: Instant, is_late: bool, layers: usize) -> usize {
        self.layer = self.among(layers);
        match is_late && self.layer + 1 < layers {
            true => self.lower(now, self.layer + 1),
            false => self.raise(now, self.layer.checked_sub(1).filter(|_| !is_late)),
        }
    }

    fn lower(&mut self, now: Instant, layer: usize) -> usize {
        self.layer = layer;
        self.fits_since = None;
        let since_raised = self.raised.take().map(|raised| now.duration_since(raised));
        let least = if layer == PAUSED {
            Duration::ZERO
        } else {
            RETRIAL
        };
        self.patience = match since_raised {
            Some(since) if since < TRIAL => (self.patience * 2).clamp(least, MAX_PATIENCE),
            _ => self.first_patience,
        };
        layer
    }

    /// `larger`: a layer that seems to fit.
    fn raise(&mut self, now: Instant, larger: Option<usize>) -> usize {
        let Some(larger) = larger else {
            self.fits_since = None;
            return self.layer;
        };
        if now.duration_since(*self.fits_since.get_or_insert(now)) >= self.patience {
            self.layer = larger;
            self.fits_since = None;
            self.raised = Some(now);
        }
        self.layer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_at_once_and_up_with_patience() {
        let start = Instant::now();
        let mut choice = LayerChoice::of_viewer();
        let mut follow = |ms, fitting| choice.follow(start + Duration::from_millis(ms), fitting);
        assert_eq!([follow(0, 0), follow(100, 1), follow(200, 2)], [0, 1, 2]);
        assert_eq!(
            [follow(300, 0), follow(2_299, 0), follow(2_300, 0)],
            [2, 2, 0]
        );
        // It was too large: the next trial comes later.
        assert_eq!(follow(5_000, 1), 1);
        assert_eq!(
            [follow(5_100, 0), follow(15_099, 0), follow(15_100, 0)],
            [1, 1, 0]
        );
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
}
