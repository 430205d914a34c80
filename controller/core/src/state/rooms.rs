//! Rooms: which nodes serve them, what those are sent, and the deletion of idle rooms.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    time::Duration,
};

use longspan_proto::{
    control, directory,
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
    wire::Role,
};

use super::{
    HeldRoom, MoveStage, Now, State,
    calls::Initiator,
    key::{GroupId, Key},
    mirror::SWEEP_INTERVAL,
    resource::{self, LastMove, PendingMove, TransferId},
};
use longspan_store::{Error, LeaseId};

/// A room without edges, relays and streams loses its resource after this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Idle rooms that are deleted in one sweep. The rest waits for the next.
const MAX_DELETED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Room {
    pub created_ms: u64,
    /// The placement group that has its log.
    pub group: Option<GroupId>,
    /// While it has none: the digest of the state that an edge has brought along.
    pub held_digest: Option<u64>,
    /// The move that brought it there.
    pub moved: Option<TransferId>,
    pub moving: Option<Box<PendingMove>>,
    /// The stage of `moving`, as the group's leader reported last.
    pub stage: MoveStage,
    pub last_move: Option<Box<LastMove>>,
    /// A change of its resource is under way.
    pub commit_pending: bool,
    /// The deletion of its resource is under way.
    pub deleting: bool,
    pub streams: BTreeMap<Stream, PublishedStream>,
    pub edges: BTreeMap<NodeId, RoomEdge>,
    /// Relays that serve it.
    pub relays: BTreeSet<NodeId>,
    pub idle_since: Option<Time>,
    /// It counts against its tenant's quota: it has sessions, or has just had some.
    pub is_occupied: bool,
    /// Since when it is occupied, Unix ms.
    pub used_since_ms: u64,
    /// Its log is kept for a class that has not begun.
    pub is_prepared: bool,
}

#[derive(Debug, Clone)]
pub(super) struct PublishedStream {
    pub resource: resource::Stream,
    /// The session of the publisher's edge.
    pub session: LeaseId,
}

/// An edge that serves a room.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RoomEdge {
    pub since_ms: u64,
    pub viewers: u32,
    pub members: u32,
}

/// A digest whose upper 20 bits name the room's group. Nodes of every release return it when they rejoin, so a leader with
/// an empty store finds the room's log.
pub(super) fn with_group(digest: u64, group: GroupId) -> u64 {
    u64::from(group.era()) << 60 | (group.counter() & 0xffff) << 44 | digest & ((1 << 44) - 1)
}

impl Room {
    /// Whether anybody serves it or publishes in it.
    pub(super) fn is_used(&self) -> bool {
        !self.edges.is_empty() || !self.streams.is_empty() || !self.relays.is_empty()
    }

    /// Whether it has streams, viewers or members.
    pub(super) fn has_sessions(&self) -> bool {
        let mut edges = self.edges.values();
        !self.streams.is_empty() || edges.any(|edge| edge.viewers > 0 || edge.members > 0)
    }

    /// Whether it needs its resource and a placement group.
    pub(super) fn needs_log(&self) -> bool {
        self.is_used() || self.is_prepared
    }

    pub(super) fn update_idle(&mut self, now: Time) {
        if !self.is_used() {
            self.idle_since.get_or_insert(now);
        }
    }

    fn can_be_deleted(&self, now: Time) -> bool {
        let is_idle = self
            .idle_since
            .is_some_and(|since| now.saturating_since(since) >= IDLE_TIMEOUT);
        is_idle && !self.needs_log() && !self.deleting && self.moving.is_none()
    }
}

impl State {
    /// A node serves a room, or its counts have changed.
    pub(super) fn watch(
        &mut self,
        now: Now,
        id: &NodeId,
        name: RoomName,
        (viewers, members): (u32, u32),
        held: Option<HeldRoom>,
    ) {
        // A refused room stays unknown to the node, which names it again when its users change.
        let is_admitted = |node| self.admits_room_at(node, &name) && self.admits_room(&name);
        let is_admitted = self.nodes.get(id).is_some_and(is_admitted);
        let Some(node) = self.nodes.get_mut(id).filter(|_| is_admitted) else {
            return;
        };
        if !self.rooms.contains_key(&name) {
            self.room_tally.add(&name.tenant, 1);
        }
        let is_new = node.rooms.insert(name.clone());
        // On a new connection the room is sent again, unless the node holds its present state.
        let is_first_on_conn = node.rooms_confirmed.insert(name.clone());
        if let Some(held) = held.filter(|_| is_first_on_conn) {
            node.rooms_held.insert(name.clone(), held);
        }
        let room = self.rooms.entry(name.clone()).or_default();
        room.idle_since = None;
        let mut is_new_edge = false;
        if room.group.is_none() && !node.is_tenant_edge() {
            room.held_digest = room.held_digest.or(held.map(|held| held.digest));
        }
        if node.info.role == Role::Edge {
            let entry = room.edges.entry(id.clone());
            is_new_edge = matches!(entry, btree_map::Entry::Vacant(_));
            let edge = entry.or_insert(RoomEdge {
                since_ms: now.unix_ms,
                ..RoomEdge::default()
            });
            edge.viewers = viewers;
            edge.members = members;
        } else {
            room.relays.insert(id.clone());
        }
        let (has_sessions, is_prepared) = (room.has_sessions(), room.is_prepared);
        if is_new || is_new_edge {
            node.dirty.insert(Key::Edge(name.clone(), id.clone()));
            self.sync(id);
            self.place_room(now, &name);
        }
        if has_sessions || (is_first_on_conn && !is_new_edge) {
            self.set_occupied(&name, has_sessions);
        }
        if is_new_edge {
            if is_prepared {
                self.push_policies_soon(now);
            }
            self.default_policy_applies(now, &name.tenant);
            self.notify_room(&name);
        } else if is_first_on_conn {
            self.notify_nodes(&name, vec![id.clone()]);
        }
    }

    pub(super) fn unwatch(&mut self, now: Now, id: &NodeId, name: &RoomName) {
        let Some(node) = self.nodes.get_mut(id) else {
            return;
        };
        node.rooms_confirmed.remove(name);
        node.rooms_held.remove(name);
        node.pacing.cancel(name);
        node.tickets.forget(name);
        if node.rooms.remove(name) {
            node.dirty.insert(Key::Edge(name.clone(), id.clone()));
            self.node_left_room(now, name, id);
            self.sync(id);
        }
    }

    /// A node no longer serves a room.
    pub(super) fn node_left_room(&mut self, now: Now, name: &RoomName, id: &NodeId) {
        let Some(room) = self.rooms.get_mut(name) else {
            return;
        };
        room.relays.remove(id);
        let was_edge = room.edges.remove(id).is_some();
        room.update_idle(now.time);
        if was_edge {
            if room.edges.is_empty() {
                self.set_occupied(name, false);
            }
            self.notify_room(name);
        }
    }

    /// The room as nodes are sent it.
    pub(super) fn room_message(&self, name: &RoomName) -> Option<control::RoomState> {
        let room = self.rooms.get(name)?;
        let terms = self.room_terms(name);
        let streams = room.streams.iter().map(|(stream, published)| {
            let resource = &published.resource;
            control::StreamState {
                stream: stream.to_string(),
                origin: resource.origin.to_string(),
                generation: resource.generation.0,
                hls_base: resource.hls_base,
                claimed_ms: resource.claimed_ms,
                ticket: terms.of(resource).ticket(),
            }
        });
        let mut state = control::RoomState {
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            // Until the digest is taken: nodes may have ignored what they were sent in an earlier era, and their tickets
            // are only good for the key that signed them.
            revision: self.era.into(),
            digest: self
                .ticket_keys()
                .first()
                .map_or(0, |key| directory::hash(key)),
            streams: streams.collect(),
            edges: room.edges.keys().map(ToString::to_string).collect(),
            group: room.group.map_or(0, |group| group.0),
            members: room
                .group
                .map_or_else(Vec::new, |group| self.member_names(group)),
            moved: room.moved.map_or(0, |transfer| transfer.0),
            keep: self.retention_of(name),
            control: Some(self.room_control(name)),
            residency: (self.path_policy_of(name).into_iter())
                .flat_map(|paths| paths.class.residency)
                .collect(),
            media_ticket: terms.media.ticket(),
            messages_ticket: terms.messages.ticket(),
        };
        state.digest = with_group(
            directory::hash_of(&state),
            room.group.unwrap_or(Generation(0)),
        );
        state.revision = self.wire_revision();
        Some(state)
    }

    /// The revision that nodes compare: the era in the upper 16 bits, the store's revision below. It never
    /// falls: a store that was restored with a lower revision has a higher era.
    pub(super) fn wire_revision(&self) -> u64 {
        u64::from(self.era) << 48 | self.revision & ((1 << 48) - 1)
    }

    /// Removes expired nodes, places rooms that are not placed yet, and deletes idle rooms, reset
    /// policies and unused policy classes.
    pub(super) fn sweep(&mut self, now: Now) {
        self.sweep_due = now.time + SWEEP_INTERVAL;
        self.room_tally = self.rooms.keys().map(|name| (&*name.tenant, 1)).collect();
        if !self.store_up {
            return;
        }
        self.remove_expired(now);
        self.record_down(now);
        self.record_loss();
        self.unheard.expire(now.unix_ms);
        self.unplaced.clear();
        self.place_rooms(now);
        self.renew_tickets(now);
        if self.is_large {
            self.unpruned = self.edges();
        }
        self.vacate_empty_rooms();
        self.delete_reset_policies();
        self.expire_settings();
        self.reclaim_classes(now);
        // Rooms that were read from the store and never used here become idle now.
        for room in self.rooms.values_mut() {
            room.update_idle(now.time);
        }
        let idle = self.rooms.iter();
        let idle =
            idle.filter(|(name, room)| room.can_be_deleted(now.time) && !self.is_unheard(name));
        let names: Vec<RoomName> = idle
            .map(|(name, _)| name.clone())
            .take(MAX_DELETED)
            .collect();
        for name in names {
            let key = Key::Room(name.clone());
            if !self.mirror.contains_key(&key) {
                self.rooms.remove(&name);
                continue;
            }
            if let Some(room) = self.rooms.get_mut(&name) {
                room.deleting = true;
            }
            self.commit_unaudited(Initiator::IdleRoom(name), vec![(key, None)]);
        }
    }

    pub(super) fn idle_room_deleted(
        &mut self,
        now: Now,
        name: &RoomName,
        result: Result<(), Error>,
    ) {
        let Some(room) = self.rooms.get_mut(name) else {
            return;
        };
        room.deleting = false;
        if result.is_err() {
            return;
        }
        if room.needs_log() {
            // It came into use in the meantime and needs its resource again.
            self.place_room(now, name);
        } else {
            self.rooms.remove(name);
        }
    }
}
