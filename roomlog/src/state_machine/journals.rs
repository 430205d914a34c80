//! The journals of a group's rooms.
//!
//! They have no effect on the rooms: not on their lifetime, their sequence numbers or their memory limit. So a member of
//! a release without journals, which skips them in entries, snapshots and transfers, still has the same rooms.

use std::collections::BTreeMap;

use bytes::BytesMut;
use longspan_proto::{
    control::{Erasure, journal_change::Change},
    ids::RoomName,
    wire::{Error, Reader, room::Answer},
};

use super::{
    StateMachine,
    entry::{get_room, put_room},
};
use crate::journal::Journal;

/// The memory of a group's journals. Beyond it whole journals are removed, the lowest rank first.
// limit: bytes of journals | group: share | The largest tenant's events and attendance are removed: of ended rooms whose events are delivered, then of its largest rooms
pub const MAX_BYTES: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct Journals {
    by_room: BTreeMap<RoomName, Journal>,
    cost: usize,
}

impl StateMachine {
    /// A room's journal.
    pub fn journal(&self, room: &RoomName) -> Option<&Journal> {
        self.journals.by_room.get(room)
    }

    /// The lost members may have assigned further numbers. So rooms that were moved here get the new log ID, too, and events
    /// skip numbers, which are their IDs.
    pub(crate) fn begin_era(&mut self, log: longspan_proto::wire::transfer::LogId) {
        for source in self
            .rooms
            .values_mut()
            .filter_map(|room| room.source.as_mut())
        {
            source.log = log;
        }
        self.journals
            .by_room
            .values_mut()
            .for_each(Journal::skip_numbers);
    }

    /// All journals, ordered by room.
    pub fn journals(&self) -> impl Iterator<Item = (&RoomName, &Journal)> {
        self.journals.by_room.iter()
    }
}

impl Journals {
    pub fn apply(&mut self, now_ms: u64, room: RoomName, change: Change) -> Option<Answer> {
        let mut journal = match (self.remove(&room), &change) {
            (Some(journal), Change::Expire(_)) if journal.has_expired(now_ms) => return None,
            (_, Change::Evict(_)) => return None,
            (Some(journal), _) => journal,
            (None, Change::Report(_)) => Journal::new(now_ms),
            (None, _) => return None,
        };
        let answer = journal.apply(now_ms, change);
        self.insert(room, journal);
        answer
    }

    pub fn insert(&mut self, room: RoomName, journal: Journal) {
        self.remove(&room);
        self.cost += journal.cost();
        self.by_room.insert(room, journal);
        while self.cost > MAX_BYTES
            && let Some((room, _)) = self.by_room.iter().min_by_key(|(_, it)| it.rank())
        {
            self.remove(&room.clone());
        }
    }

    pub fn remove(&mut self, room: &RoomName) -> Option<Journal> {
        let journal = self.by_room.remove(room)?;
        self.cost -= journal.cost();
        Some(journal)
    }

    pub fn erase(&mut self, room: &RoomName, erasure: &Erasure) {
        if let Some(mut journal) = self.remove(room) {
            journal.erase(erasure);
            self.insert(room.clone(), journal);
        }
    }

    /// Appends the encoding, which is empty without journals.
    pub fn encode(&self, out: &mut BytesMut) {
        for (room, journal) in &self.by_room {
            put_room(out, room);
            journal.encode(room, out);
        }
    }

    /// Reads the encoding, up to the reader's end.
    pub fn decode(r: &mut Reader) -> Result<Journals, Error> {
        let mut journals = Journals::default();
        while r.remaining() > 0 {
            journals.insert(get_room(r)?, Journal::decode(r)?);
        }
        Ok(journals)
    }
}
