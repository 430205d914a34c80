//! Where rooms' journals are.

use longspan_proto::{features::EVENTS, ids::RoomName};

use super::{State, key::GroupId};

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
}
