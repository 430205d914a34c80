//! Encoding of a journal: a version, then `Journal` of `journal.proto`. It is canonical.

use bytes::{BufMut, BytesMut};
use longspan_proto::{
    control,
    ids::RoomName,
    wire::{Error, Reader, Writer},
};
use prost::Message;

use super::{Journal, backlog::Backlog, event_cost, session_id};
use crate::state_machine::MAX_ROOM;

/// The first byte.
const VERSION: u8 = 1;

impl Journal {
    /// Appends the encoding.
    pub(crate) fn encode(&self, room: &RoomName, out: &mut BytesMut) {
        let journal = control::Journal {
            status: Some(self.status(room)),
            events: self.events.iter().cloned().collect(),
            attendees: self.attendees.values().cloned().collect(),
            sessions: self.sessions.values().cloned().collect(),
            erased_ms: self.erased_ms,
            waiting: self.backlog.stored(),
        };
        out.put_u8(VERSION);
        out.prefixed(&journal.encode_to_vec());
    }

    /// Reads the encoding.
    pub(crate) fn decode(r: &mut Reader) -> Result<Journal, Error> {
        let version = r.u8("journal version")?;
        if version != VERSION {
            return Err(Error::Unknown {
                what: "journal version",
                value: version.into(),
            });
        }
        // From a slice, so that no field keeps the whole snapshot in memory.
        let stored = control::Journal::decode(&r.bytes("journal", MAX_ROOM)?[..]);
        let stored = stored.map_err(|_| Error::Forged { what: "journal" })?;
        let status = stored.status.unwrap_or_default();
        let (cursors, sessions) = (status.cursors.into_iter(), stored.sessions.into_iter());
        let mut journal = Journal {
            last_seq: status.last_seq,
            settled: status.settled,
            cursors: cursors.map(|it| (it.webhook, it.seq)).collect(),
            started_ms: status.started_ms,
            changed_ms: status.changed_ms,
            kept_until_ms: status.kept_until_ms,
            erased_ms: stored.erased_ms,
            backlog: Backlog::restore(status.backlog, stored.waiting),
            event_bytes: stored.events.iter().map(event_cost).sum(),
            events: stored.events.into(),
            sessions: sessions.map(|it| (session_id(&it.id), it)).collect(),
            ..Journal::default()
        };
        for attendee in stored.attendees {
            journal.put_attendee(attendee);
        }
        Ok(journal)
    }
}
