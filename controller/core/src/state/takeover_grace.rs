//! The grace period after this controller was elected.
//!
//! At first it knows no links. If no controller led for longer than leases live, it knows no nodes, rooms or
//! streams either, while all of them run. Route tables, a directory or rooms computed from that would tear
//! down what works. So they are withheld until all known relays have joined and reported, or [`GRACE`] has
//! passed. Only a node that joins without routes gets the directory at once.

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::{ids::NodeId, time::Time, wire::Role};

use super::{Join, Now, PublishedStream, State, resource};
use longspan_store::LeaseId;

/// A node notices after 5 s that its controller has stopped, may try it once more (2 s for a welcome), and tries another
/// one at least every 2 s. In a large backbone its pace lengthens each of these.
const GRACE: Duration = Duration::from_secs(10);
/// Withheld rooms that are sent between two inputs. 100,000 take seconds if each needs a signed ticket.
const ROOMS_AT_ONCE: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct TakeoverGrace {
    /// When the full period ends.
    ends: Option<Time>,
    until: Option<Time>,
    /// Relays that have not reported yet.
    awaited: BTreeSet<NodeId>,
    /// The store lacks resources of running nodes. There may be more such nodes, so the full period is waited.
    is_incomplete: bool,
}

impl TakeoverGrace {
    /// When the period ends at the latest; none: it is over.
    pub fn until(&self) -> Option<Time> {
        self.until
    }

    /// A lease ended. A relay that has not reported yet may still run: while no controller led, nobody
    /// renewed its lease.
    pub fn lease_ended(&mut self, node: &NodeId) {
        self.is_incomplete |= self.awaited.contains(node);
    }
}

impl State {
    pub(super) fn begin_grace(&mut self, now: Now) {
        let relays = self.nodes.values().filter(|n| n.is_relay());
        let awaited: BTreeSet<NodeId> = relays.map(|n| n.info.id.clone()).collect();
        let pace = self.pace(Role::Relay);
        let ends = now.time + GRACE + 2 * pace.timeout(pace.interval(Duration::ZERO));
        self.grace = TakeoverGrace {
            ends: Some(ends),
            until: (!awaited.is_empty()).then_some(ends),
            awaited,
            is_incomplete: false,
        };
    }

    /// A relay has reported, or was removed. The period ends with the last one.
    pub(super) fn stop_waiting_for(&mut self, now: Now, relay: &NodeId) {
        let grace = &mut self.grace;
        let was_awaited = grace.awaited.remove(relay);
        if was_awaited && grace.awaited.is_empty() && !grace.is_incomplete {
            self.end_grace(now);
        }
    }

    /// Restores the routes and streams that a joining node has.
    pub(super) fn restore_from_join(&mut self, now: Now, join: Join, lease: LeaseId) {
        let id = &join.node.id;
        if let Some(held) = join.held {
            let mut named = held.paths.keys();
            let is_unknown = |node: &NodeId| node != id && !self.nodes.contains_key(node);
            let is_incomplete = join.carries && named.any(is_unknown);
            let ends = self.grace.ends;
            if is_incomplete && ends.is_some_and(|ends| now.time < ends) {
                self.grace.until = ends;
                self.grace.is_incomplete = true;
            }
            if let Some(node) = self.nodes.get_mut(id) {
                node.table.routes = Some(held.clone().into());
            }
            self.router.adopt(now.time, id, held.into());
        }
        for held in join.streams {
            let (room, stream) = (held.room, held.stream);
            // Only an older resource of the same node is replaced.
            let known = self.rooms.get(&room).and_then(|r| r.streams.get(&stream));
            let is_newer = known.is_none_or(|known| {
                known.resource.origin == *id && known.resource.generation < held.generation
            });
            if !is_newer || self.claims.is_busy(&room, &stream) {
                continue;
            }
            if self.rooms.len() >= self.limits.rooms && !self.rooms.contains_key(&room) {
                continue;
            }
            let resource = resource::Stream {
                origin: id.clone(),
                generation: held.generation,
                hls_base: held.hls_base,
                identity: held.identity,
                claimed_ms: now.unix_ms,
                paths: self.path_policy_of(&room),
            };
            // Written with the node's resources, unless a later generation was granted.
            let session = lease;
            self.set_stream(&room, &stream, PublishedStream { resource, session });
            self.notify_room(&room);
            self.note_running(&room);
            self.unplaced.insert(room);
        }
    }

    /// Sends everything that was withheld.
    pub(super) fn end_grace(&mut self, now: Now) {
        self.grace.until = None;
        self.grace.awaited.clear();
        // First the directory: rooms and tables name nodes.
        self.push_directory();
        self.take_member_changes();
        self.withheld = self.rooms.keys().cloned().collect();
        self.send_withheld_rooms();
        self.place_rooms(now);
    }

    /// Sends the next of the rooms that were withheld.
    pub(super) fn send_withheld_rooms(&mut self) {
        if self.grace.until().is_none() {
            let count = self.withheld.len().min(ROOMS_AT_ONCE);
            for room in self.withheld.drain(..count).collect::<Vec<_>>() {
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
}
