//! The state machine of a replicated log: all rooms of one placement group. Pure.
//!
//! Contract: the state changes only by `apply(entry)`, in the order of the log. `apply` reads no clock (an entry has its
//! time), uses no randomness and never fails: a command that is refused is refused at every member. So members that
//! applied the same entries have the same bytes, including those that were restored from a snapshot.

mod entry;
mod erasure;
mod journals;
mod snapshot;
#[cfg(test)]
mod tests;
mod transfers;

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{
    ids::{RoomName, SessionId},
    time::Time,
    wire::{
        envelope::{Class, Envelope},
        room::Answer,
        roster::Roster,
        transfer::TransferSource,
    },
};

pub(crate) use self::entry::MAX_ERASURE;
pub use self::{
    entry::{Command, Entry},
    journals::MAX_BYTES as MAX_JOURNAL_BYTES,
    snapshot::MAX_SNAPSHOT,
    transfers::{MAX_ROOM, RoomLocation},
};
use self::{
    journals::Journals,
    transfers::{ClosedRoom, Transfers},
};
use super::{Accepted, Limits, MESSAGES_PER_GROUP, Refusal, Retention, Room, Rules};

/// The rooms of a placement group.
#[derive(Debug)]
pub struct StateMachine {
    limits: Limits,
    /// The log's time: the newest time of an entry, in ms since the Unix epoch.
    time: u64,
    /// A new room begins above this sequence number: removed rooms may have used those up to it.
    seq_floor: u64,
    rooms: BTreeMap<RoomName, RoomEntry>,
    transfers: Transfers,
    journals: Journals,
    /// Bytes of memory that all rooms take, including incoming ones.
    cost: usize,
}

#[derive(Debug)]
struct RoomEntry {
    room: Room,
    /// The log's time at the last use; in the future while the room is held.
    last_used: u64,
    /// The newest transfer of the room that this group knows of; 0 for none.
    transfer_id: u64,
    /// Set if the room was transferred to this group.
    source: Option<TransferSource>,
    /// Set while the room is closed for a transfer.
    closed: Option<ClosedRoom>,
}

/// The result of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The answer for the proposer, if the command has one.
    pub answer: Option<Answer>,
    /// Messages to publish, in this order.
    pub published: Vec<Envelope>,
    /// A room that was removed, or replaced by a transferred one.
    pub removed: Option<RoomName>,
    /// The command had no effect because the room is closed for a transfer, or is in another group. The proposer sends
    /// it again to the group that has the room.
    pub room_closed: bool,
}

impl StateMachine {
    /// A state without rooms. The limits are part of the state, since members with different limits would diverge.
    pub fn new(limits: Limits) -> StateMachine {
        StateMachine {
            limits,
            time: 0,
            seq_floor: 0,
            rooms: BTreeMap::new(),
            transfers: Transfers::default(),
            journals: Journals::default(),
            cost: 0,
        }
    }

    /// The log's time: the newest time of an entry, in ms since the Unix epoch.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// The limits that the group was created with.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The longest retention that the limits allow, which new rooms have.
    pub fn max_retention(&self) -> Retention {
        Retention::max(&self.limits)
    }

    /// Reduces a retention to what the limits allow.
    pub fn clamp_retention(&self, retention: Retention) -> Retention {
        retention.clamp(&self.limits)
    }

    /// The memory that the rooms take, in bytes. An estimate that is the same at every member.
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// The number of rooms.
    pub fn len(&self) -> usize {
        self.rooms.len()
    }

    /// Whether there are no rooms.
    pub fn is_empty(&self) -> bool {
        self.rooms.is_empty()
    }

    /// A room.
    pub fn room(&self, name: &RoomName) -> Option<&Room> {
        self.rooms.get(name).map(|entry| &entry.room)
    }

    /// All rooms.
    pub fn rooms(&self) -> impl Iterator<Item = (&RoomName, &Room)> {
        self.rooms.iter().map(|(name, entry)| (name, &entry.room))
    }

    /// The rooms and the log's time at their last use.
    pub fn last_used(&self) -> impl Iterator<Item = (&RoomName, u64)> {
        self.rooms
            .iter()
            .map(|(name, entry)| (name, entry.last_used))
    }

    /// Applies the next entry of the log. The log's time never decreases.
    pub fn apply(&mut self, entry: Entry) -> Applied {
        self.time = self.time.max(entry.at);
        self.transfers.expire(self.time, &mut self.cost);
        self.execute(entry.command, Rules::Basic)
    }

    fn execute(&mut self, command: Command, rules: Rules) -> Applied {
        let mut applied = Applied {
            answer: None,
            published: Vec::new(),
            removed: None,
            room_closed: false,
        };
        if let Some(room) = command.room_in_use()
            && self.is_closed(room)
        {
            applied.room_closed = true;
            return applied;
        }
        match command {
            Command::Classroom(command) => return self.execute(*command, Rules::Classroom),
            Command::Publish(message) => {
                let (session, n) = (message.session, message.n);
                let answer = match self.publish(message, rules) {
                    Ok(accepted) => {
                        applied.published.extend(accepted.new);
                        Answer::Acked {
                            session,
                            n,
                            seq: accepted.seq,
                        }
                    }
                    Err(refusal) => refusal.answer(session, n),
                };
                applied.answer = Some(answer);
            }
            Command::ClearSheet(message) => {
                let (name, session, n) = (message.room.clone(), message.session, message.n);
                self.renew_if_held(&name);
                let clear = |room: &mut Room, now, at| room.clear_sheet(now, at, message);
                applied.answer = Some(match self.change(&name, 0, clear).flatten() {
                    Ok((seq, published)) => {
                        applied.published = published;
                        Answer::Acked { session, n, seq }
                    }
                    Err(refusal) => refusal.answer(session, n),
                });
            }
            Command::Skip {
                room,
                session,
                first,
                last,
            } => {
                // Not answered. If it is refused, so is the session's next message.
                let _ = self.change(&room, 0, |room, now, _| {
                    room.skip(now, session, first, last);
                });
            }
            Command::QueryHeld { room, session } => {
                let held = match self.rooms.contains_key(&room) {
                    true => self
                        .change(&room, 0, |room, now, _| room.held(now, session))
                        .and_then(|held| held),
                    false => Ok(0),
                };
                applied.answer = Some(match held {
                    Ok(n) => Answer::Held { session, n },
                    Err(refusal) => refusal.answer(session, 0),
                });
            }
            Command::SetRetention { room, retention } => {
                let _ = self.change(&room, 0, |room, _, _| room.set_retention(retention));
            }
            Command::RemoveIdle { room, unused_since } => {
                applied.removed = self.remove_idle(&room, unused_since).then_some(room);
            }
            Command::Hold { room, until } => {
                let refusal = self.hold(&room, until).err();
                applied.answer = refusal.map(|refusal| refusal.answer(SessionId([0; 16]), 0));
            }
            Command::BeginClass { room, after_ms } => {
                let begin = |of: &mut Room, _, at| of.begin_class(at, &room, after_ms);
                let marker = self.change(&room, 0, begin).ok().flatten();
                applied.published.extend(marker);
            }
            Command::SetRoster { room, roster } => {
                let (session, version) = (roster.session, roster.version);
                applied.answer = Some(match self.set_roster(&room, roster) {
                    Ok((held, published)) => {
                        applied.published = published;
                        Answer::RosterHeld {
                            session,
                            version: held,
                        }
                    }
                    Err(refusal) => refusal.answer(session, version),
                });
            }
            Command::ExpireRoster {
                room,
                session,
                version,
            } => {
                let expire = |of: &mut Room, _, at| of.expire_roster(at, &room, session, version);
                applied.published = self.change_existing(&room, expire).unwrap_or_default();
            }
            Command::CountMembers { room } => {
                let count = |of: &mut Room, _, at| of.count_members(at, &room);
                let summary = self.change_existing(&room, count).flatten();
                applied.published.extend(summary);
            }
            Command::Close { room, to, log } => self.close(&room, to, log),
            Command::Reopen { room, transfer_id } => self.reopen(&room, transfer_id),
            Command::Release { room, transfer_id } => {
                applied.removed = self.release(room, transfer_id);
            }
            Command::Confirm { room, transfer_id } => self.transfers.confirm(&room, transfer_id),
            Command::Part {
                room,
                transfer_id,
                index,
                last,
                bytes,
            } => {
                if let Err(refusal) =
                    self.receive_part(&room, transfer_id, index, last, &bytes, rules)
                {
                    applied.answer = Some(refusal.answer(SessionId([0; 16]), 0));
                }
            }
            Command::Open { room, transfer_id } => applied.removed = self.open(room, transfer_id),
            Command::Drop { room, transfer_id } => {
                self.transfers.drop(&room, transfer_id, &mut self.cost);
            }
            Command::Journal { room, change } => {
                let apply = |change| self.journals.apply(self.time, room, change);
                applied.answer = change.change.and_then(apply);
            }
            Command::Erase(erasure) => applied.published = self.erase(&erasure, rules),
        }
        applied
    }

    fn publish(&mut self, message: Envelope, rules: Rules) -> Result<Accepted, Refusal> {
        if message.class == Class::Ephemeral {
            return Err(Refusal::WrongClass(
                "class ephemeral cannot be stored in a log",
            ));
        }
        let deletes = message.class == Class::State && message.body.is_empty();
        let added = if deletes { 0 } else { message.body.len() };
        let name = message.room.clone();
        self.renew_if_held(&name);
        self.change(&name, added, |room, now, at| {
            room.publish(now, at, message, rules)
        })?
    }

    fn hold(&mut self, name: &RoomName, until: u64) -> Result<(), Refusal> {
        if until > 0 {
            self.renew_if_held(name);
            self.change(name, 0, |_, _, _| ())?;
        }
        if let Some(entry) = self.rooms.get_mut(name) {
            entry.last_used = until.max(self.time);
        }
        Ok(())
    }

    /// Keeps the messages of a held room without members from ageing. That moves them past the cut-off of a pending
    /// erasure, so only commands that a removed room does not get may call it.
    fn renew_if_held(&mut self, name: &RoomName) {
        if let Some(entry) = self.rooms.get_mut(name)
            && entry.last_used > self.time
            && entry.room.edges().next().is_none()
        {
            entry.room.renew_prepared(self.time);
        }
    }

    /// Returns the version of the roster that is held afterwards, and the messages to publish.
    fn set_roster(
        &mut self,
        name: &RoomName,
        roster: Roster,
    ) -> Result<(u64, Vec<Envelope>), Refusal> {
        let session = roster.session;
        let (is_empty, version) = (roster.count == 0, roster.version);
        let added = roster.names.iter().map(String::len).sum();
        let set = |room: &mut Room, _: Time, at: u64| {
            let published = room.set_roster(at, name, roster)?;
            Ok((room.roster_version(session), published))
        };
        match is_empty {
            false => {
                self.renew_if_held(name);
                self.change(name, added, set)?
            }
            // An empty roster is not stored, and creates no room.
            true => {
                let changed = self.change_existing(name, set).transpose()?;
                let published = changed.map_or(Vec::new(), |(_, published)| published);
                Ok((version, published))
            }
        }
    }

    /// Changes a room if it exists.
    fn change_existing<T>(
        &mut self,
        name: &RoomName,
        change: impl FnOnce(&mut Room, Time, u64) -> T,
    ) -> Option<T> {
        match self.rooms.contains_key(name) {
            // Cannot fail: no bytes are added.
            true => self.change(name, 0, change).ok(),
            false => None,
        }
    }

    /// Changes a room, which is created if it does not exist, and updates the total cost. `added`: the bytes that the
    /// change adds at most.
    fn change<T>(
        &mut self,
        name: &RoomName,
        added: usize,
        change: impl FnOnce(&mut Room, Time, u64) -> T,
    ) -> Result<T, Refusal> {
        let is_new = !self.rooms.contains_key(name);
        if is_new && self.rooms.len() >= self.limits.rooms {
            return Err(Refusal::TooManyRooms {
                limit: self.limits.rooms,
            });
        }
        if is_new || added > 0 {
            self.free_memory(added)?;
        }
        let (limits, seq_floor) = (&self.limits, self.seq_floor);
        let entry = self.rooms.entry(name.clone()).or_insert_with(|| RoomEntry {
            room: Room::new(limits.clone(), seq_floor),
            last_used: 0,
            transfer_id: 0,
            source: None,
            closed: None,
        });
        let before = if is_new { 0 } else { cost(name, &entry.room) };
        entry.last_used = entry.last_used.max(self.time);
        let now = Time::ZERO + Duration::from_millis(self.time);
        let changed = change(&mut entry.room, now, self.time);
        self.cost = self.cost - before + cost(name, &entry.room);
        Ok(changed)
    }

    /// Makes room for `added` bytes by removing retained messages of all rooms, the oldest first.
    fn free_memory(&mut self, added: usize) -> Result<(), Refusal> {
        let limit = self.limits.log_bytes;
        while self.cost.saturating_add(added) > limit {
            let before = self.cost;
            for entry in self.rooms.values_mut() {
                let room = entry.room.cost();
                entry.room.halve_history();
                self.cost -= room - entry.room.cost();
            }
            if self.cost == before {
                return Err(Refusal::Full {
                    what: "bytes, shared with the other rooms of its group",
                    limit,
                });
            }
        }
        Ok(())
    }

    /// Removes a room unless it was used after this time or has members. Its sequence numbers are not used again: caches
    /// may still hold its messages under the same generation.
    fn remove_idle(&mut self, name: &RoomName, unused_since: u64) -> bool {
        let Some(entry) = self.rooms.get(name) else {
            return false;
        };
        if entry.last_used > unused_since || entry.room.edges().next().is_some() {
            return false;
        }
        let next_group = entry.room.seq().next_multiple_of(MESSAGES_PER_GROUP);
        self.seq_floor = self.seq_floor.max(next_group);
        self.remove(name)
    }

    /// Removes a room. Returns whether it existed.
    fn remove(&mut self, name: &RoomName) -> bool {
        let Some(entry) = self.rooms.remove(name) else {
            return false;
        };
        self.cost -= cost(name, &entry.room);
        true
    }
}

/// The memory that a room and its name take, in bytes.
pub(crate) fn cost(name: &RoomName, room: &Room) -> usize {
    const FIXED: usize = 512;
    FIXED + name.tenant.len() + name.room.len() + room.cost()
}
