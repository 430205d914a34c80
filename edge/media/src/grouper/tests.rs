use proptest::prelude::*;

use super::*;
use crate::{
    TrackInfo,
    testing::{self, sample},
};

/// `v3@1000` for a video group, `.` for a frame.
fn push(grouper: &mut Grouper, kind: Kind, ms: u64, key: bool) -> String {
    summary(grouper.push(sample(kind, ms, key), 9).unwrap())
}

fn summary(outputs: Vec<GrouperOutput>) -> String {
    outputs
        .into_iter()
        .map(|output| match output {
            GrouperOutput::Group {
                kind,
                group,
                timestamp,
                ..
            } => format!("{}{group}@{}", &kind.name()[..1], timestamp / 1_000),
            GrouperOutput::Frame { .. } => ".".to_owned(),
        })
        .collect()
}

#[test]
fn video_groups_begin_at_key_frames_a_second_apart_and_audio_follows() {
    let mut grouper = Grouper::new();
    assert_eq!(push(&mut grouper, Kind::Video, 0, false), "");
    assert_eq!(push(&mut grouper, Kind::Audio, 0, true), "a0@0.");
    assert_eq!(push(&mut grouper, Kind::Video, 40, true), "v0@40.");
    assert_eq!(push(&mut grouper, Kind::Audio, 46, true), ".");
    assert_eq!(push(&mut grouper, Kind::Video, 1_039, true), ".");
    assert_eq!(push(&mut grouper, Kind::Video, 1_040, true), "v1@1040.");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_030, true), "a1@1030.");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_053, true), ".");
    assert_eq!(push(&mut grouper, Kind::Video, 3_000, false), ".");
}

#[test]
fn audio_without_video_has_groups_of_a_second() {
    let mut grouper = Grouper::new();
    assert_eq!(push(&mut grouper, Kind::Audio, 500, true), "a0@500.");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_499, true), ".");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_500, true), "a1@1500.");
}

#[test]
fn audio_groups_are_as_long_as_video_groups() {
    let mut grouper = Grouper::new();
    push(&mut grouper, Kind::Video, 0, true);
    push(&mut grouper, Kind::Audio, 0, true);
    assert_eq!(push(&mut grouper, Kind::Audio, 59_999, true), ".");
    assert_eq!(push(&mut grouper, Kind::Video, 60_000, true), "v1@60000.");
    assert_eq!(push(&mut grouper, Kind::Audio, 60_010, true), "a1@60010.");
}

#[test]
fn a_timestamp_too_far_for_a_frame_header_begins_a_group() {
    let mut grouper = Grouper::new();
    let span = MAX_GROUP_SPAN / 1_000;
    assert_eq!(push(&mut grouper, Kind::Video, 0, true), "v0@0.");
    assert_eq!(push(&mut grouper, Kind::Video, span, false), ".");
    assert_eq!(
        push(&mut grouper, Kind::Video, span + 1, false),
        format!("v1@{}.", span + 1)
    );
    // And back.
    assert_eq!(push(&mut grouper, Kind::Video, 0, false), "v2@0.");
    assert_eq!(push(&mut grouper, Kind::Audio, 0, true), "a2@0.");
}

#[test]
fn groups_end_although_timestamps_stand_still() {
    let mut grouper = Grouper::new();
    let mut at = |kind, ms, wall| summary(grouper.push(sample(kind, ms, true), wall).unwrap());
    let wall = WALL_CLOCK_FACTOR * MIN_VIDEO_GROUP;
    assert_eq!(at(Kind::Video, 500, 0), "v0@500.");
    assert_eq!(at(Kind::Audio, 500, 0), "a0@500.");
    assert_eq!(at(Kind::Video, 501, wall - 1), ".");
    assert_eq!(at(Kind::Video, 502, wall), "v1@502.");
    assert_eq!(at(Kind::Audio, 502, wall), "a1@502.");
    // And where they go back.
    assert_eq!(at(Kind::Video, 0, 2 * wall), "v2@0.");
    let mut grouper = Grouper::new();
    let mut at = |ms, wall| summary(grouper.push(sample(Kind::Audio, ms, true), wall).unwrap());
    assert_eq!(at(0, 0), "a0@0.");
    assert_eq!(at(0, WALL_CLOCK_FACTOR * AUDIO_GROUP), "a1@0.");
}

#[test]
fn audio_groups_follow_video_that_starts_later() {
    let mut grouper = Grouper::new();
    assert_eq!(push(&mut grouper, Kind::Audio, 0, true), "a0@0.");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_000, true), "a1@1000.");
    assert_eq!(push(&mut grouper, Kind::Video, 1_510, true), "v2@1510.");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_510, true), "a2@1510.");
    // With a key frame every 4 s, audio groups last 4 s, too.
    assert_eq!(push(&mut grouper, Kind::Audio, 3_500, true), ".");
    assert_eq!(push(&mut grouper, Kind::Video, 5_500, true), "v3@5500.");
    assert_eq!(push(&mut grouper, Kind::Audio, 5_510, true), "a3@5510.");
}

/// A catalog with these decoder configs.
fn catalog(video: &'static [u8], audio: &'static [u8]) -> Catalog {
    let mut catalog = testing::catalog();
    for track in &mut catalog.tracks {
        match track {
            TrackInfo::Video(track) => track.config = Bytes::from_static(video),
            TrackInfo::Audio(track) => track.config = Bytes::from_static(audio),
        }
    }
    catalog
}

/// As [`push`], with `!` where a config changed; and the config in the last frame.
fn push_with_config(
    grouper: &mut Grouper,
    kind: Kind,
    ms: u64,
    key: bool,
) -> (String, Option<Bytes>) {
    let outputs = grouper.push(sample(kind, ms, key), 9).unwrap();
    let Some(GrouperOutput::Frame { frame, .. }) = outputs.last() else {
        panic!("no frame");
    };
    let config = Sample::from_frame(kind, frame).unwrap().config;
    let config_changed = |output: &GrouperOutput| {
        matches!(
            output,
            GrouperOutput::Group {
                config_changed: true,
                ..
            }
        )
    };
    let mark = if outputs.iter().any(config_changed) {
        "!"
    } else {
        ""
    };
    (format!("{}{mark}", summary(outputs)), config)
}

#[test]
fn each_group_begins_with_the_decoder_config_and_a_new_config_begins_a_group() {
    let mut grouper = Grouper::new();
    let config = |bytes: &'static [u8]| Some(Bytes::from_static(bytes));
    let push = |grouper: &mut Grouper, ms, key| push_with_config(grouper, Kind::Video, ms, key);
    grouper.set_configs(&catalog(&[1], &[7]));
    assert_eq!(push(&mut grouper, 0, true), ("v0@0.".into(), config(&[1])));
    assert_eq!(push(&mut grouper, 40, false), (".".into(), None));
    assert_eq!(
        push(&mut grouper, 1_000, true),
        ("v1@1000.".into(), config(&[1]))
    );
    grouper.set_configs(&catalog(&[2], &[7]));
    assert_eq!(push(&mut grouper, 1_040, false), (".".into(), None));
    assert_eq!(
        push(&mut grouper, 1_080, true),
        ("v2@1080.!".into(), config(&[2]))
    );
    // The same config again changes nothing.
    grouper.set_configs(&catalog(&[2], &[7]));
    assert_eq!(push(&mut grouper, 1_120, true), (".".into(), None));
}

#[test]
fn another_audio_config_does_not_wait_for_a_group() {
    let mut grouper = Grouper::new();
    grouper.set_configs(&catalog(&[1], &[7]));
    push_with_config(&mut grouper, Kind::Video, 0, true);
    let push = |grouper: &mut Grouper, kind, ms| push_with_config(grouper, kind, ms, true);
    let config = |bytes: &'static [u8]| Some(Bytes::from_static(bytes));
    assert_eq!(
        push(&mut grouper, Kind::Audio, 0),
        ("a0@0.".into(), config(&[7]))
    );
    grouper.set_configs(&catalog(&[1], &[8]));
    assert_eq!(
        push(&mut grouper, Kind::Audio, 20),
        (".".into(), config(&[8]))
    );
    assert_eq!(push(&mut grouper, Kind::Audio, 40), (".".into(), None));
    // Only the next number reports the change.
    assert_eq!(push(&mut grouper, Kind::Video, 1_000).0, "v1@1000.!");
    assert_eq!(push(&mut grouper, Kind::Audio, 1_010).0, "a1@1010.");
    assert_eq!(push(&mut grouper, Kind::Video, 2_000).0, "v2@2000.");
}

proptest! {
    /// Numbering and timestamp rules hold for any order of arrival.
    #[test]
    fn invariants(
        samples in proptest::collection::vec(
            (any::<bool>(), any::<bool>(), prop_oneof![9 => 0u64..60_000, 1 => 0u64..9_000_000_000]),
            0..300),
    ) {
        let mut grouper = Grouper::new();
        let mut open: [Option<(u64, u64)>; 2] = [None, None];
        let mut highest = None;
        for (is_video, key, ms) in samples {
            let kind = if is_video { Kind::Video } else { Kind::Audio };
            for output in grouper.push(sample(kind, ms, key || kind == Kind::Audio), 9).unwrap() {
                match output {
                    GrouperOutput::Group { kind, group, timestamp, .. } => {
                        let slot = &mut open[kind as usize];
                        // Numbers rise within a track, and the two tracks together skip none.
                        prop_assert!(slot.is_none_or(|(before, _)| before < group));
                        prop_assert!(group <= highest.map_or(0, |h: u64| h + 1));
                        highest = highest.max(Some(group));
                        *slot = Some((group, timestamp));
                    }
                    GrouperOutput::Frame { kind, frame } => {
                        let (_, first) = open[kind as usize].expect("a group is open");
                        prop_assert!(frame.timestamp.abs_diff(first) <= MAX_GROUP_SPAN);
                    }
                }
            }
        }
    }
}
