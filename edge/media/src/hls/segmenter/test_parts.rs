//! Parts of a stream with 25 frames and 43 audio frames a second, and a key frame every 2 s.

use proptest::prelude::*;

use super::*;
use crate::{
    GroupStart,
    hls::{Part, Window},
    testing,
};

const FRAME: u64 = 40_000;
const AUDIO_FRAME: u64 = 23_220;
const GROUP: u64 = 2_000_000;

/// An event of a track: when its sample was taken, in µs.
type Timed = (u64, Kind, TrackEvent);

/// Both tracks until before the group `to`; video and audio from the groups `from`.
fn stream(from: [u64; 2], to: u64) -> Vec<Timed> {
    let mut events: Vec<Timed> = Vec::new();
    for (kind, step) in [(Kind::Video, FRAME), (Kind::Audio, AUDIO_FRAME)] {
        let from = from[kind as usize];
        let mut open = None;
        let mut index = 0;
        for time in (0..to * GROUP).step_by(step as usize) {
            let group = time / GROUP;
            if group < from {
                continue;
            }
            if open.replace(group) != Some(group) {
                index = 0;
                if group > from {
                    let group = group - 1;
                    events.push((time, kind, TrackEvent::End { group }));
                }
                let start = GroupStart {
                    group,
                    first_index: 0,
                    timestamp: time,
                    origin_time: 1_000_000_000 + time,
                };
                events.push((time, kind, TrackEvent::Group(start)));
            }
            let sample = Sample {
                timestamp: time,
                data: format!("{kind}{time}").into(),
                ..testing::sample(kind, 0, index == 0 || kind == Kind::Audio)
            };
            let event = TrackEvent::Sample {
                group,
                index,
                sample,
            };
            events.push((time, kind, event));
            index += 1;
        }
    }
    events.sort_by_key(|(time, ..)| *time);
    events
}

/// What a segmenter makes of events, each of which comes `delay` µs after its sample was taken.
fn outputs(
    events: &[Timed],
    delay: impl Fn(u64, Kind) -> Option<u64>,
) -> Vec<(Time, SegmenterOutput)> {
    let mut arriving: Vec<(u64, &Timed)> = Vec::new();
    // A track's events stay in order.
    let mut last = [0; 2];
    for event in events {
        let (time, kind, _) = event;
        if let Some(delay) = delay(*time, *kind) {
            let last = &mut last[*kind as usize];
            *last = (time + delay).max(*last);
            arriving.push((*last, event));
        }
    }
    arriving.sort_by_key(|(at, _)| *at);
    let mut segmenter = Segmenter::new(Generation::new(0, 7), &testing::catalog());
    let mut outputs = Vec::new();
    for (at, (_, kind, event)) in arriving {
        let now = Time::from_micros(at);
        segmenter.handle(now, *kind, event.clone());
        outputs.extend(std::iter::from_fn(|| segmenter.poll()).map(|output| (now, output)));
    }
    outputs
}

fn parts(outputs: &[(Time, SegmenterOutput)]) -> Vec<(Time, &Part)> {
    let mut parts = Vec::new();
    for (at, output) in outputs {
        if let SegmenterOutput::Part(part) = output {
            parts.push((*at, part));
        }
    }
    parts
}

#[test]
fn a_part_comes_with_the_frame_after_it() {
    let outputs = outputs(&stream([0; 2], 3), |_, _| Some(0));
    let parts = parts(&outputs);
    let lengths: Vec<u64> = parts
        .iter()
        .map(|(_, part)| part.duration / 1_000)
        .collect();
    assert_eq!(lengths[..8], [320, 320, 320, 320, 320, 320, 80, 320]);
    let mut end = 0;
    for (at, part) in &parts {
        end += part.duration;
        // Its audio is complete one audio frame later.
        assert!(at.as_micros() - end <= AUDIO_FRAME, "{at:?} {end}");
        assert_eq!(part.independent, part.index == 0);
    }
}

#[test]
fn a_segment_is_its_parts_one_after_another() {
    let outputs = outputs(&stream([0; 2], 4), |_, _| Some(0));
    let (mut data, mut segments) = (Vec::new(), 0);
    let mut window = Window::new();
    for (_, output) in outputs {
        match output {
            SegmenterOutput::Part(part) => {
                data.extend_from_slice(&part.data);
                assert!(window.push_part(part));
            }
            SegmenterOutput::Segment(segment) => {
                assert_eq!(std::mem::take(&mut data), segment.data);
                assert_eq!(segment.duration, GROUP);
                assert!(window.push(segment));
                segments += 1;
            }
        }
    }
    assert_eq!(segments, 3);
}

#[test]
fn late_audio_delays_parts_and_is_not_lost() {
    let events = stream([0; 2], 4);
    let in_time = outputs(&events, |_, _| Some(0));
    let late = |time, kind| match kind {
        Kind::Audio if (2_500_000..3_500_000).contains(&time) => Some(3_500_000 - time),
        _ => Some(0),
    };
    let late = outputs(&events, late);
    let outputs = |outputs: &[(Time, SegmenterOutput)]| -> Vec<SegmenterOutput> {
        outputs.iter().map(|(_, output)| output.clone()).collect()
    };
    assert_eq!(outputs(&in_time), outputs(&late));
}

#[test]
fn without_audio_one_part_waits_and_the_next_ones_hardly() {
    let muted = 3_000_000;
    let outputs = outputs(&stream([0; 2], 5), |time, kind| {
        (kind == Kind::Video || time < muted).then_some(0)
    });
    let (mut end, mut longest) = (0, 0);
    for (at, part) in parts(&outputs) {
        end += part.duration;
        let waited = at.as_micros() - end;
        longest = longest.max(waited);
        if end > muted + AUDIO_MISSING_AFTER + 500_000 {
            assert!(waited <= MAX_WAIT.as_micros() as u64 + FRAME, "{waited}");
        }
        // Silence takes its place.
        let tracks = part.data.windows(4).filter(|it| it == b"traf").count();
        assert_eq!(tracks, 2, "{end}");
    }
    assert!((AUDIO_MISSING_AFTER..=AUDIO_MISSING_AFTER + FRAME).contains(&longest));
}

#[test]
fn audio_that_stays_late_after_an_interruption_is_heard_again() {
    let events = stream([0; 2], 6);
    let in_time = outputs(&events, |_, _| Some(0));
    let late = outputs(&events, |time, kind| match (kind, time) {
        (Kind::Audio, 2_500_000..2_600_000) => Some(2 * AUDIO_MISSING_AFTER),
        (Kind::Audio, _) => Some(900_000),
        (Kind::Video, _) => Some(0),
    });
    let last = |outputs| parts(outputs).last().unwrap().1;
    assert_eq!(last(&in_time), last(&late));
}

proptest! {
    /// Every edge makes the same parts, whenever it began to receive the stream and however late each track is. What
    /// was published before comes at once, from a cache that may hold one track longer than the other.
    #[test]
    fn parts_are_the_same_on_every_edge(
        from in (0u64..3, 0u64..3),
        delays in proptest::collection::vec((0u64..1_000_000, 0u64..1_000_000), 12),
    ) {
        let joins = 3 * GROUP;
        let all = outputs(&stream([0; 2], 6), |_, _| Some(0));
        let joined = outputs(&stream([from.0, from.1], 6), |time, kind| {
            let (video, audio) = delays[(time / 1_000_000) as usize];
            let delay = if kind == Kind::Video { video } else { audio };
            Some(joins.saturating_sub(time) + delay)
        });
        let all: Vec<&SegmenterOutput> = all.iter().map(|(_, output)| output).collect();
        let joined: Vec<&SegmenterOutput> = joined.iter().map(|(_, output)| output).collect();
        prop_assert!(joined.len() > 10);
        prop_assert!(all.ends_with(&joined[..]));
    }
}
