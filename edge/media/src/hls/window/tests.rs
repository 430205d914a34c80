use longspan_proto::ids::Generation;
use proptest::prelude::*;

use super::*;
use crate::hls::PlaylistOptions;

impl Window {
    fn playlist_with_query(&self, query: &str) -> Option<String> {
        self.playlist_with(PlaylistOptions {
            query,
            ..PlaylistOptions::default()
        })
    }
}

fn segment(generation: u64, sequence: u64) -> Segment {
    Segment {
        generation: Generation::new(0, generation),
        sequence,
        duration: 2_000_000,
        target: 2,
        origin_time: 1_795_527_420_250_000 + sequence * 2_000_000,
        init: Bytes::from_static(b"a"),
        discontinuity: generation as u32,
        data: Bytes::from_static(b"data"),
    }
}

fn window(segments: impl IntoIterator<Item = Segment>) -> Window {
    let mut window = Window::new();
    for segment in segments {
        assert!(window.push(segment));
    }
    window
}

fn value(playlist: &str, tag: &str) -> u64 {
    let line = playlist.lines().find_map(|line| line.strip_prefix(tag));
    line.unwrap_or_else(|| panic!("no {tag} in {playlist}"))
        .parse()
        .unwrap()
}

#[test]
fn golden() {
    let mut last = segment(7, 3);
    last.duration = 2_040_000;
    last.init = Bytes::from_static(b"b");
    let window = window([segment(7, 0), segment(7, 1), last]);
    assert_eq!(
        window.playlist_with_query("token=T").unwrap(),
        "#EXTM3U\n\
         #EXT-X-VERSION:7\n\
         #EXT-X-TARGETDURATION:2\n\
         #EXT-X-MEDIA-SEQUENCE:0\n\
         #EXT-X-DISCONTINUITY-SEQUENCE:7\n\
         #EXT-X-MAP:URI=\"init-af63dc4c8601ec8c.mp4?token=T\"\n\
         #EXT-X-PROGRAM-DATE-TIME:2026-11-24T13:37:00.250Z\n\
         #EXTINF:2.000000,\n\
         0.7-0.m4s?token=T\n\
         #EXT-X-PROGRAM-DATE-TIME:2026-11-24T13:37:02.250Z\n\
         #EXTINF:2.000000,\n\
         0.7-1.m4s?token=T\n\
         #EXT-X-GAP\n\
         #EXTINF:2.000000,\n\
         0.7-2.m4s?token=T\n\
         #EXT-X-MAP:URI=\"init-af63df4c8601f1a5.mp4?token=T\"\n\
         #EXT-X-PROGRAM-DATE-TIME:2026-11-24T13:37:06.250Z\n\
         #EXTINF:2.040000,\n\
         0.7-3.m4s?token=T\n"
    );
}

#[test]
fn lists_six_segments_and_holds_six_more() {
    let window = window((10..30).map(|n| segment(7, n)));
    let playlist = window.playlist().unwrap();
    assert_eq!(value(&playlist, "#EXT-X-MEDIA-SEQUENCE:"), 24);
    assert_eq!(playlist.matches("#EXTINF").count(), 6);
    let held = |n| window.get(&Name::parse(&format!("0.7-{n}.m4s")).unwrap());
    assert_eq!((held(17), held(18).is_some()), (None, true));
    assert!(window.get(&Name::of_init(b"a")).is_some());
    assert_eq!(window.get(&Name::of_init(b"b")), None);
    assert_eq!(window.bytes(), 12 * 4);
}

#[test]
fn a_new_decoder_config_is_a_discontinuity() {
    let both = window([segment(7, 4), segment(8, 5)]);
    let playlist = both.playlist().unwrap();
    assert_eq!(value(&playlist, "#EXT-X-DISCONTINUITY-SEQUENCE:"), 7);
    let at = playlist.find("#EXT-X-DISCONTINUITY\n").unwrap();
    assert!(playlist[at..].starts_with("#EXT-X-DISCONTINUITY\n#EXT-X-MAP"));
    // Discontinuities in missing segments are counted, too.
    let skipped = window([segment(7, 4), segment(9, 5)]);
    let playlist = skipped.playlist().unwrap();
    assert_eq!(playlist.matches("#EXT-X-DISCONTINUITY\n").count(), 2);
    // After a large step the playlist restarts.
    for far in [segment(99, 5), segment(8, 5 + LISTED)] {
        let (discontinuity, sequence) = (far.discontinuity, far.sequence);
        let playlist = window([segment(7, 4), far]).playlist().unwrap();
        let first = value(&playlist, "#EXT-X-DISCONTINUITY-SEQUENCE:");
        assert_eq!(first, u64::from(discontinuity));
        assert_eq!(value(&playlist, "#EXT-X-MEDIA-SEQUENCE:"), sequence);
    }
}

#[test]
fn three_target_durations_are_listed_whatever_the_segments() {
    // RFC 8216 §6.2.2.
    let long = Segment {
        duration: 10_400_000,
        target: 10,
        ..segment(7, 10)
    };
    let mut window = window([long]);
    for number in 11..60 {
        assert!(window.push(segment(7, number)));
        let playlist = window.playlist().unwrap();
        assert_eq!(value(&playlist, "#EXT-X-TARGETDURATION:"), 10);
        let listed = playlist.matches("#EXTINF").count() as u64;
        assert!(listed >= 15.min(number - 9), "{listed}");
    }
    assert_eq!(window.playlist().unwrap().matches("#EXTINF").count(), 15);
}

#[test]
fn players_can_start_with_fewer_long_segments() {
    for (seconds, needed) in [(3, 2), (5, 2), (6, 1), (8, 1)] {
        let long = |sequence| Segment {
            duration: seconds * 1_000_000,
            target: seconds,
            ..segment(7, sequence)
        };
        assert!(!window((1..needed).map(long)).is_startable());
        assert!(window((0..needed).map(long)).is_startable());
    }
}

#[test]
fn players_can_start_with_three_segments() {
    let mut window = window([segment(7, 1), segment(7, 2)]);
    assert!(!window.is_startable());
    assert!(window.push(segment(7, 3)));
    assert!(window.is_startable());
    assert!(!window.playlist().unwrap().contains("ENDLIST"));
    window.end();
    assert!(window.playlist().unwrap().ends_with("\n#EXT-X-ENDLIST\n"));
}

#[test]
fn sequence_numbers_never_fall() {
    let mut window = window([segment(7, 4), segment(8, 6)]);
    assert!(!window.push(segment(8, 6)));
    assert!(!window.push(segment(8, 5)));
    assert!(!window.push(segment(7, 7)));
    assert!(window.push(segment(8, 7)));
}

#[test]
fn restarts_after_a_generation_published_faster_than_real_time() {
    let mut window = window((0..9).map(|n| segment(7, 1_000 + n)));
    assert!(window.push(segment(8, 1_008 - LISTED)));
    let playlist = window.playlist().unwrap();
    assert_eq!(value(&playlist, "#EXT-X-MEDIA-SEQUENCE:"), 1_008 - LISTED);
    assert_eq!(value(&playlist, "#EXT-X-DISCONTINUITY-SEQUENCE:"), 8);
    assert_eq!(window.bytes(), 4);
    assert!(window.push(segment(8, 1_009 - LISTED)));
    // A smaller step back is refused.
    assert!(!window.push(segment(9, 1_004 - LISTED)));
    // So is a late segment of the older generation.
    assert!(!window.push(segment(7, 1_009)));
}

#[test]
fn held_segments_are_bounded() {
    let big = Bytes::from(vec![0; MAX_BYTES / 2]);
    let window = window((0..4).map(|n| Segment {
        data: big.clone(),
        ..segment(7, n)
    }));
    assert_eq!(window.bytes(), MAX_BYTES);
    let playlist = window.playlist().unwrap();
    assert_eq!(value(&playlist, "#EXT-X-MEDIA-SEQUENCE:"), 2);
}

proptest! {
    /// RFC 8216 §6.2.1 and §6.2.2: numbers only rise, durations are within the target, and an edge that began
    /// later gives a number the same URI.
    #[test]
    fn invariants(
        steps in proptest::collection::vec((1u64..4, 0u64..3, 0u64..2_450_000), 1..40),
        late in 0usize..40,
    ) {
        let (mut early, mut joined) = (Window::new(), Window::new());
        let (mut sequence, mut generation) = (0, 1);
        let mut last = (0, 0);
        for (i, (step, newer, duration)) in steps.into_iter().enumerate() {
            sequence += step;
            // Most segments are of the generation before them.
            generation += newer.saturating_sub(1) * step;
            let segment = Segment { duration, ..segment(generation, sequence) };
            prop_assert!(early.push(segment.clone()));
            if i >= late {
                joined.push(segment);
            }
            let playlist = early.playlist().unwrap();
            let now = (
                value(&playlist, "#EXT-X-MEDIA-SEQUENCE:"),
                value(&playlist, "#EXT-X-DISCONTINUITY-SEQUENCE:"),
            );
            prop_assert!(last.0 <= now.0 && last.1 <= now.1);
            last = now;
            let target = value(&playlist, "#EXT-X-TARGETDURATION:") as f64;
            for line in playlist.lines().filter_map(|l| l.strip_prefix("#EXTINF:")) {
                let seconds = line.trim_end_matches(',').parse::<f64>().unwrap();
                prop_assert!(seconds.round() <= target);
            }
            let entries = numbered(&playlist);
            if let Some(other) = joined.playlist() {
                for (key, name) in numbered(&other) {
                    let same = entries.iter().find(|(k, _)| *k == key);
                    prop_assert!(same.is_some_and(|(_, n)| *n == name), "{playlist}\n{other}");
                }
            }
        }
    }
}

/// Media sequence number, discontinuity sequence number and URI of all segments but gaps.
fn numbered(playlist: &str) -> Vec<((u64, u64), String)> {
    let mut sequence = value(playlist, "#EXT-X-MEDIA-SEQUENCE:");
    let mut discontinuity = value(playlist, "#EXT-X-DISCONTINUITY-SEQUENCE:");
    let mut gap = false;
    let mut entries = Vec::new();
    for line in playlist.lines() {
        match line {
            "#EXT-X-DISCONTINUITY" => discontinuity += 1,
            "#EXT-X-GAP" => gap = true,
            uri if !uri.starts_with('#') => {
                if !std::mem::take(&mut gap) {
                    entries.push(((sequence, discontinuity), uri.to_owned()));
                }
                sequence += 1;
            }
            _ => {}
        }
    }
    entries
}

/// A part that lasts this many ms, as all before it.
fn part(sequence: u64, index: usize, ms: u64) -> Part {
    Part {
        segment: Segment {
            duration: (index as u64 + 1) * ms * 1_000,
            data: Bytes::new(),
            ..segment(7, sequence)
        },
        index,
        duration: ms * 1_000,
        independent: index == 0,
        data: Bytes::from_static(b"da"),
    }
}

/// Complete segments of two parts, and the first part of the next one.
fn window_with_parts(segments: std::ops::Range<u64>) -> Window {
    let mut window = Window::new();
    for sequence in segments.clone() {
        assert!(window.push_part(part(sequence, 0, 320)));
        assert!(window.push_part(part(sequence, 1, 320)));
        assert!(window.push(segment(7, sequence)));
    }
    assert!(window.push_part(part(segments.end, 0, 320)));
    window
}

#[test]
fn golden_with_parts() {
    let window = window_with_parts(3..4);
    assert_eq!(
        window.playlist_with_query("token=T").unwrap(),
        "#EXTM3U\n\
         #EXT-X-VERSION:7\n\
         #EXT-X-TARGETDURATION:2\n\
         #EXT-X-MEDIA-SEQUENCE:3\n\
         #EXT-X-DISCONTINUITY-SEQUENCE:7\n\
         #EXT-X-SERVER-CONTROL:CAN-BLOCK-RELOAD=YES,CAN-SKIP-UNTIL=12,HOLD-BACK=6,PART-HOLD-BACK=1.336\n\
         #EXT-X-PART-INF:PART-TARGET=0.334\n\
         #EXT-X-MAP:URI=\"init-af63dc4c8601ec8c.mp4?token=T\"\n\
         #EXT-X-PROGRAM-DATE-TIME:2026-11-24T13:37:06.250Z\n\
         #EXT-X-PART:DURATION=0.320000,URI=\"0.7-3.0.m4s?token=T\",INDEPENDENT=YES\n\
         #EXT-X-PART:DURATION=0.320000,URI=\"0.7-3.1.m4s?token=T\"\n\
         #EXTINF:2.000000,\n\
         0.7-3.m4s?token=T\n\
         #EXT-X-PROGRAM-DATE-TIME:2026-11-24T13:37:08.250Z\n\
         #EXT-X-PART:DURATION=0.320000,URI=\"0.7-4.0.m4s?token=T\",INDEPENDENT=YES\n\
         #EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"0.7-4.1.m4s?token=T\"\n"
    );
}

#[test]
fn parts_are_listed_near_the_end_and_share_the_memory_of_their_segment() {
    let window = window_with_parts(10..30);
    let playlist = window.playlist().unwrap();
    let parts = playlist.matches("#EXT-X-PART:").count();
    assert_eq!(parts, 2 * 3 + 1, "{playlist}");
    assert_eq!(window.bytes(), 4 * 16);
    let get = |name: &str| window.get(&Name::parse(name).unwrap());
    assert_eq!(get("0.7-29.1.m4s").unwrap(), "ta");
    assert_eq!(get("0.7-30.0.m4s").unwrap(), "da");
    for unknown in ["0.7-30.m4s", "0.7-30.1.m4s", "0.7-29.2.m4s"] {
        assert_eq!(get(unknown), None);
    }
    assert!(window.is_next(&Name::parse("0.7-30.1.m4s").unwrap()));
}

#[test]
fn a_delta_update_leaves_out_what_is_old() {
    let window = window_with_parts(10..30);
    let options = PlaylistOptions {
        skip: true,
        ..PlaylistOptions::default()
    };
    let (whole, delta) = (
        window.playlist().unwrap(),
        window.playlist_with(options).unwrap(),
    );
    assert_eq!(whole.matches("#EXTINF").count(), 8);
    assert!(delta.contains("#EXT-X-VERSION:9\n"));
    assert!(delta.contains("\n#EXT-X-SKIP:SKIPPED-SEGMENTS=2\n#EXT-X-MAP:"));
    assert_eq!(value(&delta, "#EXT-X-MEDIA-SEQUENCE:"), 22);
    let kept = whole.split_once("0.7-23.m4s\n").unwrap().1;
    assert!(delta.ends_with(kept));
    // There is nothing to leave out of a short one.
    let short = window_with_parts(10..12);
    assert_eq!(short.playlist(), short.playlist_with(options));
}

#[test]
fn a_blocking_request_waits_for_its_part() {
    let mut window = window_with_parts(10..30);
    let check = |window: &Window, expected: Availability, requests: &[(u64, Option<usize>)]| {
        for (sequence, part) in requests {
            let found = window.availability(*sequence, *part);
            assert_eq!(found, expected, "{sequence} {part:?}");
        }
    };
    let listed = [
        (3, None),
        (29, None),
        (29, Some(1)),
        (29, Some(2)),
        (30, Some(0)),
    ];
    check(&window, Availability::Listed, &listed);
    let soon = [
        (30, None),
        (30, Some(1)),
        (30, Some(9)),
        (31, None),
        (31, Some(0)),
    ];
    check(&window, Availability::Soon, &soon);
    let far = [(30, Some(10)), (32, None), (u64::MAX, Some(usize::MAX))];
    check(&window, Availability::TooFar, &far);
    window.end();
    check(&window, Availability::Never, &far);
    let playlist = window.playlist().unwrap();
    assert!(!playlist.contains("PRELOAD-HINT") && !playlist.contains("EXT-X-PART:"));
    assert!(playlist.contains("PART-HOLD-BACK") && playlist.contains("EXT-X-PART-INF"));
}

#[test]
fn other_playlists_are_reported() {
    let options = PlaylistOptions {
        subtitles: None,
        query: "token=T",
        others: &["video-1/index.m3u8".to_owned()],
        skip: false,
    };
    let playlist = window_with_parts(1..4).playlist_with(options).unwrap();
    let report =
        "#EXT-X-RENDITION-REPORT:URI=\"video-1/index.m3u8?token=T\",LAST-MSN=4,LAST-PART=0\n";
    assert!(playlist.ends_with(report), "{playlist}");
}

#[test]
fn players_learn_of_lower_numbers() {
    let mut window = window_with_parts(1_000..1_009);
    assert!(window.push(segment(8, 20)));
    assert_eq!(window.availability(1_009, Some(1)), Availability::Never);
    assert_eq!(window.availability(1_011, None), Availability::TooFar);
    assert_eq!(window.availability(21, None), Availability::Soon);
}
