//! A lesson encoded by ffmpeg, and the same after each step of the media model.

use std::{fs, path::PathBuf};

use bytes::Bytes;
use longspan_media::{
    Catalog, GroupStart, Grouper, GrouperOutput, Ingest, Ingested, Interleaver, Kind, Sample,
    TrackEvent,
    flv::{Demuxer, Reader, Tag, amf0},
};
use longspan_proto::time::Time;

use crate::packets::{Packet, ffmpeg, packets};

/// 12 s of H.264 with B-frames and AAC, key frames 2 s apart.
pub struct Lesson {
    pub dir: tempfile::TempDir,
    pub path: PathBuf,
    pub original: Vec<Packet>,
    pub catalog: Catalog,
    published: Vec<GrouperOutput>,
}

impl Lesson {
    pub fn new() -> Lesson {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("original.flv");
        let encode = "-c:v libx264 -preset veryfast -pix_fmt yuv420p -bf 2 -g 50 \
            -x264-params scenecut=0 -c:a aac -b:a 64k -t 12 -f flv";
        let sources = "-f lavfi -i testsrc2=s=320x180:r=25 -f lavfi -i sine=f=440:r=44100";
        let mut arguments: Vec<&str> = sources.split_whitespace().collect();
        arguments.extend(encode.split_whitespace());
        arguments.push(path.to_str().unwrap());
        ffmpeg(&arguments);
        let file = fs::read(&path).unwrap();
        let mut reader = Reader::new();
        reader.push(&file);
        let mut ingest = Ingest::new();
        let mut ingested = Vec::new();
        while let Some(tag) = reader.next_tag().unwrap() {
            ingested.extend(self::ingest(&mut ingest, &tag));
        }
        let original = packets(&path);
        let (catalog, published) = group(ingested);
        Lesson {
            dir,
            path,
            original,
            catalog,
            published,
        }
    }

    /// Writes a file beside the lesson.
    pub fn write(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, bytes).unwrap();
        path
    }

    /// The events of a subscriber of both tracks.
    pub fn events(&self) -> Vec<(Kind, TrackEvent)> {
        let mut events = Vec::new();
        let mut open: [Option<(u64, u64)>; 2] = [None, None];
        for output in &self.published {
            match output {
                GrouperOutput::Group {
                    kind,
                    group,
                    timestamp,
                    origin_time,
                    ..
                } => {
                    if let Some((before, _)) = open[*kind as usize].replace((*group, 0)) {
                        events.push((*kind, TrackEvent::End { group: before }));
                    }
                    let start = GroupStart {
                        group: *group,
                        first_index: 0,
                        timestamp: *timestamp,
                        origin_time: *origin_time,
                    };
                    events.push((*kind, TrackEvent::Group(start)));
                }
                GrouperOutput::Frame { kind, frame } => {
                    let (group, index) = open[*kind as usize].as_mut().unwrap();
                    let event = TrackEvent::Sample {
                        group: *group,
                        index: *index,
                        sample: Sample::from_frame(*kind, frame).unwrap(),
                    };
                    *index += 1;
                    events.push((*kind, event));
                }
            }
        }
        events
    }

    /// The samples in the order in which they are muxed.
    pub fn samples(&self) -> Vec<Sample> {
        let mut interleaver = Interleaver::new(true, true);
        let mut samples = Vec::new();
        let mut now = Time::ZERO;
        for (kind, event) in self.events() {
            interleaver.handle(now, kind, event);
            samples.extend(std::iter::from_fn(|| interleaver.poll(now)));
        }
        while let Some(timeout) = interleaver.poll_timeout() {
            now = timeout;
            samples.extend(std::iter::from_fn(|| interleaver.poll(now)));
        }
        samples
    }
}

/// Passes a tag of a file to an ingest.
pub fn ingest(ingest: &mut Ingest, tag: &Tag) -> Vec<Ingested> {
    let kind = match tag.tag_type {
        8 => Kind::Audio,
        9 => Kind::Video,
        _ => {
            let values = amf0::decode(&tag.body).unwrap();
            let metadata = values[1].to_json();
            ingest.metadata(metadata.as_object().unwrap().clone());
            return Vec::new();
        }
    };
    ingest_body(ingest, kind, tag.timestamp, tag.body.clone())
}

/// For timestamps that do not wrap.
pub fn ingest_body(ingest: &mut Ingest, kind: Kind, timestamp: u32, body: Bytes) -> Vec<Ingested> {
    let packets = Demuxer::default()
        .demux(kind, timestamp, body)
        .unwrap()
        .into_iter();
    packets
        .flat_map(|packet| ingest.push(packet, 0).unwrap())
        .collect()
}

/// The catalog and groups of a stream whose catalog does not change.
pub fn group(ingested: Vec<Ingested>) -> (Catalog, Vec<GrouperOutput>) {
    let mut ingested = ingested.into_iter();
    let Some(Ingested::Catalog(catalog)) = ingested.next() else {
        panic!("the catalog comes first");
    };
    let mut grouper = Grouper::new();
    grouper.set_configs(&catalog);
    let mut published = Vec::new();
    for item in ingested {
        let Ingested::Sample(sample) = item else {
            panic!("a second catalog: {item:?}");
        };
        published.extend(grouper.push(sample, 1_795_527_420_000_000).unwrap());
    }
    (catalog, published)
}
