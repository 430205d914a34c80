//! The edge's formats against ffmpeg: each reads what the other writes, with the same bytes and timestamps.

mod lesson;
mod packets;
mod rtmp;

use std::{fs, path::Path};

use longspan_media::{
    Kind, VideoCodec, flv, fmp4,
    hls::{Segmenter, SegmenterOutput, Window},
};
use longspan_proto::{ids::Generation, time::Time};

use crate::{
    lesson::Lesson,
    packets::{Packet, mp4_packets, packets, packets_with},
};

/// Asserts that two lists have the same video packets and the same audio packets, in order.
fn assert_same(ours: &[Packet], theirs: &[Packet]) {
    assert_same_within(0, ours, theirs);
}

/// The same, with a tolerance for files whose timestamps are not whole ms.
fn assert_same_within(ms: i64, ours: &[Packet], theirs: &[Packet]) {
    for kind in Kind::ALL {
        let of = |list: &[Packet]| -> Vec<Packet> {
            list.iter().filter(|p| p.kind == kind).cloned().collect()
        };
        let (ours, theirs) = (of(ours), of(theirs));
        assert_eq!(ours.len(), theirs.len(), "{kind} packets");
        for (our, their) in ours.iter().zip(&theirs) {
            assert!((our.dts - their.dts).abs() <= ms, "{our:?}, {their:?}");
            let (dts, pts) = (their.dts, their.pts + our.dts - their.dts);
            let our = Packet { dts, ..our.clone() };
            let their = Packet {
                pts,
                ..their.clone()
            };
            assert_eq!(our, their);
        }
    }
}

#[test]
fn flv_round_trip() {
    let lesson = Lesson::new();
    assert!(
        lesson
            .original
            .iter()
            .filter(|p| p.kind == Kind::Video)
            .count()
            >= 300
    );
    assert!(
        lesson.original.iter().any(|p| p.pts != p.dts),
        "no B-frames"
    );
    let mut file = flv::header(&lesson.catalog).to_vec();
    for sample in lesson.samples() {
        file.extend_from_slice(&flv::sample_tag(VideoCodec::H264, &sample));
    }
    assert_same(&packets(&lesson.write("ours.flv", &file)), &lesson.original);
}

#[test]
fn live_mp4() {
    let lesson = Lesson::new();
    let mut muxer = fmp4::LiveMuxer::new(&lesson.catalog);
    let mut file = fmp4::init(&lesson.catalog).to_vec();
    for sample in lesson.samples() {
        file.extend_from_slice(&muxer.fragment(&sample));
    }
    let ours = mp4_packets(&lesson.write("live.mp4", &file));
    assert_same_within(1, &ours, &mp4_packets(&lesson.path));
}

#[test]
fn hls() {
    let lesson = Lesson::new();
    let (window, segments) = windowed(&lesson);
    assert_eq!(segments, 6);
    for name in window.playlist().unwrap().lines() {
        let name = match name.strip_prefix("#EXT-X-MAP:URI=\"") {
            Some(uri) => uri.trim_end_matches('"'),
            None if name.starts_with('#') => continue,
            None => name,
        };
        let file = window.get(&name_of(name)).unwrap();
        lesson.write(name, &file);
    }
    // ffmpeg would start a live playlist near its end, and never finish.
    let playlist = format!("{}#EXT-X-ENDLIST\n", window.playlist().unwrap());
    let playlist = lesson.write("index.m3u8", playlist.as_bytes());
    let original = mp4_packets(&lesson.path);
    assert_same_within(1, &mp4_packets(&playlist), &original);
}

fn name_of(file: &str) -> longspan_media::hls::Name {
    longspan_media::hls::Name::parse(file).unwrap_or_else(|| panic!("{file} is no HLS file name"))
}

/// The lesson as segments, and their number.
fn windowed(lesson: &Lesson) -> (Window, usize) {
    let mut segmenter = Segmenter::new(Generation::new(0, 7), &lesson.catalog);
    let mut window = Window::new();
    for (kind, event) in lesson.events() {
        segmenter.handle(Time::ZERO, kind, event);
    }
    segmenter.finish();
    let mut segments = 0;
    while let Some(output) = segmenter.poll() {
        let added = match output {
            SegmenterOutput::Part(part) => window.push_part(part),
            SegmenterOutput::Segment(segment) => {
                segments += 1;
                window.push(segment)
            }
        };
        assert!(added);
    }
    (window, segments)
}

#[test]
fn each_segment_decodes_alone() {
    let lesson = Lesson::new();
    let (window, _) = windowed(&lesson);
    let playlist = window.playlist().unwrap();
    let map = playlist
        .lines()
        .find_map(|l| l.strip_prefix("#EXT-X-MAP:URI=\""));
    let init = window
        .get(&name_of(map.unwrap().trim_end_matches('"')))
        .unwrap();
    let uris = playlist.lines().filter(|l| !l.starts_with('#'));
    let mut segments = 0;
    for uri in uris {
        let file = [init.clone(), window.get(&name_of(uri)).unwrap()].concat();
        let file = lesson.write("segment.mp4", &file);
        let decoded = packets_with(&file, &["-map", "0:v", "-f", "framemd5"], &[]);
        assert!(
            decoded.len() >= 49,
            "{uri} decodes to {} frames",
            decoded.len()
        );
        segments += 1;
    }
    assert_eq!(segments, 6);
}

#[test]
fn ingest_reads_the_sample_lesson() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lab/sample/sample-lesson.flv");
    let file = fs::read(&path).unwrap();
    let mut reader = flv::Reader::new();
    reader.push(&file);
    let mut samples = 0;
    let mut ingest = longspan_media::Ingest::new();
    while let Some(tag) = reader.next_tag().unwrap() {
        samples += lesson::ingest(&mut ingest, &tag).len();
    }
    assert!(samples > 100, "{samples} samples");
}
