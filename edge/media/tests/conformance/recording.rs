//! From an irregular publisher's packets to a recording's segments, and to the MP4 file of them.

use std::{iter, sync::Arc};

use bytes::Buf;
use longspan_media::{
    AudioCodec, Kind, VideoSource,
    fmp4::Movie,
    recording::{Cutter, Segment},
};
use longspan_proto::time::Time;
use longspan_tests::irregular::{
    origin::{Sent, publish},
    playback::{Output, Playback},
    source::{Source, VIDEO_CONFIGS, sources},
};

#[test]
fn segments_of_an_irregular_source_have_no_hole_and_stay_in_sync() {
    for source in sources(AudioCodec::Aac).chain(sources(AudioCodec::Opus)) {
        let (sent, mut playback) = (publish(source), Playback::default());
        for segment in record(&sent) {
            playback.push_fragments(&segment.data);
        }
        playback.assert_plays(&sent, Output::Recording);
    }
}

#[test]
fn the_file_of_an_irregular_source_has_no_hole_and_stays_in_sync() {
    for source in sources(AudioCodec::Aac).chain(sources(AudioCodec::Opus)) {
        let (sent, mut movie, mut media) = (publish(source), Movie::default(), Vec::new());
        for segment in record(&sent) {
            let size = (segment.data.len() as u64, segment.duration);
            movie
                .push(&segment.data, size, &segment.format.catalog(), true)
                .unwrap();
            media.extend_from_slice(&segment.data);
        }
        play(&[&movie.header()[..], &media].concat()).assert_plays(&sent, Output::Recording);
    }
}

#[test]
fn silence_before_late_audio_gets_its_codec_in_the_file() {
    let mut source = Source::empty(VideoSource::Camera, AudioCodec::Opus);
    for time in (0..20_000_000).step_by(20_000) {
        source.send_video(
            time,
            time,
            (time % 2_000_000 == 0).then_some(VIDEO_CONFIGS[0]),
        );
        if time >= 15_000_000 {
            source.send_audio(time, time);
        }
    }
    let (sent, mut movie, mut media) = (publish(source), Movie::default(), Vec::new());
    let segments = record(&sent);
    let main = &segments.last().unwrap().format;
    assert!(!main.continues(&segments[0].format));
    for Segment {
        data,
        duration,
        format,
        ..
    } in &segments
    {
        let (size, catalog) = (
            (data.len() as u64, *duration),
            format.with_audio_of(main).catalog(),
        );
        media.extend_from_slice(data);
        match main.continues(format) {
            true => movie.push(data, size, &catalog, true).unwrap(),
            false => media.extend(movie.push_silent(data, size, &catalog, true).unwrap()),
        }
    }
    let playback = play(&[&movie.header()[..], &media].concat());
    assert_eq!(playback.0[Kind::Audio as usize][0].span, 0..20_000);
    playback.assert_plays(&sent, Output::Recording);
}

fn record(sent: &[(u64, Sent)]) -> Vec<Segment> {
    let (mut cutter, mut segments) = (Cutter::new(Arc::default(), 0), Vec::new());
    for (now, sent) in sent {
        let now = Time::from_micros(*now);
        match sent {
            Sent::Catalog(catalog) => cutter.set_catalog(catalog.clone()),
            Sent::Track(kind, event) => cutter.push(now, *kind, event.clone()),
            Sent::Nothing => {}
        }
        segments.extend(iter::from_fn(|| cutter.poll(now)));
    }
    segments.extend(cutter.finish(None));
    segments.sort_by_key(|segment| (segment.group, segment.piece));
    segments
}

/// Reads a file by its sample tables (ISO/IEC 14496-12 §8.6, §8.7).
fn play(file: &[u8]) -> Playback {
    let mut playback = Playback::default();
    let tracks = boxes(file, "moov")
        .take(1)
        .flat_map(|moov| boxes(moov, "trak"));
    for (kind, track) in Kind::ALL.into_iter().zip(tracks) {
        let words = |path: &str| -> Option<Vec<u64>> {
            let content = path
                .split('/')
                .try_fold(track, |parent, name| boxes(parent, name).next())?;
            Some(
                content
                    .chunks(4)
                    .map(|mut word| word.get_u32().into())
                    .collect(),
            )
        };
        let [durations, runs, sizes, offsets] = ["stts", "stsc", "stsz", "co64"].map(|name| {
            words(&format!("mdia/minf/stbl/{name}"))
                .unwrap()
                .split_off(2)
        });
        let timescale = words("mdia/mdhd").unwrap()[3];
        let delay_ms = words("edts/elst").map_or(0, |edits| edits[2]);
        let micros = |time: u64| 1_000 * delay_ms + time * 1_000_000 / timescale;
        let durations = durations
            .chunks(2)
            .flat_map(|run| iter::repeat_n(run[1], run[0] as usize));
        let (mut samples, mut time) = (durations.zip(&sizes[1..]), 0);
        for (chunk, offset) in (1..).zip(offsets.chunks(2)) {
            let count = runs.chunks(3).rfind(|run| run[0] <= chunk).unwrap()[1];
            let mut data = &file[offset[1] as usize..];
            for (duration, size) in samples.by_ref().take(count as usize) {
                let data = data.split_off(..*size as usize).unwrap();
                playback.push(kind, micros(time)..micros(time + duration), data);
                time += duration;
            }
        }
    }
    playback
}

/// The contents of the boxes with this name.
fn boxes<'a>(mut parent: &'a [u8], name: &str) -> impl Iterator<Item = &'a [u8]> {
    iter::from_fn(move || parent.split_off(..{ parent }.try_get_u32().ok()? as usize))
        .filter_map(move |child| child[4..].strip_prefix(name.as_bytes()))
}
