//! Hides the frames that only restore an image. Times are in µs.
//!
//! A repeated group has its frames [`REPEAT_STEP`] apart, and Chromium would show one of them at each refresh of the display.
//! It skips those that are less than 1 ms from another one. So in MP4 the last frame comes 1 ms after the key frame, and
//! the others in between. Groups with composition offsets are left as they are.

use crate::{Sample, ingest::REPEAT_STEP};

/// The decode times to write for consecutive samples, which may begin with a repeated group.
pub(super) fn decode_times(samples: &[Sample]) -> impl Iterator<Item = u64> {
    let key = samples.first().filter(|first| first.is_video_key());
    let start = key.map_or(0, |key| key.timestamp);
    let count = (0..)
        .zip(samples)
        .take_while(|(index, sample)| key.is_some() && is_repeated(sample, start, *index))
        .count() as u64;
    (0..).zip(samples).map(move |(index, sample)| {
        offset(index, count).map_or(sample.timestamp, |offset| start + offset)
    })
}

/// The same for one frame at a time. A repeated group has as many frames as the group before it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LiveRepeats {
    key_timestamp: u64,
    key_decode_time: u64,
    frames: u64,
    previous_frames: u64,
}

impl LiveRepeats {
    /// The decode time to write for the next video frame: `planned`, unless it is repeated.
    pub(super) fn decode_time(&mut self, frame: &Sample, planned: u64) -> u64 {
        if frame.key {
            (self.key_timestamp, self.key_decode_time) = (frame.timestamp, planned);
            self.previous_frames = std::mem::take(&mut self.frames);
        }
        if !is_repeated(frame, self.key_timestamp, self.frames) {
            self.previous_frames = 0;
        }
        let offset = offset(self.frames, self.previous_frames);
        self.frames += 1;
        offset.map_or(planned, |offset| self.key_decode_time + offset)
    }
}

fn is_repeated(frame: &Sample, key_timestamp: u64, index: u64) -> bool {
    frame.composition == 0 && frame.timestamp == key_timestamp + index * REPEAT_STEP
}

/// How long after the key frame one of `count` repeated frames comes. `None` for the key frame, and after the last one.
fn offset(index: u64, count: u64) -> Option<u64> {
    let offset = if index + 1 == count {
        index.max(REPEAT_STEP)
    } else {
        index
    };
    (1..count).contains(&index).then_some(offset)
}

#[cfg(test)]
mod tests {
    use crate::{
        Catalog, Kind, Sample,
        fmp4::{LiveMuxer, TrackFormat, TrackRun, fragment, runs},
        testing::{catalog, sample},
    };

    fn group(times_ms: &[u64]) -> Vec<Sample> {
        Vec::from_iter(
            times_ms
                .iter()
                .map(|ms| sample(Kind::Video, *ms, *ms == times_ms[0])),
        )
    }

    #[test]
    fn a_segment_restores_an_image_within_a_millisecond() {
        let run = TrackRun {
            kind: Kind::Video,
            samples: &group(&[100, 101, 102, 103, 600]),
            end: 640_000,
        };
        let stored = runs(&fragment(&TrackFormat::new(&catalog()), 1, &[run])).unwrap();
        let durations = stored[0].samples.iter().map(|sample| sample.duration);
        assert_eq!(Vec::from_iter(durations), [1, 1, 998, 499_000, 40_000]);
    }

    #[test]
    fn a_live_file_restores_an_image_within_a_millisecond() {
        let mut muxer = LiveMuxer::new(&Catalog {
            is_screen: true,
            ..catalog()
        });
        let mut write = |times_ms: &[u64]| {
            let time = |frame| runs(&muxer.fragment(&frame)).unwrap()[0].time;
            Vec::from_iter(group(times_ms).into_iter().map(time))
        };
        assert_eq!(write(&[0, 40, 80]), [0, 40_000, 80_000]);
        assert_eq!(
            write(&[1_300, 1_301, 1_302, 1_750]),
            [1_300_000, 1_300_001, 1_301_000, 1_750_000]
        );
        // A key frame that closes a gap is not shown during it.
        assert_eq!(
            write(&[4_000, 4_001, 4_002, 4_003]),
            [3_000_000, 3_000_001, 3_000_002, 3_001_000]
        );
    }
}
