//! The streams that are published at this edge. Tells the rooms' observer when one starts and ends.

use std::sync::{Arc, Weak};

use longspan_access::control::Marks;
use longspan_clock::unix_ms;
use longspan_media::Catalog;
use longspan_proto::ids::Stream;
use parking_lot::Mutex;

use super::Rooms;
use crate::{
    permit::Permit,
    room::{Published, Room},
    roster::Change,
};

impl Room {
    /// Its streams that are published at this edge, the oldest first.
    pub fn published(&self) -> Vec<Published> {
        let all = self.published.lock();
        let live = all.iter().filter_map(Weak::upgrade);
        live.map(|published| published.lock().clone()).collect()
    }
}

/// A stream that is published at this edge, until it is dropped.
pub struct OnAir {
    rooms: Arc<Rooms>,
    room: Arc<Room>,
    published: Arc<Mutex<Published>>,
    marks: Marks,
}

impl OnAir {
    /// The stream starts.
    pub fn new(rooms: Arc<Rooms>, room: Arc<Room>, stream: Stream, permit: &Permit) -> OnAir {
        let (identity, started_ms) = (&permit.access.identity, unix_ms());
        let started = Change::StreamStarted {
            livekit: permit.meet.livekit.clone(),
            stream: stream.clone(),
            identity: identity.clone(),
            at_ms: started_ms,
        };
        rooms.notify(&room, started);
        let marks = room.with_control(|it| Marks::new(it, identity, Some(&stream), started_ms));
        let published = Arc::new(Mutex::new(Published {
            stream,
            identity: identity.clone(),
            name: permit.access.name.clone(),
            protocol: permit.protocol.name,
            started_ms,
            has_audio: false,
            video: None,
            is_screen: false,
        }));
        let mut all = room.published.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&published));
        drop(all);
        OnAir {
            rooms,
            room,
            published,
            marks,
        }
    }

    /// Takes what the stream contains.
    pub fn set_catalog(&self, catalog: &Catalog) {
        let mut published = self.published.lock();
        published.has_audio = catalog.audio().is_some();
        published.video = (catalog.video()).map(|video| (video.codec(), video.width, video.height));
        published.is_screen = catalog.is_screen;
    }
}

impl Drop for OnAir {
    fn drop(&mut self) {
        let Published {
            stream, identity, ..
        } = self.published.lock().clone();
        let marks = |it: &_| Marks::new(it, &identity, Some(&stream), unix_ms());
        let denied = self.marks.check(self.room.with_control(marks)).err();
        let ended = Change::StreamEnded {
            stream,
            at_ms: unix_ms(),
            reason: denied.map_or("disconnected", |it| it.slug()),
        };
        self.rooms.notify(&self.room, ended);
    }
}
