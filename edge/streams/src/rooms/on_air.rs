//! Tells the rooms' observer when a stream starts and ends at this edge.

use std::sync::Arc;

use longspan_clock::unix_ms;
use longspan_proto::ids::Stream;

use super::Room;
use crate::{control::Marks, participants::Change, streams::Streams};

/// A stream that is published at this edge, until it is dropped.
pub(crate) struct OnAir {
    streams: Arc<Streams>,
    room: Arc<Room>,
    stream: Stream,
    identity: String,
    marks: Marks,
}

impl OnAir {
    pub fn new(streams: Arc<Streams>, room: Arc<Room>, stream: Stream, identity: String) -> OnAir {
        let started = Change::StreamStarted {
            stream: stream.clone(),
            identity: identity.clone(),
            at_ms: unix_ms(),
        };
        streams.rooms.notify(&room, started);
        OnAir {
            marks: room.with_control(|it| Marks::new(it, &identity, Some(&stream))),
            streams,
            room,
            stream,
            identity,
        }
    }
}

impl Drop for OnAir {
    fn drop(&mut self) {
        let marks = |it: &_| Marks::new(it, &self.identity, Some(&self.stream));
        let denied = self.marks.check(self.room.with_control(marks)).err();
        let ended = Change::StreamEnded {
            stream: self.stream.clone(),
            at_ms: unix_ms(),
            reason: denied.map_or("disconnected", |it| it.slug()),
        };
        self.streams.rooms.notify(&self.room, ended);
    }
}
