use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::{GroupStart, MAX_HELD, testing::sample};

fn begin(group: u64, ms: u64) -> TrackEvent {
    TrackEvent::Group(GroupStart {
        group,
        first_index: 0,
        timestamp: ms * 1_000,
        origin_time: 7,
    })
}

fn video(group: u64, index: u64, ms: u64) -> TrackEvent {
    TrackEvent::Sample {
        group,
        index,
        sample: sample(Kind::Video, ms, index == 0),
    }
}

fn audio(group: u64, index: u64, ms: u64) -> TrackEvent {
    TrackEvent::Sample {
        group,
        index,
        sample: sample(Kind::Audio, ms, true),
    }
}

fn at(ms: u64) -> Time {
    Time::from_micros(ms * 1_000)
}

/// The samples given by `now`: `v` or `a` and the timestamp in ms.
fn drain(interleaver: &mut Interleaver, now: Time) -> Vec<String> {
    std::iter::from_fn(|| interleaver.poll(now))
        .map(|sample| {
            let name = &sample.kind.name()[..1];
            format!("{name}{}", sample.timestamp / 1_000)
        })
        .collect()
}

#[test]
fn cached_video_waits_for_audio_that_is_being_transcoded() {
    let first = |kind, ms| TrackEvent::Sample {
        group: 0,
        index: 0,
        sample: sample(kind, ms, true),
    };
    let mut interleaver = Interleaver::new(true, true);
    interleaver.await_audio(Time::ZERO);
    interleaver.handle(Time::ZERO, Kind::Video, first(Kind::Video, 0));
    let later = Time::from_micros(AUDIO_MISSING_AFTER - 1);
    assert_eq!(interleaver.poll(later), None);
    assert_eq!(
        interleaver.poll_timeout(),
        Some(Time::from_micros(AUDIO_MISSING_AFTER))
    );
    interleaver.handle(later, Kind::Audio, first(Kind::Audio, 5));
    assert_eq!(interleaver.poll(later).map(|it| it.kind), Some(Kind::Video));
}

#[test]
fn orders_by_timestamp_and_does_not_wait_for_a_later_sample() {
    let mut interleaver = Interleaver::new(true, true);
    interleaver.handle(at(0), Kind::Video, begin(0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    assert_eq!(drain(&mut interleaver, at(0)), [""; 0]);
    interleaver.handle(at(1), Kind::Audio, begin(0, 0));
    interleaver.handle(at(1), Kind::Audio, audio(0, 0, 0));
    // Audio at 0 shows that video at 0 is first; audio itself may have video before it.
    assert_eq!(drain(&mut interleaver, at(1)), ["v0"]);
    interleaver.handle(at(40), Kind::Video, video(0, 1, 40));
    assert_eq!(drain(&mut interleaver, at(40)), ["a0"]);
    interleaver.handle(at(41), Kind::Audio, audio(0, 1, 23));
    assert_eq!(drain(&mut interleaver, at(41)), ["a23", "v40"]);
    // The next video frame is expected at 80: audio before it does not wait.
    interleaver.handle(at(60), Kind::Audio, audio(0, 2, 46));
    interleaver.handle(at(70), Kind::Audio, audio(0, 3, 69));
    assert_eq!(drain(&mut interleaver, at(70)), ["a46", "a69"]);
    assert_eq!(interleaver.poll_timeout(), None);
}

#[test]
fn begins_with_the_video_however_old_the_audio_is() {
    for audio_first in [false, true] {
        let mut interleaver = Interleaver::new(true, true);
        let old = |interleaver: &mut Interleaver| {
            interleaver.handle(at(0), Kind::Audio, begin(3, 6_000));
            interleaver.handle(at(0), Kind::Audio, audio(3, 0, 6_000));
        };
        if audio_first {
            old(&mut interleaver);
        }
        interleaver.handle(at(0), Kind::Video, begin(5, 10_000));
        interleaver.handle(at(0), Kind::Video, video(5, 0, 10_000));
        if !audio_first {
            old(&mut interleaver);
        }
        interleaver.handle(at(1), Kind::Audio, begin(5, 10_000));
        interleaver.handle(at(1), Kind::Audio, audio(5, 0, 10_010));
        assert_eq!(drain(&mut interleaver, at(1)), ["v10000"]);
        interleaver.handle(at(40), Kind::Video, video(5, 1, 10_040));
        assert_eq!(drain(&mut interleaver, at(40)), ["a10010"]);
    }
}

#[test]
fn an_added_track_does_not_disturb_the_other() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, begin(0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    assert_eq!(drain(&mut interleaver, at(0)), ["v0"]);
    interleaver.set_tracks(true, true);
    // In the middle of a group: does not wait for a key frame.
    interleaver.handle(at(40), Kind::Video, video(0, 1, 40));
    interleaver.handle(at(40), Kind::Audio, begin(0, 35));
    interleaver.handle(at(40), Kind::Audio, audio(0, 0, 35));
    assert_eq!(drain(&mut interleaver, at(40)), ["a35"]);
    assert_eq!(drain(&mut interleaver, at(40) + MAX_WAIT), ["v40"]);
    interleaver.set_tracks(true, false);
    interleaver.handle(at(80), Kind::Video, video(0, 2, 80));
    assert_eq!(drain(&mut interleaver, at(80)), ["v80"]);
}

#[test]
fn waits_for_a_late_track_at_most_max_wait() {
    let mut interleaver = Interleaver::new(true, true);
    interleaver.handle(at(5), Kind::Video, video(0, 0, 0));
    let until = at(5) + MAX_WAIT;
    assert_eq!(interleaver.poll_timeout(), Some(until));
    let just_before = until - Duration::from_micros(1);
    assert_eq!(drain(&mut interleaver, just_before), [""; 0]);
    assert_eq!(drain(&mut interleaver, until), ["v0"]);
}

#[test]
fn a_stream_of_one_track_never_waits() {
    let mut interleaver = Interleaver::new(false, true);
    interleaver.handle(at(5), Kind::Audio, audio(0, 0, 0));
    assert_eq!(drain(&mut interleaver, at(5)), ["a0"]);
}

#[test]
fn the_first_sample_of_a_group_carries_its_header() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, begin(3, 0));
    interleaver.handle(at(0), Kind::Video, video(3, 0, 0));
    interleaver.handle(at(0), Kind::Video, video(3, 1, 40));
    let first = interleaver.poll(at(0)).unwrap();
    assert_eq!(
        first.group_start.map(|b| (b.group, b.origin_time)),
        Some((3, 7))
    );
    assert_eq!(interleaver.poll(at(0)).unwrap().group_start, None);
}

#[test]
fn a_newer_group_waits_for_the_rest_of_the_older() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    interleaver.handle(at(1), Kind::Video, video(1, 0, 80));
    assert_eq!(drain(&mut interleaver, at(1)), ["v0"]);
    interleaver.handle(at(2), Kind::Video, video(0, 1, 40));
    interleaver.handle(at(2), Kind::Video, TrackEvent::End { group: 0 });
    assert_eq!(drain(&mut interleaver, at(2)), ["v40", "v80"]);
}

#[test]
fn an_incomplete_group_is_abandoned_after_max_wait() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    assert_eq!(drain(&mut interleaver, at(0)), ["v0"]);
    interleaver.handle(at(10), Kind::Video, video(1, 0, 80));
    assert_eq!(interleaver.poll_timeout(), Some(at(10) + MAX_WAIT));
    assert_eq!(drain(&mut interleaver, at(10) + MAX_WAIT), ["v80"]);
    // Its later samples are ignored.
    interleaver.handle(at(300), Kind::Video, video(0, 1, 40));
    assert_eq!(drain(&mut interleaver, at(999)), [""; 0]);
    assert!(interleaver.take_dropped().map(|it| it.late).eq([1]));
}

#[test]
fn the_end_of_a_group_is_waited_for_unless_it_is_far_behind_or_dropped() {
    let until_next_group_at = |ms| {
        let mut interleaver = Interleaver::new(true, false);
        interleaver.set_max_delay(Duration::from_secs(1));
        interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
        interleaver.handle(at(0), Kind::Video, video(0, 1, 40));
        interleaver.handle(at(ms), Kind::Video, video(1, 0, ms));
        assert_eq!(drain(&mut interleaver, at(ms)), ["v0", "v40"]);
        interleaver
    };
    // The frame that was due at 80 ms may come until 1,080 ms.
    let mut lossy = until_next_group_at(120);
    assert_eq!(lossy.poll_timeout(), Some(at(1_080)));
    lossy.handle(at(1_079), Kind::Video, video(0, 2, 80));
    assert_eq!(drain(&mut lossy, at(1_079)), ["v80"]);
    lossy.handle(at(1_079), Kind::Video, TrackEvent::Dropped { group: 0 });
    assert_eq!(drain(&mut lossy, at(1_079)), ["v120"]);
    let overloaded = until_next_group_at(2_000);
    assert_eq!(overloaded.poll_timeout(), Some(at(2_000) + MAX_WAIT));
}

#[test]
fn waits_for_the_backlog_of_an_outage() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.set_max_delay(Duration::from_millis(400));
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    assert_eq!(drain(&mut interleaver, at(0)), ["v0"]);
    interleaver.handle(at(2_500), Kind::Video, video(2, 0, 2_000));
    assert_eq!(interleaver.poll_timeout(), Some(at(4_500)));
    for (group, index, ms, expected) in
        [(0, 1, 40, &["v40"][..]), (1, 0, 1_000, &["v1000", "v2000"])]
    {
        interleaver.handle(at(3_000), Kind::Video, video(group, index, ms));
        interleaver.handle(at(3_000), Kind::Video, TrackEvent::End { group });
        assert_eq!(drain(&mut interleaver, at(3_000)), expected);
    }
}

#[test]
fn skips_to_a_key_frame_after_a_loss() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 2, 80));
    interleaver.handle(at(0), Kind::Video, TrackEvent::Dropped { group: 0 });
    interleaver.handle(at(0), Kind::Video, video(1, 0, 200));
    assert_eq!(drain(&mut interleaver, at(0)), ["v0", "v200"]);
    interleaver.handle(at(0), Kind::Video, TrackEvent::End { group: 1 });
    // A whole group is missing, and the next one begins without a key frame.
    interleaver.handle(at(0), Kind::Video, video(3, 1, 400));
    interleaver.handle(at(0), Kind::Video, TrackEvent::End { group: 3 });
    interleaver.handle(at(0), Kind::Video, video(4, 0, 600));
    assert_eq!(drain(&mut interleaver, at(0)), ["v600"]);
    assert!(interleaver.take_dropped().map(|it| it.undecodable).eq([2]));
}

#[test]
fn a_group_that_continues_without_a_key_frame_is_kept_if_nothing_is_missing() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    interleaver.handle(at(0), Kind::Video, TrackEvent::End { group: 0 });
    interleaver.handle(
        at(0),
        Kind::Video,
        TrackEvent::Sample {
            group: 1,
            index: 0,
            sample: sample(Kind::Video, 40, false),
        },
    );
    assert_eq!(drain(&mut interleaver, at(0)), ["v0", "v40"]);
}

#[test]
fn a_resumed_group_continues() {
    let mut interleaver = Interleaver::new(true, false);
    interleaver.handle(at(0), Kind::Video, begin(0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 1, 40));
    interleaver.handle(at(0), Kind::Video, begin(0, 0));
    interleaver.handle(at(0), Kind::Video, video(0, 1, 40));
    interleaver.handle(at(0), Kind::Video, video(0, 2, 80));
    assert_eq!(drain(&mut interleaver, at(0)), ["v0", "v40", "v80"]);
}

#[test]
fn held_samples_are_bounded() {
    let mut interleaver = Interleaver::new(true, true);
    for index in 0..=MAX_HELD as u64 {
        interleaver.handle(at(0), Kind::Video, video(0, index, index));
    }
    // Full: the oldest samples do not wait for audio, the others do.
    assert_eq!(drain(&mut interleaver, at(0)), ["v0", "v1"]);
}

proptest! {
    /// For any events, each track stays in its order and no sample stays behind.
    #[test]
    fn each_track_stays_in_order(
        events in proptest::collection::vec(
            (any::<bool>(), 0u64..6, 0u64..6, 0u8..8, 0u64..400), 0..200)
    ) {
        let mut interleaver = Interleaver::new(true, true);
        let mut now = 0;
        let mut last = [None, None];
        let mut check = |interleaver: &mut Interleaver, now| {
            while let Some(out) = interleaver.poll(at(now)) {
                let previous = &mut last[out.kind as usize];
                prop_assert!(previous.is_none_or(|before| before < out.timestamp));
                *previous = Some(out.timestamp);
            }
            Ok(())
        };
        for (is_video, group, index, what, later) in events {
            now += later;
            let kind = if is_video { Kind::Video } else { Kind::Audio };
            let event = match what {
                0 => TrackEvent::End { group },
                1 => TrackEvent::Dropped { group },
                2 => begin(group, group * 10),
                _ if is_video => video(group, index, group * 10 + index),
                _ => audio(group, index, group * 10 + index),
            };
            interleaver.handle(at(now), kind, event);
            check(&mut interleaver, now)?;
        }
        now += 10_000;
        check(&mut interleaver, now)?;
        prop_assert_eq!(interleaver.poll_timeout(), None);
    }
}
