//! What follows from changes of rooms, streams and claims.

use std::collections::BTreeSet;

use longspan_proto::ids::{Generation, NodeId, RoomName, Stream};
use longspan_store::{Error, LeaseId, Write};

use crate::state::{
    Claim, Granted, HeldRoom, HeldStream, Join, MAX_STREAMS, Output, RequestId, State, StoreReply,
    claims::{Grant, Progress, Unleased},
    key::Key,
    resource,
    rooms::{PublishedStream, StreamName, quota::admits_room_at},
};

impl State {
    /// A node serves a room, or its counts have changed.
    pub(super) fn watch(
        &mut self,
        id: &NodeId,
        name: RoomName,
        counts: (u32, u32),
        held: Option<HeldRoom>,
    ) {
        // A refused room stays unknown to the node, which names it again when its users change.
        let is_admitted = admits_room_at(&self.cx, &self.nodes, &self.policies, id, &name)
            && self.rooms.admits_room(&self.cx, &self.policies, &name);
        let Some(node) = self.nodes.get(id).filter(|_| is_admitted) else {
            return;
        };
        let now_ms = self.cx.now.unix_ms;
        let is_new_edge = self.rooms.add_node(node, &name, counts, held, now_ms);
        let is_new = is_new_edge || !node.rooms.contains(&name);
        // On a new connection the room is sent again, unless the node holds its present state.
        let is_first_on_conn = self.nodes.confirm_room(id, &name, is_new);
        if let Some(held) = held.filter(|_| is_first_on_conn) {
            self.delivery.note_held_room(id, &name, held);
        }
        let room = &self.rooms[&name];
        let (has_sessions, is_prepared) = (room.has_sessions(), room.is_prepared);
        if is_new {
            self.rooms_mut().note_countries(&name, id);
            self.sync(id);
            self.place_room(&name);
        }
        if has_sessions || (is_first_on_conn && !is_new_edge) {
            let changed = self.rooms_mut().set_occupied(&name, has_sessions);
            self.delivery_mut().notify_rooms(changed);
        }
        if is_new_edge {
            if is_prepared || self.policies.default_policy(&name.tenant).is_some() {
                self.policies_mut().push_soon();
            }
            self.delivery_mut().notify_room(&name);
        } else if is_first_on_conn {
            self.delivery_mut().notify_nodes(&name, vec![id.clone()]);
        }
    }

    pub(super) fn unwatch(&mut self, id: &NodeId, name: &RoomName) {
        self.delivery.forget_room(id, name);
        if self.nodes.remove_room(id, name) {
            self.node_left_room(name, id);
            self.sync(id);
        }
    }

    /// A node no longer serves a room.
    pub(super) fn node_left_room(&mut self, name: &RoomName, id: &NodeId) {
        let changed = self.rooms_mut().leave(name, id);
        self.delivery_mut().notify_rooms(changed);
    }

    /// A publisher requests a stream.
    pub(crate) fn claim(&mut self, id: RequestId, mut claim: Claim) {
        let mut claims = self.claims_mut();
        claim.proposal = claims.possible(claim.proposal);
        if claims.can_grant_in_memory(&claim) {
            let grant = claims.grant_in_memory(&claim);
            let answer = grant.map(|grant| self.stream_granted(&claim, grant));
            self.cx.output(Output::AnswerClaim(id, answer));
        } else {
            let unleased = claims.claim(id, claim);
            self.create_lease(unleased);
        }
    }

    /// The store has answered the call that the first claim waits for.
    pub(super) fn claim_step(&mut self, name: StreamName, result: Result<StoreReply, Error>) {
        let Some(progress) = self.claims_mut().replied(&name, result) else {
            return;
        };
        let unleased = match progress {
            Progress::Committed(committed, writes, revision) => {
                let (claim, grant) = *committed;
                self.store.mirror_writes(&writes, revision);
                let granted = self.stream_granted(&claim, grant);
                self.claims_mut().answer(name, Ok(granted))
            }
            Progress::Conflict => self.claims_mut().read_generation(name),
            Progress::LeaseLost(edge) => {
                self.lease_lost(&edge);
                self.claims_mut().read_generation(name)
            }
            Progress::Failed(why) => self.claims_mut().answer(name, Err(why)),
        };
        self.create_lease(unleased);
    }

    fn create_lease(&mut self, edge: Option<Unleased>) {
        if let Some(Unleased(edge)) = edge {
            self.sync(&edge);
        }
    }

    fn stream_granted(&mut self, claim: &Claim, grant: Grant) -> Granted {
        let Grant {
            resource,
            is_repeated,
        } = grant;
        let (room, stream) = (&claim.room, &claim.stream);
        let (generation, hls_base) = (resource.generation, resource.hls_base);
        let published = PublishedStream {
            resource,
            session: claim.session,
        };
        // The store's watch may have delivered this claim before its commit returned.
        let before = self.rooms.published(room, stream);
        let before = before.filter(|before| before.resource.generation != generation);
        let took_over = before.map(|before| before.resource.origin.to_string());
        let changed = self.rooms_mut().set_stream(room, stream, published);
        self.delivery_mut().notify_rooms(changed);
        if !is_repeated {
            self.cx.event(claim.event(generation, took_over));
        }
        self.delivery_mut().notify_room(room);
        self.place_room(room);
        Granted {
            generation,
            hls_base,
        }
    }

    pub(super) fn stream_stored(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        resource: resource::Stream,
        session: LeaseId,
    ) {
        if self.claims.is_uncertain(name, stream, resource.generation) {
            self.claims_mut().delete_stream_resource(name, stream);
            return;
        }
        let known = self.rooms.published(name, stream);
        if known.is_none_or(|known| known.resource.generation < resource.generation) {
            let published = PublishedStream { resource, session };
            let changed = self.rooms_mut().set_stream(name, stream, published);
            self.delivery_mut().notify_rooms(changed);
            self.delivery_mut().notify_room(name);
        }
    }

    /// Ends the stored streams that an edge no longer has when it first joins this leader. An earlier one may have
    /// accepted their release without the store. The edge proposes any again that is still live.
    pub(super) fn release_omitted(&mut self, join: &Join) {
        let id = &join.node.id;
        let is_first = self.nodes.get(id).is_some_and(|node| node.disk.is_none());
        let names_all = join.node.tenant_edge.is_none() && join.streams.len() < MAX_STREAMS;
        if !is_first || !names_all {
            return;
        }
        let held = BTreeSet::from_iter(join.streams.iter().map(|held| (&held.room, &held.stream)));
        for (room, stream) in self.rooms.held_by(id) {
            if !held.contains(&(&room, &stream)) {
                self.stream_ended(&room, &stream);
                self.claims_mut().delete_stream_resource(&room, &stream);
            }
        }
    }

    /// Restores a stream that a joining edge has.
    pub(super) fn restore_from_join(&mut self, id: &NodeId, session: LeaseId, held: HeldStream) {
        let resource = self
            .rooms
            .held_resource(&self.cx, &self.policies, id, &held);
        let (room, stream) = (held.room, held.stream);
        let Some(resource) = resource.filter(|_| !self.claims.is_busy(&room, &stream)) else {
            return;
        };
        // An earlier leader may have granted it in memory, in place of the stored one.
        self.claims_mut().delete_stream_resource(&room, &stream);
        // Written with the node's resources, unless a later generation was granted.
        let published = PublishedStream { resource, session };
        let changed = self.rooms_mut().set_stream(&room, &stream, published);
        self.delivery_mut().notify_rooms(changed);
        self.delivery_mut().notify_room(&room);
        self.store.note_running(&room);
        self.rooms.place_later(room);
    }

    pub(super) fn stream_restored(
        &mut self,
        name: RoomName,
        stream: Stream,
        writes: &[Write],
        result: Result<StoreReply, Error>,
    ) {
        match result {
            Ok(StoreReply::Entry(last)) => {
                if self
                    .claims_mut()
                    .commit_restoration(&name, &stream, last.as_ref())
                {
                    return;
                }
                self.stream_ended(&name, &stream);
            }
            Ok(StoreReply::Committed(revision)) => {
                self.store.mirror_writes(writes, revision);
                if self.rooms.published(&name, &stream).is_none() {
                    self.claims_mut().delete_stream_resource(&name, &stream);
                }
                self.delivery_mut().notify_room(&name);
            }
            Err(Error::Conflict) => self.stream_ended(&name, &stream),
            _ => {}
        }
        let unleased = self.claims_mut().next_claim((name, stream));
        self.create_lease(unleased);
    }

    pub(crate) fn release(
        &mut self,
        session: LeaseId,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) {
        let published = self.rooms.published(room, stream);
        if published.is_some_and(|p| p.resource.generation == generation && p.session == session) {
            self.stream_ended(room, stream);
            // A commit that restores its resource may be under way.
            if self.claims.is_busy(room, stream) {
                self.claims
                    .mark_uncertain(room.clone(), stream.clone(), generation);
            }
            self.claims_mut().delete_stream_resource(room, stream);
        }
    }

    /// Whether the store still seems to have a generation that is no longer published.
    pub(super) fn is_left_over(&self, name: &RoomName, stream: &Stream, of: Generation) -> bool {
        let key = Key::Stream(name.clone(), stream.clone());
        let stored = self.store.decoded::<resource::Stream>(&key);
        stored.is_some_and(|it| it.generation == of)
            && (self.rooms.published(name, stream)).is_none_or(|it| it.resource.generation != of)
    }

    /// A stream is no longer published.
    pub(super) fn stream_ended(&mut self, name: &RoomName, stream: &Stream) {
        if self.rooms_mut().end_stream(name, stream) {
            self.delivery_mut().notify_room(name);
        }
    }
}
