//! Reports a client's tracks to its room's journal, from which webhooks get them.

use std::{collections::BTreeSet, sync::Arc};

use livekit_protocol::{ParticipantInfo, TrackInfo};
use longspan_clock::unix_ms;
use longspan_proto::{ids::Stream, livekit::TRACK_PREFIX};
use longspan_rooms::{Room, Rooms, roster::Change};
use prost::Message;

/// Its tracks end when it is dropped.
pub(crate) struct TrackEvents {
    rooms: Arc<Rooms>,
    room: Arc<Room>,
    reported: BTreeSet<Stream>,
}

impl TrackEvents {
    pub fn new(rooms: Arc<Rooms>, room: Arc<Room>) -> TrackEvents {
        TrackEvents {
            rooms,
            room,
            reported: BTreeSet::new(),
        }
    }

    pub fn set(&mut self, own: &ParticipantInfo) {
        let name = |track: &TrackInfo| Stream::new(&format!("{TRACK_PREFIX}{}", track.sid)).ok();
        let current = own.tracks.iter().filter_map(name).collect();
        let (before, at_ms) = (std::mem::replace(&mut self.reported, current), unix_ms());
        for stream in before.difference(&self.reported).cloned() {
            self.rooms.notify(
                &self.room,
                Change::StreamEnded {
                    stream,
                    at_ms,
                    reason: "disconnected",
                },
            );
        }
        for track in &own.tracks {
            if let Some(stream) = name(track).filter(|it| !before.contains(it)) {
                let (identity, livekit) = (
                    own.identity.clone(),
                    summary(own, track).encode_to_vec().into(),
                );
                self.rooms.notify(
                    &self.room,
                    Change::StreamStarted {
                        stream,
                        identity,
                        at_ms,
                        livekit,
                    },
                );
            }
        }
    }
}

/// An event has at most 1 KB.
fn summary(own: &ParticipantInfo, track: &TrackInfo) -> ParticipantInfo {
    let track = TrackInfo {
        sid: track.sid.clone(),
        r#type: track.r#type().into(),
        source: track.source().into(),
        name: track.name.clone(),
        stream: track.stream.clone(),
        mime_type: track.mime_type.clone(),
        width: track.width,
        height: track.height,
        ..TrackInfo::default()
    };
    ParticipantInfo {
        sid: own.sid.clone(),
        kind: own.kind,
        joined_at: own.joined_at,
        tracks: vec![track],
        ..ParticipantInfo::default()
    }
}

impl Drop for TrackEvents {
    fn drop(&mut self) {
        self.set(&ParticipantInfo::default());
    }
}
