//! From a publisher's packets to playlists: every version keeps the rules, whatever the publisher does.

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_media::{
    AudioCodec, Catalog, Kind, TrackEvent, VideoSource,
    hls::{
        AUDIO_ONLY, Backfill, Name, PlaylistOptions, Segmenter, SegmenterOutput, Window,
        audio_variant, multivariant, other_playlists, with_subtitles,
    },
};
use longspan_proto::{
    ids::{Generation, Track},
    time::Time,
};
use longspan_tests::{
    hls::{Versions, check_presentation},
    irregular::{
        origin::{Sent, publish},
        playback::{Output, Playback},
        source::{Source, VIDEO_CONFIGS, sources},
    },
};
use proptest::prelude::*;

/// Checks the playlists of an edge that receives the stream from this group on. Returns the media of its segments.
fn watch(sent: &[(u64, Sent)], from_group: u64) -> BTreeMap<u64, (u64, Bytes)> {
    let mut segmenter = Segmenter::new(Generation::new(0, 1), &Catalog::default());
    let (mut window, mut versions, mut segments) =
        (Window::new(), Versions::default(), BTreeMap::new());
    let mut take = |segmenter: &mut Segmenter, has_ended: bool| {
        let outputs: Vec<_> = std::iter::from_fn(|| segmenter.poll()).collect();
        let has_changed = has_ended || !outputs.is_empty();
        for output in outputs {
            match output {
                SegmenterOutput::Part(part) => assert!(window.push_part(part)),
                SegmenterOutput::Segment(segment) => {
                    segments.insert(segment.sequence, (segment.duration, segment.data.clone()));
                    assert!(window.push(segment));
                }
            }
        }
        if has_ended {
            window.end();
        }
        for skip in [true, false].into_iter().filter(|_| has_changed) {
            let options = PlaylistOptions {
                skip,
                ..PlaylistOptions::default()
            };
            if let Some(playlist) = window.playlist_with(options) {
                versions.check(&playlist);
                assert!(!playlist.contains("#EXT-X-GAP"), "{playlist}");
            }
        }
    };
    for (now, sent) in sent {
        match sent {
            Sent::Catalog(catalog) => segmenter.set_catalog(catalog),
            Sent::Track(kind, event) if event.group() >= from_group => {
                segmenter.handle(Time::from_micros(*now), *kind, event.clone());
            }
            Sent::Track(..) | Sent::Nothing => {}
        }
        take(&mut segmenter, false);
    }
    segmenter.finish();
    take(&mut segmenter, true);
    segments
}

/// The catalog and the events of six groups of a regular stream.
fn regular() -> (Catalog, Vec<(Kind, TrackEvent)>) {
    let (mut catalog, mut events) = (Catalog::default(), Vec::new());
    let mut source = Source::empty(VideoSource::Camera, AudioCodec::Aac);
    for time in (0..11_000_000).step_by(40_000) {
        source.send_video(
            time,
            time,
            (time % 2_000_000 == 0).then_some(VIDEO_CONFIGS[0]),
        );
    }
    for time in (0..11_000_000).step_by(21_333) {
        source.send_audio(time, time);
    }
    source.packets.sort_by_key(|(arrival, _)| *arrival);
    for (_, sent) in publish(source) {
        match sent {
            Sent::Catalog(next) => catalog = Catalog::clone(&next),
            Sent::Track(kind, event) => events.push((kind, event)),
            Sent::Nothing => {}
        }
    }
    (catalog, events)
}

/// The window of an edge that gets these events from caches.
fn from_caches(catalog: &Catalog, events: &[(Kind, TrackEvent)]) -> Window {
    let mut segmenter = Segmenter::new(Generation::new(0, 1), catalog);
    let (mut backfill, mut window) = (Backfill::default(), Window::new());
    for (kind, event) in events {
        backfill.push(*kind, event.clone());
        segmenter.handle(Time::ZERO, *kind, event.clone());
        segmenter = backfill.replay(Time::ZERO, &segmenter).unwrap_or(segmenter);
    }
    assert!(!segmenter.is_behind());
    while let Some(output) = segmenter.poll() {
        assert!(match output {
            SegmenterOutput::Part(part) => window.push_part(part),
            SegmenterOutput::Segment(segment) => window.push(segment),
        });
    }
    window
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn groups_that_are_fetched_later_are_in_the_first_playlist(
        first_cached in 3u64..6,
        arrival: [[u8; 6]; 2],
    ) {
        let (catalog, mut events) = regular();
        let in_order = from_caches(&catalog, &events);
        events.sort_by_key(|(kind, event)| {
            (event.group() < first_cached).then(|| arrival[*kind as usize][event.group() as usize])
        });
        let window = from_caches(&catalog, &events);
        prop_assert!(window.is_startable());
        prop_assert_eq!(window.playlist(), in_order.playlist());
        for name in listed(&in_order) {
            prop_assert_eq!(window.get(&name), in_order.get(&name));
        }
    }
}

/// The segments of its playlist.
fn listed(window: &Window) -> Vec<Name> {
    let playlist = window.playlist().expect("a playlist");
    let uris = playlist.lines().filter(|line| !line.starts_with('#'));
    uris.map(|uri| Name::parse(uri).expect(uri)).collect()
}

#[test]
fn a_cached_group_of_audio_may_follow_the_next_one() {
    let (catalog, mut events) = regular();
    let in_order = from_caches(&catalog, &events);
    events.sort_by_key(|(kind, event)| (*kind, event.group()) == (Kind::Audio, 2));
    let window = from_caches(&catalog, &events);
    for name in listed(&in_order) {
        assert!(window.get(&name) == in_order.get(&name));
    }
}

#[test]
fn playlists_keep_the_rules_and_agree_between_edges() {
    for source in sources(AudioCodec::Aac) {
        let joins_at = 1 + source.seed % 5;
        let (sent, mut playback) = (publish(source), Playback::default());
        let first = watch(&sent, 0);
        for (_, segment) in first.values() {
            playback.push_fragments(segment);
        }
        playback.assert_plays(&sent, Output::Hls);
        let mut later = watch(&sent, joins_at);
        // That edge does not know how much silence has to precede the publisher's first audio, which may be in a later segment.
        while let Some((sequence, segment)) = later.pop_first() {
            let [own, other] = [&segment, &first[&sequence]].map(|(duration, data)| {
                let mut playback = Playback::default();
                playback.push_fragments(data);
                let [video, audio] = playback.0;
                ((duration, video), audio)
            });
            assert_eq!(own.0, other.0, "segment {sequence}");
            if own.1.iter().any(|frame| frame.captured.is_some()) {
                break;
            }
        }
        for (sequence, segment) in later {
            assert_eq!(first.get(&sequence), Some(&segment), "segment {sequence}");
        }
    }
}

#[test]
fn the_playlists_of_a_stream_agree() {
    let (catalog, events) = regular();
    let mut audio = catalog.clone();
    audio.tracks.retain(|track| track.kind() == Kind::Audio);
    let [both, audio] = [&catalog, &audio].map(|catalog| from_caches(catalog, &events));
    let master = multivariant(&catalog, both.bit_rate().unwrap(), |_| None, "")
        + &audio_variant(&catalog, None, "");
    let master = with_subtitles(master, &["en".to_owned()], "");
    let playlists = [
        (&both, None, Some("en")),
        (&both, None, None),
        (&audio, Track::new(AUDIO_ONLY).ok(), None),
    ];
    let playlists = playlists.map(|(window, own, subtitles)| {
        let options = PlaylistOptions {
            others: &other_playlists(&catalog, own.as_ref(), true),
            subtitles,
            ..PlaylistOptions::default()
        };
        window.playlist_with(options).unwrap()
    });
    assert_eq!(check_presentation(&master, &playlists), Ok(()));
    for (from, to, expected) in [
        ("HOLD-BACK=6", "HOLD-BACK=7", "SERVER-CONTROL differs"),
        ("ITY-SEQUENCE:", "ITY-SEQUENCE:1", "discontinuity"),
        ("T00:00", "T00:01", "dates"),
        ("../index", "index", "reports"),
    ] {
        let mut playlists = playlists.clone();
        playlists[2] = playlists[2].replace(from, to);
        let why = check_presentation(&master, &playlists).unwrap_err();
        assert!(why.contains(expected), "{to}: {why}");
    }
}

#[test]
fn the_checker_finds_what_stops_players() {
    let valid = "#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-TARGETDURATION:2\n#EXT-X-MEDIA-SEQUENCE:3\n\
        #EXT-X-DISCONTINUITY-SEQUENCE:0\n#EXT-X-SERVER-CONTROL:HOLD-BACK=9,PART-HOLD-BACK=1.4\n\
        #EXT-X-PART-INF:PART-TARGET=0.334\n#EXT-X-MAP:URI=\"i\"\n#EXT-X-PROGRAM-DATE-TIME:2026-01-01T00:00:00Z\n\
        #EXTINF:2.1,\n3.m4s\n#EXT-X-PART:DURATION=0.3,URI=\"4.0\"\n#EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"4.1\"\n";
    for (from, to, expected) in [
        ("DURATION=0.3,", "DURATION=0.2,", "too short"),
        ("DURATION=0.3,", "DURATION=0.4,", "too long"),
        ("#EXTINF:2.1", "#EXTINF:2.6", "too long"),
        ("PART-HOLD-BACK=1.4", "PART-HOLD-BACK=0.5", "PART-HOLD-BACK"),
        ("TARGETDURATION:2", "TARGETDURATION:3", "TARGETDURATION was"),
        ("SEQUENCE:3", "SEQUENCE:2", "fall"),
        ("3.m4s", "other.m4s", "segment 3 was"),
    ] {
        let mut versions = Versions::default();
        versions.check(valid);
        let why = versions.try_check(&valid.replace(from, to)).unwrap_err();
        assert!(why.contains(expected), "{to}: {why}");
    }
}
