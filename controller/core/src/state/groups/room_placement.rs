//! Chooses a room's group in its region, by the consistent-hash ring over that region's groups. A room whose residency
//! binds its log has groups of that residency.

use longspan_proto::ids::{Generation, RoomName};
use longspan_topology::ring::Ring;

use super::{
    Groups,
    pool::{Pool, is_allowed},
};
use crate::state::{GroupsMut, key::GroupId, nodes::Node, rooms::with_group};

impl Groups {
    fn group_on_ring(&mut self, pool: &Pool, room: &RoomName) -> Option<GroupId> {
        let known = &self.known;
        let ring = self.rings.entry(pool.clone()).or_insert_with(|| {
            let here = known.iter().filter(|(_, k)| pool.has(&k.resource));
            Ring::new(here.map(|(id, _)| id.0))
        });
        ring.group(room).map(Generation)
    }
}

impl GroupsMut<'_> {
    /// The group for a room's resource: the one that has its log, or else a new one.
    pub fn choose_group(&mut self, name: &RoomName) -> Option<GroupId> {
        let room = self.rooms.get(name)?;
        let held = room
            .held_digest
            .filter(|_| room.group.is_none() && self.store.may_lack_restrictions());
        let former = held.and_then(|digest| {
            self.groups
                .known
                .iter()
                .find(|(id, _)| with_group(digest, **id) == digest)
        });
        match former {
            Some((id, known)) => known.is_stored.then_some(*id),
            None => room.group.or_else(|| self.group_for(name)),
        }
    }

    /// The group in which a room would be placed now; none: there is none yet.
    pub fn group_for(&mut self, name: &RoomName) -> Option<GroupId> {
        let pool = self.home_pool(name).or_else(|| self.pool_for(name))?;
        if self.request(&pool, &name.tenant) {
            return None;
        }
        let mut group = self.groups.group_on_ring(&pool, name)?;
        // After a lost store the ring leads a room back to its log.
        if self
            .groups
            .lacks_quorum(self.cx, self.nodes, self.overrides, group)
            && !self.store.may_lack_restrictions()
        {
            group = self.nearest_working_group(&pool, name).unwrap_or(group);
        }
        // A group from a relay's disk is not used before it is in the store.
        let known = self.groups.known.get(&group);
        known.is_some_and(|known| known.is_stored).then_some(group)
    }

    /// The same, but only a group in the room's home region.
    pub fn group_at_home(&mut self, name: &RoomName) -> Option<GroupId> {
        let pool = self.home_pool(name)?;
        let group = self.group_for(name)?;
        pool.has(self.groups.resource(group)?).then_some(group)
    }

    /// None if the room has no home, or no relay there can be a member of its group.
    fn home_pool(&self, name: &RoomName) -> Option<Pool> {
        let region = self.policies.home_of(name)?.clone();
        let residency = self.policies.allowed_countries(name).unwrap_or_default();
        let is_usable = self.nodes.relays_in(&region).any(|relay| {
            self.overrides.usable_disk(relay).is_some() && is_allowed(&residency, &relay.info)
        });
        is_usable.then_some(Pool { region, residency })
    }

    /// Its region is that of the room's first edge (else of its first publisher, else of its present group, else
    /// the likely one of a prepared room), or the nearest one with a relay that can be a group member.
    fn pool_for(&self, name: &RoomName) -> Option<Pool> {
        let room = self.rooms.get(name)?;
        let residency = self.policies.allowed_countries(name).unwrap_or_default();
        let is_usable = |node: &&Node| {
            self.overrides.usable_disk(node).is_some() && is_allowed(&residency, &node.info)
        };
        let relays = self.nodes.values().filter(is_usable).map(|node| &node.info);
        let first_edge = room.edges.iter().min_by_key(|(_, edge)| edge.since_ms);
        let first_edge = first_edge.map(|(edge, _)| edge);
        let publisher = room.streams.values().next().map(|s| &s.resource.origin);
        let leader = || Some(self.groups.leader(self.nodes, room.group?)?.0);
        let likely = || self.rooms.likely_node(self.nodes, name, relays.clone());
        let at = first_edge.or(publisher).or_else(leader).or_else(likely)?;
        let at = &self.nodes.get(at)?.info;
        if self
            .nodes
            .relays_in(&at.region)
            .any(|relay| is_usable(&relay))
        {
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
        let here = &self.nodes.relays_in(&pool.region).next()?.info;
        let working = Vec::from_iter(self.groups.known.iter().filter_map(|(id, known)| {
            let there = &self.nodes.relays_in(&known.resource.region).next()?.info;
            (known.resource.residency == pool.residency
                && !self
                    .groups
                    .lacks_quorum(self.cx, self.nodes, self.overrides, *id))
            .then(|| (here.distance_km(there) as u64, id.0))
        }));
        let (least_km, _) = working.iter().min()?;
        let nearest = working.iter().filter(|(km, _)| km == least_km);
        Ring::new(nearest.map(|(_, id)| *id))
            .group(room)
            .map(Generation)
    }
}
