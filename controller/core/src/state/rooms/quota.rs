//! A tenant's quota of rooms. An edge also serves a room to refuse a user, so a room counts only from its first session.

use longspan_proto::{
    ids::{NodeId, RoomName, Tenant},
    share,
};

use super::{Rooms, first_room};
use crate::state::{RoomsMut, context::Context, nodes::Nodes, policies::Policies};

impl Rooms {
    /// The rooms that count against a tenant's quota, in the order in which they were occupied.
    pub fn occupied_rooms<'a>(
        &'a self,
        cx: &Context,
        policies: &'a Policies,
        tenant: &'a Tenant,
    ) -> Vec<&'a RoomName> {
        let rooms = self.of_tenant(tenant);
        let occupied =
            rooms.filter(|(name, room)| room.is_occupied && !policies.is_closed(cx, name));
        let mut occupied = Vec::from_iter(occupied.map(|(name, room)| (room.used_since_ms, name)));
        occupied.sort_unstable();
        occupied.into_iter().map(|(_, name)| name).collect()
    }

    /// The quota of a room's tenant, if the rooms before it have used that up.
    pub fn exceeded_room_quota(
        &self,
        cx: &Context,
        policies: &Policies,
        name: &RoomName,
    ) -> Option<u32> {
        let quota = policies.quotas(&name.tenant).rooms?;
        let occupied = self.occupied_rooms(cx, policies, &name.tenant).into_iter();
        let before = occupied.take_while(|other| *other != name).count();
        (before >= quota as usize).then_some(quota)
    }

    /// The number of rooms, without those that only their homes keep.
    pub fn open(&self) -> usize {
        self.by_name.len().saturating_sub(self.dormant)
    }

    /// Whether a room is open, or may be opened.
    pub fn admits_room(&self, cx: &Context, policies: &Policies, name: &RoomName) -> bool {
        let (limit, has_others) = (cx.limits.rooms, policies.has_other_tenants(&name.tenant));
        let own = || self.tally.of(&name.tenant);
        self.by_name.contains_key(name) || share::admits(limit, self.open(), has_others, own)
    }

    /// Counts the open rooms of each tenant again.
    pub fn recount(&mut self, cx: &Context, policies: &Policies) {
        let (dormant, open): (Vec<_>, Vec<_>) = self
            .by_name
            .iter()
            .partition(|(name, room)| room.is_dormant(policies, name, cx.now.time));
        self.tally = open.iter().map(|(name, _)| (&*name.tenant, 1)).collect();
        self.dormant = dormant.len();
    }

    /// Empty rooms that hold a place because edges still serve them, such as for users whom they keep refusing.
    pub fn vacant(&self) -> Vec<RoomName> {
        let rooms = self.by_name.iter();
        let empty = rooms.filter(|(_, room)| room.is_occupied && !room.has_sessions());
        empty.map(|(name, _)| name.clone()).collect()
    }

    /// The rooms to send when one may have begun or ceased to count: itself, those that wait for a place, and the last
    /// within the quota.
    pub fn with_quota_changes(
        &self,
        cx: &Context,
        policies: &Policies,
        name: &RoomName,
    ) -> Vec<RoomName> {
        let tenant = &name.tenant;
        let Some(quota) = policies.quotas(tenant).rooms.map(|quota| quota as usize) else {
            return vec![name.clone()];
        };
        let occupied = self.occupied_rooms(cx, policies, tenant);
        let last = quota.checked_sub(1).and_then(|last| occupied.get(last));
        let has_crossed = occupied.len() == quota || occupied.len() + 1 == quota;
        let rooms = self.of_tenant(tenant).take_while(|_| has_crossed);
        let waiting = rooms.filter(|(_, room)| !room.is_occupied && !room.edges.is_empty());
        let changed = waiting.map(|(name, _)| name).chain(last.copied());
        std::iter::once(name).chain(changed).cloned().collect()
    }
}

impl RoomsMut<'_> {
    /// A room has got its first session, or gives up its place in the quota. Returns the rooms to send.
    #[must_use]
    pub fn set_occupied(&mut self, name: &RoomName, is_occupied: bool) -> Vec<RoomName> {
        let room = self.rooms.by_name.get_mut(name);
        if let Some(room) = room.filter(|room| room.is_occupied != is_occupied) {
            room.is_occupied = is_occupied;
            room.used_since_ms = self.cx.now.unix_ms;
            if self.policies.quotas(&name.tenant).rooms.is_some() {
                return self.rooms.with_quota_changes(self.cx, self.policies, name);
            }
        }
        Vec::new()
    }

    /// A reopened room queues for the quota behind those in use.
    pub fn reopened(&mut self, name: &RoomName) {
        if let Some(room) = self.rooms.by_name.get_mut(name) {
            room.used_since_ms = self.cx.now.unix_ms;
        }
    }
}

/// Whether a node serves a room, or may begin to.
pub(crate) fn admits_room_at(
    cx: &Context,
    nodes: &Nodes,
    policies: &Policies,
    id: &NodeId,
    name: &RoomName,
) -> bool {
    let Some(node) = nodes.get(id) else {
        return false;
    };
    let (limit, tenant) = (cx.limits.rooms_per_node, &name.tenant);
    let own = || {
        let rooms = first_room(tenant).map(|first| node.rooms.range(first..));
        let rooms = rooms.into_iter().flatten();
        rooms.take_while(|room| room.tenant == *tenant).count()
    };
    node.rooms.contains(name)
        || share::admits(
            limit,
            node.rooms.len(),
            policies.has_other_tenants(tenant),
            own,
        )
}
