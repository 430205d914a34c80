//! The track `voice`: a microphone's packets as they arrive, while it is among the loudest of a large room
//! (docs/decisions/webrtc.md).

use std::sync::Arc;

use longspan_media::{Grouper, PayloadError, Sample, voices::Gate};
use longspan_relay::node::Publisher;
use longspan_rooms::{Room, groups::group_of};

use super::renditions::publish_groups;

/// Among up to so many streams, listeners get all audio.
const SMALL_ROOM: usize = 12;

/// Publishes the track of one generation.
pub(super) struct Voice {
    room: Arc<Room>,
    track: Publisher,
    grouper: Grouper,
    gate: Gate,
    /// The highest timestamp so far.
    newest: u64,
    /// No packet has been withheld. So listeners who need all of it change tracks while there is nothing to hear.
    pub(super) is_complete: bool,
}

impl Voice {
    /// `limit`: how many of the voices in the room, or in its breakout group, this edge selects.
    pub(super) fn new(track: Publisher, room: Arc<Room>, limit: usize) -> Voice {
        let mut gate = room.speakers.lock().gate(limit);
        gate.group = group_of(&track.id().stream);
        Voice {
            room,
            track,
            grouper: Grouper::new(),
            gate,
            newest: 0,
            is_complete: true,
        }
    }

    /// Takes a sample with its level in dBov; without one it is heard in any case. `wall` is the wall clock in µs since the
    /// Unix epoch.
    pub(super) fn publish(
        &mut self,
        sample: Sample,
        level: Option<i8>,
        wall: u64,
    ) -> Result<(), PayloadError> {
        let passed = if sample.timestamp < self.newest {
            // Its successors have decided already.
            Vec::from_iter(self.gate.is_open().then_some(sample))
        } else {
            self.newest = sample.timestamp;
            let is_selected = level.is_none_or(|level| {
                let is_loud = (self.gate).is_selected(&mut self.room.speakers.lock(), level, wall);
                is_loud || self.is_among_few()
            });
            self.is_complete &= is_selected;
            self.gate.pass(sample, is_selected)
        };
        for sample in passed {
            publish_groups(&self.track, self.grouper.push(sample, wall)?);
        }
        Ok(())
    }

    fn is_among_few(&self) -> bool {
        let state = self.room.state();
        let state = state.borrow();
        let streams = state.iter().flat_map(|state| &state.streams);
        let mut rivals = streams.filter(|it| group_of(&it.stream) == self.gate.group);
        rivals.nth(SMALL_ROOM).is_none()
    }
}
