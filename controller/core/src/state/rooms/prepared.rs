//! Rooms whose state and messages were set ahead of their class. They are placed in a group without any user, and stay
//! there. `platform::preparation` writes the resources, and has the groups keep the logs.

use std::collections::BTreeMap;

use longspan_proto::ids::{NodeId, RoomName, Tenant};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use super::Rooms;
use crate::state::{
    RoomsMut,
    key::{self, Key},
    nodes::Nodes,
    resource,
};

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

impl Rooms {
    /// Where a room without users will probably have them: at the edge that has opened most of its tenant's rooms, or
    /// else in the region with the most of these relays.
    pub fn likely_node<'a>(
        &'a self,
        nodes: &'a Nodes,
        name: &RoomName,
        relays: impl Iterator<Item = &'a resource::Node>,
    ) -> Option<&'a NodeId> {
        let mut rooms_by_edge = BTreeMap::<&NodeId, usize>::new();
        let first_edges = self.of_tenant(&name.tenant).filter_map(|(_, room)| {
            let (edge, _) = room.edges.iter().min_by_key(|(_, edge)| edge.since_ms)?;
            Some(&nodes.get(edge)?.info.id)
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

impl RoomsMut<'_> {
    /// A resource was written, or deleted. Returns whether the room has to be placed.
    pub fn prepared_stored(&mut self, name: &RoomName, is_prepared: bool) -> bool {
        if is_prepared {
            self.rooms
                .by_name
                .entry(name.clone())
                .or_default()
                .is_prepared = true;
        } else if let Some(room) = self.rooms.by_name.get_mut(name) {
            // Its log lasts for another hour, like that of any room.
            (room.is_prepared, room.idle_since) = (false, None);
        }
        is_prepared && !self.store.mirror().contains_key(&Key::Room(name.clone()))
    }
}
