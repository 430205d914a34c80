use std::sync::Arc;

use bytes::Bytes;
use longspan_proto::time::Time;

use super::*;
use crate::{
    Catalog, GroupStart, Kind, Sample, TrackEvent, fmp4,
    testing::{catalog, sample},
};

const WALL: u64 = 1_800_000_000_000_000;
/// An AAC frame at 44.1 kHz, in µs.
const AUDIO_FRAME: u64 = 23_220;

/// One track's events for a group of `seconds`, which begins at `group` times that.
fn events(kind: Kind, group: u64, seconds: u64) -> Vec<(Kind, TrackEvent)> {
    let (start, step) = (
        group * seconds * 1_000_000,
        [40_000, AUDIO_FRAME][kind as usize],
    );
    let times = (start.next_multiple_of(step)..start + seconds * 1_000_000).step_by(step as usize);
    let mut events = vec![TrackEvent::Group(GroupStart {
        group,
        first_index: 0,
        timestamp: start.next_multiple_of(step),
        origin_time: WALL + start.next_multiple_of(step),
    })];
    events.extend((0..).zip(times).map(|(index, timestamp)| {
        let sample = Sample {
            timestamp,
            config: (index == 0).then(|| catalog().track(kind).unwrap().config().clone()),
            data: Bytes::from(format!("{kind} at {timestamp}")),
            ..sample(kind, 0, index == 0 || kind == Kind::Audio)
        };
        TrackEvent::Sample {
            group,
            index,
            sample,
        }
    }));
    events.push(TrackEvent::End { group });
    events.into_iter().map(|it| (kind, it)).collect()
}

fn both(group: u64) -> Vec<(Kind, TrackEvent)> {
    Kind::ALL.map(|kind| events(kind, group, 2)).concat()
}

fn cutter(events: impl IntoIterator<Item = (Kind, TrackEvent)>) -> Cutter {
    let epoch = Some(WALL as i64);
    let mut cutter = Cutter::new(Arc::new(Catalog { epoch, ..catalog() }), WALL - 5_000_000);
    (events.into_iter()).for_each(|(kind, event)| cutter.push(Time::ZERO, kind, event));
    cutter
}

fn at(seconds: u64) -> Time {
    Time::from_micros(seconds * 1_000_000)
}

/// The number of video and audio samples, with those that were filled in.
fn stored(segment: &Segment) -> Vec<usize> {
    let runs = fmp4::runs(&segment.data[..segment.header]).unwrap();
    runs.iter().map(|it| it.samples.len()).collect()
}

#[test]
fn the_order_of_arrival_and_repeats_change_no_byte() {
    let cut = |groups: &[u64]| {
        let mut cutter = cutter(groups.iter().flat_map(|it| both(*it)));
        Vec::from_iter(std::iter::from_fn(|| cutter.poll(Time::ZERO)))
    };
    let segments = cut(&[0, 1, 2]);
    assert_eq!(segments, cut(&[2, 1, 1, 0, 2]));
    // One that joins later has the same.
    assert_eq!(segments[1..], cut(&[1, 2]));
    let second = &segments[1];
    assert_eq!((second.at, second.duration), (WALL + 2_000_000, 2_000_000));
    assert_eq!((second.frames, second.lost_after), ([50, 86], None));
    assert_eq!(stored(second), [50, 86]);
    assert_eq!(fmp4::runs(&second.data).unwrap()[0].time, 7_000_000);
}

#[test]
fn audio_whose_timestamps_are_ahead_gets_no_silence() {
    let mut all: Vec<_> = (0..3).flat_map(both).collect();
    for (_, event) in all.iter_mut().filter(|(kind, _)| *kind == Kind::Audio) {
        match event {
            TrackEvent::Group(start) => start.timestamp += 3_000_000,
            TrackEvent::Sample { sample, .. } => sample.timestamp += 3_000_000,
            _ => {}
        }
    }
    let mut cutter = cutter(all);
    let second = std::iter::from_fn(|| cutter.poll(Time::ZERO)).nth(1);
    assert_eq!(stored(&second.unwrap()), [50, 86]);
}

#[test]
fn a_muted_publisher_gets_silence_after_a_wait() {
    let video = (1..3).flat_map(|group| events(Kind::Video, group, 2));
    let mut cutter = cutter(video);
    assert_eq!(cutter.poll(at(4)), None);
    let segment = cutter.poll(at(5)).unwrap();
    assert_eq!((segment.frames, segment.lost_after), ([50, 0], None));
    assert_eq!(stored(&segment), [50, 86]);
}

#[test]
fn lost_video_is_marked_and_the_audio_is_kept() {
    let mut truncated = events(Kind::Video, 1, 2);
    truncated.truncate(11);
    let audio = (1..4).flat_map(|group| events(Kind::Audio, group, 2));
    let mut cutter = cutter(
        truncated
            .into_iter()
            .chain(audio)
            .chain(events(Kind::Video, 3, 2)),
    );
    let without_video = cutter.poll(at(5)).unwrap();
    assert_eq!(
        (without_video.group, without_video.lost_after),
        (2, Some(0))
    );
    assert_eq!((without_video.frames[0], stored(&without_video)[0]), (0, 1));
    assert_eq!(cutter.poll(at(14)).map(|it| it.group), Some(3));
    assert_eq!(cutter.poll(at(14)), None);
    let partial = cutter.poll(at(15)).unwrap();
    assert_eq!(
        (partial.frames, partial.lost_after),
        ([10, 86], Some(360_000))
    );
}

#[test]
fn nothing_after_the_end_is_kept_and_an_open_group_is_no_loss() {
    let open = || {
        let events = both(0).into_iter();
        cutter(events.filter(|it| !matches!(it.1, TrackEvent::End { .. })))
    };
    let stopped: Vec<_> = open().finish(Some(WALL + 1_000_000)).collect();
    assert_eq!((stopped[0].frames, stopped[0].lost_after), ([26, 44], None));
    // Its publisher's edge has failed.
    assert_eq!(
        open().finish(None).next().unwrap().lost_after,
        Some(1_960_000)
    );
}

#[test]
fn a_late_key_frame_costs_no_frame_before_the_end() {
    let mut late = both(1);
    for (_, event) in &mut late {
        if let TrackEvent::Group(start) = event {
            start.origin_time += 300_000;
        }
    }
    let cutter = cutter([both(0), late].concat());
    let last = cutter.finish(Some(WALL + 3_000_000)).last().unwrap();
    assert_eq!(last.frames[0], 26);
}

#[test]
fn a_queue_that_arrives_just_before_the_end_is_kept_whole() {
    let mut queue: Vec<_> = (0..3).flat_map(both).collect();
    for (_, event) in &mut queue {
        if let TrackEvent::Group(start) = event {
            start.origin_time = WALL + 4_000_000;
        }
    }
    let segments = cutter(queue).finish(Some(WALL + 5_000_000));
    assert_eq!(
        Vec::from_iter(segments.map(|it| it.frames[0])),
        [50, 50, 26]
    );
}

#[test]
fn a_very_long_group_is_cut_into_pieces_with_every_frame_once() {
    let mut all = Kind::ALL.map(|kind| events(kind, 0, 70)).concat();
    all.sort_by_key(|(_, event)| match event {
        TrackEvent::Sample { sample, .. } => sample.timestamp,
        TrackEvent::Group(_) => 0,
        _ => u64::MAX,
    });
    let pieces: Vec<_> = cutter(all).finish(None).collect();
    let seen = pieces
        .iter()
        .map(|it| (it.piece, it.duration / 1_000_000, it.frames[0]));
    assert_eq!(
        Vec::from_iter(seen),
        [(0, 30, 750), (1, 30, 750), (2, 10, 250)]
    );
    assert_eq!(pieces.iter().map(|it| stored(it)[1]).sum::<usize>(), 3_015);
    assert!(pieces.iter().all(|it| it.format == pieces[0].format));
}
