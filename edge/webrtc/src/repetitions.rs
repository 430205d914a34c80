//! Decides whether a viewer is sent the groups that repeat a still screen. Pure.
//!
//! They begin with an earlier image, which browsers would show for a moment. So only a viewer who may lack the current image gets them.

use std::time::{Duration, Instant};

use crate::frame::RtcFrame;

/// Browsers request a key frame after 3 s without any frame, even if nothing is missing.
const IDLE: Duration = Duration::from_millis(2_500);

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Repetitions {
    /// When a frame was last sent.
    sent: Option<Instant>,
    /// What the viewer has requested since the last key frame: packets, and a key frame.
    has_lost_packets: bool,
    has_requested: bool,
    /// It certainly lacks the image.
    has_failed: bool,
    is_skipping: bool,
}

impl Repetitions {
    pub(crate) fn packets_requested(&mut self) {
        self.has_lost_packets = true;
        // It is too late to send them again.
        self.has_failed |= self.is_skipping;
    }

    pub(crate) fn image_requested(&mut self) {
        self.has_failed = true;
    }

    pub(crate) fn key_frame_requested(&mut self, now: Instant) {
        self.has_requested = true;
        self.has_failed |= self.sent.is_none_or(|sent| now < sent + IDLE);
    }

    /// Whether to leave out a frame. `is_next`: the viewer was sent all that came before it.
    pub(crate) fn skips(&mut self, now: Instant, frame: &RtcFrame, is_next: bool) -> bool {
        if frame.key {
            let is_damaged = self.has_failed || (self.has_lost_packets && self.has_requested);
            self.is_skipping = is_next && !is_damaged;
        }
        if frame.is_repeated && self.is_skipping {
            return true;
        }
        if frame.key {
            *self = Repetitions::default();
        }
        (self.sent, self.is_skipping) = (Some(now), false);
        false
    }
}
