//! The publisher's edge.

use std::sync::Arc;

use longspan_media::{
    AudioCodec, Catalog, GroupStart, Grouper, GrouperOutput, Ingest, Ingested, Kind, MAX_WAIT,
    Sample, TrackEvent, hls::SplitCounter,
};

use super::source::{Source, TICK};

/// What crosses the backbone.
pub enum Sent {
    /// A new catalog.
    Catalog(Arc<Catalog>),
    /// An event of the video or the audio track.
    Track(Kind, TrackEvent),
    /// Time passes, so that a viewer's edge can run its timers.
    Nothing,
}

/// What the edge sends of a source, and when.
pub fn publish(source: Source) -> Vec<(u64, Sent)> {
    let (mut origin, mut now) = (Origin::default(), 0);
    origin.ingest.set_video_source(source.video);
    if source.audio == AudioCodec::Aac {
        origin.ingest.set_queueing();
    }
    for (arrival, packet) in source.packets {
        while now < arrival {
            let repeated = origin.ingest.repeat_video(now);
            origin.publish(now, repeated);
            origin.sent.push((now, Sent::Nothing));
            now += TICK;
        }
        let ingested = origin.ingest.push(packet, now).unwrap();
        origin.publish(now, ingested);
    }
    origin
        .sent
        .push((now + MAX_WAIT.as_micros() as u64, Sent::Nothing));
    origin.sent
}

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
    fn publish(&mut self, now: u64, ingested: Vec<Ingested>) {
        for ingested in ingested {
            let before = self.catalog.clone();
            let mut events = Vec::new();
            match ingested {
                Ingested::Catalog(catalog) => {
                    self.grouper.set_configs(&catalog);
                    self.catalog.tracks = catalog.tracks;
                    (self.catalog.opus, self.catalog.is_screen) = (catalog.opus, catalog.is_screen);
                }
                Ingested::Sample(sample) => events = self.group(now, sample),
                Ingested::Rendition(..) => {}
            }
            if self.catalog != before {
                self.sent
                    .push((now, Sent::Catalog(self.catalog.clone().into())));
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
