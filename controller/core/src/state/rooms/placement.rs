//! Creates the resources of rooms in use, which name their placement groups.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{NodeId, RoomName};
use longspan_store::Compare;
use longspan_topology::graph;

use super::{Room, Rooms};
use crate::state::{
    RoomsMut,
    calls::Initiator,
    key::{GroupId, Key},
    resource,
    store::{Store, commit::Change},
};

impl Room {
    /// The resource that the store should have.
    pub(crate) fn resource(&self) -> resource::Room {
        resource::Room {
            created_ms: self.created_ms,
            group: self.group,
            moved: self.moved,
            moving: self.moving.as_deref().cloned(),
            last_move: self.last_move.as_deref().cloned(),
            countries: self.countries.clone(),
        }
    }

    pub(super) fn add_countries<'a>(&mut self, countries: impl IntoIterator<Item = &'a String>) {
        for country in countries {
            if graph::country(country).is_some() && !self.countries.contains(country) {
                self.countries.push(country.clone());
            }
        }
    }

    fn has_new_countries(&self) -> bool {
        self.countries.len() > self.countries_stored
    }
}

impl Rooms {
    /// All rooms that have no resource or no group.
    pub fn all_unplaced(&self, store: &Store) -> Vec<RoomName> {
        // Both are sorted, and one pass is much faster than a search for each room.
        let stored = store.mirror().keys().filter_map(|key| match key {
            Key::Room(name) => Some(name),
            _ => None,
        });
        let mut stored = stored.peekable();
        let unplaced = self.by_name.iter().filter(|(name, room)| {
            while stored.next_if(|it| it < name).is_some() {}
            room.group.is_none() || room.has_new_countries() || stored.peek() != Some(name)
        });
        unplaced.map(|(name, _)| name.clone()).collect()
    }

    /// The rooms that could not be placed so far.
    pub fn take_unplaced(&mut self) -> BTreeSet<RoomName> {
        std::mem::take(&mut self.unplaced)
    }

    pub fn place_later(&mut self, name: RoomName) {
        self.unplaced.insert(name);
    }

    /// The number of rooms in each group that has any.
    pub fn count_by_group(&self) -> BTreeMap<GroupId, usize> {
        let mut rooms: BTreeMap<GroupId, usize> = BTreeMap::new();
        for group in self.by_name.values().filter_map(|room| room.group) {
            *rooms.entry(group).or_default() += 1;
        }
        rooms
    }

    /// The store has answered a change of a room's resource.
    pub fn commit_ended(&mut self, name: &RoomName) {
        if let Some(room) = self.by_name.get_mut(name) {
            room.commit_pending = false;
        }
    }
}

impl RoomsMut<'_> {
    /// A node serves a room. Its countries are stored when the room is placed next.
    pub fn note_countries(&mut self, name: &RoomName, node: &NodeId) {
        if let Some(room) = self.rooms.by_name.get_mut(name) {
            room.add_countries(self.nodes.countries_of(node));
        }
    }

    /// Notes whether a room lacks its resource or its group. Returns whether it does, and can be placed now.
    pub fn begin_placement(&mut self, name: &RoomName) -> bool {
        let Some(room) = self.rooms.by_name.get(name).filter(|room| room.needs_log()) else {
            return false;
        };
        if room.group.is_some()
            && !room.has_new_countries()
            && self.store.mirror().contains_key(&Key::Room(name.clone()))
        {
            self.rooms.unplaced.remove(name);
            return false;
        }
        self.rooms.unplaced.insert(name.clone());
        !room.commit_pending && self.store.is_up() && !self.grace.is_running()
    }

    /// Writes a room's resource, unless that would add nothing to the stored one.
    pub fn commit_placement(&mut self, name: &RoomName, group: Option<GroupId>, attempt: u32) {
        let key = Key::Room(name.clone());
        let Some(room) = self.rooms.by_name.get_mut(name) else {
            return;
        };
        if group.is_none() && !room.has_new_countries() && self.store.mirror().contains_key(&key) {
            return;
        }
        room.commit_pending = true;
        let resource = resource::Room {
            created_ms: match room.created_ms {
                0 => self.cx.now.unix_ms,
                known => known,
            },
            group,
            ..room.resource()
        };
        let change = Change {
            initiator: Initiator::Placement {
                room: name.clone(),
                attempt,
            },
            resources: vec![(key, Some(longspan_store::encode(&resource)))],
            condition: group.map(|group| Compare::Present(Key::Group(group).to_string())),
            event: None,
            audit_actor: None,
        };
        self.store.commit(self.cx, change);
    }
}
