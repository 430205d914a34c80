//! Sends changed rooms to the nodes that serve them, a limited number per node and interval.
//!
//! After a takeover, or when an edge or relay dies, thousands of rooms change at once. A node's queue holds
//! 1,024 messages ([`session_queue`](crate::limits::Limits::session_queue)). Only the names of rooms are
//! deferred: each is sent in its newest state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{self, to_node},
    directory,
    ids::{Generation, NodeId, RoomName},
    time::Time,
};

use super::{Delivery, connected};
use crate::state::{DeliveryMut, HeldRoom, key::GroupId, rooms::with_group};

/// Rooms that a node is sent at once per interval, and as many deferred ones again. A node that reads its
/// messages within two intervals is never disconnected.
const MAX_PER_INTERVAL: usize = 256;
const INTERVAL: Duration = Duration::from_millis(100);
/// Withheld rooms that are sent between two inputs. 100,000 take seconds if each needs a signed ticket.
const ROOMS_AT_ONCE: usize = 1_024;

/// The updates for one node.
#[derive(Debug, Default)]
pub(crate) struct UpdatePacing {
    interval_began: Time,
    /// Rooms that were sent at once in this interval.
    sent: usize,
    /// Rooms to be sent later; at most those that the node serves.
    deferred: BTreeSet<RoomName>,
}

impl UpdatePacing {
    /// Whether the room may be sent now. Otherwise it is deferred.
    fn try_send(&mut self, now: Time, room: &RoomName) -> bool {
        if now.saturating_since(self.interval_began) >= INTERVAL {
            (self.interval_began, self.sent) = (now, 0);
        }
        if self.sent == MAX_PER_INTERVAL {
            self.deferred.insert(room.clone());
            return false;
        }
        self.sent += 1;
        self.deferred.remove(room);
        true
    }

    /// The node no longer serves the room.
    pub fn cancel(&mut self, room: &RoomName) {
        self.deferred.remove(room);
    }
}

impl Delivery {
    /// A node that names a room has this of it from an earlier connection.
    pub fn note_held_room(&mut self, id: &NodeId, name: &RoomName, held: HeldRoom) {
        if let Some(recipient) = self.recipients.get_mut(id) {
            recipient.rooms_held.insert(name.clone(), held);
        }
    }

    /// A node no longer serves a room.
    pub fn forget_room(&mut self, id: &NodeId, name: &RoomName) {
        if let Some(recipient) = self.recipients.get_mut(id) {
            recipient.rooms_held.remove(name);
            recipient.pacing.cancel(name);
            recipient.tickets.forget(name);
        }
    }
}

impl DeliveryMut<'_> {
    /// Sends a room that has changed to all nodes that serve it.
    pub fn notify_room(&mut self, name: &RoomName) {
        self.delivery.snapshots.mark_room(self.cx, name);
        let Some(room) = self.rooms.get(name) else {
            return;
        };
        let nodes = room.edges.keys().chain(&room.relays);
        let nodes: Vec<NodeId> = nodes.cloned().collect();
        for id in &nodes {
            if let Some(recipient) = self.delivery.recipients.get_mut(id) {
                recipient.rooms_held.remove(name);
            }
        }
        self.notify_nodes(name, nodes);
    }

    /// Sends a room to these nodes.
    pub fn notify_nodes(&mut self, name: &RoomName, nodes: Vec<NodeId>) {
        if self.grace.is_running() {
            return;
        }
        let now = self.cx.now.time;
        let mut due = Vec::new();
        for id in nodes {
            let recipient = self.delivery.recipients.get_mut(&id);
            let Some(recipient) = recipient.filter(|_| self.nodes.is_connected(&id)) else {
                continue;
            };
            if recipient.pacing.try_send(now, name) {
                due.push(id);
            } else {
                self.delivery.deferred_due.get_or_insert(now + INTERVAL);
            }
        }
        self.push_room(name, due);
    }

    /// Sends rooms that were deferred.
    pub(super) fn send_deferred_rooms(&mut self, now: Time) {
        if self.grace.is_running() || self.delivery.deferred_due.is_none_or(|due| due > now) {
            return;
        }
        self.delivery.deferred_due = None;
        let mut rooms: BTreeMap<RoomName, Vec<NodeId>> = BTreeMap::new();
        // A node that reconnects names its rooms again and is sent them then.
        for (node, _, recipient) in connected(&mut self.delivery.recipients, self.nodes) {
            let deferred = &mut recipient.pacing.deferred;
            for name in std::iter::from_fn(|| deferred.pop_first()).take(MAX_PER_INTERVAL) {
                rooms.entry(name).or_default().push(node.info.id.clone());
            }
            if !deferred.is_empty() {
                self.delivery.deferred_due = Some(now + INTERVAL);
            }
        }
        for (name, nodes) in rooms {
            self.push_room(&name, nodes);
        }
    }

    pub fn notify_rooms(&mut self, names: Vec<RoomName>) {
        for name in names {
            self.notify_room(&name);
        }
    }

    /// Sends rooms again whose group has changed its members or its leader.
    pub fn notify_member_changes(&mut self, changed: &BTreeSet<GroupId>) {
        if changed.is_empty() {
            return;
        }
        let rooms = self.rooms.iter();
        let concerned = rooms.filter(|(_, room)| room.group.is_some_and(|g| changed.contains(&g)));
        self.notify_rooms(concerned.map(|(name, _)| name.clone()).collect());
    }

    /// The grace period has ended: begins to send all rooms.
    pub fn release_withheld_rooms(&mut self) {
        self.delivery.withheld = self.rooms.keys().cloned().collect();
        self.send_withheld_rooms();
    }

    /// Sends the next of the rooms that were withheld.
    pub(super) fn send_withheld_rooms(&mut self) {
        if !self.grace.is_running() {
            let count = self.delivery.withheld.len().min(ROOMS_AT_ONCE);
            for room in self.delivery.withheld.drain(..count).collect::<Vec<_>>() {
                // The others are sent it when they name it.
                let has_named = |id: &&NodeId| {
                    self.nodes
                        .get(*id)
                        .is_some_and(|it| it.rooms_confirmed.contains(&room))
                };
                let nodes = self
                    .rooms
                    .get(&room)
                    .into_iter()
                    .flat_map(|it| it.edges.keys().chain(&it.relays));
                self.notify_nodes(&room, nodes.filter(has_named).cloned().collect());
            }
        }
    }

    fn push_room(&mut self, name: &RoomName, nodes: Vec<NodeId>) {
        let state = (!nodes.is_empty()).then(|| self.room_message(name));
        let Some(state) = state.flatten() else {
            return;
        };
        for id in nodes {
            self.prepare_for_room(&id, name);
            let Some(recipient) = self.delivery.recipients.get_mut(&id) else {
                continue;
            };
            let held = recipient.rooms_held.remove(name);
            let held = held.filter(|held| held.digest == state.digest);
            if let Some(conn) = self.nodes.conn_of(&id) {
                self.give_tickets(conn, name, held.map(|it| it.tickets_expire));
                if held.is_none() {
                    self.cx.push(conn, to_node::Message::Room(state.clone()));
                }
            }
        }
    }

    /// The room as nodes are sent it.
    fn room_message(&self, name: &RoomName) -> Option<control::RoomState> {
        let room = self.rooms.get(name)?;
        let terms = self
            .policies
            .room_terms(self.store, self.rooms, self.groups, name);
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
            revision: self.store.era().into(),
            digest: self
                .delivery
                .ticket_keys()
                .first()
                .map_or(0, |key| directory::hash(key)),
            streams: streams.collect(),
            edges: room.edges.keys().map(ToString::to_string).collect(),
            group: room.group.map_or(0, |group| group.0),
            members: room.group.map_or_else(Vec::new, |group| {
                self.groups.member_names(self.nodes, group)
            }),
            moved: room.moved.map_or(0, |transfer| transfer.0),
            keep: self.policies.retention_of(name),
            control: Some(self.policies.room_control(self.cx, self.rooms, name)),
            residency: (self.policies.path_policy_of(name).into_iter())
                .flat_map(|paths| paths.class.residency)
                .collect(),
            media_ticket: terms.media.ticket(),
            messages_ticket: terms.messages.ticket(),
            is_partial: false,
        };
        state.digest = with_group(
            directory::hash_of(&state),
            room.group.unwrap_or(Generation(0)),
        );
        state.revision = self.store.wire_revision();
        Some(state)
    }
}
