//! What an export and the slides' routes read: messages, a playlist, an image, and file names.

use longspan_media::{
    captions::{spoken_cues, webvtt},
    hls::SubtitleName,
};
use longspan_proto::ids::Stream;
use longspan_recording::{
    compose::clips::clips,
    decks::Format,
    lesson::{Lesson, parse_slide},
    manifest::{RecordedStream, Span},
};

pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Format::of(data);
    if let Some((deck, page)) = parse_slide(&text) {
        assert_eq!(format!("{deck}/{page}"), text);
    }
    if let Some(name) = SubtitleName::parse(&text) {
        assert_eq!(name.to_string(), text);
    }

    let _ = longspan_recording::public::page(data, data.len().is_multiple_of(2));
    let mut lesson = Lesson::with_strokes();
    lesson.read(data);
    assert!(
        lesson
            .outline(0)
            .slides
            .iter()
            .all(|shown| shown.start_ms <= shown.end_ms)
    );
    let strokes = lesson.ink.strokes("1");
    assert!(strokes.iter().all(|stroke| stroke.points.len() >= 2));
    assert!(lesson.views.is_sorted_by_key(|(at_ms, _)| at_ms));
    for captions in lesson.captions.values() {
        let cues = spoken_cues(captions, 0);
        assert_eq!(webvtt("", &cues).matches("-->").count(), cues.len());
    }

    let span = |start_ms, position_ms| Span {
        start_ms,
        end_ms: 0,
        position_ms,
    };
    let stream = RecordedStream {
        stream: Stream::new("a").unwrap(),
        playlist: "streams/a/index.m3u8".into(),
        duration_ms: 0,
        bytes: 0,
        has_video: true,
        has_audio: true,
        spans: vec![span(10_000, 0), span(11_000, 2_000), span(90_000, 4_000)],
        parts: Vec::new(),
        audio_tracks: Default::default(),
        compatible: None,
    };
    let clips = clips(0, &stream, &text);
    assert!(
        clips
            .windows(2)
            .all(|pair| pair[0].time.end <= pair[1].time.start)
    );
    assert!(
        clips
            .iter()
            .all(|clip| !clip.covering(&clip.time).is_empty())
    );
}
