//! Published streams.

use std::collections::BTreeSet;

use longspan_proto::ids::{NodeId, RoomName, Stream};

use super::{PublishedStream, Rooms, StreamName};
use crate::state::{Event, HeldStream, RoomsMut, context::Context, policies::Policies, resource};

impl Rooms {
    pub fn published(&self, name: &RoomName, stream: &Stream) -> Option<&PublishedStream> {
        self.by_name.get(name)?.streams.get(stream)
    }

    /// The streams published at an edge.
    pub fn held_by(&self, edge: &NodeId) -> Vec<StreamName> {
        let held = self.held.get(edge);
        held.into_iter().flatten().cloned().collect()
    }

    pub fn count_held(&self, edge: &NodeId) -> usize {
        self.held.get(edge).map_or(0, BTreeSet::len)
    }

    fn remove_held(&mut self, edge: &NodeId, room: &RoomName, stream: &Stream) {
        if let Some(held) = self.held.get_mut(edge) {
            held.remove(&(room.clone(), stream.clone()));
        }
    }

    /// An edge is gone, and its streams have ended.
    pub fn forget_origin(&mut self, edge: &NodeId) {
        self.held.remove(edge);
    }

    /// The resource of a stream that a joining edge has. None: it is outdated, or its room cannot be opened.
    pub fn held_resource(
        &self,
        cx: &Context,
        policies: &Policies,
        id: &NodeId,
        held: &HeldStream,
    ) -> Option<resource::Stream> {
        let (room, stream) = (&held.room, &held.stream);
        // Only an older resource of the same node is replaced.
        let known = self.published(room, stream);
        let is_newer = known.is_none_or(|known| {
            known.resource.origin == *id && known.resource.generation < held.generation
        });
        let is_full = self.by_name.len() >= cx.limits.rooms && !self.by_name.contains_key(room);
        (is_newer && !is_full).then(|| resource::Stream {
            origin: id.clone(),
            generation: held.generation,
            hls_base: held.hls_base,
            identity: held.identity.clone(),
            claimed_ms: cx.now.unix_ms,
            paths: policies.path_policy_of(room),
        })
    }
}

impl RoomsMut<'_> {
    /// Returns the rooms to send because of the tenant's quota.
    #[must_use]
    pub fn set_stream(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        published: PublishedStream,
    ) -> Vec<RoomName> {
        let origin = published.resource.origin.clone();
        let room = self.rooms.by_name.entry(name.clone()).or_default();
        room.idle_since = None;
        let before = room.streams.insert(stream.clone(), published);
        if let Some(before) = &before {
            self.rooms
                .remove_held(&before.resource.origin, name, stream);
        }
        let held = self.rooms.held.entry(origin).or_default();
        held.insert((name.clone(), stream.clone()));
        self.set_occupied(name, true)
    }

    /// Returns whether the stream was published.
    pub fn end_stream(&mut self, name: &RoomName, stream: &Stream) -> bool {
        let Some(room) = self.rooms.by_name.get_mut(name) else {
            return false;
        };
        let Some(published) = room.streams.remove(stream) else {
            return false;
        };
        room.update_idle(self.cx.now.time);
        self.rooms
            .remove_held(&published.resource.origin, name, stream);
        self.cx.event(Event::StreamEnded {
            room: name.to_string(),
            stream: stream.to_string(),
            generation: published.resource.generation.to_string(),
        });
        true
    }
}
