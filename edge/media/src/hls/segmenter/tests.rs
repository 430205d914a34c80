use proptest::prelude::*;

use super::*;
use crate::{GroupStart, fmp4, h264, testing};

/// A segmenter whose events come in real time: each when the clock shows its timestamp.
struct Segmenter(super::Segmenter);

impl Segmenter {
    fn new(generation: Generation, catalog: &Catalog) -> Segmenter {
        Segmenter(super::Segmenter::new(generation, catalog))
    }

    fn handle(&mut self, kind: Kind, event: TrackEvent) {
        let now = match &event {
            TrackEvent::Group(start) => Time::from_micros(start.timestamp),
            TrackEvent::Sample { sample, .. } => Time::from_micros(sample.timestamp),
            _ => self.0.now,
        };
        let now = now.max(self.0.now);
        self.0.handle(now, kind, event);
    }

    /// The next segment, without its parts.
    fn poll_segment(&mut self) -> Option<Segment> {
        while let Some(output) = self.0.poll() {
            if let SegmenterOutput::Segment(segment) = output {
                return Some(segment);
            }
        }
        None
    }
}

impl std::ops::Deref for Segmenter {
    type Target = super::Segmenter;

    fn deref(&self) -> &super::Segmenter {
        &self.0
    }
}

impl std::ops::DerefMut for Segmenter {
    fn deref_mut(&mut self) -> &mut super::Segmenter {
        &mut self.0
    }
}

fn catalog() -> Catalog {
    Catalog {
        hls_base: 100,
        ..testing::catalog()
    }
}

fn segmenter() -> Segmenter {
    Segmenter::new(Generation::new(0, 7), &catalog())
}

fn begin(group: u64, ms: u64) -> TrackEvent {
    TrackEvent::Group(GroupStart {
        group,
        first_index: 0,
        timestamp: ms * 1_000,
        origin_time: 5_000_000 + ms * 1_000,
    })
}

fn sample(kind: Kind, group: u64, index: u64, ms: u64) -> TrackEvent {
    TrackEvent::Sample {
        group,
        index,
        sample: Sample {
            data: Bytes::from_static(b"data"),
            ..testing::sample(kind, ms, index == 0 || kind == Kind::Audio)
        },
    }
}

/// A complete group of two samples.
fn complete_group(segmenter: &mut Segmenter, kind: Kind, group: u64, ms: u64) {
    segmenter.handle(kind, begin(group, ms));
    segmenter.handle(kind, sample(kind, group, 0, ms));
    segmenter.handle(kind, sample(kind, group, 1, ms + 40));
    segmenter.handle(kind, TrackEvent::End { group });
}

/// The finished segments: sequence number, duration in ms, number of tracks.
fn drain(segmenter: &mut Segmenter) -> Vec<(u64, u64, usize)> {
    std::iter::from_fn(|| segmenter.poll_segment())
        .map(|s| {
            let has = |id: u8| {
                s.data
                    .windows(12)
                    .any(|w| w[..4] == *b"tfhd" && w[11] == id)
            };
            let tracks = [1, 2].into_iter().filter(|id| has(*id)).count();
            (s.sequence, s.duration / 1_000, tracks)
        })
        .collect()
}

#[test]
fn a_segment_is_complete_when_both_tracks_have_begun_the_next_group() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    complete_group(&mut segmenter, Kind::Audio, 0, 10);
    assert_eq!(drain(&mut segmenter), []);
    segmenter.handle(Kind::Video, begin(1, 2_000));
    assert_eq!(drain(&mut segmenter), []);
    segmenter.handle(Kind::Audio, begin(1, 2_010));
    let segment = segmenter.poll_segment().unwrap();
    assert_eq!((segment.sequence, segment.duration), (100, 2_000_000));
    assert_eq!(segment.origin_time, 5_000_000);
    assert_eq!(segment.init, fmp4::init(&catalog()));
    assert_eq!(segmenter.pending, 0);
}

#[test]
fn the_last_segment_ends_with_its_last_sample() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    complete_group(&mut segmenter, Kind::Audio, 0, 10);
    segmenter.finish();
    assert_eq!(drain(&mut segmenter), [(100, 80, 2)]);
}

#[test]
fn video_does_not_wait_for_audio_forever() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    complete_group(&mut segmenter, Kind::Video, 1, 2_000);
    assert_eq!(drain(&mut segmenter), []);
    segmenter.handle(Kind::Video, begin(GIVE_UP_AFTER, 4_000));
    assert_eq!(drain(&mut segmenter), [(100, 2_000, 2)]);
    // Its later samples are ignored.
    complete_group(&mut segmenter, Kind::Audio, 0, 0);
    assert_eq!(segmenter.pending, 8);
}

#[test]
fn an_incomplete_video_group_makes_no_segment() {
    let mut segmenter = segmenter();
    segmenter.handle(Kind::Video, begin(0, 0));
    segmenter.handle(Kind::Video, sample(Kind::Video, 0, 0, 0));
    segmenter.handle(Kind::Video, TrackEvent::Dropped { group: 0 });
    complete_group(&mut segmenter, Kind::Audio, 0, 0);
    complete_group(&mut segmenter, Kind::Video, 1, 2_000);
    complete_group(&mut segmenter, Kind::Audio, 1, 2_000);
    // A missing sample.
    for kind in Kind::ALL {
        segmenter.handle(kind, begin(2, 4_000));
        segmenter.handle(kind, sample(kind, 2, 0, 4_000));
        segmenter.handle(kind, sample(kind, 2, 2, 4_080));
        segmenter.handle(kind, TrackEvent::End { group: 2 });
    }
    complete_group(&mut segmenter, Kind::Video, 3, 6_000);
    complete_group(&mut segmenter, Kind::Audio, 3, 6_000);
    segmenter.finish();
    assert_eq!(drain(&mut segmenter), [(101, 2_000, 2), (103, 80, 2)]);
}

#[test]
fn audio_and_key_frames_continue_while_every_video_group_is_truncated() {
    let mut segmenter = segmenter();
    for group in 0..7 {
        let ms = group * 2_000;
        if (1..5).contains(&group) {
            segmenter.handle(Kind::Video, begin(group, ms));
            segmenter.handle(Kind::Video, sample(Kind::Video, group, 0, ms));
            segmenter.handle(Kind::Video, TrackEvent::Dropped { group });
        } else {
            complete_group(&mut segmenter, Kind::Video, group, ms);
        }
        complete_group(&mut segmenter, Kind::Audio, group, ms);
    }
    let segments: Vec<_> = std::iter::from_fn(|| segmenter.poll_segment()).collect();
    assert!(
        segments
            .iter()
            .map(|it| it.sequence)
            .eq([100, 103, 104, 105])
    );
    // A black frame would have another init segment.
    assert!(segments.iter().all(|it| it.init == segments[0].init));
    assert_eq!(segmenter.incomplete, 0);
    let DroppedFrames { late, undecodable } = segmenter.take_dropped();
    assert_eq!(late + undecodable, 6);
}

#[test]
fn audio_alone_makes_segments_while_the_camera_is_off() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    complete_group(&mut segmenter, Kind::Audio, 0, 0);
    complete_group(&mut segmenter, Kind::Audio, 1, 20_000);
    complete_group(&mut segmenter, Kind::Video, 2, 21_000);
    complete_group(&mut segmenter, Kind::Audio, 2, 21_000);
    segmenter.finish();
    assert_eq!(
        drain(&mut segmenter),
        [(100, 80, 2), (101, 1_000, 2), (102, 80, 2)]
    );
}

#[test]
fn a_long_group_makes_several_segments_of_the_same_target_duration() {
    let mut segmenter = segmenter();
    for (group, ms) in [(0, 0), (1, 2_000), (2, 7_000)] {
        complete_group(&mut segmenter, Kind::Video, group, ms);
        complete_group(&mut segmenter, Kind::Audio, group, ms);
    }
    segmenter.finish();
    let segments = std::iter::from_fn(|| segmenter.poll_segment());
    let segments: Vec<_> = segments
        .map(|it| (it.sequence, it.duration / 1_000, it.target))
        .collect();
    assert_eq!(
        segments,
        [
            (100, 2_000, 2),
            (101, 2_400, 2),
            (102, 2_400, 2),
            (103, 200, 2),
            (104, 80, 2)
        ]
    );
    assert_eq!(segmenter.pending, 0);
}

#[test]
fn a_new_config_has_a_new_init_segment() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    segmenter.handle(Kind::Video, begin(1, 2_000));
    let mut event = sample(Kind::Video, 1, 0, 2_000);
    let TrackEvent::Sample { sample, .. } = &mut event else {
        unreachable!("made as a sample");
    };
    sample.config = Some(Bytes::from_static(h264::tests::BASELINE_1080));
    segmenter.handle(Kind::Video, event);
    segmenter.finish();
    let [first, second] = [
        segmenter.poll_segment().unwrap(),
        segmenter.poll_segment().unwrap(),
    ];
    assert_ne!(first.init, second.init);
    let config = h264::tests::BASELINE_1080;
    assert!(second.init.windows(config.len()).any(|w| w == config));
}

#[test]
fn video_does_not_wait_for_a_muted_microphone() {
    let mut segmenter = segmenter();
    complete_group(&mut segmenter, Kind::Video, 0, 0);
    segmenter.handle(Kind::Video, begin(1, 2_000));
    segmenter.handle(Kind::Video, sample(Kind::Video, 1, 0, 2_000));
    assert_eq!(drain(&mut segmenter), []);
    segmenter.handle(Kind::Video, sample(Kind::Video, 1, 1, 3_499));
    assert_eq!(drain(&mut segmenter), []);
    segmenter.handle(Kind::Video, sample(Kind::Video, 1, 2, 3_500));
    assert_eq!(drain(&mut segmenter), [(100, 2_000, 2)]);
}

#[test]
fn an_added_track_changes_the_init_segment_once() {
    for first in Kind::ALL {
        let both = catalog();
        let mut alone = both.clone();
        alone.tracks.retain(|track| track.kind() == first);
        let mut segmenter = Segmenter::new(Generation::new(0, 7), &alone);
        complete_group(&mut segmenter, first, 0, 0);
        segmenter.handle(first, begin(1, 2_000));
        let before = segmenter.poll_segment().unwrap();
        segmenter.set_catalog(&both);
        for group in 1..4 {
            complete_group(&mut segmenter, first, group, group * 2_000);
            complete_group(&mut segmenter, first.other(), group, group * 2_000);
        }
        segmenter.finish();
        let after: Vec<Segment> = std::iter::from_fn(|| segmenter.poll_segment()).collect();
        assert_eq!(after.len(), 3);
        assert_ne!(before.init, after[0].init);
        assert!(after.iter().all(|segment| segment.init == after[0].init));
        assert_eq!(segmenter.pending, 0);
    }
}

#[test]
fn pending_samples_are_bounded() {
    let mut segmenter = segmenter();
    segmenter.handle(Kind::Video, begin(0, 0));
    let mut event = sample(Kind::Video, 0, 0, 0);
    let TrackEvent::Sample { sample, .. } = &mut event else {
        unreachable!("made as a sample");
    };
    sample.data = vec![0; MAX_PENDING].into();
    segmenter.handle(Kind::Video, event);
    assert_eq!(segmenter.pending, MAX_PENDING);
    segmenter.handle(Kind::Video, self::sample(Kind::Video, 0, 1, 40));
    assert_eq!(segmenter.pending, 0);
    segmenter.finish();
    assert_eq!(drain(&mut segmenter), []);
}

proptest! {
    /// For any events, sequence numbers rise and no samples stay behind.
    #[test]
    fn invariants(
        events in proptest::collection::vec(
            (any::<bool>(), 0u64..8, 0u64..4, 0u8..8), 0..200)
    ) {
        let mut segmenter = segmenter();
        let mut last = None;
        for (video, group, index, what) in events {
            let kind = if video { Kind::Video } else { Kind::Audio };
            segmenter.handle(kind, match what {
                0 => TrackEvent::End { group },
                1 => TrackEvent::Dropped { group },
                2 => begin(group, group * 10),
                _ => sample(kind, group, index, group * 10 + index),
            });
            while let Some(segment) = segmenter.poll_segment() {
                prop_assert!(last < Some(segment.sequence));
                last = Some(segment.sequence);
            }
        }
        segmenter.finish();
        prop_assert_eq!(segmenter.pending, 0);
    }
}
