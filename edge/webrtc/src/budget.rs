//! Divides a connection's bitrate among the videos of a session, after their audio. Pure.

use std::cmp::Reverse;

use crate::frame::{Ladder, MAX_LAYERS};

/// In place of a layer: no video is sent, or only the key frames of a screen.
pub(crate) const PAUSED: usize = MAX_LAYERS;

/// In place of a layer: the viewer waits for its first frame, which is from the smallest layer.
pub(crate) const STARTING: usize = PAUSED + 1;

/// How a client displays a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct View {
    /// In device pixels. `None`: unknown, so the highest resolution is wanted. 0: no video is wanted.
    pub height: Option<u32>,
    /// The video is a shared screen.
    pub is_screen: bool,
    /// The video shows the active speaker.
    pub is_speaker: bool,
}

impl View {
    /// Whether video may begin smaller. Text would be unreadable, and a client without a size may keep that of the first frame.
    pub(crate) fn starts_small(self) -> bool {
        !self.is_screen && self.height > Some(0)
    }

    /// The height of the video that satisfies it.
    pub(crate) fn needed_height(self) -> u32 {
        let height = self.height.filter(|height| *height == 0 || !self.is_screen);
        height.unwrap_or(u32::MAX)
    }
}

/// What one video needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) ladder: Ladder,
    pub(crate) view: View,
    /// The layer that is sent now.
    pub(crate) current: usize,
}

impl Demand {
    /// The smallest layer that fills the view. A screen holds text, so it is never scaled down by choice.
    pub(crate) fn best(&self) -> usize {
        match self.view.height {
            Some(0) => PAUSED,
            Some(height) if !self.view.is_screen => {
                self.ladder.fitting(height).max(self.ladder.largest)
            }
            _ => self.ladder.largest,
        }
    }

    /// Bitrates vary, so a layer that is not sent yet must fit with a margin.
    fn cost(&self, layer: usize) -> u64 {
        let bitrate = self.ladder.bitrate(layer);
        bitrate + if layer < self.current { bitrate / 5 } else { 0 }
    }

    /// The same without its discardable frames.
    fn least_cost(&self, layer: usize) -> u64 {
        self.cost(layer)
            .saturating_sub(self.ladder.layers()[layer].discardable)
    }
}

/// A layer for each demand, within `available` bit/s. Screens come first, then the active speaker, then the rest by
/// displayed size. Each video gets its smallest layer before any gets a larger one. Unless `may_pause`, each gets its
/// smallest layer even if that does not fit. The result exceeds `available` where discardable frames have to be left out.
pub(crate) fn allocate(available: u64, may_pause: bool, demands: &[Demand]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..demands.len()).collect();
    order.sort_by_key(|at| {
        let Demand { view, current, .. } = demands[*at];
        // Among equals, what plays keeps playing.
        let size = view.height.unwrap_or(u32::MAX);
        Reverse((view.is_screen, view.is_speaker, size, current != PAUSED))
    });
    let (mut layers, mut left) = (vec![PAUSED; demands.len()], available);
    // A video that resumes must not cause congestion that would pause a screen.
    let mut reserve = 0;
    for &at in order.iter().filter(|at| demands[**at].best() != PAUSED) {
        let demand = &demands[at];
        let smallest = demand.ladder.layers().len().checked_sub(1);
        let resumes = demand.current == PAUSED && !demand.view.is_screen;
        let reserved = if resumes { reserve } else { 0 };
        let fits = smallest.is_some_and(|smallest| demand.least_cost(smallest) + reserved <= left);
        if fits || !may_pause {
            layers[at] = smallest.unwrap_or(0);
            left = left.saturating_sub(demand.cost(layers[at]));
            if demand.view.is_screen {
                reserve += demand.cost(layers[at]);
            }
        } else if demand.view.is_screen {
            // Its key frames take the rest.
            left = 0;
        }
    }
    for at in order {
        let (demand, smallest) = (&demands[at], layers[at]);
        if smallest != PAUSED {
            let limit = left + demand.cost(smallest);
            let fitting = (demand.best()..smallest).find(|layer| demand.cost(*layer) <= limit);
            layers[at] = fitting.unwrap_or(smallest);
            left = limit - demand.cost(layers[at]);
        }
    }
    layers
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAMERA: [(u64, u32); 3] = [(1_500_000, 720), (400_000, 360), (100_000, 180)];

    fn demand(layers: &[(u64, u32)], height: Option<u32>) -> Demand {
        Demand {
            ladder: Ladder::of(32_000, layers),
            view: View {
                height,
                ..View::default()
            },
            current: 0,
        }
    }

    #[test]
    fn one_video_gets_the_best_layer_that_fits_or_is_paused() {
        let layer =
            |available, may_pause| allocate(available, may_pause, &[demand(&CAMERA, None)])[0];
        assert_eq!(layer(1_500_000, true), 0);
        assert_eq!(layer(1_499_999, true), 1);
        assert_eq!(layer(100_000, true), 2);
        assert_eq!(layer(99_999, true), PAUSED);
        assert_eq!(layer(0, false), 2);
    }

    #[test]
    fn a_larger_layer_needs_a_margin() {
        let paused = Demand {
            current: PAUSED,
            ..demand(&CAMERA, None)
        };
        assert_eq!(allocate(119_999, true, &[paused]), [PAUSED]);
        assert_eq!(allocate(120_000, true, &[paused]), [2]);
    }

    #[test]
    fn the_view_limits_the_resolution() {
        let heights = [Some(0), Some(180), Some(181), Some(2_000), None];
        let demands = heights.map(|height| demand(&CAMERA, height));
        assert_eq!(
            allocate(u64::MAX / 2, false, &demands),
            [PAUSED, 2, 1, 0, 0]
        );
    }

    #[test]
    fn a_video_of_unknown_bitrate_waits_on_a_congested_connection() {
        let unknown = [demand(&[], None)];
        assert_eq!(allocate(1_000_000, true, &unknown), [PAUSED]);
        assert_eq!(allocate(0, false, &unknown), [0]);
    }

    #[test]
    fn the_screen_comes_first_then_the_speaker_then_the_largest_view() {
        let mut demands = [180, 360, 180]
            .map(|height| demand(&CAMERA, Some(height)))
            .to_vec();
        demands.push(demand(&[(500_000, 720)], Some(90)));
        demands[2].view.is_speaker = true;
        demands[3].view.is_screen = true;
        let layers = |available| allocate(available, true, &demands);
        assert_eq!(layers(400_000), [PAUSED; 4]);
        assert_eq!(layers(500_000), [PAUSED, PAUSED, PAUSED, 0]);
        assert_eq!(layers(600_000), [PAUSED, PAUSED, 2, 0]);
        assert_eq!(layers(700_000), [PAUSED, 2, 2, 0]);
        assert_eq!(layers(1_099_999), [2, 2, 2, 0]);
        assert_eq!(layers(1_100_000), [2, 1, 2, 0]);
    }
}
