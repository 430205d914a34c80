//! An FLV file through all of an edge: tags, samples, groups, samples again, and every muxer.

use longspan_media::{
    Catalog, GroupStart, Grouper, GrouperOutput, Ingest, Ingested, Interleaver, Kind, Reassembler,
    Sample, TrackEvent, VideoCodec,
    flv::{self, Reader, amf0},
    fmp4::LiveMuxer,
    hls::{Segmenter, SegmenterOutput, Window},
};
use longspan_proto::{ids::Generation, time::Time};

pub fn run(data: &[u8]) {
    let mut reader = Reader::new();
    reader.push(data);
    let (mut demuxer, mut ingest) = (flv::Demuxer::default(), Ingest::new());
    let mut origin = None;
    while let Ok(Some(tag)) = reader.next_tag() {
        let kind = match tag.tag_type {
            8 => Kind::Audio,
            9 => Kind::Video,
            _ => {
                let metadata = amf0::decode(&tag.body)
                    .ok()
                    .and_then(|v| Some(v.get(1)?.to_json()));
                if let Some(serde_json::Value::Object(metadata)) = metadata {
                    ingest.metadata(metadata);
                }
                continue;
            }
        };
        let Ok(packets) = demuxer.demux(kind, tag.timestamp, tag.body) else {
            return;
        };
        let ingested = packets.into_iter().map(|packet| ingest.push(packet, 0));
        let Ok(ingested) = ingested.collect::<Result<Vec<_>, _>>() else {
            return;
        };
        for it in ingested.into_iter().flatten() {
            match it {
                Ingested::Catalog(catalog) => {
                    let payload = catalog.encode().expect("a catalog of ours");
                    let read = Catalog::decode(&payload).expect("ours");
                    let edge = origin.get_or_insert_with(|| Edge::new(&read));
                    edge.grouper.set_configs(&read);
                    edge.segmenter.set_catalog(&read);
                }
                Ingested::Rendition(_, sample) => {
                    let again = sample
                        .to_frame()
                        .map(|frame| Sample::from_frame(sample.kind, &frame));
                    assert!(again.is_err() || again == Ok(Ok(sample)));
                }
                Ingested::Sample(sample) => {
                    let edge = origin.as_mut().expect("the catalog comes first");
                    if edge.push(sample).is_none() {
                        return;
                    }
                }
            }
        }
    }
}

/// The origin's grouper and a viewer's side of everything.
struct Edge {
    grouper: Grouper,
    open: [(u64, u64); 2],
    reassemblers: [Reassembler; 2],
    now: u64,
    interleaver: Interleaver,
    mp4: LiveMuxer,
    segmenter: Segmenter,
    window: Window,
}

impl Edge {
    fn new(catalog: &Catalog) -> Edge {
        let (video, audio) = (catalog.has(Kind::Video), catalog.has(Kind::Audio));
        Edge {
            grouper: Grouper::new(),
            open: [(0, 0); 2],
            reassemblers: Kind::ALL.map(Reassembler::new),
            now: 0,
            interleaver: Interleaver::new(video, audio),
            mp4: LiveMuxer::new(catalog),
            segmenter: Segmenter::new(Generation::new(0, 1), catalog),
            window: Window::new(),
        }
    }

    fn push(&mut self, sample: Sample) -> Option<()> {
        for output in self.grouper.push(sample, self.now).ok()? {
            match output {
                GrouperOutput::Group {
                    kind,
                    group,
                    timestamp,
                    origin_time,
                    ..
                } => {
                    self.open[kind as usize] = (group, 0);
                    self.event(
                        kind,
                        TrackEvent::Group(GroupStart {
                            group,
                            first_index: 0,
                            timestamp,
                            origin_time,
                        }),
                    );
                }
                GrouperOutput::Frame { kind, frame } => {
                    let (group, index) = self.open[kind as usize];
                    self.open[kind as usize].1 += 1;
                    let joined = self.reassemblers[kind as usize].push(group, index, frame);
                    if let Some((index, sample)) = joined.expect("a frame of ours") {
                        self.event(
                            kind,
                            TrackEvent::Sample {
                                group,
                                index,
                                sample,
                            },
                        );
                    }
                }
            }
        }
        Some(())
    }

    fn event(&mut self, kind: Kind, event: TrackEvent) {
        self.now += 10_000;
        let now = Time::from_micros(self.now);
        self.segmenter.handle(now, kind, event.clone());
        while let Some(output) = self.segmenter.poll() {
            let segment = matches!(output, SegmenterOutput::Segment(_));
            match output {
                SegmenterOutput::Part(part) => self.window.push_part(part),
                SegmenterOutput::Segment(segment) => self.window.push(segment),
            };
            assert!(self.window.playlist().is_some() || !segment);
        }
        self.interleaver.handle(now, kind, event);
        while let Some(sample) = self.interleaver.poll(now) {
            flv::sample_tag(VideoCodec::H264, &sample);
            self.mp4.fragment(&sample);
        }
    }
}
