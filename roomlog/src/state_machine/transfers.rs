//! Transfers of rooms between placement groups (docs/decisions/placement-groups.md).
//!
//! The log of the source group decides. `Close` stops all changes to the room, so that every leader sends the same
//! bytes. The transfer ends with one entry of that log: `Release` gives the room to the target group, or `Reopen`
//! cancels the transfer. The target group collects the room in parts and does not serve it before `Open`. The ids of a
//! room's transfers increase, and commands of earlier transfers are ignored.

mod encoding;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use longspan_proto::{
    ids::RoomName,
    wire::{
        Error, Reader,
        transfer::{LogId, TransferSource, TransferStatus, TransferTarget},
    },
};

pub(super) use self::encoding::decode_transfer;
use super::{Refusal, Room, RoomEntry, Rules, StateMachine, cost, entry::Command};
use crate::journal::Journal;

/// Most incoming rooms, and most transfers whose end the target group has not confirmed. Further transfers do not begin.
const MAX_TRANSFERS: usize = 64;
/// The largest room that is transferred, in bytes: state and history at their limits, and thousands of busy sessions.
pub const MAX_ROOM: usize = 64 << 20;
/// Transferred rooms that are remembered to redirect edges; the oldest are removed first. About 300 bytes each.
const MAX_TRANSFERRED: usize = 16_384;
/// How long they are remembered, in ms of the log's time. By then the controllers have told every edge.
const TRANSFERRED_AGE: u64 = 24 * 3_600_000;
/// An incomplete incoming room is dropped this long after its last part (ms).
const PARTS_AGE: u64 = 60_000;
/// For this long (ms) the target group is told to drop the parts of a cancelled transfer.
const CANCELLED_AGE: u64 = 600_000;

/// The first byte of an exported room.
const VERSION: u8 = 1;

/// Where a room is, according to the log of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoomLocation<'a> {
    /// The group has no record of the room. It creates the room when it is used.
    Unknown,
    /// The group serves the room.
    Served,
    /// The group has the room and has closed it for a transfer to this target.
    Closed(&'a TransferTarget),
    /// The group receives the room from another group.
    Incoming,
    /// The room was transferred to this target.
    Transferred(&'a TransferTarget),
}

/// The transfer for which a room is closed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClosedRoom {
    to: TransferTarget,
    /// This group's log: the room's sequence numbers belong to it unless the room came from another group.
    log: LogId,
}

/// Transfers from and to the group, except those of closed rooms, which are in their [`RoomEntry`].
#[derive(Debug, Default)]
pub(super) struct Transfers {
    transferred: BTreeMap<RoomName, Transferred>,
    cancelled: BTreeMap<RoomName, Cancelled>,
    incoming: BTreeMap<RoomName, Incoming>,
    /// The log's time at which the next record expires.
    next_expiry: Option<u64>,
    /// Counts changes, for the driver. Not part of the replicated state.
    changes: u64,
}

#[derive(Debug)]
struct Transferred {
    to: TransferTarget,
    at: u64,
    /// The target group has confirmed that it serves the room.
    confirmed: bool,
}

/// The room was reopened here. The target group may still have parts of it.
#[derive(Debug)]
struct Cancelled {
    to: TransferTarget,
    at: u64,
}

#[derive(Debug)]
struct Incoming {
    transfer_id: u64,
    /// The log's time at the last part.
    at: u64,
    data: IncomingData,
}

#[derive(Debug)]
enum IncomingData {
    Parts { count: u64, bytes: BytesMut },
    Complete(Box<RoomEntry>),
}

impl StateMachine {
    /// Where a room is.
    pub fn location(&self, name: &RoomName) -> RoomLocation<'_> {
        if let Some(entry) = self.rooms.get(name) {
            return match &entry.closed {
                None => RoomLocation::Served,
                Some(closed) => RoomLocation::Closed(&closed.to),
            };
        }
        if let Some(transferred) = self.transfers.transferred.get(name) {
            return RoomLocation::Transferred(&transferred.to);
        }
        match self.transfers.incoming.contains_key(name) {
            true => RoomLocation::Incoming,
            false => RoomLocation::Unknown,
        }
    }

    /// Where the room comes from, if it was transferred to this group.
    pub fn transfer_source(&self, name: &RoomName) -> Option<TransferSource> {
        self.rooms.get(name)?.source
    }

    /// The newest transfer of the room that this group knows of; 0 for none.
    pub fn transfer_id(&self, name: &RoomName) -> u64 {
        let own = self.rooms.get(name).map_or(0, |entry| entry.transfer_id);
        let transferred = self.transfers.transferred.get(name);
        own.max(transferred.map_or(0, |transferred| transferred.to.transfer_id))
    }

    /// How far an incoming transfer is, for the source group.
    pub fn transfer_status(&self, name: &RoomName, transfer_id: u64) -> TransferStatus {
        if self.transfer_id(name) >= transfer_id {
            return TransferStatus::Open;
        }
        match self.transfers.incoming.get(name) {
            Some(incoming) if incoming.transfer_id > transfer_id => TransferStatus::Refused(
                format!("move {} of the room is in progress", incoming.transfer_id),
            ),
            Some(incoming) if incoming.transfer_id == transfer_id => match &incoming.data {
                IncomingData::Parts { count, .. } => TransferStatus::Parts(*count),
                IncomingData::Complete(_) => TransferStatus::Complete,
            },
            _ => TransferStatus::Parts(0),
        }
    }

    /// Encodes a closed room for its transfer. The bytes are the same at every member.
    pub fn export(&self, name: &RoomName) -> Option<Bytes> {
        let entry = self.rooms.get(name)?;
        let closed = entry.closed.as_ref()?;
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        entry
            .source
            .map_or(closed.log, |source| source.log)
            .encode(&mut out);
        entry.room.encode(&mut out);
        if let Some(journal) = self.journal(name) {
            journal.encode(name, &mut out);
        }
        Some(out.freeze())
    }

    /// The closed rooms and their targets.
    pub fn closed_rooms(&self) -> impl Iterator<Item = (&RoomName, &TransferTarget)> {
        self.rooms
            .iter()
            .filter_map(|(name, entry)| Some((name, &entry.closed.as_ref()?.to)))
    }

    /// The rooms that are being received.
    pub(super) fn incoming_rooms(&self) -> impl Iterator<Item = &RoomName> {
        self.transfers.incoming.keys()
    }

    /// Transfers whose end the target group has not confirmed, and whether the room was released to it.
    pub fn unconfirmed_transfers(
        &self,
    ) -> impl Iterator<Item = (&RoomName, &TransferTarget, bool)> {
        let transferred = self.transfers.transferred.iter();
        let released = transferred
            .filter(|(_, transferred)| !transferred.confirmed)
            .map(|(name, transferred)| (name, &transferred.to, true));
        let cancelled = self.transfers.cancelled.iter();
        released.chain(cancelled.map(|(name, cancelled)| (name, &cancelled.to, false)))
    }

    /// A number that changes with every step of a transfer.
    pub fn transfer_changes(&self) -> u64 {
        self.transfers.changes
    }

    /// Whether the group must not change the room now.
    pub(super) fn is_closed(&self, name: &RoomName) -> bool {
        matches!(
            self.location(name),
            RoomLocation::Closed(_) | RoomLocation::Incoming | RoomLocation::Transferred(_)
        )
    }

    pub(super) fn close(&mut self, name: &RoomName, to: TransferTarget, log: LogId) {
        let running = self.closed_rooms().count() + self.unconfirmed_transfers().count();
        if to.transfer_id <= self.transfer_id(name)
            || running >= MAX_TRANSFERS
            || !self.can_change_transfer(name)
        {
            return;
        }
        // Creates the room if it does not exist. If that fails, there is nothing to transfer.
        if self.change(name, 0, |_, _, _| ()).is_err() {
            return;
        }
        if let Some(entry) = self.rooms.get_mut(name) {
            entry.transfer_id = to.transfer_id;
            entry.closed = Some(ClosedRoom { to, log });
            self.transfers.changes += 1;
        }
    }

    /// Cancels a transfer, also one that has not begun.
    pub(super) fn reopen(&mut self, name: &RoomName, transfer_id: u64) {
        let is_closed = matches!(self.location(name), RoomLocation::Closed(_));
        if !(is_closed || self.can_change_transfer(name))
            || self.change(name, 0, |_, _, _| ()).is_err()
        {
            return;
        }
        let Some(entry) = self
            .rooms
            .get_mut(name)
            .filter(|entry| entry.transfer_id <= transfer_id)
        else {
            return;
        };
        // A late `Close` of this transfer is ignored from now on.
        entry.transfer_id = transfer_id;
        if let Some(ClosedRoom { to, .. }) = entry.closed.take() {
            let at = self.time;
            let cancelled = Cancelled { to, at };
            self.transfers.cancelled.insert(name.clone(), cancelled);
        }
        self.transfers.changed();
    }

    /// Whether the room is neither transferred nor incoming.
    fn can_change_transfer(&self, name: &RoomName) -> bool {
        let transfers = &self.transfers;
        !transfers.transferred.contains_key(name) && !transfers.incoming.contains_key(name)
    }

    /// Gives a closed room to the target group. Returns the room if it was removed.
    pub(super) fn release(&mut self, name: RoomName, transfer_id: u64) -> Option<RoomName> {
        let entry = self.rooms.get_mut(&name)?;
        let closed = entry
            .closed
            .take_if(|closed| closed.to.transfer_id == transfer_id)?;
        self.remove(&name);
        self.journals.remove(&name);
        let transferred = Transferred {
            to: closed.to,
            at: self.time,
            confirmed: false,
        };
        self.transfers.transferred.insert(name.clone(), transferred);
        self.transfers.changed();
        Some(name)
    }

    /// Adds a part of an incoming room. Duplicates and parts out of order have no effect.
    pub(super) fn receive_part(
        &mut self,
        name: &RoomName,
        transfer_id: u64,
        index: u64,
        last: bool,
        bytes: &[u8],
        rules: Rules,
    ) -> Result<(), Refusal> {
        if transfer_id <= self.transfer_id(name) {
            return Ok(());
        }
        let expected = match self.transfers.incoming.get(name) {
            Some(incoming) if incoming.transfer_id > transfer_id => return Ok(()),
            Some(incoming) if incoming.transfer_id == transfer_id => match &incoming.data {
                IncomingData::Complete(_) => return Ok(()),
                IncomingData::Parts { count, .. } => *count,
            },
            _ => 0,
        };
        if index != expected {
            return Ok(());
        }
        if index == 0 {
            self.transfers.drop(name, transfer_id, &mut self.cost);
            if self.transfers.incoming.len() >= MAX_TRANSFERS {
                let why = format!("the limit of {MAX_TRANSFERS} incoming rooms is reached");
                return Err(Refusal::NotMoved(why));
            }
        }
        let added = self.add_part(name, transfer_id, last, bytes, rules);
        if added.is_err() {
            self.transfers.drop(name, transfer_id, &mut self.cost);
        }
        added
    }

    fn add_part(
        &mut self,
        name: &RoomName,
        transfer_id: u64,
        last: bool,
        part: &[u8],
        rules: Rules,
    ) -> Result<(), Refusal> {
        self.free_memory(part.len())?;
        let at = self.time;
        let incoming = self.transfers.incoming.entry(name.clone());
        let incoming = incoming.or_insert_with(|| Incoming {
            transfer_id,
            at,
            data: IncomingData::Parts {
                count: 0,
                bytes: BytesMut::new(),
            },
        });
        incoming.at = at;
        let IncomingData::Parts { count, bytes } = &mut incoming.data else {
            return Ok(());
        };
        *count += 1;
        bytes.put_slice(part);
        let size = bytes.len();
        let complete = last.then(|| bytes.split().freeze());
        self.cost += part.len();
        self.transfers.changed();
        if size > MAX_ROOM {
            // The caller drops the incoming room, which no longer includes the bytes that were split off.
            self.cost -= complete.map_or(0, |complete| complete.len());
            let why = format!("the room exceeds the limit of {MAX_ROOM} bytes");
            return Err(Refusal::NotMoved(why));
        }
        let Some(complete) = complete else {
            return Ok(());
        };
        self.cost -= complete.len();
        let entry = self
            .import(transfer_id, complete, rules)
            .map_err(|why| Refusal::NotMoved(format!("cannot decode the room: {why}")))?;
        let others = self.transfers.incoming.values();
        let others = others.filter(|other| matches!(other.data, IncomingData::Complete(_)));
        let limit = self.limits.rooms;
        if self.rooms.len() + others.count() >= limit && !self.rooms.contains_key(name) {
            return Err(Refusal::TooManyRooms { limit });
        }
        let cost = cost(name, &entry.room);
        self.free_memory(cost)?;
        self.cost += cost;
        if let Some(incoming) = self.transfers.incoming.get_mut(name) {
            incoming.data = IncomingData::Complete(Box::new(entry));
        }
        Ok(())
    }

    /// Decodes what [`StateMachine::export`] encoded.
    fn import(&self, transfer_id: u64, bytes: Bytes, rules: Rules) -> Result<RoomEntry, Error> {
        let mut r = Reader::new(bytes);
        match r.u8("room version")? {
            VERSION => {}
            value => {
                return Err(Error::Unknown {
                    what: "room version",
                    value: value.into(),
                });
            }
        }
        let log = LogId::decode(&mut r)?;
        Ok(RoomEntry {
            room: Room::decode(&self.limits, rules, r.rest())?,
            last_used: self.time,
            transfer_id,
            source: Some(TransferSource { transfer_id, log }),
            closed: None,
        })
    }

    /// Begins to serve a complete incoming room. Returns the room if it replaces an older copy.
    pub(super) fn open(&mut self, name: RoomName, transfer_id: u64) -> Option<RoomName> {
        let is_complete = |incoming: &Incoming| {
            incoming.transfer_id == transfer_id
                && matches!(incoming.data, IncomingData::Complete(_))
        };
        if !self.transfers.incoming.get(&name).is_some_and(is_complete) {
            return None;
        }
        let incoming = self.transfers.incoming.remove(&name)?;
        let IncomingData::Complete(mut entry) = incoming.data else {
            return None;
        };
        let replaced = self.remove(&name).then(|| name.clone());
        entry.last_used = entry.last_used.max(self.time);
        if let Ok(journal) = Journal::decode(&mut Reader::new(entry.room.take_trailer())) {
            self.journals.insert(name.clone(), journal);
        }
        self.transfers.transferred.remove(&name);
        self.rooms.insert(name, *entry);
        self.transfers.changed();
        replaced
    }
}

impl Transfers {
    /// The memory that incoming rooms take, in bytes.
    pub fn cost(&self) -> usize {
        self.incoming
            .iter()
            .map(|(name, incoming)| incoming.cost(name))
            .sum()
    }

    /// The target group knows how the transfer ended.
    pub fn confirm(&mut self, name: &RoomName, transfer_id: u64) {
        if let Some(transferred) = self.transferred.get_mut(name)
            && transferred.to.transfer_id == transfer_id
        {
            transferred.confirmed = true;
        }
        if self
            .cancelled
            .get(name)
            .is_some_and(|cancelled| cancelled.to.transfer_id == transfer_id)
        {
            self.cancelled.remove(name);
        }
        self.changed();
    }

    /// Drops the incoming room of this transfer or an earlier one, and subtracts its cost from `total`.
    pub fn drop(&mut self, name: &RoomName, transfer_id: u64, total: &mut usize) {
        if self
            .incoming
            .get(name)
            .is_some_and(|incoming| incoming.transfer_id <= transfer_id)
            && let Some(incoming) = self.incoming.remove(name)
        {
            *total -= incoming.cost(name);
            self.changed();
        }
    }

    /// Removes records that are too old at this time of the log.
    pub fn expire(&mut self, time: u64, total: &mut usize) {
        if self.next_expiry.is_none_or(|expiry| time < expiry) {
            return;
        }
        let is_older = |at: u64, age: u64| time.saturating_sub(at) >= age;
        self.transferred.retain(|_, transferred| {
            !transferred.confirmed || !is_older(transferred.at, TRANSFERRED_AGE)
        });
        self.cancelled
            .retain(|_, cancelled| !is_older(cancelled.at, CANCELLED_AGE));
        let incomplete = self
            .incoming
            .iter()
            .filter(|(_, incoming)| !incoming.is_complete() && is_older(incoming.at, PARTS_AGE));
        let incomplete: Vec<(RoomName, u64)> = incomplete
            .map(|(name, incoming)| (name.clone(), incoming.transfer_id))
            .collect();
        for (name, transfer_id) in incomplete {
            self.drop(&name, transfer_id, total);
        }
        self.changed();
    }

    fn changed(&mut self) {
        self.changes += 1;
        while self.transferred.len() > MAX_TRANSFERRED {
            let confirmed = self.transferred.iter().filter(|(_, t)| t.confirmed);
            let oldest = confirmed.min_by_key(|(_, transferred)| transferred.at);
            let Some(oldest) = oldest.map(|(name, _)| name.clone()) else {
                break;
            };
            self.transferred.remove(&oldest);
        }
        let transferred = self.transferred.values().filter(|t| t.confirmed);
        let transferred = transferred.map(|transferred| transferred.at + TRANSFERRED_AGE);
        let cancelled = self.cancelled.values();
        let cancelled = cancelled.map(|cancelled| cancelled.at + CANCELLED_AGE);
        let incomplete = self.incoming.values().filter(|i| !i.is_complete());
        let incomplete = incomplete.map(|incoming| incoming.at + PARTS_AGE);
        self.next_expiry = transferred.chain(cancelled).chain(incomplete).min();
    }
}

impl Incoming {
    fn is_complete(&self) -> bool {
        matches!(self.data, IncomingData::Complete(_))
    }

    fn cost(&self, name: &RoomName) -> usize {
        match &self.data {
            IncomingData::Parts { bytes, .. } => bytes.len(),
            IncomingData::Complete(entry) => cost(name, &entry.room),
        }
    }
}

impl Command {
    /// The room that the command uses. It has no effect while the room is closed or in another group.
    pub(super) fn room_in_use(&self) -> Option<&RoomName> {
        match self {
            Command::Publish(message) | Command::ClearSheet(message) => Some(&message.room),
            Command::Classroom(command) => command.room_in_use(),
            Command::Skip { room, .. }
            | Command::QueryHeld { room, .. }
            | Command::SetRetention { room, .. }
            | Command::RemoveIdle { room, .. }
            | Command::Hold { room, .. }
            | Command::BeginClass { room, .. }
            | Command::SetRoster { room, .. }
            | Command::ExpireRoster { room, .. }
            | Command::Journal { room, .. }
            | Command::CountMembers { room } => Some(room),
            Command::Close { .. }
            | Command::Reopen { .. }
            | Command::Release { .. }
            | Command::Confirm { .. }
            | Command::Part { .. }
            | Command::Open { .. }
            | Command::Drop { .. }
            | Command::Erase(_) => None,
        }
    }
}
