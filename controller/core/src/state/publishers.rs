//! Published streams, and the generations under which they are granted.

use longspan_proto::ids::{Generation, RoomName, Stream};

use super::{
    Claim, ClaimError, Event, Now, PublishedStream, State,
    key::{Key, PlatformKey},
    resource,
};
use longspan_store::{Compare, Entry, LeaseId};

impl Claim {
    /// The event of its success. `took_over`: the edge of the publisher that it replaces.
    pub(super) fn event(&self, generation: Generation, took_over: Option<String>) -> Event {
        Event::StreamClaimed {
            room: self.room.to_string(),
            stream: self.stream.to_string(),
            origin: self.edge.to_string(),
            generation: generation.to_string(),
            took_over,
        }
    }
}

impl State {
    /// The last generation that was granted, by the store and by memory, and the condition that no other is
    /// granted meanwhile.
    pub(super) fn last_issued(
        &self,
        key: String,
        entry: Option<&Entry>,
        published: Option<resource::Issued>,
    ) -> Result<(Compare, Option<resource::Issued>), ClaimError> {
        let Some(entry) = entry else {
            return Ok((Compare::Absent(key), published.or(self.generation_floor())));
        };
        let stored: resource::Issued = longspan_store::decode(&entry.value).ok_or_else(|| {
            // Not overwritten: it may be higher than any generation granted here.
            ClaimError::Unavailable(format!("the resource {key} cannot be read by this version"))
        })?;
        let last = match published {
            Some(published) if published.generation > stored.generation => published,
            _ => stored,
        };
        Ok((Compare::Revision(key, entry.revision), Some(last)))
    }

    /// What a stream whose resource was deleted may have had.
    fn generation_floor(&self) -> Option<resource::Issued> {
        let stored = self
            .mirror
            .get(&Key::Platform(PlatformKey::GenerationFloor))?;
        let resource::GenerationFloor { generation } = longspan_store::decode(&stored.value)?;
        Some(resource::Issued {
            generation,
            hls_base: 0,
        })
    }

    /// Whether the last generations of a room's streams may be deleted: it has not been used for an hour.
    pub fn is_forgotten(&self, name: &RoomName) -> bool {
        self.grace.until().is_none() && !self.rooms.contains_key(name)
    }

    /// A generation and HLS base above all earlier ones.
    pub(super) fn next_issued(
        &self,
        last: Option<resource::Issued>,
        unix_seconds: u64,
    ) -> resource::Issued {
        match last {
            None => resource::Issued {
                generation: Generation::new(self.era, 1),
                hls_base: unix_seconds,
            },
            Some(last) => {
                let (era, counter) = (last.generation.era(), last.generation.counter());
                let generation = if self.era > era {
                    Generation::new(self.era, 1)
                } else {
                    Generation::new(era, counter + 1)
                };
                resource::Issued {
                    generation,
                    hls_base: unix_seconds.max(last.hls_base + 1),
                }
            }
        }
    }

    /// A claim was committed.
    pub(super) fn stream_granted(&mut self, now: Now, claim: &Claim, resource: resource::Stream) {
        let (room, stream) = (&claim.room, &claim.stream);
        let generation = resource.generation;
        let published = PublishedStream {
            resource,
            session: claim.session,
        };
        self.claims.clear_uncertain(room, stream);
        // The store's watch may have delivered this claim before its commit returned.
        let before = self.set_stream(room, stream, published);
        let before = before.filter(|before| before.resource.generation != generation);
        self.event(claim.event(
            generation,
            before.map(|before| before.resource.origin.into()),
        ));
        self.notify_room(room);
        self.place_room(now, room);
    }

    pub(super) fn release(
        &mut self,
        now: Now,
        session: LeaseId,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) {
        let published = self.rooms.get(room).and_then(|r| r.streams.get(stream));
        if published.is_some_and(|p| p.resource.generation == generation && p.session == session) {
            self.stream_ended(now, room, stream);
            self.delete_stream_resource(room, stream);
        }
    }

    /// A stream is no longer published.
    pub(super) fn stream_ended(&mut self, now: Now, name: &RoomName, stream: &Stream) {
        let Some(room) = self.rooms.get_mut(name) else {
            return;
        };
        let Some(published) = room.streams.remove(stream) else {
            return;
        };
        room.update_idle(now.time);
        self.claims
            .remove_held(&published.resource.origin, name, stream);
        self.event(Event::StreamEnded {
            room: name.to_string(),
            stream: stream.to_string(),
            generation: published.resource.generation.to_string(),
        });
        self.notify_room(name);
    }

    /// Returns the publisher that is replaced.
    pub(super) fn set_stream(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        published: PublishedStream,
    ) -> Option<PublishedStream> {
        let origin = published.resource.origin.clone();
        let room = self.rooms.entry(name.clone()).or_default();
        room.idle_since = None;
        let before = room.streams.insert(stream.clone(), published);
        if let Some(before) = &before {
            self.claims
                .remove_held(&before.resource.origin, name, stream);
        }
        self.claims.add_held(origin, name, stream);
        self.set_occupied(name, true);
        before
    }
}
