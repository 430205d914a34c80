//! Replaces video that has stopped: with black for a camera, with its last image for a screen. So players continue
//! with the audio, and new viewers find a recent key frame. If a camera then continues in the middle of its group, as
//! after a stall of its network, the beginning of that group is repeated quickly, so that no later frame is lost.

use std::str::FromStr;

use crate::{Sample, VideoCodec, black_frame};

/// Video has stopped if no frame comes for this long while audio does, in µs of the wall clock. Chromium sends a
/// static screen once a second.
pub const STOPPED_AFTER: u64 = 1_250_000;

/// The same for a camera if no audio comes either. Longer, because the publisher's network may only be slow, and
/// players have some seconds in their buffers.
const SILENT_PUBLISHER_AFTER: u64 = 5_000_000;

/// How often a screen's image is repeated, in µs: about once per group.
const SCREEN_PERIOD: u64 = 1_000_000;

/// The time between the frames of a repeated group, in µs: the resolution of FLV.
pub(crate) const REPEAT_STEP: u64 = 1_000;

/// How often a black frame is sent, in µs: at least once per HLS part, which waits for the next frame.
const BLACK_PERIOD: u64 = 250_000;

/// A camera with a low frame rate is off only after this many frame intervals.
const MAX_INTERVALS: u64 = 4;

/// The most frames and bytes that are repeated to restore a screen's image. Beyond them nothing is repeated: the key
/// frame alone would show an earlier slide.
const MAX_FRAMES: usize = 1_000;
const MAX_BYTES: usize = 8 << 20;

/// A large image is repeated less often, in µs per byte and per frame: at most 2 Mbit/s and 250 frames a second.
const BYTE_PERIOD: u64 = 4;
const FRAME_PERIOD: u64 = 4_000;

/// What a publisher's video shows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VideoSource {
    /// It is off when no frames come. Nobody may see its last image.
    #[default]
    Camera,
    /// It is unchanged when no frames come.
    Screen,
}

/// The name of no [`VideoSource`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("content={0:?} is unknown; use camera or screen")]
pub struct UnknownVideoSource(String);

impl FromStr for VideoSource {
    type Err = UnknownVideoSource;

    fn from_str(name: &str) -> Result<VideoSource, UnknownVideoSource> {
        match name {
            "camera" => Ok(VideoSource::Camera),
            "screen" => Ok(VideoSource::Screen),
            other => Err(UnknownVideoSource(other.to_owned())),
        }
    }
}

/// Times are wall clock times in µs.
#[derive(Debug, Default)]
pub(super) struct FrameRepeater {
    pub(super) source: VideoSource,
    /// The frame interval that the publisher has announced.
    pub(super) announced_interval: u64,
    /// The publisher sends its queue after a stall, and takes no requests for key frames.
    pub(super) queues: bool,
    /// The newest key frame of such a publisher or of a screen, and the frames after it. Empty if they are too many.
    image: Vec<Sample>,
    image_bytes: usize,
    has_key_frame: bool,
    last_video: u64,
    /// Between the last two video frames.
    interval: u64,
    last_audio: u64,
    /// When video was last replaced; `None` while the publisher's is played.
    last_repeat: Option<u64>,
}

impl FrameRepeater {
    /// An audio frame came.
    pub(super) fn audio(&mut self, wall: u64) {
        self.last_audio = wall;
    }

    /// A video frame came. Returns whether viewers can decode it: after black, only from the next key frame on.
    pub(super) fn video(&mut self, frame: &Sample, wall: u64) -> bool {
        if self.has_key_frame {
            self.interval = wall.saturating_sub(self.last_video);
        }
        self.last_video = wall;
        self.has_key_frame |= frame.key;
        if self.source == VideoSource::Screen || self.queues {
            self.keep(frame);
        }
        if frame.key || self.source == VideoSource::Screen {
            self.last_repeat = None;
        }
        self.last_repeat.is_none()
    }

    fn keep(&mut self, frame: &Sample) {
        if frame.key {
            (self.image, self.image_bytes) = (Vec::new(), 0);
        } else if self.image.is_empty() {
            return;
        }
        self.image_bytes += frame.data.len();
        self.image.push(frame.clone());
        if self.image.len() > MAX_FRAMES || self.image_bytes > MAX_BYTES {
            self.image = Vec::new();
        }
    }

    /// The next frames do not follow those so far.
    pub(super) fn forget_image(&mut self) {
        if self.source == VideoSource::Camera {
            self.image = Vec::new();
        }
    }

    /// Ends the black video before a frame that is no key frame. Returns the frames that it depends on, as in
    /// [`repeat`](FrameRepeater::repeat); none if they are not known.
    pub(super) fn resume(&mut self, timestamp: u64) -> Vec<Sample> {
        if !self.is_black() || !self.queues || self.image.is_empty() {
            return Vec::new();
        }
        self.last_repeat = None;
        self.retimed_image(timestamp)
    }

    /// Whether the publisher's video is being replaced.
    pub(super) fn is_repeating(&self) -> bool {
        self.last_repeat.is_some()
    }

    pub(super) fn shows_screen(&self) -> bool {
        self.source == VideoSource::Screen && self.has_key_frame
    }

    /// Whether the video is replaced by black.
    pub(super) fn is_black(&self) -> bool {
        self.is_repeating() && self.source == VideoSource::Camera
    }

    /// When to call [`repeat`](FrameRepeater::repeat).
    pub(super) fn due(&self) -> Option<u64> {
        if self.source == VideoSource::Screen {
            let (bytes, frames) = (self.image_bytes as u64, self.image.len() as u64);
            let period = SCREEN_PERIOD
                .max(bytes * BYTE_PERIOD)
                .max(frames * FRAME_PERIOD);
            let due = self
                .last_repeat
                .map_or(self.last_video + period.max(STOPPED_AFTER), |last| {
                    last + period
                });
            return (frames > 0).then_some(due);
        }
        let wait = match self.last_audio < self.last_video + STOPPED_AFTER / 2 {
            true => SILENT_PUBLISHER_AFTER,
            false => STOPPED_AFTER,
        };
        let off =
            self.last_video + wait.max(self.interval.max(self.announced_interval) * MAX_INTERVALS);
        self.has_key_frame
            .then(|| self.last_repeat.map_or(off, |last| last + BLACK_PERIOD))
    }

    pub(super) fn has_recent_audio(&self, wall: u64) -> bool {
        wall < self.last_audio + SCREEN_PERIOD
    }

    /// The frames to insert, a key frame first. They are 1 ms apart, from `timestamp` on, in µs of media time.
    pub(super) fn repeat(&mut self, codec: VideoCodec, wall: u64, timestamp: u64) -> Vec<Sample> {
        self.last_repeat = Some(wall);
        match self.source {
            VideoSource::Camera => vec![black_frame(codec, timestamp)],
            VideoSource::Screen => self.retimed_image(timestamp),
        }
    }

    fn retimed_image(&self, timestamp: u64) -> Vec<Sample> {
        // B-frames keep their order of presentation, and none is presented before it is decoded.
        let mut presented: Vec<u64> = self.image.iter().map(Sample::presentation).collect();
        presented.sort_unstable();
        let moved = |(decoded, frame): (i64, &Sample)| {
            presented.partition_point(|other| *other < frame.presentation()) as i64 - decoded
        };
        let moves: Vec<i64> = (0..).zip(&self.image).map(moved).collect();
        let earliest = moves.iter().copied().min().unwrap_or(0);
        let frames = self
            .image
            .iter()
            .zip(moves)
            .zip((timestamp..).step_by(REPEAT_STEP as usize));
        let retimed = |((frame, moved), timestamp): ((&Sample, i64), u64)| Sample {
            timestamp,
            composition: (moved - earliest) * REPEAT_STEP as i64,
            repeated: self.source == VideoSource::Screen,
            ..frame.clone()
        };
        frames.map(retimed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, testing::sample};

    fn frame(key: bool) -> Sample {
        sample(Kind::Video, 0, key)
    }

    fn screen() -> FrameRepeater {
        FrameRepeater {
            source: VideoSource::Screen,
            ..FrameRepeater::default()
        }
    }

    #[test]
    fn distinguishes_a_camera_that_is_off_from_a_slow_network() {
        let mut repeater = FrameRepeater::default();
        assert_eq!(repeater.due(), None);
        assert!(repeater.video(&frame(true), 10_000_000));
        assert!(repeater.video(&frame(false), 10_040_000));
        assert_eq!(repeater.due(), Some(10_040_000 + SILENT_PUBLISHER_AFTER));
        repeater.audio(11_900_000);
        assert_eq!(repeater.due(), Some(10_040_000 + STOPPED_AFTER));
        let black = [black_frame(VideoCodec::H264, 7)];
        assert_eq!(repeater.repeat(VideoCodec::H264, 12_040_000, 7), black);
        // Frames that depend on replaced ones are dropped until the next key frame.
        assert!(!repeater.video(&frame(false), 12_100_000));
        assert_eq!(repeater.due(), Some(12_040_000 + BLACK_PERIOD));
        assert!(repeater.video(&frame(true), 13_000_000));
        assert!(repeater.video(&frame(false), 13_040_000));
    }

    #[test]
    fn a_stalled_encoder_continues_in_the_middle_of_its_group() {
        for queues in [false, true] {
            let mut repeater = FrameRepeater {
                queues,
                ..FrameRepeater::default()
            };
            assert!(
                [true, false]
                    .iter()
                    .all(|key| repeater.video(&frame(*key), 10_000_000))
            );
            assert_eq!(repeater.resume(7_000), []);
            repeater.repeat(VideoCodec::H264, 15_000_000, 7_000);
            let repeated = repeater.resume(8_000).into_iter();
            let repeated = Vec::from_iter(repeated.map(|frame| (frame.timestamp, frame.key)));
            assert_eq!(
                repeated,
                [(8_000, true), (9_000, false)][..2 * usize::from(queues)]
            );
            assert_eq!(repeater.video(&frame(false), 17_000_000), queues);
        }
    }

    #[test]
    fn a_slow_camera_is_not_off_between_its_frames() {
        let mut repeater = FrameRepeater::default();
        repeater.video(&frame(true), 10_000_000);
        repeater.video(&frame(false), 15_000_000);
        repeater.audio(19_000_000);
        assert_eq!(repeater.due(), Some(15_000_000 + MAX_INTERVALS * 5_000_000));
    }

    #[test]
    fn a_screen_keeps_the_slide_that_came_after_its_key_frame() {
        let mut repeater = screen();
        // With a B-frame.
        for (ms, composition) in [(0, 40_000), (40, 80_000), (80, 0)] {
            let frame = Sample {
                composition,
                ..sample(Kind::Video, ms, ms == 0)
            };
            repeater.video(&frame, 10_500_000);
        }
        assert_eq!(repeater.due(), Some(10_500_000 + STOPPED_AFTER));
        let repeated = repeater.repeat(VideoCodec::H264, 12_000_000, 7_000);
        let repeated: Vec<_> = repeated
            .iter()
            .map(|it| (it.timestamp, it.presentation()))
            .collect();
        assert_eq!(repeated, [(7_000, 8_000), (8_000, 10_000), (9_000, 9_000)]);
        // The next slide needs no key frame.
        assert!(repeater.video(&frame(false), 12_500_000));
    }

    #[test]
    fn the_frames_of_a_screen_are_bounded() {
        let mut repeater = screen();
        for n in 0..MAX_FRAMES {
            assert!(repeater.video(&frame(n == 0), 10_000_000));
        }
        assert_eq!(repeater.due(), Some(14_000_000));
        assert!(repeater.video(&frame(false), 10_000_000));
        assert_eq!(repeater.due(), None);
    }
}
