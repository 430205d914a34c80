//! The audio with which a stream has just begun. A viewer who subscribes at once needs a moment, and would miss the first
//! word. Pure.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::frame::RtcFrame;

/// A later viewer begins with live audio. A jitter buffer catches up on this much within seconds.
const ONSET: Duration = Duration::from_millis(700);

/// As many as it has packets of 10 ms.
const MAX_FRAMES: usize = 70;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Onset {
    until: Option<Instant>,
    frames: Vec<Arc<RtcFrame>>,
}

impl Onset {
    /// For a stream of this age.
    pub(super) fn new(age: Duration, now: Instant) -> Onset {
        Onset {
            until: ONSET.checked_sub(age).map(|left| now + left),
            frames: Vec::new(),
        }
    }

    pub(super) fn lasts(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until) && self.frames.len() < MAX_FRAMES
    }

    pub(super) fn push(&mut self, frame: &Arc<RtcFrame>) {
        match self.lasts(frame.arrived) {
            true => self.frames.push(frame.clone()),
            false => *self = Onset::default(),
        }
    }

    pub(super) fn frames(&self, now: Instant) -> impl Iterator<Item = RtcFrame> {
        let frames = self.frames.iter().filter(move |_| self.lasts(now));
        frames.map(|frame| RtcFrame {
            payloads: frame.payloads.clone(),
            ..**frame
        })
    }
}

#[cfg(test)]
mod tests {
    use longspan_media::{Kind, Sample, TrackEvent};

    use super::*;
    use crate::frame::Converter;

    #[test]
    fn only_a_viewer_of_a_new_stream_gets_its_first_audio() {
        let now = Instant::now();
        let heard = |age, after| {
            let (mut onset, mut converter) = (Onset::new(age, now), Converter::default());
            converter.is_new = onset.lasts(now);
            let event = TrackEvent::Sample {
                group: 0,
                index: 0,
                sample: Sample::audio(0, "word".into()),
            };
            if let Some(frame) = converter.convert(Kind::Audio, event, now) {
                onset.push(&frame.into());
            }
            onset.frames(now + after).count()
        };
        assert_eq!(heard(ONSET / 2, ONSET / 4), 1);
        assert_eq!(heard(ONSET / 2, ONSET / 2), 0);
        assert_eq!(heard(ONSET, Duration::ZERO), 0);
    }
}
