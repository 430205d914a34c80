//! For tests: publishers whose media is irregular, and what Media Source Extensions demand of the result.

use std::ops::Range;

use bytes::{Buf, Bytes};
use proptest::prelude::*;

use crate::{
    AudioCodec, Catalog, Codec, Content, GroupStart, Grouper, GrouperOutput, Ingest, Ingested,
    Kind, Packet, Sample, TrackEvent, VideoCodec, VideoSource, fmp4, h264, hls::SplitCounter,
};

/// The step of the clock, in µs.
const TICK: u64 = 10_000;

/// What the publisher does for some time.
#[derive(Debug, Clone)]
pub(crate) struct Phase {
    ms: u64,
    /// 0: the camera is off.
    frame_rate: u64,
    key_frame_ms: u64,
    has_audio: bool,
    /// So much video and audio is left out in each second, in ms.
    skipped_ms: [u64; 2],
    /// The intervals between video frames, in turn, in percent of the usual one.
    intervals: Vec<u64>,
    /// The audio's timestamps advance by this for each frame of 21,333 µs.
    audio_step: u64,
}

pub(crate) fn phase() -> impl Strategy<Value = Phase> {
    let rates = prop::sample::select(vec![0, 1, 2, 3, 5, 7, 12, 15, 24, 25, 30, 60]);
    let skipped = || prop_oneof![Just(0), 20u64..450];
    let fields = (
        500u64..12_000,
        rates,
        300u64..12_000,
        prop::bool::weighted(0.8),
        [skipped(), skipped()],
        prop_oneof![Just(vec![100]), prop::collection::vec(10u64..190, 2..9)],
        prop_oneof![Just(21_333), 21_200u64..21_500],
    );
    fields.prop_map(
        |(ms, frame_rate, key_frame_ms, has_audio, skipped_ms, intervals, audio_step)| Phase {
            ms,
            frame_rate,
            key_frame_ms,
            has_audio,
            skipped_ms,
            intervals,
            audio_step,
        },
    )
}

/// What crosses the backbone, and when.
pub(crate) enum Sent {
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

pub(crate) fn publish(source: VideoSource, phases: &[Phase]) -> Vec<(u64, Sent)> {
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
        let mut intervals = phase.intervals.iter().cycle();
        for _ in 0..phase.ms * 1_000 / TICK {
            now += TICK;
            let [skips_video, skips_audio] =
                phase.skipped_ms.map(|ms| 999 - now / 1_000 % 1_000 < ms);
            if next_audio <= now {
                if phase.has_audio && !skips_audio {
                    origin.write(now, next_audio, audio, media(true, b"audio"));
                }
                next_audio += phase.audio_step;
            }
            if phase.frame_rate == 0 || skips_video {
                next_video = next_video.max(now);
            } else if next_video <= now {
                let key = next_video >= last_key + phase.key_frame_ms * 1_000;
                last_key = if key { next_video } else { last_key };
                let slice = if key {
                    b"\0\0\0\x01\x65"
                } else {
                    b"\0\0\0\x01\x41"
                };
                origin.write(now, next_video, video, media(key, slice));
                next_video += 10_000 * intervals.next().unwrap() / phase.frame_rate;
            }
            let repeated = origin.ingest.repeat_video(now);
            origin.publish(now, repeated);
        }
    }
    origin.sent
}

/// The decode times of each track's samples in consecutive fragments, in µs.
pub(crate) fn spans(mut file: &[u8]) -> [Vec<Range<u64>>; 2] {
    let mut tracks = [Vec::new(), Vec::new()];
    while !file.is_empty() {
        let (first, rest) = file.split_at({ file }.get_u32() as usize);
        for run in fmp4::runs(first).into_iter().flatten() {
            let per_ms = if run.kind == Kind::Audio {
                28_224
            } else {
                1_000
            };
            let mut time = run.time;
            for sample in run.samples {
                let end = time + u64::from(sample.duration);
                tracks[run.kind as usize].push(time * 1_000 / per_ms..end * 1_000 / per_ms);
                time = end;
            }
        }
        file = rest;
    }
    tracks
}

/// No discontinuity by step 6 of "Coded Frame Processing" (W3C Media Source Extensions).
pub(crate) fn assert_continuous(track: &[Range<u64>]) {
    for pair in track.windows(2) {
        let (last, next) = (&pair[0], &pair[1]);
        assert!(
            (last.start..=2 * last.end - last.start).contains(&next.start),
            "{pair:?}"
        );
    }
}
