//! The times of what a browser sends. Each track, and each simulcast layer, has its own clock with an arbitrary start
//! (RFC 3550 §5.1); sender reports say which of their times belong together. Pure. All times are in µs.

use longspan_media::{AUDIO_MISSING_AFTER, Kind};
use str0m::media::Mid;

/// How far a frame moves with each frame towards its place beside the audio: not visible.
const STEP: i64 = 1_000;

/// A larger error in the first sender reports is corrected at once. ITU-R BT.1359: viewers notice 45 ms.
const NOTICEABLE: i64 = 45_000;

/// A late packet of audio is at most this much older than the newest one. An older one has a new clock.
const LATEST_PACKET: u64 = 2_000_000;

/// A larger difference is no measurement: the browser's wall clock was set. Or it is a pause of the audio, which
/// `Ingest` corrects.
const MAX_CORRECTION: i64 = AUDIO_MISSING_AFTER as i64;

/// Audio that comes this much later than its timestamp says has paused, unless the network has stalled.
const MIN_PAUSE: i64 = 200_000;

/// Video that has not come for this long is off.
const VIDEO_OFF: u64 = 1_500_000;

/// Identifies a clock: 0 for the audio, then each layer of the video.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClockId(usize);

impl ClockId {
    pub(super) fn new(kind: Kind, layer: u8) -> ClockId {
        match kind {
            Kind::Audio => ClockId(0),
            Kind::Video => ClockId(1 + usize::from(layer)),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Clock {
    /// The section in which its frames come.
    section: Option<Mid>,
    /// What to add to its time.
    offset: Option<i64>,
    /// The browser's wall clock at its time 0.
    wall: Option<i64>,
    /// The wall clock in its newest sender report.
    reported: Option<u64>,
    /// When its last frame arrived, and how much later than its mapped time that was.
    last: Option<(u64, i64)>,
    /// How much of its pauses may still turn out to be stalls of the network, and how late frames were before them.
    paused: (i64, i64),
    /// The time of its newest frame.
    newest: u64,
    /// It has been at its place beside the audio. Until then its place depends on when its first frame happened to arrive.
    is_placed: bool,
}

/// Maps all clocks to one timeline, which begins with the session.
#[derive(Debug, Default)]
pub(super) struct TrackClocks(Vec<Clock>);

impl TrackClocks {
    /// A frame has come in this section. A track that is published again has another section, and a new clock.
    pub(super) fn set_section(&mut self, id: ClockId, section: Mid) {
        let clock = self.clock(id);
        if clock.section != Some(section) {
            *clock = Clock {
                section: Some(section),
                ..Clock::default()
            };
        }
    }

    /// A sender report: the browser's wall clock at a time of the track.
    pub(super) fn report(&mut self, id: ClockId, wall: u64, time: u64) {
        let clock = self.clock(id);
        if clock.reported.replace(wall) != Some(wall) {
            clock.wall = Some(wall as i64 - time as i64);
        }
    }

    /// Maps the time of a frame that arrived at `arrived`.
    pub(super) fn map(&mut self, id: ClockId, time: u64, arrived: u64) -> u64 {
        let first = arrived as i64 - time as i64;
        let clock = self.clock(id);
        let mut offset = *clock.offset.get_or_insert(first);
        if id == ClockId(0) && time < clock.newest && clock.newest - time < LATEST_PACKET {
            // A packet that was sent again says nothing about the clock.
            return (time as i64 + offset).max(0) as u64;
        }
        let interval = time as i64 - std::mem::replace(&mut clock.newest, time) as i64;
        let pause = self.pause(id, arrived, first - offset).unwrap_or(0);
        offset += pause + self.correction(id, interval);
        let clock = self.clock(id);
        clock.offset = Some(offset);
        clock.last = Some((arrived, first - offset));
        if pause > 0 {
            (clock.wall, clock.paused) = (None, (clock.paused.0 + pause, first - offset));
            self.0.iter_mut().for_each(|clock| clock.is_placed = false);
        }
        self.follow_stall(id, first - offset);
        (time as i64 + offset).max(0) as u64
    }

    /// How far a frame moves that comes `interval` after the previous one. It never moves before that one.
    fn correction(&mut self, id: ClockId, interval: i64) -> i64 {
        let Some(error) = self.error(id) else {
            return 0;
        };
        let clock = self.clock(id);
        clock.is_placed |= error.abs() <= NOTICEABLE;
        match clock.is_placed {
            true => error.clamp(-STEP, STEP),
            false => error.max(-(interval - STEP).max(STEP)),
        }
    }

    /// For how long the audio's clock stood still before a frame that is `late`. It counts samples, and a browser has
    /// none while its microphone is changed or its track is removed.
    fn pause(&self, id: ClockId, arrived: u64, late: i64) -> Option<i64> {
        let (audio, video) = self.0.split_first().filter(|_| id == ClockId(0))?;
        let (before, late_before) = audio.last?;
        let pause = late - late_before;
        // A network that stalls holds up the video, too.
        let video = video.iter().filter_map(|clock| clock.last).max();
        let is_stall = video.is_some_and(|(at, video_late)| {
            let is_off = at + VIDEO_OFF < before;
            let is_live = at > before.midpoint(arrived) && video_late < late - pause / 2;
            !is_off && !is_live
        });
        (pause >= MIN_PAUSE && !is_stall).then_some(pause)
    }

    /// Audio that catches up after a pause was only held up. It cannot move back, so the video follows it.
    fn follow_stall(&mut self, id: ClockId, late: i64) {
        let (paused, late_before) = self.clock(id).paused;
        let stall = (late_before - late).clamp(0, paused);
        self.clock(id).paused = (paused - stall, late_before - stall);
        for video in &mut self.0[1..] {
            video.offset = video.offset.map(|offset| offset + stall);
            video.last = video.last.map(|(at, late)| (at, late - stall));
        }
    }

    fn clock(&mut self, ClockId(at): ClockId) -> &mut Clock {
        if self.0.len() <= at {
            self.0.resize(at + 1, Clock::default());
        }
        &mut self.0[at]
    }

    /// How much later a track has to be to fit the first one that has a report: the audio, if there is any.
    fn error(&self, ClockId(at): ClockId) -> Option<i64> {
        let place = |clock: &Clock| Some(clock.offset? - clock.wall?);
        let reference = self.0.iter().position(|clock| place(clock).is_some())?;
        let difference = place(&self.0[reference])? - place(&self.0[at])?;
        (reference != at && difference.abs() < MAX_CORRECTION).then_some(difference)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn video_moves_to_its_place_beside_the_audio() {
        let mut clocks = TrackClocks::default();
        let [audio, video] = [Kind::Audio, Kind::Video].map(|kind| ClockId::new(kind, 0));
        // Captured at the same time, but the video took 30 ms longer to encode.
        let (audio_start, video_start) = (7_000_000, 900_000_000);
        assert_eq!(clocks.map(audio, audio_start, 50_000), 50_000);
        assert_eq!(clocks.map(video, video_start, 80_000), 80_000);
        clocks.report(audio, 1_700_000_000_000_000, audio_start);
        clocks.report(video, 1_700_000_000_000_000, video_start);
        let mut before = 80_000;
        for frame in 1..100 {
            let time = clocks.map(video, video_start + frame * 40_000, 0);
            assert!((39_000..=41_000).contains(&(time - before)));
            before = time;
        }
        assert_eq!(before, 50_000 + 99 * 40_000);
        // A wall clock that was set says nothing.
        clocks.report(video, 1_700_000_100_000_000, video_start);
        assert_eq!(clocks.map(video, video_start + 4_000_000, 0), 4_050_000);
    }

    #[test]
    fn a_track_whose_first_frame_was_late_is_in_sync_within_a_second_and_stays_in_order() {
        let [audio, video] = [Kind::Audio, Kind::Video].map(|kind| ClockId::new(kind, 0));
        for late in [audio, video] {
            let mut clocks = TrackClocks::default();
            let mut before =
                [audio, video].map(|id| clocks.map(id, 0, 900_000 * u64::from(id == late)));
            for id in [audio, video] {
                clocks.report(id, 1_700_000_000_000_000, 0);
            }
            for time in (1..=25).map(|frame| frame * 40_000) {
                let times = [audio, video].map(|id| clocks.map(id, time, time));
                assert!(times[0] > before[0] && times[1] > before[1], "{times:?}");
                before = times;
            }
            assert!(
                before[0].abs_diff(before[1]) <= NOTICEABLE as u64,
                "{before:?}"
            );
        }
    }

    #[test]
    fn a_track_that_is_published_again_continues_in_time() {
        for kind in [Kind::Audio, Kind::Video] {
            let (mut clocks, id) = (TrackClocks::default(), ClockId::new(kind, 0));
            for (section, start, arrived) in [
                ("0", 900_000_000, 50_000),
                ("1", 7_000_000, 4_000_000),
                ("2", 40_000_000_000, 8_000_000),
            ] {
                for after in [0, 40_000] {
                    clocks.set_section(id, section.into());
                    assert_eq!(clocks.map(id, start + after, arrived), arrived + after);
                }
            }
        }
    }

    #[test]
    fn audio_that_was_sent_again_keeps_its_place() {
        let (mut clocks, audio) = (TrackClocks::default(), ClockId::new(Kind::Audio, 0));
        for (time, arrived) in [
            (0, 0),
            (40_000, 40_000),
            (20_000, 320_000),
            (340_000, 340_000),
        ] {
            assert_eq!(clocks.map(audio, time, arrived), time);
        }
    }

    /// The time of the first audio frame after 8 s without audio, whose clock stood still.
    fn after_a_pause(video_until: u64) -> u64 {
        let mut clocks = TrackClocks::default();
        let [audio, video] = [Kind::Audio, Kind::Video].map(|kind| ClockId::new(kind, 0));
        for now in (0..10_000_000).step_by(20_000) {
            if now <= 2_000_000 {
                clocks.report(audio, 1_700_000_000_000_000, 0);
                clocks.map(audio, now, now);
            }
            if now <= video_until {
                clocks.report(video, 1_700_000_000_000_000, 0);
                assert_eq!(clocks.map(video, now, now), now);
            }
        }
        clocks.map(audio, 2_020_000, 10_000_000)
    }

    #[test]
    fn audio_continues_in_time_after_a_pause_but_not_after_a_stalled_network() {
        assert_eq!(after_a_pause(u64::MAX), 10_000_000);
        assert_eq!(after_a_pause(0), 10_000_000);
        assert_eq!(after_a_pause(2_000_000), 2_020_000);
    }

    #[test]
    fn video_returns_in_sync_after_the_network_stalled_without_it() {
        let mut clocks = TrackClocks::default();
        let [audio, video] = [Kind::Audio, Kind::Video].map(|kind| ClockId::new(kind, 0));
        clocks.map(video, 0, 0);
        for time in (0..8_000_000).step_by(20_000) {
            let is_stalled = (3_000_000..5_000_000).contains(&time);
            clocks.map(audio, time, if is_stalled { 5_000_000 } else { time });
        }
        let [audio, video] = [audio, video].map(|id| clocks.map(id, 8_000_000, 8_000_000));
        assert_eq!(audio, video);
    }

    #[test]
    fn layers_move_to_one_another_without_sound() {
        let mut clocks = TrackClocks::default();
        let [large, small] = [0, 1].map(|layer| ClockId::new(Kind::Video, layer));
        assert_eq!(clocks.map(large, 500, 1_000), 1_000);
        assert_eq!(clocks.map(small, 80_500, 1_400), 1_400);
        clocks.report(large, 2_000_000, 500);
        clocks.report(small, 2_000_000, 80_500);
        assert_eq!(clocks.map(small, 120_500, 0), 41_000);
        assert_eq!(clocks.map(large, 40_500, 0), 41_000);
    }
}
