//! Tenants' [shares](longspan_proto::share) of a placement group's rooms and memory. Pure.
//!
//! The group's leader enforces them, by what it proposes. The state machine knows only the limits of the whole group, so
//! all members stay in step.

use std::collections::BTreeSet;

use longspan_proto::{
    control::{LimitUse, Tenancy, journal_change::Change},
    ids::{RoomName, SessionId},
    share::Tally,
    wire::{envelope::Class, room::Answer},
};

use crate::{
    Refusal, Retention, Room,
    state_machine::{Command, MAX_JOURNAL_BYTES, StateMachine, cost as room_cost},
};

/// Rooms whose history is halved, and journals that are evicted, at a time.
const MAX_SHED: usize = 1_024;

/// What the tenants of a group hold: as counted last, and what was admitted since.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    tenancy: Tenancy,
    rooms: Tally,
    /// Without retained messages, which give way instead.
    bytes: Tally,
    new_rooms: BTreeSet<RoomName>,
}

impl Shares {
    /// Counts what the tenants hold now.
    pub fn count(state: &StateMachine, tenancy: Tenancy) -> Shares {
        Shares {
            tenancy,
            rooms: tally(state, |_, _| 1),
            bytes: tally(state, |name, room| {
                room_cost(name, room) - room.history_bytes()
            }),
            new_rooms: BTreeSet::new(),
        }
    }

    /// Whether a command may be proposed. If not, the error is its answer, as at the limits of the whole group.
    pub fn admit(&mut self, state: &StateMachine, command: &Command) -> Result<(), Answer> {
        let answer = |session: SessionId, n| move |refusal: Refusal| refusal.answer(session, n);
        match command {
            Command::Publish(message) => {
                let is_state = message.class == Class::State;
                let kept = if is_state { message.body.len() } else { 0 };
                self.take(state, &message.room, !message.body.is_empty(), kept)
                    .map_err(answer(message.session, message.n))
            }
            Command::SetRoster { room, roster } if roster.count > 0 => self
                .take(state, room, true, 0)
                .map_err(answer(roster.session, roster.version)),
            Command::Skip { room, session, .. } => self
                .take(state, room, false, 0)
                .map_err(answer(*session, 0)),
            Command::Hold { room, until: 1.. } | Command::BeginClass { room, .. } => self
                .take(state, room, false, 0)
                .map_err(answer(SessionId([0; 16]), 0)),
            _ => Ok(()),
        }
    }

    /// Whether the strokes of a tenant's rooms may exceed the general limits. They leave a quarter of its share for the rest.
    pub fn has_space_for_strokes(&self, state: &StateMachine, tenant: &str) -> bool {
        let limit = state.limits().log_bytes / 4 * 3;
        self.bytes.admits(limit, tenant, &self.tenancy)
    }

    /// `grows`: the command needs memory, of which `kept` bytes do not give way.
    fn take(
        &mut self,
        state: &StateMachine,
        room: &RoomName,
        grows: bool,
        kept: usize,
    ) -> Result<(), Refusal> {
        let (limits, tenant) = (state.limits(), &*room.tenant);
        // Alone, a tenant meets the exact limits of the state machine.
        let is_beyond = |held: &Tally, limit| is_beyond(held, limit, tenant, &self.tenancy);
        let is_new = state.room(room).is_none() && !self.new_rooms.contains(room);
        if is_new && is_beyond(&self.rooms, limits.rooms) {
            let limit = limits.rooms;
            return Err(Refusal::TooManyRooms { limit });
        } else if (is_new || grows) && is_beyond(&self.bytes, limits.log_bytes) {
            return Err(Refusal::Full {
                what: "bytes, shared with the other rooms and tenants of its group",
                limit: limits.log_bytes,
            });
        }
        self.bytes.add(tenant, kept);
        if is_new {
            self.rooms.add(tenant, 1);
            self.new_rooms.insert(room.clone());
        }
        Ok(())
    }

    /// The commands that take retained messages and journals from the largest tenant, if it is beyond its share. Otherwise
    /// the state machine would take them from all tenants when the group is full.
    pub fn shed(&self, state: &StateMachine) -> Vec<Command> {
        let mut commands = self.halve_histories(state);
        commands.extend(self.evict_journals(state));
        commands
    }

    fn halve_histories(&self, state: &StateMachine) -> Vec<Command> {
        let (mut held, limit) = (tally(state, room_cost), state.limits().log_bytes);
        let Some(tenant) = self.greediest(&held, limit) else {
            return Vec::new();
        };
        let is_own =
            |(name, room): &(&RoomName, &Room)| *name.tenant == *tenant && room.history_bytes() > 0;
        let mut rooms = Vec::from_iter(state.rooms().filter(is_own));
        rooms.sort_by_key(|(_, room)| std::cmp::Reverse(room.history_bytes()));
        let mut commands = Vec::new();
        for (name, room) in rooms.into_iter().take(MAX_SHED) {
            if !is_beyond(&held, limit, &tenant, &self.tenancy) {
                break;
            }
            let (before, bytes) = (room.retention(), room.history_bytes() / 2);
            held.remove(&tenant, bytes);
            // The second command restores the retention, but not the messages.
            commands.extend([Retention { bytes, ..before }, before].map(|retention| {
                let room = name.clone();
                Command::SetRetention { room, retention }
            }));
        }
        commands
    }

    fn evict_journals(&self, state: &StateMachine) -> Vec<Command> {
        let costs = state.journals();
        let mut held = Tally::from_iter(costs.map(|(room, of)| (&*room.tenant, of.cost())));
        let Some(tenant) = self.greediest(&held, MAX_JOURNAL_BYTES) else {
            return Vec::new();
        };
        let own = state.journals().filter(|(room, _)| *room.tenant == *tenant);
        let mut own = Vec::from_iter(own);
        own.sort_by_key(|(_, journal)| journal.rank());
        let mut commands = Vec::new();
        for (room, journal) in own.into_iter().take(MAX_SHED) {
            if !is_beyond(&held, MAX_JOURNAL_BYTES, &tenant, &self.tenancy) {
                break;
            }
            held.remove(&tenant, journal.cost());
            let evict = Change::Evict(Default::default());
            commands.push(Command::journal(room.clone(), evict));
        }
        commands
    }

    /// The largest tenant, if it is beyond its share.
    fn greediest(&self, held: &Tally, limit: usize) -> Option<String> {
        let largest = held.largest();
        let beyond = largest.filter(|tenant| is_beyond(held, limit, tenant, &self.tenancy));
        beyond.map(str::to_owned)
    }

    /// The use of the group's limits, without what gives way: retained messages, and the journals of finished classes.
    pub fn report(&self, state: &StateMachine) -> [LimitUse; 3] {
        let needed = state.journals().filter(|(_, of)| !of.is_finished());
        let journals = Tally::from_iter(needed.map(|(room, of)| (&*room.tenant, of.cost())));
        [
            self.rooms.report("rooms per group", state.limits().rooms),
            (self.bytes).report("bytes per group", state.limits().log_bytes),
            journals.report("bytes of journals", MAX_JOURNAL_BYTES),
        ]
    }
}

fn is_beyond(held: &Tally, limit: usize, tenant: &str, tenancy: &Tenancy) -> bool {
    held.has_others(tenant, tenancy) && !held.admits(limit, tenant, tenancy)
}

fn tally(state: &StateMachine, amount: impl Fn(&RoomName, &Room) -> usize) -> Tally {
    let rooms = state.rooms();
    Tally::from_iter(rooms.map(|(name, room)| (&*name.tenant, amount(name, room))))
}

#[cfg(test)]
mod tests;
