//! Divides the samples of a rendition into groups that have the numbers of the first track's.

use std::collections::VecDeque;

use super::{GrouperOutput, Kind, MAX_GROUP_SPAN, PayloadError, Sample, split};

/// A key frame may be this much earlier than the first track's and still begin the same group, in µs: less than a frame
/// lasts. Encoders with a clock for each layer round differently.
const SAME_FRAME: u64 = 10_000;

/// How many frames wait for the first track's. When full, they take the number that is known.
const MAX_HELD: usize = 32;

/// Where the first video track is; without one, the first audio track.
#[derive(Debug, Clone, Copy, Default)]
pub struct Leader {
    /// The number of its newest group; `None` before the first one.
    pub group: Option<u64>,
    /// Where that group begins, in µs.
    pub start: u64,
    /// The timestamp of its newest sample, in µs.
    pub newest: u64,
}

/// Divides one rendition:
///
/// * Audio takes the number of the first track's newest group.
/// * A video group begins at the first key frame in the time of the first track's group. Where the encoder sets key
///   frames at other times, groups begin later than the first track's, and a number may be left out.
#[derive(Debug)]
pub struct RenditionGrouper {
    kind: Kind,
    /// The open group's number and first timestamp.
    open: Option<(u64, u64)>,
    /// A key frame that came before the first track's, and what followed it.
    held: VecDeque<Sample>,
}

impl RenditionGrouper {
    /// For a rendition of this kind.
    pub fn new(kind: Kind) -> RenditionGrouper {
        RenditionGrouper {
            kind,
            open: None,
            held: VecDeque::new(),
        }
    }

    /// Takes the next sample in order of arrival. The first one of a group has to have its decoder config. `wall` is the
    /// wall clock in µs since the Unix epoch.
    pub fn push(
        &mut self,
        sample: Sample,
        leader: &Leader,
        wall: u64,
    ) -> Result<Vec<GrouperOutput>, PayloadError> {
        self.held.push_back(sample);
        self.advance(leader, wall)
    }

    /// The first track has gone on. Returns what waited for that.
    pub fn advance(
        &mut self,
        leader: &Leader,
        wall: u64,
    ) -> Result<Vec<GrouperOutput>, PayloadError> {
        let mut outputs = Vec::new();
        while let Some(first) = self.held.front() {
            let waits = first.is_video_key() && first.timestamp > leader.newest + SAME_FRAME;
            if waits && self.held.len() < MAX_HELD {
                break;
            }
            if let Some(sample) = self.held.pop_front() {
                self.put(sample, leader, wall, &mut outputs)?;
            }
        }
        Ok(outputs)
    }

    fn put(
        &mut self,
        mut sample: Sample,
        leader: &Leader,
        wall: u64,
        outputs: &mut Vec<GrouperOutput>,
    ) -> Result<(), PayloadError> {
        let (kind, timestamp) = (self.kind, sample.timestamp);
        let newest = self.open.map(|(group, _)| group);
        // One that is late belongs to the group before, which may still be open.
        let is_late = kind == Kind::Video && timestamp + SAME_FRAME < leader.start;
        let begins = sample.key && !is_late && leader.group > newest;
        match leader.group.filter(|_| begins) {
            Some(group) => {
                self.open = Some((group, timestamp));
                outputs.push(GrouperOutput::Group {
                    kind,
                    group,
                    timestamp,
                    origin_time: wall,
                    config_changed: false,
                });
            }
            None => sample.config = None,
        }
        // Beyond the span a frame's header cannot say its time.
        let fits = |(_, start): (u64, u64)| timestamp.abs_diff(start) <= MAX_GROUP_SPAN;
        if self.open.is_some_and(fits) {
            let frames = split(sample.to_frame()?).into_iter();
            outputs.extend(frames.map(|frame| GrouperOutput::Frame { kind, frame }));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::sample;

    /// The numbers of the groups that begin, and `.` for each frame.
    fn summary(outputs: Result<Vec<GrouperOutput>, PayloadError>) -> String {
        let each = outputs.unwrap().into_iter().map(|output| match output {
            GrouperOutput::Group { group, .. } => group.to_string(),
            GrouperOutput::Frame { .. } => ".".to_owned(),
        });
        each.collect()
    }

    fn leader(group: u64, start: u64, newest: u64) -> Leader {
        Leader {
            group: Some(group),
            start: start * 1_000,
            newest: newest * 1_000,
        }
    }

    #[test]
    fn groups_begin_with_the_first_track_in_whatever_order_frames_come() {
        let mut grouper = RenditionGrouper::new(Kind::Video);
        let mut push =
            |ms, key, leader| summary(grouper.push(sample(Kind::Video, ms, key), &leader, 0));
        assert_eq!(push(0, true, Leader::default()), "");
        assert_eq!(push(0, true, leader(0, 0, 0)), "0.");
        assert_eq!(push(40, false, leader(0, 0, 0)), ".");
        // Its key frame comes before that of the first track.
        assert_eq!(push(2_000, true, leader(0, 0, 1_960)), "");
        assert_eq!(push(2_040, false, leader(0, 0, 1_960)), "");
        assert_eq!(summary(grouper.advance(&leader(1, 2_000, 2_000), 0)), "1..");
    }

    #[test]
    fn key_frames_at_other_times_begin_groups_later() {
        let mut grouper = RenditionGrouper::new(Kind::Video);
        let mut push =
            |ms, key, leader| summary(grouper.push(sample(Kind::Video, ms, key), &leader, 0));
        assert_eq!(push(500, true, leader(0, 0, 500)), "0.");
        assert_eq!(push(1_500, true, leader(0, 0, 1_500)), ".");
        assert_eq!(push(2_000, false, leader(1, 2_000, 2_000)), ".");
        assert_eq!(push(2_500, true, leader(1, 2_000, 2_500)), "1.");
        assert_eq!(push(8_500, true, leader(4, 8_000, 8_500)), "4.");
    }

    #[test]
    fn audio_follows_the_first_track_at_once() {
        let mut grouper = RenditionGrouper::new(Kind::Audio);
        let mut push =
            |ms, leader| summary(grouper.push(sample(Kind::Audio, ms, true), &leader, 0));
        assert_eq!(push(0, leader(3, 0, 0)), "3.");
        assert_eq!(push(21, leader(3, 0, 0)), ".");
        assert_eq!(push(1_980, leader(4, 2_000, 2_000)), "4.");
    }

    #[test]
    fn frames_do_not_wait_forever() {
        let mut grouper = RenditionGrouper::new(Kind::Video);
        let mut came = String::new();
        for n in 0..MAX_HELD as u64 {
            let sample = sample(Kind::Video, 9_000 + n * 40, n == 0);
            came += &summary(grouper.push(sample, &leader(2, 0, 0), 0));
        }
        assert_eq!(came, format!("2{}", ".".repeat(MAX_HELD)));
    }
}
