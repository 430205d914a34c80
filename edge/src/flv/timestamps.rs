//! Maps a publisher's RTMP timestamps to one continuous timeline.

use crate::media::{Kind, SPLICE_GAP};

/// How far a track's timestamps may go back, in ms, before it counts as a clock change. Some encoders send
/// presentation times, which are out of order with B-frames.
const MAX_DISORDER: u64 = 1_000;

/// How far the two tracks may be apart, in ms.
const MAX_TRACK_OFFSET: u64 = 10_000;

/// How far timestamps may advance more than the wall clock, in ms, before it counts as a clock change.
/// Players would wait during the gap, and some never resume.
const MAX_ADVANCE: u64 = 1_500;

/// The gap between the last sample before a clock change and the first one after it, in ms.
const GAP: u64 = SPLICE_GAP / 1_000;

/// Maps timestamps to the stream's timeline, in ms. It continues where RTMP's 32 bits wrap, and where a
/// publisher's clock changes: encoders restart it when their input changes, without reconnecting.
#[derive(Debug, Default)]
pub(super) struct Timestamps {
    /// Indexed by [`Kind`].
    tracks: [Option<Track>; 2],
    /// The wall clock of the last sample, in µs.
    wall: u64,
}

#[derive(Debug, Clone, Copy)]
struct Track {
    /// Added to a timestamp, wrapping.
    offset: u32,
    /// The latest result.
    last: u64,
}

impl Timestamps {
    /// Maps a sample's timestamp. `wall` is the wall clock in µs.
    ///
    /// After a clock change the first track gets a new offset, and the second one the same, so that audio and
    /// video stay in sync. A track whose own clock did not change keeps its offset.
    pub(super) fn map(&mut self, kind: Kind, timestamp: u32, wall: u64) -> u64 {
        let elapsed = wall.saturating_sub(self.wall) / 1_000;
        self.wall = wall;
        let [own, other] = [kind, kind.other()].map(|kind| self.tracks[kind as usize]);
        let Some(newest) = own.into_iter().chain(other).map(|track| track.last).max() else {
            return self.update(kind, 0, u64::from(timestamp));
        };
        // A 32-bit timestamp has several meanings: take the one nearest to the newest sample.
        let unwrap = |offset: u32| {
            let step = timestamp.wrapping_add(offset).wrapping_sub(newest as u32) as i32;
            newest.saturating_add_signed(step.into())
        };
        let continues = |track: &Track| {
            let ms = unwrap(track.offset);
            ms + MAX_DISORDER >= track.last && ms <= newest + elapsed + MAX_ADVANCE
        };
        let changed_too = |other: &Track| {
            let changed = own.is_none_or(|own| own.offset != other.offset);
            changed && unwrap(other.offset).abs_diff(newest) <= MAX_TRACK_OFFSET
        };
        let known = own.filter(continues).or(other.filter(changed_too));
        let offset = known.map_or_else(
            || ((newest + GAP) as u32).wrapping_sub(timestamp),
            |track| track.offset,
        );
        self.update(kind, offset, unwrap(offset))
    }

    /// Maps a timestamp of another track of this kind, which has the same clock. `None` before the first track has one.
    pub(super) fn follow(&self, kind: Kind, timestamp: u32) -> Option<u64> {
        let track = self.tracks[kind as usize].or(self.tracks[kind.other() as usize])?;
        let step = timestamp
            .wrapping_add(track.offset)
            .wrapping_sub(track.last as u32) as i32;
        Some(track.last.saturating_add_signed(step.into()))
    }

    /// The time for an inserted video frame. With recent audio: that of the newest sample. Otherwise it
    /// advances with the wall clock, but after a long pause only by [`GAP`], and later samples come after it.
    pub(super) fn insert(&mut self, has_audio: bool, wall: u64) -> u64 {
        let newest = self.tracks.iter().flatten().map(|track| track.last).max();
        let newest = newest.unwrap_or(0);
        if has_audio {
            return newest;
        }
        let elapsed = wall.saturating_sub(self.wall) / 1_000;
        self.wall = wall;
        let ms = newest + if elapsed > MAX_ADVANCE { GAP } else { elapsed };
        for track in self.tracks.iter_mut().flatten() {
            track.last = ms;
        }
        ms
    }

    fn update(&mut self, kind: Kind, offset: u32, ms: u64) -> u64 {
        let track = &mut self.tracks[kind as usize];
        let last = track.map_or(ms, |track| track.last.max(ms));
        *track = Some(Track { offset, last });
        ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Kind::*, *};

    fn mapped(samples: &[(Kind, u32)]) -> Vec<u64> {
        let mut timestamps = Timestamps::default();
        let map = |(kind, timestamp): &(Kind, u32)| timestamps.map(*kind, *timestamp, 0);
        samples.iter().map(map).collect()
    }

    #[test]
    fn continues_where_rtmp_wraps() {
        let end = u64::from(u32::MAX);
        let wraps = [u32::MAX - 10, 5, u32::MAX, 40].map(|ms| (Video, ms));
        assert_eq!(mapped(&wraps), [end - 10, end + 6, end, end + 41]);
        // Times are never negative.
        let begins = [100, 90, u32::MAX, 130].map(|ms| (Video, ms));
        assert_eq!(mapped(&begins), [100, 90, 0, 130]);
    }

    #[test]
    fn other_tracks_follow_the_first_one() {
        let mut timestamps = Timestamps::default();
        assert_eq!(timestamps.follow(Video, 5), None);
        timestamps.map(Video, 300_000, 0);
        timestamps.map(Video, 0, 0);
        assert_eq!(timestamps.follow(Video, 7), Some(300_047));
        assert_eq!(timestamps.follow(Audio, 7), Some(300_047));
    }

    #[test]
    fn a_restarted_clock_gives_both_tracks_the_same_offset() {
        let samples = [
            (Video, 300_000),
            (Audio, 300_010),
            (Video, 0),
            // This frame was sent before the restart.
            (Audio, 300_033),
            (Audio, 7),
            (Video, 40),
            (Audio, 30),
            // A jump forward, audio first.
            (Audio, 900_000),
            (Video, 899_990),
            (Video, 900_030),
        ];
        assert_eq!(
            mapped(&samples),
            [
                300_000, 300_010, 300_050, 300_033, 300_057, 300_090, 300_080, 300_130, 300_120,
                300_160
            ]
        );
    }

    #[test]
    fn a_track_without_a_clock_change_keeps_its_offset() {
        let samples = [
            (Audio, 60_000),
            (Video, 60_000),
            (Video, 0),
            (Audio, 60_023),
            (Video, 40),
            (Audio, 60_046),
        ];
        let unchanged = [60_000, 60_000, 60_040, 60_023, 60_080, 60_046];
        assert_eq!(mapped(&samples), unchanged);
    }

    #[test]
    fn disorder_and_a_camera_that_was_off_are_no_clock_changes() {
        let mut samples = vec![
            (Audio, 2_000),
            // The video encoder has a longer delay.
            (Video, 0),
            (Video, 1_200),
            (Video, 400),
            (Video, 800),
        ];
        samples.extend((2..=20).map(|second| (Audio, second * 1_000)));
        samples.extend([(Video, 20_010), (Video, 20_010 - MAX_DISORDER as u32)]);
        let same: Vec<u64> = samples.iter().map(|(_, ms)| u64::from(*ms)).collect();
        assert_eq!(mapped(&samples), same);
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 4_000 - 1)]),
            [5_000, 5_040]
        );
    }

    #[test]
    fn a_step_beyond_the_wall_clock_is_a_clock_change() {
        let advance = MAX_ADVANCE as u32;
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 5_000 + advance)]),
            [5_000, 5_000 + MAX_ADVANCE]
        );
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 5_001 + advance)]),
            [5_000, 5_040]
        );
        // The wall clock advanced, too: slides.
        let mut timestamps = Timestamps::default();
        timestamps.map(Video, 5_000, 0);
        assert_eq!(timestamps.map(Video, 15_000, 9_000_000), 15_000);
    }

    #[test]
    fn after_a_pause_both_tracks_continue_after_inserted_frames() {
        for clock_continued in [false, true] {
            let mut timestamps = Timestamps::default();
            timestamps.map(Video, 5_000, 0);
            timestamps.map(Audio, 5_010, 0);
            let inserted = [5_000_000, 6_000_000].map(|wall| timestamps.insert(false, wall));
            assert_eq!(inserted, [5_050, 6_050]);
            assert_eq!(timestamps.insert(true, 6_000_000), 6_050);
            let resumed = if clock_continued { 11_500 } else { 5_040 };
            let video = timestamps.map(Video, resumed, 6_500_000);
            let audio = timestamps.map(Audio, resumed + 5, 6_500_000);
            assert!((6_050..=8_100).contains(&video), "{video}");
            assert_eq!(audio, video + 5);
        }
    }

    proptest! {
        /// For any timestamps, no step forward exceeds the limit.
        #[test]
        fn invariants(samples in proptest::collection::vec((any::<bool>(), any::<u32>()), 0..99)) {
            let mut timestamps = Timestamps::default();
            let mut newest = None;
            for (video, timestamp) in samples {
                let ms = timestamps.map(if video { Video } else { Audio }, timestamp, 0);
                let before = newest.unwrap_or(ms);
                prop_assert!(ms <= before + MAX_TRACK_OFFSET);
                newest = Some(before.max(ms));
            }
        }
    }
}
