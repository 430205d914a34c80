//! From a publisher's packets to playlists: every version keeps the rules, whatever the publisher does.

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_proto::{ids::Generation, time::Time};
use longspan_tests::hls::Versions;
use proptest::prelude::*;

use super::{PlaylistOptions, Segmenter, SegmenterOutput, SplitCounter, Window};
use crate::{
    AudioCodec, Catalog, Codec, Content, GroupStart, Grouper, GrouperOutput, Ingest, Ingested,
    Kind, Packet, Sample, TrackEvent, VideoCodec, VideoSource, h264,
};

/// The step of the clock, in µs.
const TICK: u64 = 10_000;

/// What the publisher does for some time.
#[derive(Debug, Clone)]
struct Phase {
    ms: u64,
    /// 0: the camera is off.
    frame_rate: u64,
    key_frame_ms: u64,
    has_audio: bool,
}

fn phase() -> impl Strategy<Value = Phase> {
    let rates = prop::sample::select(vec![0, 1, 2, 3, 5, 7, 12, 15, 24, 25, 30, 60]);
    let fields = (
        500u64..12_000,
        rates,
        300u64..12_000,
        prop::bool::weighted(0.8),
    );
    fields.prop_map(|(ms, frame_rate, key_frame_ms, has_audio)| Phase {
        ms,
        frame_rate,
        key_frame_ms,
        has_audio,
    })
}

/// What crosses the backbone, and when.
enum Sent {
    Catalog(Catalog),
    Track(Kind, TrackEvent),
}

/// The publisher's edge.
#[derive(Default)]
struct Origin {
    ingest: Ingest,
    grouper: Grouper,
    splits: SplitCounter,
    catalog: Catalog,
    /// Group and next index of each track.
    positions: [Option<(u64, u64)>; 2],
    sent: Vec<(u64, Sent)>,
}

impl Origin {
    fn write(&mut self, now: u64, timestamp: u64, codec: Codec, content: Content) {
        let packet = Packet {
            track: 0,
            // In ms, as RTMP has them.
            timestamp: (timestamp / 1_000 * 1_000) as i64,
            codec,
            content,
        };
        let ingested = self.ingest.push(packet, now).unwrap();
        self.publish(now, ingested);
    }

    fn publish(&mut self, now: u64, ingested: Vec<Ingested>) {
        for ingested in ingested {
            let before = self.catalog.clone();
            let mut events = Vec::new();
            match ingested {
                Ingested::Catalog(catalog) => {
                    self.grouper.set_configs(&catalog);
                    self.catalog.tracks = catalog.tracks;
                }
                Ingested::Sample(sample) => events = self.group(now, sample),
                Ingested::Rendition(..) => {}
            }
            if self.catalog != before {
                self.sent.push((now, Sent::Catalog(self.catalog.clone())));
            }
            self.sent
                .extend(events.into_iter().map(|event| (now, event)));
        }
    }

    fn group(&mut self, now: u64, sample: Sample) -> Vec<Sent> {
        let (kind, timestamp, mut events) = (sample.kind, sample.timestamp, Vec::new());
        let position = &mut self.positions[kind as usize];
        for output in self.grouper.push(sample, now).unwrap() {
            match output {
                GrouperOutput::Group {
                    group,
                    origin_time,
                    config_changed,
                    ..
                } => {
                    if config_changed {
                        self.catalog.add_break(group);
                    }
                    self.splits.begin(&mut self.catalog, group, timestamp);
                    events.extend(
                        position
                            .replace((group, 0))
                            .map(|(group, _)| TrackEvent::End { group }),
                    );
                    events.push(TrackEvent::Group(GroupStart {
                        group,
                        first_index: 0,
                        timestamp,
                        origin_time,
                    }));
                }
                GrouperOutput::Frame { frame, .. } => {
                    let (group, index) = position.unwrap();
                    *position = Some((group, index + 1));
                    let sample = Sample::from_frame(kind, &frame).unwrap();
                    events.push(TrackEvent::Sample {
                        group,
                        index,
                        sample,
                    });
                }
            }
        }
        if kind == Kind::Video {
            self.splits.advance(&mut self.catalog, timestamp);
        }
        events
            .into_iter()
            .map(|event| Sent::Track(kind, event))
            .collect()
    }
}

fn publish(source: VideoSource, phases: &[Phase]) -> Vec<(u64, Sent)> {
    let (video, audio) = (
        Codec::Video(VideoCodec::H264),
        Codec::Audio(AudioCodec::Aac),
    );
    let media = |key, data| Content::Media {
        key,
        composition: 0,
        data: Bytes::from_static(data),
    };
    let mut origin = Origin::default();
    origin.ingest.set_video_source(source);
    origin.write(
        0,
        0,
        video,
        Content::Config(Bytes::from_static(h264::tests::BASELINE_1080)),
    );
    origin.write(
        0,
        0,
        audio,
        Content::Config(Bytes::from_static(&[0x11, 0x90])),
    );
    origin.write(0, 0, video, media(true, b"\0\0\0\x01\x65"));
    origin.write(0, 0, audio, media(true, b"audio"));
    let (mut now, mut next_video, mut next_audio, mut last_key) = (0, 40_000, 21_333, 0);
    for phase in phases {
        for _ in 0..phase.ms * 1_000 / TICK {
            now += TICK;
            if next_audio <= now {
                if phase.has_audio {
                    origin.write(now, next_audio, audio, media(true, b"audio"));
                }
                next_audio += 21_333;
            }
            if phase.frame_rate == 0 {
                next_video = now;
            } else if next_video <= now {
                let key = next_video >= last_key + phase.key_frame_ms * 1_000;
                last_key = if key { next_video } else { last_key };
                let slice = if key {
                    b"\0\0\0\x01\x65"
                } else {
                    b"\0\0\0\x01\x41"
                };
                origin.write(now, next_video, video, media(key, slice));
                next_video += 1_000_000 / phase.frame_rate;
            }
            let repeated = origin.ingest.repeat_video(now);
            origin.publish(now, repeated);
        }
    }
    origin.sent
}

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
            Sent::Track(..) => {}
        }
        take(&mut segmenter, false);
    }
    segmenter.finish();
    take(&mut segmenter, true);
    segments
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn playlists_keep_the_rules_and_agree_between_edges(
        is_screen: bool,
        phases in prop::collection::vec(phase(), 1..7),
        joins_at in 1u64..6,
    ) {
        let source = if is_screen { VideoSource::Screen } else { VideoSource::Camera };
        let sent = publish(source, &phases);
        let first = watch(&sent, 0);
        prop_assert!(!first.is_empty());
        for (sequence, segment) in watch(&sent, joins_at) {
            prop_assert_eq!(first.get(&sequence), Some(&segment), "segment {}", sequence);
        }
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
