//! Rooms whose classes may be running at edges that the controller cannot reach. Such a room is not empty, only unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::Partition;
use longspan_proto::{
    ids::{NodeId, Region, RoomName},
    wire::Role,
};

use super::{Node, State, resource::KnownNode};

/// A double lesson may run behind a closed border.
// limit: time for which a class at a cut-off edge is waited for | room | The class, its recording and its restreams end
pub const UNKNOWN_FOR: Duration = Duration::from_secs(2 * 3_600);
/// An edge that is back gets this time to reconnect its links and to report its users.
const CATCH_UP_MS: u64 = 30_000;
/// The rooms that are remembered of one edge.
const MAX_ROOMS: usize = 4_096;
/// The rooms that a partition names.
const MAX_NAMED: usize = 100;

/// For each room, as `tenant/room`: until when each edge is waited for, Unix ms.
#[derive(Debug, Default)]
pub(super) struct Unheard(BTreeMap<String, BTreeMap<NodeId, u64>>);

impl Unheard {
    pub fn add(&mut self, edge: &NodeId, rooms: &[String], seen_ms: u64) {
        for room in rooms {
            let edges = self.0.entry(room.clone()).or_default();
            edges.insert(edge.clone(), seen_ms + UNKNOWN_FOR.as_millis() as u64);
        }
    }

    pub fn known_stored(&mut self, edge: &NodeId, known: Option<&KnownNode>, now_ms: u64) {
        match known.and_then(|known| Some((&known.rooms, known.down_ms?))) {
            Some((rooms, seen_ms)) => self.add(edge, rooms, seen_ms),
            None => self.shorten(edge, now_ms + CATCH_UP_MS),
        }
    }

    /// An operator has removed or revoked it.
    pub fn forget(&mut self, edge: &NodeId) {
        self.shorten(edge, 0);
    }

    pub fn expire(&mut self, now_ms: u64) {
        self.0
            .retain(|_, edges| edges.values().any(|until_ms| now_ms < *until_ms));
    }

    fn shorten(&mut self, edge: &NodeId, at_ms: u64) {
        for until_ms in self.0.values_mut().filter_map(|edges| edges.get_mut(edge)) {
            *until_ms = at_ms.min(*until_ms);
        }
    }
}

impl State {
    /// Whether a room had users at an edge that is cut off.
    pub fn is_unheard(&self, room: &RoomName) -> bool {
        let edges = self.unheard.0.get(&room.to_string());
        edges.is_some_and(|edges| edges.values().any(|until_ms| self.now.unix_ms < *until_ms))
    }

    /// The rooms that are waited for at some edges.
    pub(super) fn rooms_unheard_at(&self, is_meant: impl Fn(&NodeId) -> bool) -> BTreeSet<String> {
        let is_awaited =
            |(edge, until_ms): (&NodeId, &u64)| self.now.unix_ms < *until_ms && is_meant(edge);
        let rooms = self
            .unheard
            .0
            .iter()
            .filter(|(_, edges)| edges.iter().any(is_awaited));
        rooms.map(|(room, _)| room.clone()).collect()
    }

    /// The rooms to wait for when a lease has expired. A public edge that falls silent beside a working relay of its region
    /// has failed, and its users go elsewhere.
    pub(super) fn rooms_cut_off_with(&self, node: &Node) -> Vec<String> {
        let is_heard = |relay: &Node| {
            relay.conn.is_some()
                && self.now.time < relay.last_seen + relay.lease_ttl(self.limits.lease_ttl) / 2
        };
        if node.is_relay()
            || (!node.is_tenant_edge() && self.relays_in(&node.info.region).any(is_heard))
        {
            return Vec::new();
        }
        let has_users =
            |name: &&RoomName| self.rooms.get(*name).is_some_and(|room| room.is_occupied);
        node.rooms
            .iter()
            .filter(has_users)
            .take(MAX_ROOMS)
            .map(ToString::to_string)
            .collect()
    }

    /// The regions in which no relay has a lease, unless an operator has taken them out of service. A single node is none.
    /// Some edges may get through now and then. If all of a region do, its relays have failed.
    pub fn view_partition(&self) -> Option<Partition> {
        let has_relay = |region: &Region| {
            self.membership
                .known()
                .any(|(_, known)| known.info.role == Role::Relay && known.info.region == *region)
        };
        let missing = self
            .membership
            .known()
            .filter(|(id, known)| known.info.role == Role::Edge && !self.nodes.contains_key(*id));
        let mut doubtful = BTreeSet::from_iter(missing.map(|(_, known)| &known.info.region));
        doubtful.retain(|region| has_relay(region));
        let counted = self
            .nodes
            .values()
            .filter(|node| node.is_relay() || !doubtful.contains(&node.info.region));
        let reached: BTreeSet<&Region> = counted.map(|node| &node.info.region).collect();
        let lost = BTreeMap::from_iter(self.membership.known().filter(|(id, known)| {
            let is_revoked = self
                .membership
                .revocation(id)
                .is_some_and(|it| it.accepted_key.is_none());
            !reached.contains(&known.info.region)
                && !self.nodes.contains_key(*id)
                && !is_revoked
                && self.overrides.node(id).is_none()
        }));
        let rooms = self.rooms_unheard_at(|edge| lost.contains_key(edge));
        let regions = BTreeSet::from_iter(lost.values().map(|known| known.info.region.to_string()));
        (lost.len() > 1).then(|| Partition {
            regions: regions.into_iter().collect(),
            nodes: lost.keys().map(ToString::to_string).collect(),
            since_ms: lost
                .values()
                .filter_map(|known| Some((known.info.role == Role::Relay, known.down_ms?)))
                .max()
                .map_or(self.now.unix_ms, |(_, down_ms)| down_ms),
            classes: rooms.len(),
            rooms: rooms.into_iter().take(MAX_NAMED).collect(),
        })
    }
}
