//! Where a group is divided into parts (partial segments, RFC 8216bis §3.2) and segments.

use crate::Kind;

/// The longest part, in µs: the Part Target Duration. A third of a second holds a whole number of frames at the usual
/// rates. The rest is for timestamps that are rounded to ms.
pub const PART_TARGET: u64 = 334_000;

/// The shortest part but the last one of a segment, in µs: 85 % of the target (§4.4.4.9).
const MIN_PART: u64 = 284_000;

/// The shortest rest that a cut between two video frames leaves, in µs. It has an audio frame, so no part is empty.
pub(super) const MIN_REST: u64 = PART_TARGET - MIN_PART;

/// More parts than a segment has.
pub const MAX_PARTS: usize = 256;

/// The next part of a segment: samples of the track that leads it. Times are in µs of the stream's timeline.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// Audio only where there is no video.
    pub(super) leading: Kind,
    /// How many samples. None if an earlier one lasts throughout the part.
    pub(super) samples: usize,
    pub(super) start: u64,
    /// Where the next part begins.
    pub(super) end: u64,
    /// Where the next sample begins.
    pub(super) next_sample: u64,
    pub(super) ends: Ends,
}

/// What ends with a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ends {
    Part,
    /// The group continues in another segment.
    Segment,
    Group,
}

impl Cut {
    /// The part that begins at `start`. `times`: the decode times of the group's remaining samples. `group_end`: once
    /// these are all. `split`: where the segment ends if the group is longer. `None` if more samples are needed.
    ///
    /// A part ends at a frame if one is near enough, and otherwise within one. This depends on nothing but the
    /// samples, so every edge divides a group in the same way.
    pub(super) fn next(
        leading: Kind,
        start: u64,
        split: u64,
        times: impl Iterator<Item = u64> + Clone,
        group_end: Option<u64>,
    ) -> Option<Cut> {
        let all = || times.clone().chain(group_end);
        let at = |end: u64, ends| {
            let earlier = |time: &u64| ends == Ends::Group || *time < end;
            let samples = times.clone().take_while(earlier).count();
            Some(Cut {
                leading,
                samples,
                start,
                end,
                next_sample: all().nth(samples).unwrap_or(end).max(end),
                ends,
            })
        };
        let (shortest, mut longest) = (start + MIN_PART, start + PART_TARGET);
        if longest < split {
            longest = longest.min(split - MIN_REST);
        } else if all().any(|time| time > split + MIN_REST) {
            return at(split, Ends::Segment);
        } else {
            group_end?;
        }
        let mut before = start;
        for time in times.clone() {
            if time > longest {
                return at(
                    if before >= shortest { before } else { longest },
                    Ends::Part,
                );
            }
            // Another frame as long as the last one would make the part too long.
            if time >= shortest && time + time.saturating_sub(before) > longest {
                return at(time, Ends::Part);
            }
            before = time;
        }
        match group_end? {
            // Timestamps may stand still or go back.
            end if end <= start + PART_TARGET => at(end.max(start + 1_000), Ends::Group),
            _ if before >= shortest => at(before, Ends::Part),
            end => at(longest.min(end - MIN_REST), Ends::Part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths of the parts of a group with frames at these times, the last of which begins the next group. In ms.
    fn parts(times: &[u64]) -> Vec<u64> {
        let times: Vec<u64> = times.iter().map(|ms| ms * 1_000).collect();
        let (end, mut rest) = times.split_last().unwrap();
        let (mut start, mut split, mut lengths) = (0, 2_400_000, Vec::new());
        loop {
            let times = rest.iter().copied();
            let cut = Cut::next(Kind::Video, start, split, times, Some(*end)).unwrap();
            lengths.push((cut.end - cut.start) / 1_000);
            (start, rest) = (cut.end, &rest[cut.samples..]);
            match cut.ends {
                Ends::Part => {}
                Ends::Segment => split += 2_400_000,
                Ends::Group => return lengths,
            }
        }
    }

    #[test]
    fn parts_last_nearly_a_third_of_a_second_at_any_frame_rate() {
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
            (5, 334),
            (1, 334),
        ] {
            let lengths = parts(&at(rate));
            assert!(lengths.len() >= 6, "{rate}: {lengths:?}");
            for length in &lengths[..5] {
                assert!(length.abs_diff(expected) <= 2, "{rate}: {lengths:?}");
            }
        }
    }

    #[test]
    fn a_pause_is_divided_like_frames() {
        assert_eq!(parts(&[0, 40, 80, 1_080, 1_120]), [334, 334, 334, 118]);
        assert_eq!(parts(&[0, 340]), [290, 50]);
        let long = parts(&[0, 3_000]);
        assert_eq!(long[..8].iter().sum::<u64>(), 2_400, "{long:?}");
        assert_eq!(parts(&[0, 40, 0, 0]), [1]);
    }

    #[test]
    fn a_part_waits_for_the_frame_that_decides() {
        let times = [0, 40_000].into_iter();
        assert!(Cut::next(Kind::Video, 0, 2_400_000, times, None).is_none());
    }
}
