//! Which layers of a stream its viewers at this edge need from the backbone. Pure.

use std::collections::BTreeMap;

use crate::budget::STARTING;

/// What one viewer needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Need {
    /// The layer that it wants: 0 is the highest.
    pub(super) wanted: usize,
    /// The layer that it is sent, until the wanted one has a key frame.
    pub(super) shown: usize,
    /// See [`View::needed_height`](crate::budget::View::needed_height).
    pub(super) height: u32,
}

/// What a stream has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Supply {
    pub(super) layers: usize,
    /// The largest layer that the backbone delivers in time.
    pub(super) largest: usize,
    /// The smallest one that needs no transcoder.
    pub(super) smallest: usize,
    /// The smallest one that fills [every view](LayerDemand::height), and whether its frames arrive.
    pub(super) fitting: (usize, bool),
}

/// The needs of all viewers.
#[derive(Debug, Default)]
pub(super) struct LayerDemand {
    /// How many viewers want or are shown each layer.
    layers: [usize; STARTING + 1],
    /// How many viewers display it at each height.
    heights: BTreeMap<u32, usize>,
}

impl LayerDemand {
    /// A viewer comes, changes or leaves.
    pub(super) fn change(&mut self, from: Option<Need>, to: Option<Need>) {
        for (need, step) in [(to, 1), (from, -1)] {
            let Some(need) = need else { continue };
            let count = |viewers: &mut usize| *viewers = viewers.saturating_add_signed(step);
            count(&mut self.layers[need.wanted]);
            count(&mut self.layers[need.shown]);
            count(self.heights.entry(need.height).or_default());
        }
        self.heights.retain(|_, viewers| *viewers > 0);
    }

    /// The greatest height at which the video is displayed.
    pub(super) fn height(&self) -> u32 {
        self.heights.keys().last().copied().unwrap_or(0)
    }

    /// The layers to receive. The largest is left out only while a smaller one arrives that fills every view, so a
    /// publisher that stops a layer freezes nobody.
    pub(super) fn needed(&self, supply: Supply) -> Vec<usize> {
        let (largest, (fitting, arrives)) = (supply.largest, supply.fitting);
        let is_wanted = |layer: usize| self.layers[layer] > 0;
        let is_replaced = fitting > largest && arrives && !(0..=largest).any(is_wanted);
        let smaller = (largest + 1..supply.layers).filter(|&layer| {
            layer == fitting
                || is_wanted(layer)
                || (layer == supply.smallest && is_wanted(STARTING))
        });
        (!is_replaced)
            .then_some(largest)
            .into_iter()
            .chain(smaller)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::PAUSED;

    /// `viewers`: the layers that each wants and is shown.
    fn needed(viewers: &[(usize, usize)], largest: usize, fitting: (usize, bool)) -> Vec<usize> {
        let mut demand = LayerDemand::default();
        let need = |wanted, shown| {
            Some(Need {
                wanted,
                shown,
                height: 0,
            })
        };
        for &(wanted, shown) in viewers {
            demand.change(None, need(0, STARTING));
            demand.change(need(0, STARTING), need(wanted, shown));
        }
        demand.needed(Supply {
            layers: 3,
            largest,
            smallest: 2,
            fitting,
        })
    }

    #[test]
    fn a_layer_that_is_larger_than_every_view_is_not_received() {
        assert_eq!(needed(&[(2, 2), (2, STARTING)], 0, (2, true)), [2]);
        assert_eq!(needed(&[(PAUSED, PAUSED)], 0, (2, true)), [2]);
        assert_eq!(needed(&[(1, 1), (2, 2)], 0, (1, true)), [1, 2]);
        assert_eq!(needed(&[(0, 0), (2, 2)], 0, (0, true)), [0, 2]);
    }

    #[test]
    fn the_largest_layer_stays_until_nobody_depends_on_it() {
        assert_eq!(needed(&[(2, 0)], 0, (2, true)), [0, 2]);
        assert_eq!(needed(&[(2, 2)], 0, (2, false)), [0, 2]);
        // A viewer on a slow connection may return to it at any time.
        assert_eq!(needed(&[(2, 2)], 0, (0, true)), [0, 2]);
    }

    #[test]
    fn nothing_is_received_that_the_backbone_delivers_late() {
        assert_eq!(needed(&[(0, 0)], 1, (0, false)), [1]);
        assert_eq!(needed(&[(0, 1), (2, 2)], 1, (2, true)), [1, 2]);
    }
}
