//! Rooms: which nodes serve them, their streams and placement groups, and the deletion of idle ones.

mod homes;
mod moves;
mod placement;
pub mod prepared;
pub(super) mod quota;
pub(super) mod reach;
mod streams;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque, btree_map},
    ops::Deref,
    time::Duration,
};

use longspan_proto::{
    ids::{NodeId, RoomName, Stream, Tenant},
    share::Tally,
    time::Time,
    wire::Role,
};
use longspan_store::{Error, LeaseId};

use self::moves::Moves;
use super::{
    HeldRoom, MoveStage, RequestError, RoomsMut,
    calls::Initiator,
    key::{GroupId, Key},
    nearest,
    nodes::{Node, Nodes},
    resource::{self, LastMove, PendingMove, TransferId},
    store::Store,
};

/// A room without edges, relays and streams loses its resource after this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Idle rooms that are deleted in one sweep. The rest waits for the next.
const MAX_DELETED: usize = 256;

/// Other parts read it as a map of rooms by their names.
#[derive(Default)]
pub(crate) struct Rooms {
    by_name: BTreeMap<RoomName, Room>,
    /// Rooms in use that may lack their resource or their group.
    unplaced: BTreeSet<RoomName>,
    /// The open rooms of each tenant: those at the last sweep, and those that nodes have opened since.
    tally: Tally,
    /// The streams published at each edge.
    held: HashMap<NodeId, BTreeSet<StreamName>>,
    moves: Moves,
    homes: Homes,
    /// The rooms that only their homes keep. They are not open, and not in `tally`.
    dormant: usize,
}

#[derive(Default)]
struct Homes {
    /// Rooms that may have to be placed. Each sweep replaces it.
    waiting: VecDeque<RoomName>,
    /// Those whose commits are under way.
    placing: Vec<RoomName>,
    due: Option<Time>,
}

#[derive(Debug, Default)]
pub(crate) struct Room {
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
    /// The countries in which it has been served.
    pub countries: Vec<String>,
    /// How many of them its resource has.
    pub countries_stored: usize,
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
    /// It is about to be deleted, so snapshots no longer name its group.
    pub is_retiring: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct PublishedStream {
    pub resource: resource::Stream,
    /// The session of the publisher's edge.
    pub session: LeaseId,
}

/// An edge that serves a room.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoomEdge {
    pub since_ms: u64,
    pub viewers: u32,
    pub members: u32,
}

impl Room {
    /// Whether anybody serves it or publishes in it.
    pub(crate) fn is_used(&self) -> bool {
        !self.edges.is_empty() || !self.streams.is_empty() || !self.relays.is_empty()
    }

    /// Whether it has streams, viewers or members.
    pub(crate) fn has_sessions(&self) -> bool {
        let mut edges = self.edges.values();
        !self.streams.is_empty() || edges.any(|edge| edge.viewers > 0 || edge.members > 0)
    }

    /// Whether it needs its resource and a placement group.
    pub(crate) fn needs_log(&self) -> bool {
        self.is_used() || self.is_prepared
    }

    pub(crate) fn update_idle(&mut self, now: Time) {
        if !self.is_used() {
            self.idle_since.get_or_insert(now);
        }
    }

    pub(crate) fn is_idle(&self, now: Time) -> bool {
        self.idle_since
            .is_some_and(|since| now.saturating_since(since) >= IDLE_TIMEOUT)
    }

    fn can_be_deleted(&self, now: Time) -> bool {
        self.is_idle(now) && !self.needs_log() && !self.deleting && self.moving.is_none()
    }
}

impl Deref for Rooms {
    type Target = BTreeMap<RoomName, Room>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

pub(crate) type StreamName = (RoomName, Stream);

impl Rooms {
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    pub fn of_tenant<'a>(
        &'a self,
        tenant: &'a Tenant,
    ) -> impl Iterator<Item = (&'a RoomName, &'a Room)> {
        of_tenant(&self.by_name, tenant)
    }

    /// The error for an unknown room, with the most similar name among its tenant's rooms.
    pub fn no_room(&self, name: &RoomName) -> RequestError {
        let rooms = self
            .by_name
            .keys()
            .filter(|room| room.tenant == name.tenant);
        RequestError::NotFound {
            what: format!("room {name} not found"),
            near: nearest(&name.room, rooms.map(|room| room.room.as_str())),
        }
    }

    /// Edges and streams of a room that have no resource, and whose nodes are unknown.
    pub fn orphans(
        &self,
        store: &Store,
        nodes: &Nodes,
        name: &RoomName,
    ) -> (Vec<NodeId>, Vec<Stream>) {
        let Some(room) = self.by_name.get(name) else {
            return Default::default();
        };
        let edges = room.edges.keys().filter(|edge| {
            let key = Key::Edge(name.clone(), (*edge).clone());
            !nodes.contains_key(*edge) && !store.mirror().contains_key(&key)
        });
        let streams = room.streams.iter().filter(|(stream, published)| {
            let key = Key::Stream(name.clone(), (*stream).clone());
            let origin = nodes.get(&published.resource.origin);
            origin.is_none_or(|n| n.lease != published.session)
                && !store.mirror().contains_key(&key)
        });
        let streams = streams.map(|(stream, _)| stream.clone());
        (edges.cloned().collect(), streams.collect())
    }

    pub fn edge_stored(&mut self, name: &RoomName, edge: &NodeId, resource: &resource::Edge) {
        let room = self.by_name.entry(name.clone()).or_default();
        let serving = RoomEdge {
            since_ms: resource.since_ms,
            ..RoomEdge::default()
        };
        if room.edges.is_empty() || resource.since_ms < room.used_since_ms {
            room.used_since_ms = resource.since_ms;
        }
        // A new leader learns the room's counts only when the edge has reconnected.
        room.is_occupied |= !room.edges.contains_key(edge);
        room.edges.entry(edge.clone()).or_insert(serving);
    }

    /// A node serves a room, or its counts have changed. Returns whether it is an edge that is new there.
    pub fn add_node(
        &mut self,
        node: &Node,
        name: &RoomName,
        (viewers, members): (u32, u32),
        held: Option<HeldRoom>,
        now_ms: u64,
    ) -> bool {
        let id = &node.info.id;
        if !self.by_name.contains_key(name) {
            self.tally.add(&name.tenant, 1);
        }
        let room = self.by_name.entry(name.clone()).or_default();
        (room.idle_since, room.is_retiring) = (None, false);
        let mut is_new_edge = false;
        if room.group.is_none() && !node.is_tenant_edge() {
            room.held_digest = room.held_digest.or(held.map(|held| held.digest));
        }
        if node.info.role == Role::Edge {
            let entry = room.edges.entry(id.clone());
            is_new_edge = matches!(entry, btree_map::Entry::Vacant(_));
            let edge = entry.or_insert(RoomEdge {
                since_ms: now_ms,
                ..RoomEdge::default()
            });
            edge.viewers = viewers;
            edge.members = members;
        } else {
            room.relays.insert(id.clone());
        }
        is_new_edge
    }

    /// The store will not answer the commits that are under way.
    pub fn forget_commits(&mut self) {
        for room in self.by_name.values_mut() {
            room.commit_pending = false;
            room.deleting = false;
        }
    }

    /// Returns whether the room came into use in the meantime, and needs its resource again.
    pub fn idle_room_deleted(&mut self, name: &RoomName, result: Result<(), Error>) -> bool {
        let Some(room) = self.by_name.get_mut(name) else {
            return false;
        };
        room.deleting = false;
        if result.is_err() {
            return false;
        }
        let is_needed = room.needs_log();
        if !is_needed {
            self.by_name.remove(name);
        }
        is_needed
    }
}

impl RoomsMut<'_> {
    /// A node no longer serves a room. Returns the rooms to send.
    #[must_use]
    pub fn leave(&mut self, name: &RoomName, id: &NodeId) -> Vec<RoomName> {
        let mut changed = Vec::new();
        let Some(room) = self.rooms.by_name.get_mut(name) else {
            return changed;
        };
        room.relays.remove(id);
        let was_edge = room.edges.remove(id).is_some();
        room.update_idle(self.cx.now.time);
        if was_edge {
            if room.edges.is_empty() {
                changed = self.set_occupied(name, false);
            }
            changed.push(name.clone());
        }
        changed
    }

    /// The rooms to delete, and those that have begun or ceased to retire.
    ///
    /// A border may close just before a deletion. So a room's group is first withdrawn from the snapshots, and the room is
    /// deleted at the next sweep, if its relays are still heard.
    fn retire_idle(&mut self) -> (Vec<RoomName>, Vec<RoomName>) {
        let reach = self.reach();
        let (now, has_autonomy) = (self.cx.now.time, reach.has_autonomy);
        let doubts = Vec::from_iter(self.rooms.keys().map(|name| reach.may_be_used(name)));
        let (mut due, mut changed) = (Vec::new(), Vec::new());
        for ((name, room), may_be_used) in self.rooms.by_name.iter_mut().zip(doubts) {
            let is_homed = self.policies.is_homed(name);
            if may_be_used && !is_homed {
                room.idle_since = None;
            }
            // Rooms that were read from the store and never used here become idle now.
            room.update_idle(now);
            let is_due =
                !is_homed && room.can_be_deleted(now) && !self.nodes.is_unheard(self.cx, name);
            if room.is_retiring != (is_due && has_autonomy) && !room.deleting {
                room.is_retiring = !room.is_retiring;
                changed.push(name.clone());
            } else if is_due && due.len() < MAX_DELETED {
                due.push(name.clone());
            }
        }
        (due, changed)
    }

    /// Deletes rooms that have been idle for long enough. Returns the rooms to send.
    #[must_use]
    pub fn delete_idle(&mut self) -> Vec<RoomName> {
        let (names, changed) = self.retire_idle();
        for name in names {
            let key = Key::Room(name.clone());
            if !self.store.mirror().contains_key(&key) {
                self.rooms.by_name.remove(&name);
                continue;
            }
            if let Some(room) = self.rooms.by_name.get_mut(&name) {
                room.deleting = true;
            }
            self.store
                .commit_unaudited(self.cx, Initiator::IdleRoom(name), vec![(key, None)]);
        }
        changed
    }
}

/// A digest whose upper 20 bits name the room's group. Nodes of every release return it when they rejoin, so a leader with
/// an empty store finds the room's log.
pub(crate) fn with_group(digest: u64, group: GroupId) -> u64 {
    u64::from(group.era()) << 60 | (group.counter() & 0xffff) << 44 | digest & ((1 << 44) - 1)
}

/// The entries of a tenant's rooms.
pub(crate) fn of_tenant<'a, T>(
    all: &'a BTreeMap<RoomName, T>,
    tenant: &'a Tenant,
) -> impl Iterator<Item = (&'a RoomName, &'a T)> {
    let rooms = (first_room(tenant).into_iter()).flat_map(|first| all.range(first..));
    rooms.take_while(move |(name, _)| name.tenant == *tenant)
}

/// No room of the tenant sorts before this name.
pub(crate) fn first_room(tenant: &Tenant) -> Option<RoomName> {
    let (tenant, room) = (tenant.clone(), "-".parse().ok()?);
    Some(RoomName { tenant, room })
}
