//! A tenant's quota of rooms. An edge also serves a room to refuse a user, so a room counts only from its first session.

use longspan_proto::ids::{RoomName, Tenant};

use super::State;

impl State {
    /// The rooms that count against a tenant's quota, in the order in which they were occupied.
    pub(super) fn occupied_rooms<'a>(&'a self, tenant: &'a Tenant) -> Vec<&'a RoomName> {
        let rooms = self.rooms_of(tenant);
        let occupied = rooms.filter(|(name, room)| room.is_occupied && !self.is_closed(name));
        let mut occupied = Vec::from_iter(occupied.map(|(name, room)| (room.used_since_ms, name)));
        occupied.sort_unstable();
        occupied.into_iter().map(|(_, name)| name).collect()
    }

    /// The quota of a room's tenant, if the rooms before it have used that up.
    pub(super) fn exceeded_room_quota(&self, name: &RoomName) -> Option<u32> {
        let quota = self.quotas(&name.tenant).rooms?;
        let occupied = self.occupied_rooms(&name.tenant).into_iter();
        let before = occupied.take_while(|other| *other != name).count();
        (before >= quota as usize).then_some(quota)
    }

    /// A room has got its first session, or gives up its place in the quota.
    pub(super) fn set_occupied(&mut self, name: &RoomName, is_occupied: bool) {
        let room = self.rooms.get_mut(name);
        if let Some(room) = room.filter(|room| room.is_occupied != is_occupied) {
            room.is_occupied = is_occupied;
            room.used_since_ms = self.now.unix_ms;
            if self.quotas(&name.tenant).rooms.is_some() {
                self.notify_room(name);
                self.apply_room_quota(&name.tenant);
            }
        }
    }

    /// Frees the places of empty rooms that edges still serve, such as for users whom they keep refusing.
    pub(super) fn vacate_empty_rooms(&mut self) {
        let rooms = self.rooms.iter();
        let empty = rooms.filter(|(_, room)| room.is_occupied && !room.has_sessions());
        for name in Vec::from_iter(empty.map(|(name, _)| name.clone())) {
            self.set_occupied(&name, false);
        }
    }

    /// One room more or less may count. Updates the last room within the quota, and those that wait for a place.
    pub(super) fn apply_room_quota(&mut self, tenant: &Tenant) {
        let Some(quota) = self.quotas(tenant).rooms.map(|quota| quota as usize) else {
            return;
        };
        let occupied = self.occupied_rooms(tenant);
        let last = quota.checked_sub(1).and_then(|last| occupied.get(last));
        let has_crossed = occupied.len() == quota || occupied.len() + 1 == quota;
        let rooms = self.rooms_of(tenant).take_while(|_| has_crossed);
        let waiting = rooms.filter(|(_, room)| !room.is_occupied && !room.edges.is_empty());
        let changed = waiting.map(|(name, _)| name).chain(last.copied());
        for name in Vec::from_iter(changed.cloned()) {
            self.notify_room(&name);
        }
    }
}
