//! Maps a publisher's timestamps to one continuous timeline. All times are in µs.

use crate::{AUDIO_MISSING_AFTER, Kind, SPLICE_GAP};

/// How far a track's timestamps may go back before it counts as a clock change. Some encoders send
/// presentation times, which are out of order with B-frames.
const MAX_DISORDER: u64 = 1_000_000;

/// How far the two tracks may be apart.
const MAX_TRACK_OFFSET: u64 = 10_000_000;

/// How far timestamps may advance more than the wall clock before it counts as a clock change.
/// Players would wait during the gap, and some never resume.
const MAX_ADVANCE: u64 = 1_500_000;

/// The furthest a rendition is placed from the first track, whatever its timestamp.
const MAX_RENDITION_OFFSET: i64 = 24 * 3_600 * 1_000_000;

/// Maps timestamps to the stream's timeline. It continues where a publisher's clock changes:
/// encoders restart it when their input changes, without reconnecting.
#[derive(Debug, Default)]
pub(super) struct Timestamps {
    /// Indexed by [`Kind`].
    tracks: [Option<Track>; 2],
    /// The wall clock of the last sample, in µs.
    wall: u64,
    /// Where the video was when audio last came.
    video_at_last_audio: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Track {
    /// Added to a timestamp.
    offset: i64,
    /// The latest result.
    last: u64,
    /// The publisher's last timestamp.
    timestamp: i64,
    /// `last` is that of an inserted frame. A publisher that resumes before it gets a new offset, however small
    /// the difference. The first track to resume decides that for both.
    is_filled: bool,
}

impl Timestamps {
    /// Maps a sample's timestamp. `wall` is the wall clock in µs.
    ///
    /// After a clock change the first track gets a new offset, and the second one the same, so that audio and
    /// video stay in sync. A track whose own clock did not change keeps its offset.
    pub(super) fn map(&mut self, kind: Kind, timestamp: i64, wall: u64) -> u64 {
        let elapsed = self.advance(wall);
        let place = |offset: i64| timestamp.wrapping_add(offset).max(0) as u64;
        let [own, other] = [kind, kind.other()].map(|kind| self.tracks[kind as usize]);
        let Some(newest) = own.into_iter().chain(other).map(|track| track.last).max() else {
            return self.update(kind, timestamp, 0);
        };
        let is_first_to_resume =
            own.is_some_and(|own| own.is_filled) && other.is_none_or(|other| other.is_filled);
        let continues = |track: &Track| {
            let time = place(track.offset);
            let disorder = match kind {
                _ if is_first_to_resume => 0,
                // Video that was held up for longer than the audio catches up with it.
                Kind::Video if timestamp >= track.timestamp => MAX_TRACK_OFFSET,
                _ => MAX_DISORDER,
            };
            time + disorder >= track.last && time <= newest + elapsed + MAX_ADVANCE
        };
        let changed_too = |other: &Track| {
            let changed = own.is_none_or(|own| own.offset != other.offset);
            changed
                && !is_first_to_resume
                && place(other.offset).abs_diff(newest) <= MAX_TRACK_OFFSET
        };
        // The other track was moved behind inserted frames while this one paused.
        let moved = own.zip(other).and_then(|(own, Track { offset, .. })| {
            (own.is_filled && own.offset < offset).then_some(Track { offset, ..own })
        });
        let own = match kind {
            Kind::Audio => own.map(|own| self.after_pause(own, place(own.offset))),
            Kind::Video => own,
        };
        let known = moved
            .into_iter()
            .chain(own)
            .find(continues)
            .or(other.filter(changed_too));
        let offset = known.map_or_else(
            || ((newest + SPLICE_GAP) as i64).wrapping_sub(timestamp),
            |track| track.offset,
        );
        self.update(kind, timestamp, offset)
    }

    /// The audio track for a sample at `time`. An audio clock counts samples, so it may stand still while the
    /// microphone delivers none. Players would drop all later audio as too late.
    fn after_pause(&self, audio: Track, time: u64) -> Track {
        let Some(video) = self.tracks[Kind::Video as usize] else {
            return audio;
        };
        let pause = (video.last).saturating_sub(self.video_at_last_audio.unwrap_or(video.last));
        let is_stuck = time >= audio.last && time + AUDIO_MISSING_AFTER < video.last;
        if !is_stuck || pause <= AUDIO_MISSING_AFTER {
            return audio;
        }
        let lost = (audio.last + pause).saturating_sub(time);
        let estimate = audio.offset.wrapping_add(lost as i64);
        // Then it is the video that has moved, and by exactly this much.
        let has_moved =
            video.offset > audio.offset && video.offset.abs_diff(estimate) < AUDIO_MISSING_AFTER;
        Track {
            offset: if has_moved { video.offset } else { estimate },
            ..audio
        }
    }

    /// Maps a timestamp of another track of this kind, which has the same clock. `None` before the first track has one.
    pub(super) fn follow(&self, kind: Kind, timestamp: i64) -> Option<u64> {
        let track = self.tracks[kind as usize].or(self.tracks[kind.other() as usize])?;
        let step = timestamp
            .wrapping_add(track.offset)
            .wrapping_sub(track.last as i64)
            .clamp(-MAX_RENDITION_OFFSET, MAX_RENDITION_OFFSET);
        Some(track.last.saturating_add_signed(step))
    }

    /// The time for an inserted video frame. With recent audio: that of the newest sample. Otherwise it
    /// advances with the wall clock, but after a long pause only by [`SPLICE_GAP`], and later samples come after it.
    pub(super) fn insert(&mut self, has_audio: bool, wall: u64) -> u64 {
        let newest = self.tracks.iter().flatten().map(|track| track.last).max();
        let newest = newest.unwrap_or(0);
        if has_audio {
            return newest;
        }
        let elapsed = self.advance(wall);
        let time = newest
            + if elapsed > MAX_ADVANCE {
                SPLICE_GAP
            } else {
                elapsed
            };
        for track in self.tracks.iter_mut().flatten() {
            (track.last, track.is_filled) = (time, true);
        }
        time
    }

    /// The wall clock time since the last call. In whole ms, so that a timeline of whole ms stays one.
    fn advance(&mut self, wall: u64) -> u64 {
        wall.saturating_sub(std::mem::replace(&mut self.wall, wall)) / 1_000 * 1_000
    }

    fn update(&mut self, kind: Kind, timestamp: i64, offset: i64) -> u64 {
        let time = timestamp.wrapping_add(offset).max(0) as u64;
        if kind == Kind::Audio {
            self.video_at_last_audio = self.tracks[Kind::Video as usize].map(|video| video.last);
        }
        let track = &mut self.tracks[kind as usize];
        let last = track.map_or(time, |track| track.last.max(time));
        *track = Some(Track {
            offset,
            last,
            timestamp,
            is_filled: false,
        });
        time
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Kind::*, *};

    /// In ms.
    fn mapped(samples: &[(Kind, u32)]) -> Vec<u64> {
        let mut timestamps = Timestamps::default();
        let map = |(kind, timestamp): &(Kind, u32)| {
            timestamps.map(*kind, i64::from(*timestamp) * 1_000, 0) / 1_000
        };
        samples.iter().map(map).collect()
    }

    #[test]
    fn a_track_that_returns_after_a_stall_moves_with_the_other() {
        for first in Kind::ALL {
            let mut timestamps = Timestamps::default();
            for kind in Kind::ALL {
                timestamps.map(kind, 0, 0);
            }
            timestamps.insert(false, 1_250_000);
            for time in (20_000..3_000_000).step_by(20_000) {
                timestamps.map(first, time, time.max(1_300_000) as u64);
            }
            let times =
                [first, first.other()].map(|kind| timestamps.map(kind, 3_000_000, 3_000_000));
            assert_eq!(times, [4_270_000; 2], "{first}");
        }
    }

    #[test]
    fn times_keep_their_microseconds_and_are_never_negative() {
        let mut timestamps = Timestamps::default();
        let mapped = [100_123, 90_001, -1_000, 133_456].map(|time| timestamps.map(Video, time, 0));
        assert_eq!(mapped, [100_123, 90_001, 0, 133_456]);
    }

    #[test]
    fn other_tracks_follow_the_first_one() {
        let mut timestamps = Timestamps::default();
        assert_eq!(timestamps.follow(Video, 5), None);
        timestamps.map(Video, 300_000_000, 0);
        timestamps.map(Video, 0, 0);
        assert_eq!(timestamps.follow(Video, 7_000), Some(300_047_000));
        assert_eq!(timestamps.follow(Audio, 7_000), Some(300_047_000));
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
    fn audio_whose_clock_stood_still_continues_beside_the_video() {
        let mut samples = vec![(Video, 0), (Audio, 0), (Audio, 20)];
        samples.extend((1..=8).map(|second| (Video, second * 1_000)));
        samples.extend([(Audio, 40), (Audio, 60), (Video, 8_040)]);
        assert_eq!(mapped(&samples)[11..], [8_020, 8_040, 8_040]);
        // Audio that was only delayed for a second keeps its time.
        let delayed = [(Video, 0), (Audio, 0), (Video, 1_000), (Audio, 20)];
        assert_eq!(mapped(&delayed), [0, 0, 1_000, 20]);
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
        samples.extend([
            (Video, 20_010),
            (Video, 20_010 - MAX_DISORDER as u32 / 1_000),
        ]);
        let same: Vec<u64> = samples.iter().map(|(_, ms)| u64::from(*ms)).collect();
        assert_eq!(mapped(&samples), same);
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 4_000 - 1)]),
            [5_000, 5_040]
        );
    }

    #[test]
    fn a_step_beyond_the_wall_clock_is_a_clock_change() {
        let advance = MAX_ADVANCE as u32 / 1_000;
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 5_000 + advance)]),
            [5_000, 5_000 + MAX_ADVANCE / 1_000]
        );
        assert_eq!(
            mapped(&[(Video, 5_000), (Video, 5_001 + advance)]),
            [5_000, 5_040]
        );
        // The wall clock advanced, too: slides.
        let mut timestamps = Timestamps::default();
        timestamps.map(Video, 5_000_000, 0);
        assert_eq!(timestamps.map(Video, 15_000_000, 9_000_000), 15_000_000);
    }

    #[test]
    fn after_a_pause_both_tracks_continue_after_inserted_frames() {
        for clock_continued in [false, true] {
            let mut timestamps = Timestamps::default();
            timestamps.map(Video, 5_000_000, 0);
            timestamps.map(Audio, 5_010_000, 0);
            let inserted = [5_000_000, 6_000_000].map(|wall| timestamps.insert(false, wall));
            assert_eq!(inserted, [5_050_000, 6_050_000]);
            assert_eq!(timestamps.insert(true, 6_000_000), 6_050_000);
            let resumed = if clock_continued {
                11_500_000
            } else {
                5_040_000
            };
            let video = timestamps.map(Video, resumed, 6_500_000);
            let audio = timestamps.map(Audio, resumed + 5, 6_500_000);
            assert!((6_050_000..=8_100_000).contains(&video), "{video}");
            assert_eq!(audio, video + 5);
        }
    }

    #[test]
    fn a_short_filler_moves_both_tracks_alike() {
        let mut timestamps = Timestamps::default();
        timestamps.map(Video, 5_000_000, 0);
        timestamps.map(Audio, 5_010_000, 0);
        let inserted = [5_000_000, 5_900_000].map(|wall| timestamps.insert(false, wall));
        assert_eq!(inserted, [5_050_000, 5_950_000]);
        let video = timestamps.map(Video, 5_040_000, 6_000_000);
        let audio = timestamps.map(Audio, 5_030_000, 6_000_000);
        assert_eq!((video, audio), (5_990_000, 5_980_000));
    }

    #[test]
    fn video_that_returns_after_the_audio_keeps_its_offset() {
        let mut timestamps = Timestamps::default();
        timestamps.map(Video, 5_000_000, 0);
        timestamps.map(Audio, 5_000_000, 0);
        for wall in [1_250_000, 2_250_000] {
            timestamps.insert(false, wall);
        }
        assert_eq!(timestamps.map(Audio, 7_300_000, 2_300_000), 7_300_000);
        assert_eq!(timestamps.map(Video, 5_040_000, 2_400_000), 5_040_000);
    }

    proptest! {
        /// For any timestamps, no step forward exceeds the limit.
        #[test]
        fn invariants(samples in proptest::collection::vec((any::<bool>(), any::<i64>()), 0..99)) {
            let mut timestamps = Timestamps::default();
            let mut newest = None;
            for (video, timestamp) in samples {
                let time = timestamps.map(if video { Video } else { Audio }, timestamp, 0);
                let before = newest.unwrap_or(time);
                prop_assert!(time <= before + MAX_TRACK_OFFSET);
                newest = Some(before.max(time));
            }
        }
    }
}
