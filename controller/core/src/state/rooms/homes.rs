//! Created rooms with a home region. They are placed there without any user, and stay placed while they are created.

use longspan_proto::{ids::RoomName, time::Time};

use super::{Room, Rooms};
use crate::state::{
    RoomsMut,
    context::schedule,
    key::{GroupId, Key},
    policies::Policies,
};

/// A tenant's new home may concern 50,000 rooms, whose commits must not delay claims.
// limit: rooms that are being placed at their homes | backbone: none | The others wait, new rooms first
const MAX_PLACING: usize = 16;

impl Room {
    /// Whether only its home keeps it: it was never used under this leader, or not within the last hour.
    pub(crate) fn is_dormant(&self, policies: &Policies, name: &RoomName, now: Time) -> bool {
        !self.is_used() && (self.used_since_ms == 0 || self.is_idle(now)) && policies.is_homed(name)
    }
}

impl Rooms {
    /// When [`RoomsMut::next_homeless`] may have a room.
    pub fn homes_due(&self) -> Option<Time> {
        self.homes.due
    }
}

impl RoomsMut<'_> {
    fn is_homeless(&self, name: &RoomName) -> bool {
        let is_placed = |room: &Room| {
            room.commit_pending
                || (room.group.is_some()
                    && self.store.mirror().contains_key(&Key::Room(name.clone())))
        };
        self.policies.is_homed(name) && !self.rooms.get(name).is_some_and(is_placed)
    }

    /// Queues those of these rooms that lack their group, before all others.
    pub fn queue_homeless<'n>(&mut self, names: impl Iterator<Item = &'n RoomName>) {
        for name in names {
            if self.rooms.homes.waiting.len() <= self.policies.controls().len()
                && self.is_homeless(name)
            {
                self.rooms.homes.waiting.push_front(name.clone());
            }
        }
        self.continue_homes();
    }

    pub fn queue_all_homeless(&mut self) {
        let policies = self.policies;
        self.rooms.homes.waiting.clear();
        self.queue_homeless(policies.controls().keys());
    }

    pub fn continue_homes(&mut self) {
        if !self.rooms.homes.waiting.is_empty() {
            schedule(&mut self.rooms.homes.due, self.cx.now.time);
        }
    }

    /// The next room to place, if another commit may begin.
    pub fn next_homeless(&mut self) -> Option<RoomName> {
        let Rooms { homes, by_name, .. } = &mut *self.rooms;
        homes.due = None;
        homes
            .placing
            .retain(|name| by_name.get(name).is_some_and(|room| room.commit_pending));
        // After a lost store only a room's edges know where its log is.
        let must_wait =
            !self.store.is_up() || self.grace.is_running() || self.store.may_lack_restrictions();
        if must_wait || homes.placing.len() >= MAX_PLACING {
            return None;
        }
        loop {
            let name = self.rooms.homes.waiting.pop_front()?;
            if self.is_homeless(&name) {
                return Some(name);
            }
        }
    }

    /// A room that has a log keeps it.
    pub fn place_at_home(&mut self, name: RoomName, group: GroupId) {
        self.rooms.dormant += usize::from(!self.rooms.contains_key(&name));
        let known = self.rooms.by_name.entry(name.clone()).or_default().group;
        self.commit_placement(&name, known.or(Some(group)), 0);
        self.rooms.homes.placing.push(name);
    }
}
