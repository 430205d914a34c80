//! The renditions of a generation: each on a track of its own, whose groups have the numbers of the first track's.

use std::collections::BTreeMap;

use longspan_media::{
    Catalog, GrouperOutput, Kind, Leader, PayloadError, RenditionGrouper, Sample,
};
use longspan_proto::ids::{Track, TrackId};
use longspan_relay::node::{Handle, Publisher};

/// Publishes the renditions that the catalog names.
pub(super) struct Renditions {
    node: Handle,
    /// The id of any track of the generation.
    generation: TrackId,
    tracks: BTreeMap<Track, Rendition>,
    /// The kind of the first track whose groups are counted.
    leading: Kind,
    leader: Leader,
}

struct Rendition {
    publisher: Publisher,
    grouper: RenditionGrouper,
}

impl Renditions {
    /// For a generation without a catalog.
    pub(super) fn new(node: Handle, generation: TrackId) -> Renditions {
        Renditions {
            node,
            generation,
            tracks: BTreeMap::new(),
            leading: Kind::Video,
            leader: Leader::default(),
        }
    }

    /// Begins the tracks that the catalog adds, and ends those that it does not name. Their number is bounded there.
    pub(super) fn set_catalog(&mut self, catalog: &Catalog) {
        self.leading = match catalog.has(Kind::Video) {
            true => Kind::Video,
            false => Kind::Audio,
        };
        let named = |name: &Track| catalog.renditions.iter().any(|it| it.track.name() == name);
        self.tracks.retain(|name, _| named(name));
        for rendition in catalog.renditions.iter().filter(|it| !it.transcoded) {
            let (name, kind) = (rendition.track.name(), rendition.track.kind());
            self.tracks.entry(name.clone()).or_insert_with(|| {
                let id = TrackId {
                    track: name.clone(),
                    ..self.generation.clone()
                };
                Rendition {
                    publisher: self.node.publish(id),
                    grouper: RenditionGrouper::new(kind),
                }
            });
        }
    }

    /// The first track of this kind has begun a group.
    pub(super) fn group_began(&mut self, kind: Kind, group: u64, timestamp: u64) {
        if kind == self.leading {
            self.leader.group = Some(group);
            self.leader.start = timestamp;
        }
    }

    /// The first track of this kind has published a sample. `wall` is the wall clock in µs since the Unix epoch.
    pub(super) fn advance(
        &mut self,
        kind: Kind,
        timestamp: u64,
        wall: u64,
    ) -> Result<(), PayloadError> {
        if kind == self.leading {
            self.leader.newest = timestamp;
            for rendition in self.tracks.values_mut() {
                let outputs = rendition.grouper.advance(&self.leader, wall)?;
                publish_groups(&rendition.publisher, outputs);
            }
        }
        Ok(())
    }

    /// Publishes a sample of a rendition, with its decoder config. Dropped if the catalog does not name it.
    pub(super) fn publish(
        &mut self,
        name: &Track,
        sample: Sample,
        wall: u64,
    ) -> Result<(), PayloadError> {
        if let Some(rendition) = self.tracks.get_mut(name) {
            let outputs = rendition.grouper.push(sample, &self.leader, wall)?;
            publish_groups(&rendition.publisher, outputs);
        }
        Ok(())
    }
}

/// Publishes what a grouper has made of one track.
pub(super) fn publish_groups(track: &Publisher, outputs: Vec<GrouperOutput>) {
    for output in outputs {
        match output {
            GrouperOutput::Group {
                group,
                timestamp,
                origin_time,
                ..
            } => track.group(group, timestamp, origin_time),
            GrouperOutput::Frame { frame, .. } => track.frame(frame),
        }
    }
}
