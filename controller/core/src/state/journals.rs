//! What `platform::events` needs to know: where rooms' journals are, and tenants' webhooks.

use longspan_proto::{
    features::EVENTS,
    ids::{RoomName, Tenant},
};

use super::{
    State,
    key::{GroupId, Key, PlatformKey},
};

impl State {
    /// The placement groups that may have journals: all but those that a relay of an older release leads.
    pub fn groups_with_journals(&self) -> Vec<GroupId> {
        let mut groups = self.group_ids();
        groups.retain(|group| {
            let leader = self
                .group_leader(*group)
                .and_then(|it| self.nodes.get(it.0));
            leader.is_none_or(|it| EVENTS.is_in(it.info.features))
        });
        groups
    }

    /// The placement group that has a room's log.
    pub fn group_of_room(&self, room: &RoomName) -> Option<GroupId> {
        self.rooms.get(room)?.group
    }

    /// The record of a tenant's webhooks.
    pub fn webhooks<T: serde::de::DeserializeOwned>(&self, tenant: &Tenant) -> Option<T> {
        let key = Key::Platform(PlatformKey::Webhooks(tenant.clone()));
        super::record::read(&self.mirror.get(&key)?.value)
    }
}
