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
    control::to_node,
    ids::{NodeId, RoomName},
    time::Time,
};

use super::State;

/// Rooms that a node is sent at once per interval, and as many deferred ones again. A node that reads its
/// messages within two intervals is never disconnected.
const MAX_PER_INTERVAL: usize = 256;
const INTERVAL: Duration = Duration::from_millis(100);

/// The updates for one node.
#[derive(Debug, Default)]
pub(super) struct UpdatePacing {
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

impl State {
    /// Sends a room that has changed to all nodes that serve it.
    pub(super) fn notify_room(&mut self, name: &RoomName) {
        let Some(room) = self.rooms.get(name) else {
            return;
        };
        let nodes = room.edges.keys().chain(&room.relays);
        let nodes: Vec<NodeId> = nodes.cloned().collect();
        for id in &nodes {
            if let Some(node) = self.nodes.get_mut(id) {
                node.rooms_held.remove(name);
            }
        }
        self.notify_nodes(name, nodes);
    }

    /// Sends a room to these nodes.
    pub(super) fn notify_nodes(&mut self, name: &RoomName, nodes: Vec<NodeId>) {
        if self.grace.until().is_some() {
            return;
        }
        let now = self.now.time;
        let mut due = Vec::new();
        for id in nodes {
            let Some(node) = self.nodes.get_mut(&id).filter(|it| it.conn.is_some()) else {
                continue;
            };
            if node.pacing.try_send(now, name) {
                due.push(id);
            } else {
                self.deferred_due.get_or_insert(now + INTERVAL);
            }
        }
        self.push_room(name, due);
    }

    /// Sends rooms that were deferred.
    pub(super) fn send_deferred_rooms(&mut self, now: Time) {
        if self.grace.until().is_some() || self.deferred_due.is_none_or(|due| due > now) {
            return;
        }
        self.deferred_due = None;
        let mut rooms: BTreeMap<RoomName, Vec<NodeId>> = BTreeMap::new();
        // A node that reconnects names its rooms again and is sent them then.
        for node in self.nodes.values_mut().filter(|it| it.conn.is_some()) {
            let deferred = &mut node.pacing.deferred;
            for name in std::iter::from_fn(|| deferred.pop_first()).take(MAX_PER_INTERVAL) {
                rooms.entry(name).or_default().push(node.info.id.clone());
            }
            if !deferred.is_empty() {
                self.deferred_due = Some(now + INTERVAL);
            }
        }
        for (name, nodes) in rooms {
            self.push_room(&name, nodes);
        }
    }

    fn push_room(&mut self, name: &RoomName, nodes: Vec<NodeId>) {
        let state = (!nodes.is_empty()).then(|| self.room_message(name));
        let Some(state) = state.flatten() else {
            return;
        };
        for id in nodes {
            self.prepare_for_room(&id, name);
            let Some(node) = self.nodes.get_mut(&id) else {
                continue;
            };
            let held = node.rooms_held.remove(name);
            let held = held.filter(|held| held.digest == state.digest);
            if let Some(conn) = node.conn {
                self.give_tickets(conn, name, held.map(|it| it.tickets_expire));
                if held.is_none() {
                    self.push(conn, to_node::Message::Room(state.clone()));
                }
            }
        }
    }
}
