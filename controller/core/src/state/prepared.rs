//! Rooms whose state and messages were set ahead of their class. They are placed in a group without any user, and stay
//! there. `platform::preparation` writes the resources, and has the groups keep the logs.

use std::collections::BTreeMap;

use longspan_proto::ids::{NodeId, RoomName, Tenant};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use super::{
    Now, State,
    key::{self, Key},
    resource,
};

/// A class has begun when it has this many members after its start time. One is a teacher who looks at the room.
const MEMBERS_OF_A_CLASS: u32 = 2;
/// The tenant's rooms whose edges suggest the region of a prepared one.
const SAMPLED_ROOMS: usize = 100;

/// A room whose log is kept until its class has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    /// The creation of the room that it belongs to, Unix ms.
    pub created_ms: u64,
}

impl Resource for Prepared {
    const KIND: &str = "prepared room";
    const KEYS: &[&str] = key::PREPARED;
    /// Each takes a place in a placement group.
    const LIMIT: Limit = Limit {
        per_tenant: 5_000,
        ..Limit::shared(
            10_000,
            "prepared rooms",
            "set state and messages closer to the start",
        )
    };
    type Id = RoomName;

    fn tenant(&self, room: &RoomName) -> Option<Tenant> {
        Some(room.tenant.clone())
    }
}

impl State {
    /// A resource was written, or deleted.
    pub(super) fn prepared_stored(&mut self, now: Now, name: RoomName, is_prepared: bool) {
        if is_prepared {
            self.rooms.entry(name.clone()).or_default().is_prepared = true;
            if !self.mirror.contains_key(&Key::Room(name.clone())) {
                self.place_room(now, &name);
            }
        } else if let Some(room) = self.rooms.get_mut(&name) {
            // Its log lasts for another hour, like that of any room.
            (room.is_prepared, room.idle_since) = (false, None);
        }
    }

    /// The resource that a room needs for a message, if it is created and its class is still to come.
    pub fn preparation(&self, name: &RoomName) -> Option<Prepared> {
        let control = self.room_resource(name).filter(|room| room.is_created())?;
        let has_sessions = self.rooms.get(name).is_some_and(|room| room.has_sessions());
        let created_ms = control.created_ms;
        (!has_sessions || control.is_before_start(self.now.unix_ms))
            .then_some(Prepared { created_ms })
    }

    /// Whether the class that a room was prepared for has neither begun, ended nor expired.
    pub fn awaits_class(&self, name: &RoomName, prepared: &Prepared) -> bool {
        let edges = self
            .rooms
            .get(name)
            .into_iter()
            .flat_map(|room| room.edges.values());
        let members = edges.fold(0, |sum: u32, edge| sum.saturating_add(edge.members));
        self.room_resource(name).is_some_and(|control| {
            control.is_created()
                && control.created_ms == prepared.created_ms
                && (members < MEMBERS_OF_A_CLASS || control.is_before_start(self.now.unix_ms))
        })
    }

    /// Where a room without users will probably have them: at the edge that has opened most of its tenant's rooms, or
    /// else in the region with the most of these relays.
    pub(super) fn likely_node<'a>(
        &'a self,
        name: &RoomName,
        relays: impl Iterator<Item = &'a resource::Node>,
    ) -> Option<&'a NodeId> {
        let mut rooms_by_edge = BTreeMap::<&NodeId, usize>::new();
        let first_edges = self.rooms_of(&name.tenant).filter_map(|(_, room)| {
            let (edge, _) = room.edges.iter().min_by_key(|(_, edge)| edge.since_ms)?;
            Some(&self.nodes.get(edge)?.info.id)
        });
        for edge in first_edges.take(SAMPLED_ROOMS) {
            *rooms_by_edge.entry(edge).or_default() += 1;
        }
        let busiest = rooms_by_edge.into_iter().max_by_key(|(_, rooms)| *rooms);
        busiest.map(|(edge, _)| edge).or_else(|| {
            let mut by_region = BTreeMap::<_, Vec<&NodeId>>::new();
            for relay in relays {
                by_region.entry(&relay.region).or_default().push(&relay.id);
            }
            by_region.into_values().max_by_key(Vec::len)?.pop()
        })
    }
}
