//! Continues video that the backbone has interrupted. Players stop the audio, too, while they have no video.

use crate::{Sample, VideoCodec, black_frame};

/// The time between two replacement frames, in µs.
const PERIOD: u64 = 1_000_000;

/// The least time between [copies](VideoHold::black_copy) of a black frame, in µs.
const COPY_PERIOD: u64 = 100_000;

/// How long the last key frame is shown, in µs: the longest usual key frame interval. Then the video turns black, as the
/// camera may have been switched off.
const MAX_HOLD: u64 = 10_000_000;

/// The time between returning frames that are older than the last replacement, in µs. Viewers see them at once.
const CATCH_UP_STEP: u64 = 1_000;

/// Repeats the last key frame of one generation. Times are in µs.
#[derive(Debug, Default)]
pub struct VideoHold {
    key: Option<Sample>,
    /// Of the last frame that viewers have.
    last: u64,
    /// A replacement has moved `last` ahead of the publisher's video.
    is_ahead: bool,
}

impl VideoHold {
    /// Takes the publisher's next frame, and moves it behind the replacements.
    pub fn video(&mut self, frame: &mut Sample) {
        self.is_ahead &= frame.timestamp <= self.last;
        if self.is_ahead {
            frame.timestamp = self.last + CATCH_UP_STEP;
        }
        self.last = frame.timestamp;
        if frame.key {
            self.key = Some(frame.clone());
        }
    }

    /// Viewers have got a frame that is not the publisher's.
    pub fn replaced_at(&mut self, timestamp: u64) {
        (self.last, self.is_ahead) = (timestamp, true);
    }

    /// A copy of the black frame that precedes the publisher's video, if one is due. It begins no group of pictures.
    pub fn black_copy(&mut self, timestamp: u64, codec: VideoCodec) -> Option<Sample> {
        let is_black = self.is_ahead && self.key.is_none();
        (is_black && timestamp.saturating_sub(self.last) >= COPY_PERIOD).then(|| {
            self.replaced_at(timestamp);
            Sample {
                key: false,
                config: None,
                ..black_frame(codec, timestamp)
            }
        })
    }

    /// A replacement frame if one is due, now that the audio is at `timestamp`. A key frame must follow it.
    pub fn replacement(&mut self, timestamp: u64, codec: VideoCodec) -> Option<Sample> {
        let key = self.key.clone()?;
        if timestamp.saturating_sub(self.last) < PERIOD {
            return None;
        }
        self.replaced_at(timestamp);
        Some(match timestamp.saturating_sub(key.timestamp) > MAX_HOLD {
            true => black_frame(codec, timestamp),
            false => Sample {
                timestamp,
                group_start: None,
                ..key
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, testing::sample};

    #[test]
    fn the_key_frame_is_repeated_then_black_and_time_never_goes_back() {
        let frame = |ms, key| sample(Kind::Video, ms, key);
        let mut hold = VideoHold::default();
        hold.video(&mut frame(0, true));
        let mut replacement = |ms: u64| hold.replacement(ms * 1_000, VideoCodec::H264);
        assert_eq!(replacement(999), None);
        assert_eq!(replacement(1_000), Some(frame(1_000, true)));
        assert_eq!(replacement(1_999), None);
        assert_eq!(
            replacement(11_000),
            Some(black_frame(VideoCodec::H264, 11_000_000))
        );
        let returned = [10_900, 10_940, 11_020].map(|ms| {
            let mut frame = frame(ms, ms == 10_900);
            hold.video(&mut frame);
            frame.timestamp / 1_000
        });
        assert_eq!(returned, [11_001, 11_002, 11_020]);
    }
}
