//! The track `voice`: a microphone while it is among the loudest of a large room (docs/decisions/webrtc.md).

use std::sync::Arc;

use longspan_media::{
    Grouper, PayloadError, Sample,
    voices::{self, Gate},
};
use longspan_proto::ids::TrackId;
use longspan_relay::node::{Handle, Publisher};
use longspan_rooms::Room;

use super::renditions::publish_groups;

/// In a room with up to so many streams, listeners get all audio.
const SMALL_ROOM: usize = 12;

/// Publishes the track of one generation.
pub(super) struct Voice {
    node: Handle,
    room: Arc<Room>,
    id: TrackId,
    gate: Gate,
    /// Of the next sample, in dBov. `None`: it is heard in any case.
    pub(super) level: Option<i8>,
    /// It begins with the first packet that is withheld. So listeners change tracks while there is nothing to hear.
    track: Option<(Publisher, Grouper)>,
}

impl Voice {
    /// `generation`: the id of any of its tracks. `limit`: how many of the room's voices this edge selects.
    pub(super) fn new(node: Handle, room: Arc<Room>, generation: TrackId, limit: usize) -> Voice {
        let gate = room.speakers.lock().gate(limit);
        Voice {
            node,
            room,
            id: TrackId {
                track: voices::track(),
                ..generation
            },
            gate,
            level: None,
            track: None,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.track.is_some()
    }

    /// Takes a sample of the publisher's audio. `wall` is the wall clock in µs since the Unix epoch.
    pub(super) fn publish(&mut self, sample: &Sample, wall: u64) -> Result<(), PayloadError> {
        let is_selected = self.level.is_none_or(|level| {
            let is_loud = (self.gate).is_selected(&mut self.room.speakers.lock(), level, wall);
            is_loud || self.is_room_small()
        });
        if is_selected && !self.has_begun() {
            return Ok(());
        }
        let (track, grouper) = (self.track)
            .get_or_insert_with(|| (self.node.publish(self.id.clone()), Grouper::new()));
        for sample in self.gate.pass(sample.clone(), is_selected) {
            publish_groups(track, grouper.push(sample, wall)?);
        }
        Ok(())
    }

    fn is_room_small(&self) -> bool {
        let state = self.room.state();
        let streams = state.borrow().as_ref().map_or(0, |it| it.streams.len());
        streams <= SMALL_ROOM
    }
}
