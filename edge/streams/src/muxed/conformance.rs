//! From an irregular publisher's packets to what the viewers of each format receive.

use std::{iter, sync::Arc};

use longspan_media::{
    AudioCodec, Catalog, GroupStart, Interleaver, Kind, TrackEvent, flv,
    hls::{Segmenter, SegmenterOutput},
    opus,
};
use longspan_proto::{ids::Generation, time::Time};
use longspan_tests::irregular::{
    origin::{Sent, publish},
    playback::{Output, Playback},
    source::{Source, sources},
};
use longspan_transcode::{Converter, Groups};

use super::{
    format::{Format, Frame},
    muxing::Muxing,
    ring::Limits,
};

#[test]
fn mp4_of_an_irregular_source_has_no_hole_and_stays_in_sync() {
    for source in sources(AudioCodec::Aac).chain(sources(AudioCodec::Opus)) {
        let (sent, mut playback) = (publish(source), Playback::default());
        for frame in watch(&sent, Format::Mp4WithOpus) {
            playback.push_fragments(&frame.bytes);
        }
        playback.assert_plays(&sent, Output::LiveMp4);
    }
}

#[test]
fn flv_and_rtmp_of_an_irregular_source_have_no_hole_and_stay_in_sync() {
    for source in sources(AudioCodec::Aac) {
        let (sent, mut playback) = (publish(source), Playback::default());
        let [tags, messages] = [Format::Flv, Format::Rtmp].map(|format| watch(&sent, format));
        assert_eq!(tags.len(), messages.len());
        let mut reader = flv::Reader::new();
        reader.push(&tags[0].header.file_start);
        while reader.next_tag().unwrap().is_some() {}
        for (tag, message) in tags.iter().zip(messages) {
            reader.push(&tag.bytes);
            let tag = reader.next_tag().unwrap().unwrap();
            let ms = u64::from(tag.timestamp);
            assert_eq!((ms, &tag.body), (message.timestamp / 1_000, &message.bytes));
            playback.push(message.kind, ms * 1_000..ms * 1_000, &tag.body);
        }
        playback.assert_plays(&sent, Output::Flv);
    }
}

/// Few sources, because encoding is slow. Transcoded audio has no capture times, so its sync is not checked.
#[test]
fn transcoded_opus_leaves_no_hole_in_mp4_and_hls() {
    let is_short = |source: &Source| {
        source
            .packets
            .iter()
            .all(|(arrival, _)| *arrival < 10_000_000)
    };
    for source in sources(AudioCodec::Opus).filter(is_short).take(4) {
        let sent = transcode(publish(source));
        let (mut mp4, mut hls) = (Playback::default(), Playback::default());
        for frame in watch(&sent, Format::Mp4) {
            mp4.push_fragments(&frame.bytes);
        }
        mp4.assert_plays(&sent, Output::LiveMp4);
        let mut segmenter = Segmenter::new(Generation::new(0, 1), &Catalog::default());
        for (now, sent) in &sent {
            match sent {
                Sent::Catalog(catalog) => segmenter.set_catalog(catalog),
                Sent::Track(kind, event) => {
                    segmenter.handle(Time::from_micros(*now), *kind, event.clone())
                }
                Sent::Nothing => {}
            }
        }
        segmenter.finish();
        while let Some(output) = segmenter.poll() {
            if let SegmenterOutput::Part(part) = output {
                hls.push_fragments(&part.data);
            }
        }
        hls.assert_plays(&sent, Output::Hls);
    }
}

/// Replaces Opus with AAC, as the publisher's edge does.
fn transcode(sent: Vec<(u64, Sent)>) -> Vec<(u64, Sent)> {
    let (mut converter, mut groups) = (Converter::new(AudioCodec::Aac), Groups::default());
    let (mut transcoded, mut open, mut index) = (Vec::new(), None, 0);
    for (now, sent) in sent {
        match sent {
            Sent::Track(Kind::Audio, TrackEvent::Group(start)) => groups.begin(start),
            Sent::Track(Kind::Audio, TrackEvent::Sample { sample, .. }) => converter.push(&sample),
            Sent::Track(Kind::Audio, _) => {}
            other => transcoded.push((now, other)),
        }
        let mut send = |event| transcoded.push((now, Sent::Track(Kind::Audio, event)));
        while let Some(sample) = converter.poll() {
            let timestamp = sample.timestamp;
            let start @ GroupStart { group, .. } = groups.group_of(timestamp).unwrap();
            if open != Some(group) {
                if let Some(group) = open.replace(group) {
                    send(TrackEvent::End { group });
                }
                send(TrackEvent::Group(GroupStart { timestamp, ..start }));
                index = 0;
            }
            send(TrackEvent::Sample {
                group,
                index,
                sample,
            });
            index += 1;
        }
    }
    transcoded
}

/// Drives the cores as [`MuxedFeed`](super::feed::MuxedFeed) does.
fn watch(sent: &[(u64, Sent)], format: Format) -> Vec<Frame> {
    let (mut interleaver, mut muxing) =
        (Interleaver::new(true, true), Muxing::new(Limits::default()));
    let ring = muxing.subscribe(Time::ZERO, format);
    let (mut cursor, mut frames, mut has_begun) = (ring.newcomer(), Vec::new(), false);
    for (now, sent) in sent {
        let _lease = ring.lease(&cursor);
        let now = Time::from_micros(*now);
        match sent {
            Sent::Catalog(catalog) => {
                let catalog = match format {
                    Format::Mp4WithOpus => Arc::new(opus::without_transcoding(catalog)),
                    _ => catalog.clone(),
                };
                match std::mem::replace(&mut has_begun, true) {
                    true => muxing.set_catalog(catalog),
                    false => muxing.begin(catalog),
                }
            }
            Sent::Track(kind, event) => interleaver.handle(now, *kind, event.clone()),
            Sent::Nothing if muxing.is_screen() => muxing.fill(now),
            Sent::Nothing => {}
        }
        while let Some(sample) = interleaver.poll(now) {
            let (kind, timestamp) = (sample.kind, sample.timestamp);
            muxing.push(now, sample);
            if kind == Kind::Audio && interleaver.is_video_interrupted() {
                muxing.hold_video(now, timestamp);
            }
        }
        for batch in iter::from_fn(|| ring.read(&mut cursor, now).0) {
            frames.extend_from_slice(batch.frames());
        }
    }
    frames
}
