//! Repeats the last key frame of a camera that is off. So players continue with the audio, and new viewers find
//! a recent key frame.

use crate::Sample;

/// A camera is off if no video comes for this long while audio does, in µs of the wall clock.
const CAMERA_OFF_AFTER: u64 = 1_000_000;

/// The same if no audio comes either. Longer, because the publisher's network may only be slow, and players have
/// some seconds in their buffers.
const SILENT_PUBLISHER_AFTER: u64 = 5_000_000;

/// How often the frame is repeated, in µs: about once per group.
const PERIOD: u64 = 1_000_000;

/// A camera with a low frame rate, such as slides, is off only after this many frame intervals.
const MAX_INTERVALS: u64 = 4;

/// Repeats the last key frame. Times are wall clock times in µs.
#[derive(Debug, Default)]
pub(super) struct FrameRepeater {
    key_frame: Option<Sample>,
    last_video: u64,
    /// Between the last two video frames.
    interval: u64,
    last_audio: u64,
    /// When the frame was last repeated; `None` while the camera sends.
    last_repeat: Option<u64>,
}

impl FrameRepeater {
    /// An audio frame came.
    pub(super) fn audio(&mut self, wall: u64) {
        self.last_audio = wall;
    }

    /// A video frame came. Returns whether viewers can decode it: after a repeated frame only from the next
    /// key frame on.
    pub(super) fn video(&mut self, frame: &Sample, wall: u64) -> bool {
        if self.key_frame.is_some() {
            self.interval = wall.saturating_sub(self.last_video);
        }
        self.last_video = wall;
        if frame.key {
            self.key_frame = Some(frame.clone());
            self.last_repeat = None;
        }
        self.last_repeat.is_none()
    }

    /// Whether the camera is off, and the key frame was repeated.
    pub(super) fn is_repeating(&self) -> bool {
        self.last_repeat.is_some()
    }

    /// When to repeat the frame.
    pub(super) fn due(&self) -> Option<u64> {
        self.key_frame.as_ref()?;
        if let Some(last_repeat) = self.last_repeat {
            return Some(last_repeat + PERIOD);
        }
        let wait = if self.last_audio < self.last_video + CAMERA_OFF_AFTER / 2 {
            SILENT_PUBLISHER_AFTER
        } else {
            CAMERA_OFF_AFTER
        };
        Some(self.last_video + wait.max(self.interval * MAX_INTERVALS))
    }

    pub(super) fn has_recent_audio(&self, wall: u64) -> bool {
        wall < self.last_audio + PERIOD
    }

    /// The key frame with this timestamp, in µs of media time.
    pub(super) fn repeat(&mut self, wall: u64, timestamp: u64) -> Option<Sample> {
        self.last_repeat = Some(wall);
        Some(Sample {
            timestamp,
            ..self.key_frame.clone()?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, testing::sample};

    fn frame(key: bool) -> Sample {
        sample(Kind::Video, 0, key)
    }

    #[test]
    fn distinguishes_a_camera_that_is_off_from_a_slow_network() {
        let mut repeater = FrameRepeater::default();
        assert_eq!(repeater.due(), None);
        assert!(repeater.video(&frame(true), 10_000_000));
        assert!(repeater.video(&frame(false), 10_040_000));
        assert_eq!(repeater.due(), Some(10_040_000 + SILENT_PUBLISHER_AFTER));
        repeater.audio(11_900_000);
        assert_eq!(repeater.due(), Some(10_040_000 + CAMERA_OFF_AFTER));
        assert_eq!(repeater.repeat(12_040_000, 7).unwrap().timestamp, 7);
        assert_eq!(repeater.due(), Some(12_040_000 + PERIOD));
        // Frames that depend on replaced ones are dropped until the next key frame.
        assert!(!repeater.video(&frame(false), 12_500_000));
        assert_eq!(repeater.due(), Some(12_040_000 + PERIOD));
        assert!(repeater.video(&frame(true), 13_000_000));
        assert!(repeater.video(&frame(false), 13_040_000));
    }

    #[test]
    fn slides_are_not_repeated_at_once() {
        let mut repeater = FrameRepeater::default();
        repeater.video(&frame(true), 10_000_000);
        repeater.video(&frame(false), 15_000_000);
        repeater.audio(19_000_000);
        assert_eq!(repeater.due(), Some(15_000_000 + MAX_INTERVALS * 5_000_000));
    }
}
