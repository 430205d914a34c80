//! Creates the resources of rooms in use, and places each room once in a group of its region, by the
//! consistent-hash ring over that region's groups. A room whose residency binds its log has groups of that residency.

use longspan_proto::ids::{Generation, RoomName};
use longspan_topology::ring::Ring;

use super::super::{
    Node, Now, Room, State,
    calls::Initiator,
    commit::Change,
    key::{GroupId, Key},
    pool::{Pool, is_allowed},
    resource,
    rooms::with_group,
};
use longspan_store::{Compare, Error};

/// How often a placement is repeated because the store has changed.
const MAX_RETRIES: u32 = 5;

impl Room {
    /// The resource that the store should have.
    pub(in super::super) fn resource(&self) -> resource::Room {
        resource::Room {
            created_ms: self.created_ms,
            group: self.group,
            moved: self.moved,
            moving: self.moving.as_deref().cloned(),
            last_move: self.last_move.as_deref().cloned(),
        }
    }
}

impl State {
    /// Places all rooms that have no resource or no group.
    pub(in super::super) fn place_rooms(&mut self, now: Now) {
        // Both are sorted, and one pass is much faster than a search for each room.
        let stored = self.mirror.keys().filter_map(|key| match key {
            Key::Room(name) => Some(name),
            _ => None,
        });
        let mut stored = stored.peekable();
        let unplaced = self.rooms.iter().filter(|(name, room)| {
            while stored.next_if(|it| it < name).is_some() {}
            room.group.is_none() || stored.peek() != Some(name)
        });
        let names: Vec<RoomName> = unplaced.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.place_room(now, &name);
        }
    }

    /// Tries again to place the rooms that could not be placed, without looking at all others.
    pub(in super::super) fn place_waiting_rooms(&mut self, now: Now) {
        if self.store_up && self.grace.until().is_none() {
            for name in std::mem::take(&mut self.unplaced) {
                self.place_room(now, &name);
            }
        }
    }

    /// Creates the resource of a room in use if there is none, and places the room in a group if it is in
    /// none. Where groups are missing, they are requested; the room is placed when they exist.
    pub(in super::super) fn place_room(&mut self, now: Now, name: &RoomName) {
        self.try_to_place(now, name, 0);
    }

    fn try_to_place(&mut self, now: Now, name: &RoomName, attempt: u32) {
        let Some(room) = self.rooms.get(name).filter(|room| room.needs_log()) else {
            return;
        };
        let key = Key::Room(name.clone());
        let is_stored = self.mirror.contains_key(&key);
        let old_group = room.group;
        if old_group.is_some() && is_stored {
            self.unplaced.remove(name);
            return;
        }
        self.unplaced.insert(name.clone());
        if room.commit_pending || !self.store_up || self.grace.until().is_some() {
            return;
        }
        let held = room
            .held_digest
            .filter(|_| old_group.is_none() && self.may_lack_restrictions());
        let former = held.and_then(|digest| {
            self.groups
                .known
                .iter()
                .find(|(id, _)| with_group(digest, **id) == digest)
        });
        let group = match former {
            Some((id, known)) => known.is_stored.then_some(*id),
            None => old_group.or_else(|| self.group_for(now, name)),
        };
        if group.is_none() && is_stored {
            return;
        }
        let Some(room) = self.rooms.get_mut(name) else {
            return;
        };
        room.commit_pending = true;
        let resource = resource::Room {
            created_ms: match room.created_ms {
                0 => now.unix_ms,
                known => known,
            },
            group,
            ..room.resource()
        };
        self.commit(Change {
            initiator: Initiator::Placement {
                room: name.clone(),
                attempt,
            },
            resources: vec![(key, Some(longspan_store::encode(&resource)))],
            condition: group.map(|group| Compare::Present(Key::Group(group).to_string())),
            event: None,
            audit_actor: None,
        });
    }

    pub(in super::super) fn placement_committed(
        &mut self,
        now: Now,
        name: &RoomName,
        attempt: u32,
        result: Result<(), Error>,
    ) {
        let Some(room) = self.rooms.get_mut(name) else {
            return;
        };
        room.commit_pending = false;
        match result {
            Ok(()) => {
                self.notify_room(name);
                // A room without a group may find one by now.
                self.place_room(now, name);
            }
            Err(Error::Conflict) if attempt < MAX_RETRIES => {
                self.try_to_place(now, name, attempt + 1);
            }
            // Repeated when the store is back, or at the next sweep.
            Err(_) => {}
        }
    }

    /// The group in which a room would be placed now; none: there is none yet.
    pub(in super::super) fn group_for(&mut self, now: Now, name: &RoomName) -> Option<GroupId> {
        let pool = self.pool_for(name)?;
        if self.request_groups(now, &pool, &name.tenant) {
            return None;
        }
        let mut group = self.group_on_ring(&pool, name)?;
        // After a lost store the ring leads a room back to its log.
        if self.lacks_quorum(group) && !self.may_lack_restrictions() {
            group = self.nearest_working_group(&pool, name).unwrap_or(group);
        }
        // A group from a relay's disk is not used before it is in the store.
        let known = self.groups.known.get(&group);
        known.is_some_and(|known| known.is_stored).then_some(group)
    }

    /// Its region is that of the room's first edge (else of its first publisher, else of its present group, else
    /// the likely one of a prepared room), or the nearest one with a relay that can be a group member.
    fn pool_for(&self, name: &RoomName) -> Option<Pool> {
        let room = self.rooms.get(name)?;
        let residency = self.allowed_countries(name).unwrap_or_default();
        let is_usable =
            |node: &&Node| self.usable_disk(node).is_some() && is_allowed(&residency, &node.info);
        let relays = self.nodes.values().filter(is_usable).map(|node| &node.info);
        let first_edge = room.edges.iter().min_by_key(|(_, edge)| edge.since_ms);
        let first_edge = first_edge.map(|(edge, _)| edge);
        let publisher = room.streams.values().next().map(|s| &s.resource.origin);
        let leader = || Some(self.group_leader(room.group?)?.0);
        let likely = || self.likely_node(name, relays.clone());
        let at = first_edge.or(publisher).or_else(leader).or_else(likely)?;
        let at = &self.nodes.get(at)?.info;
        if self.relays_in(&at.region).any(|relay| is_usable(&relay)) {
            let region = at.region.clone();
            return Some(Pool { region, residency });
        }
        let nearest = relays.min_by(|a, b| {
            (at.distance_km(a).total_cmp(&at.distance_km(b))).then_with(|| a.id.cmp(&b.id))
        });
        let region = nearest?.region.clone();
        Some(Pool { region, residency })
    }

    /// A group of the same residency that has a quorum, in the nearest region with one.
    fn nearest_working_group(&self, pool: &Pool, room: &RoomName) -> Option<GroupId> {
        let here = &self.relays_in(&pool.region).next()?.info;
        let working = Vec::from_iter(self.groups.known.iter().filter_map(|(id, known)| {
            let there = &self.relays_in(&known.resource.region).next()?.info;
            (known.resource.residency == pool.residency && !self.lacks_quorum(*id))
                .then(|| (here.distance_km(there) as u64, id.0))
        }));
        let (least_km, _) = working.iter().min()?;
        let nearest = working.iter().filter(|(km, _)| km == least_km);
        Ring::new(nearest.map(|(_, id)| *id))
            .group(room)
            .map(Generation)
    }

    fn group_on_ring(&mut self, pool: &Pool, room: &RoomName) -> Option<GroupId> {
        let known = &self.groups.known;
        let ring = self.groups.rings.entry(pool.clone()).or_insert_with(|| {
            let here = known.iter().filter(|(_, k)| pool.has(&k.resource));
            Ring::new(here.map(|(id, _)| id.0))
        });
        ring.group(room).map(Generation)
    }
}
