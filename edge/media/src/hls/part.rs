//! Where a segment is divided into parts (partial segments, RFC 8216bis §3.2).

use crate::Kind;

/// The longest part that playlists list, in µs: the Part Target Duration. A third of a second holds a whole
/// number of frames at the usual rates. The rest is for timestamps that are rounded to ms.
pub const PART_TARGET: u64 = 334_000;

/// The most parts of a segment. The last one has the rest of the segment.
pub const MAX_PARTS: usize = 256;

/// The next part of a segment: samples of the track that leads it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// Audio only where there is no video.
    pub(super) leading: Kind,
    /// How many samples.
    pub(super) samples: usize,
    /// In µs of the stream's timeline.
    pub(super) start: u64,
    /// Where the next part begins.
    pub(super) end: u64,
    /// The last part of its segment.
    pub(super) last: bool,
}

/// How many samples the next part has, from the decode times of all samples that follow the last part, in µs.
/// `None` if more of them are needed to say.
///
/// This depends on nothing but the samples, so every edge divides a segment in the same way.
pub(super) fn samples_in_part(mut times: impl Iterator<Item = u64>) -> Option<usize> {
    let start = times.next()?;
    let mut before = start;
    for (count, time) in (1..).zip(times) {
        let lasted = time.saturating_sub(start);
        if lasted > PART_TARGET && count > 1 {
            return Some(count - 1);
        }
        // Another frame as long as the last one would make the part too long.
        if lasted + time.saturating_sub(before) > PART_TARGET {
            return Some(count);
        }
        before = time;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths, in ms, of the parts of a segment with frames at these times.
    fn parts(times: &[u64]) -> Vec<u64> {
        let mut rest = times;
        let mut lengths = Vec::new();
        while let Some(count) = samples_in_part(rest.iter().map(|ms| ms * 1_000)) {
            lengths.push(rest[count] - rest[0]);
            rest = &rest[count..];
        }
        lengths
    }

    #[test]
    fn parts_last_a_third_of_a_second_at_most() {
        // Timestamps in ms, rounded as encoders do.
        let at = |rate: u64| -> Vec<u64> {
            let frames = 0..=2 * rate;
            frames.map(|i| (i * 1_000 + rate / 2) / rate).collect()
        };
        for (rate, expected) in [
            (60, 333),
            (30, 333),
            (25, 320),
            (24, 333),
            (15, 333),
            (10, 300),
        ] {
            let lengths = parts(&at(rate));
            assert!(lengths.len() >= 6, "{rate}: {lengths:?}");
            for length in lengths {
                assert!(length.abs_diff(expected) <= 1, "{rate}: {length}");
            }
        }
        assert_eq!(parts(&at(5))[..3], [200, 200, 200]);
        assert_eq!(parts(&at(1)), [1_000, 1_000]);
    }

    #[test]
    fn a_pause_does_not_make_the_frames_before_it_a_long_part() {
        assert_eq!(parts(&[0, 40, 80, 1_080, 1_120]), [80, 1_000]);
        assert_eq!(samples_in_part([0, 40_000].into_iter()), None);
        // Timestamps may go back.
        assert_eq!(samples_in_part([40_000, 0, 20_000].into_iter()), None);
    }
}
