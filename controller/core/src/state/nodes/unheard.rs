//! Rooms whose classes may be running at edges that the controller cannot reach. Such a room is not empty, only unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::ids::{NodeId, RoomName};

use super::{Node, Nodes};
use crate::state::{NodesMut, context::Context, key::Key, resource::KnownNode};

/// A double lesson may run behind a closed border.
// limit: time for which a class at a cut-off edge is waited for | room | The class, its recording and its restreams end
pub const UNKNOWN_FOR: Duration = Duration::from_secs(2 * 3_600);
/// An edge that is back gets this time to reconnect its links and to report its users.
const CATCH_UP_MS: u64 = 30_000;
/// A node that was down counts as away for this long after its return: the others of its country are still reconnecting.
const RETURN_MS: u64 = 15_000;
/// A return is remembered for as long as a class can last, in ms.
const REMEMBERED_MS: u64 = 24 * 3_600_000;
/// The rooms that are remembered of one edge.
const MAX_ROOMS: usize = 4_096;

/// For each room, as `tenant/room`: until when each edge is waited for, Unix ms.
#[derive(Debug, Default)]
pub(crate) struct Unheard(BTreeMap<String, BTreeMap<NodeId, u64>>);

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

impl Nodes {
    /// Whether a room had users at an edge that is cut off.
    pub fn is_unheard(&self, cx: &Context, room: &RoomName) -> bool {
        self.unheard_edges(cx, room).next().is_some()
    }

    /// Those edges.
    pub fn unheard_edges<'a>(
        &'a self,
        cx: &Context,
        room: &RoomName,
    ) -> impl Iterator<Item = &'a NodeId> + use<'a> {
        let (edges, now_ms) = (self.unheard.0.get(&room.to_string()), cx.now.unix_ms);
        edges
            .into_iter()
            .flatten()
            .filter_map(move |(edge, until_ms)| (now_ms < *until_ms).then_some(edge))
    }

    /// Whether an edge had users of a room when it failed or was cut off.
    pub fn had_users(&self, cx: &Context, room: &RoomName, edge: &NodeId) -> bool {
        let failed = self.failed.0.get(&room.to_string());
        failed.is_some_and(|edges| edges.contains_key(edge))
            || self.unheard_edges(cx, room).any(|it| it == edge)
    }

    /// Whether a node is confined to a tenant, even if it is down.
    pub fn is_tenant_edge(&self, id: &NodeId) -> bool {
        match self.get(id) {
            Some(node) => node.is_tenant_edge(),
            None => self
                .membership
                .known()
                .any(|(other, known)| other == id && known.info.tenant_edge.is_some()),
        }
    }

    /// Whether a node may be serving classes that the controller does not know of.
    pub fn is_away(&self, cx: &Context, known: &KnownNode) -> bool {
        let (id, awaited) = (&known.info.id, cx.limits.snapshot_max_age + UNKNOWN_FOR);
        let is_awaited =
            |down_ms: u64| u128::from(cx.now.unix_ms.saturating_sub(down_ms)) < awaited.as_millis();
        match self.is_connected(id) {
            _ if self.has_handed_over(id) => false,
            true => self.is_just_back(cx, id),
            false => known.down_ms.is_none_or(is_awaited) && !self.membership.is_revoked(id),
        }
    }

    /// An edge reports that it stops with nothing that only it knows.
    pub fn handed_over(&mut self, id: &NodeId) {
        if let Some(node) = self.by_id.get_mut(id) {
            node.has_handed_over = Some(true);
            node.dirty.insert(Key::Known(id.clone()));
        }
    }

    /// Whether that was the last that was heard of it.
    pub fn has_handed_over(&self, id: &NodeId) -> bool {
        let reported = self.by_id.get(id).and_then(|node| node.has_handed_over);
        reported.unwrap_or_else(|| self.membership.has_handed_over(id))
    }

    /// Whether a node with a session was down until a moment ago.
    pub fn is_just_back(&self, cx: &Context, id: &NodeId) -> bool {
        self.membership.is_down(id)
            || self
                .returned
                .get(id)
                .is_some_and(|at_ms| cx.now.unix_ms < at_ms + RETURN_MS)
    }

    /// Whether a node has come back or was heard since this time, even if it is gone again.
    pub fn has_returned_since(&self, id: &NodeId, since_ms: u64) -> bool {
        self.returned.get(id).max(self.overheard.get(id)) >= Some(&since_ms)
    }

    /// Each room that is waited for, with each of its edges.
    pub fn all_unheard(&self, cx: &Context) -> impl Iterator<Item = (&String, &NodeId)> {
        let now_ms = cx.now.unix_ms;
        self.unheard.0.iter().flat_map(move |(room, edges)| {
            let awaited = edges
                .iter()
                .filter(move |(_, until_ms)| now_ms < **until_ms);
            awaited.map(move |(edge, _)| (room, edge))
        })
    }

    /// The rooms that are waited for at some edges.
    pub fn rooms_unheard_at(
        &self,
        cx: &Context,
        is_meant: impl Fn(&NodeId) -> bool,
    ) -> BTreeSet<String> {
        let meant = self.all_unheard(cx).filter(|(_, edge)| is_meant(edge));
        meant.map(|(room, _)| room.clone()).collect()
    }
}

impl NodesMut<'_> {
    /// The rooms to wait for when a lease has expired. A public edge that falls silent beside a working relay of its region
    /// has failed, and its users go elsewhere.
    pub(super) fn rooms_cut_off_with(&self, node: &Node) -> Vec<String> {
        let is_heard = |relay: &Node| {
            relay.conn.is_some()
                && self.cx.now.time
                    < relay.last_seen + relay.lease_ttl(self.cx.limits.lease_ttl) / 2
        };
        if node.is_relay()
            || (!node.is_tenant_edge() && self.nodes.relays_in(&node.info.region).any(is_heard))
        {
            return Vec::new();
        }
        self.occupied_rooms_of(node)
    }

    pub(super) fn occupied_rooms_of(&self, node: &Node) -> Vec<String> {
        let has_users =
            |name: &&RoomName| self.rooms.get(*name).is_some_and(|room| room.is_occupied);
        node.rooms
            .iter()
            .filter(has_users)
            .take(MAX_ROOMS)
            .map(ToString::to_string)
            .collect()
    }

    pub fn expire_unheard(&mut self) {
        let now_ms = self.cx.now.unix_ms;
        self.nodes.unheard.expire(now_ms);
        self.nodes.failed.expire(now_ms);
        for times in [&mut self.nodes.returned, &mut self.nodes.overheard] {
            times.retain(|_, at_ms| now_ms < *at_ms + REMEMBERED_MS);
        }
    }
}
