//! Erases the data of a tenant, a room or a participant in all rooms of the group (docs/decisions/erasure.md).
//!
//! A room that is being transferred must not change, so it is left out, and the controller repeats the erasure.

use longspan_proto::{
    control::{Erased, Erasure},
    ids::RoomName,
    wire::envelope::Envelope,
};

use super::{StateMachine, cost};
use crate::{Rules, journal::Journal};

impl StateMachine {
    /// What an erasure would erase now.
    pub fn erasable(&self, erasure: &Erasure, rules: Rules) -> Erased {
        let rooms = self.rooms().filter(|(name, _)| erasure.covers_room(name));
        let mut erased = Erased {
            items: rooms
                .map(|(_, room)| room.erasable(erasure, rules) as u64)
                .sum(),
            connected: Vec::new(),
        };
        for (name, journal) in self.journals_of(erasure) {
            erased.items += journal.erasable(erasure) as u64;
            if journal.is_present(&erasure.identity) {
                erased.connected.push(name.room.to_string());
            }
        }
        erased
    }

    /// Whether a room that an erasure concerns is being transferred from or to this group.
    pub fn is_transferring(&self, erasure: &Erasure) -> bool {
        let closed = self.closed_rooms().map(|(name, _)| name);
        (closed.chain(self.incoming_rooms())).any(|name| erasure.covers_room(name))
    }

    fn journals_of(&self, erasure: &Erasure) -> impl Iterator<Item = (&RoomName, &Journal)> {
        self.journals()
            .filter(|(name, _)| !erasure.only_messages && erasure.covers_room(name))
    }

    /// Returns the messages to publish.
    pub(super) fn erase(&mut self, erasure: &Erasure, rules: Rules) -> Vec<Envelope> {
        let mut published = Vec::new();
        for (name, entry) in &mut self.rooms {
            if erasure.covers_room(name) && entry.closed.is_none() {
                self.cost -= cost(name, &entry.room);
                published.extend(entry.room.erase(self.time, name, erasure, rules));
                self.cost += cost(name, &entry.room);
                // Nobody else releases the holds of a removed tenant. One that is still needed is renewed in time.
                if erasure.identity.is_empty() && !erasure.only_messages {
                    entry.last_used = entry.last_used.min(self.time);
                }
            }
        }
        let journals = self.journals_of(erasure).map(|(name, _)| name.clone());
        for name in Vec::from_iter(journals) {
            if !self.is_closed(&name) {
                self.journals.erase(&name, erasure);
            }
        }
        published
    }
}

#[cfg(test)]
mod tests;
