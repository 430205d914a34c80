//! Each layer's video since its newest key frame, with which a new viewer begins. Pure.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{frame::RtcFrame, player::SILENT};

/// The most bytes of a layer. Beyond it new viewers wait for the next key frame.
const MAX_BYTES: usize = 16 << 20;

/// The most bytes that follow the first key frame at once, on a link of which nothing is known.
const MAX_BURST: usize = 128 << 10;

/// Keeps only the key frame if the rest would flood a slow link. Video then moves from the next one.
pub(super) fn limit_burst(frames: &mut Vec<RtcFrame>) {
    if frames.iter().skip(1).map(RtcFrame::size).sum::<usize>() > MAX_BURST {
        frames.truncate(1);
    }
}

/// Frames and their bytes, by layer.
#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<usize, (Vec<Arc<RtcFrame>>, usize)>);

impl Recent {
    pub(super) fn push(&mut self, frame: &Arc<RtcFrame>) {
        if frame.key {
            self.0.insert(frame.layer, Default::default());
        }
        if let Some((frames, bytes)) = self.0.get_mut(&frame.layer) {
            frames.push(frame.clone());
            *bytes += frame.size();
            if *bytes > MAX_BYTES {
                self.0.remove(&frame.layer);
            }
        }
    }

    /// Forgets the layers that no longer arrive.
    pub(super) fn retain(&mut self, arrives: impl Fn(&usize) -> bool) {
        self.0.retain(|layer, _| arrives(layer));
    }

    /// Whether a layer's frames arrive.
    pub(super) fn arrives(&self, layer: usize, now: Instant) -> bool {
        let newest = self.0.get(&layer).and_then(|(frames, _)| frames.last());
        newest.is_some_and(|frame| now < frame.arrived + Duration::from_micros(SILENT))
    }

    /// Those of the `preferred` layer, unless it lags behind the `largest`.
    pub(super) fn frames(&self, preferred: usize, largest: usize) -> Vec<Arc<RtcFrame>> {
        let of = |layer| self.0.get(&layer).map_or(&[][..], |(frames, _)| frames);
        let end = |layer, lag| of(layer).last().map(|it| (it.generation, it.time + lag));
        of(if end(preferred, SILENT) >= end(largest, 0) {
            preferred
        } else {
            largest
        })
        .to_vec()
    }
}
