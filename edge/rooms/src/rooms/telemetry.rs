//! The telemetry of rooms: the time of their participants, and the bytes of their users.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_clock::unix_ms;
use longspan_proto::ids::RoomName;
use longspan_telemetry::{Body, Row};

use super::{Rooms, TooMany};
use crate::{
    metrics::{Meter, Session},
    permit::Permit,
    room::Room,
};

/// Rows that wait for [`Rooms::take_rows`]. Further ones are lost.
const MAX_PENDING: usize = 100_000;

/// What has been counted of a room since its last row.
#[derive(Default)]
pub(super) struct Unreported {
    participant_ms: u64,
    /// The room's counters at its last row.
    sent: u64,
    received: u64,
}

impl Unreported {
    pub fn add_time(&mut self, room: &Room, elapsed: Duration) {
        let connected = room.roster.lock().connected(unix_ms());
        self.participant_ms += connected * elapsed.as_millis() as u64;
    }

    /// `None` if the room had no users.
    pub fn take(&mut self, room: &Room, at_ms: u64, span_ms: u64) -> Option<Row> {
        let next = Unreported {
            participant_ms: 0,
            sent: room.sent.load(Ordering::Relaxed),
            received: room.received.load(Ordering::Relaxed),
        };
        let before = std::mem::replace(self, next);
        let sums = longspan_telemetry::Room {
            participant_ms: before.participant_ms,
            sent_bytes: self.sent - before.sent,
            received_bytes: self.received - before.received,
            transcoded_ms: room.transcoded_ms.swap(0, Ordering::Relaxed),
        };
        let is_used = sums != longspan_telemetry::Room::default();
        is_used.then(|| Row::new(at_ms, span_ms, Some(&room.name), Body::Room(sums)))
    }
}

impl Rooms {
    /// Keeps a row for the next batch.
    pub(crate) fn add_row(&self, row: Row) {
        let mut pending = self.pending.lock();
        if pending.len() < MAX_PENDING {
            pending.push(row);
        }
    }

    /// Counts bytes to users without putting the room into use, which would count towards its tenant's quota.
    pub fn count_stored(&self, name: &RoomName, protocol: &'static str, bytes: usize) {
        metrics::counter!("longspan_edge_bytes_total", "protocol" => protocol)
            .increment(bytes as u64);
        let mut replayed = self.replayed.lock();
        if replayed.len() < MAX_PENDING || replayed.contains_key(name) {
            *replayed.entry(name.clone()).or_default() += bytes as u64;
        }
    }

    /// The rows of the `span_ms` before `at_ms`, which is the time since the last call.
    pub fn take_rows(&self, at_ms: u64, span_ms: u64) -> Vec<Row> {
        let mut rows = std::mem::take(&mut *self.pending.lock());
        for (name, sent_bytes) in std::mem::take(&mut *self.replayed.lock()) {
            let sums = longspan_telemetry::Room {
                sent_bytes,
                ..Default::default()
            };
            rows.push(Row::new(at_ms, span_ms, Some(&name), Body::Room(sums)));
        }
        for entry in self.open.lock().values_mut() {
            rows.extend(entry.unreported.take(&entry.room, at_ms, span_ms));
        }
        rows
    }

    /// Starts counting a session in `room`.
    pub fn session(&self, permit: &Permit, room: Arc<Room>) -> Session {
        Session::new(&self.sessions, permit, room)
    }

    /// Counts the bytes of a user that has no session of its own.
    pub fn meter(&self, permit: &Permit) -> Result<Meter, TooMany> {
        let room = self.get(&permit.access.room)?;
        Ok(Meter::new(&self.sessions, permit, room))
    }
}
