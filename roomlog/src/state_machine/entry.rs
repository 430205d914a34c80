//! The entries of a replicated log.

use bytes::{BufMut, Bytes, BytesMut};
use longspan_proto::{
    control::{Erasure, JournalChange, journal_change::Change},
    ids::{RoomName, SessionId},
    wire::{
        Error, Reader, Writer,
        envelope::Envelope,
        room::MAX_REPORT,
        roster::Roster,
        transfer::{LogId, PART, TransferTarget},
    },
};
use prost::Message;

use crate::{Retention, Rules};

/// The longest encoded erasure, in bytes: several times what its names and identity can have.
pub(crate) const MAX_ERASURE: usize = 4_096;

/// The byte before a command that has the classroom's rules.
const CLASSROOM: u8 = 18;

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The leader's wall clock, in ms since the Unix epoch.
    pub at: u64,
    /// The command.
    pub command: Command,
}

/// A change of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Append a message to its room.
    Publish(Envelope),
    /// Delete the strokes of the sheet that a message names, and append the message.
    ClearSheet(Envelope),
    /// These numbers of the session will never arrive: the edge refused the messages, or they were ephemeral.
    Skip {
        /// The room.
        room: RoomName,
        /// The session.
        session: SessionId,
        /// The first of the numbers.
        first: u64,
        /// The last.
        last: u64,
    },
    /// Ask for the highest number held of a session. Counts as a use of the session.
    QueryHeld {
        /// The room.
        room: RoomName,
        /// The session.
        session: SessionId,
    },
    /// Change how many of the room's messages are retained.
    SetRetention {
        /// The room.
        room: RoomName,
        /// The new retention.
        retention: Retention,
    },
    /// Remove the room if it is unused.
    RemoveIdle {
        /// The room.
        room: RoomName,
        /// Keep it if it was used after this time of the log (ms).
        unused_since: u64,
    },
    /// Keep the room although it is unused, and create it if it does not exist.
    Hold {
        /// The room.
        room: RoomName,
        /// It counts as used until this time of the log (ms). 0 releases it, and creates no room.
        until: u64,
    },
    /// Begin the class that follows the room's end, and create the room if it does not exist.
    BeginClass {
        /// The room.
        room: RoomName,
        /// The time of that end, Unix ms.
        after_ms: u64,
    },
    /// Replace an edge's list of its members in the room.
    SetRoster {
        /// The room.
        room: RoomName,
        /// The new list.
        roster: Roster,
    },
    /// The edge is lost, and its members with it.
    ExpireRoster {
        /// The room.
        room: RoomName,
        /// The edge's session.
        session: SessionId,
        /// Keep the roster if it is newer than this.
        version: u64,
    },
    /// Publish the number of members, if it changed and they are too many to be listed.
    CountMembers {
        /// The room.
        room: RoomName,
    },
    /// Source group: close the room for a transfer. Nothing changes in it any more.
    Close {
        /// The room.
        room: RoomName,
        /// The transfer and its target.
        to: TransferTarget,
        /// This log. The target needs it if the room began here.
        log: LogId,
    },
    /// Source group: cancel the transfer and serve the room again.
    Reopen {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
    },
    /// Source group: give the room to the target group, which has received all of it.
    Release {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
    },
    /// Source group: the target group knows how the transfer ended.
    Confirm {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
    },
    /// Target group: add a part of the room.
    Part {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
        /// The part's number, from 0.
        index: u64,
        /// Whether it is the last part.
        last: bool,
        /// At most [`PART`] bytes.
        bytes: Bytes,
    },
    /// Target group: serve the received room.
    Open {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
    },
    /// Target group: the transfer was cancelled. Delete the parts.
    Drop {
        /// The room.
        room: RoomName,
        /// The transfer.
        transfer_id: u64,
    },
    /// Change the room's journal. It is encoded behind a `Drop` of the transfer 0, which does not exist, so a member of a
    /// release without journals skips it and does not halt.
    Journal {
        /// The room.
        room: RoomName,
        /// The change.
        change: JournalChange,
    },
    /// Erase messages, state and journals.
    Erase(Erasure),
    /// Apply another command under [`Rules::Classroom`].
    Classroom(Box<Command>),
}

impl Command {
    /// The command without its rules.
    pub(crate) fn inner(&self) -> &Command {
        match self {
            Command::Classroom(command) => command.inner(),
            command => command,
        }
    }

    /// A change of a room's journal.
    pub fn journal(room: RoomName, change: Change) -> Command {
        let change = JournalChange {
            change: Some(change),
        };
        Command::Journal { room, change }
    }
}

impl Entry {
    /// Encodes the entry.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.varint(self.at);
        if let Command::Classroom(_) = self.command {
            out.put_u8(CLASSROOM);
        }
        match self.command.inner() {
            // Not returned by `inner`.
            Command::Classroom(_) => {}
            Command::Publish(message) => {
                out.put_u8(1);
                message.encode(&mut out);
            }
            Command::ClearSheet(message) => {
                out.put_u8(20);
                message.encode(&mut out);
            }
            Command::Skip {
                room,
                session,
                first,
                last,
            } => {
                out.put_u8(2);
                put_room(&mut out, room);
                out.put_slice(&session.0);
                out.varint(*first);
                out.varint(*last);
            }
            Command::QueryHeld { room, session } => {
                out.put_u8(3);
                put_room(&mut out, room);
                out.put_slice(&session.0);
            }
            Command::SetRetention { room, retention } => {
                out.put_u8(4);
                put_room(&mut out, room);
                retention.encode(&mut out);
            }
            Command::RemoveIdle { room, unused_since } => {
                out.put_u8(5);
                put_room(&mut out, room);
                out.varint(*unused_since);
            }
            Command::Hold { room, until } => {
                out.put_u8(17);
                put_room(&mut out, room);
                out.varint(*until);
            }
            Command::BeginClass { room, after_ms } => {
                out.put_u8(19);
                put_room(&mut out, room);
                out.varint(*after_ms);
            }
            Command::SetRoster { room, roster } => {
                out.put_u8(6);
                put_room(&mut out, room);
                roster.encode(&mut out);
            }
            Command::ExpireRoster {
                room,
                session,
                version,
            } => {
                out.put_u8(7);
                put_room(&mut out, room);
                out.put_slice(&session.0);
                out.varint(*version);
            }
            Command::CountMembers { room } => {
                out.put_u8(8);
                put_room(&mut out, room);
            }
            Command::Close { room, to, log } => {
                out.put_u8(9);
                put_room(&mut out, room);
                to.encode(&mut out);
                log.encode(&mut out);
            }
            Command::Reopen { room, transfer_id } => put_transfer(&mut out, 10, room, *transfer_id),
            Command::Release { room, transfer_id } => {
                put_transfer(&mut out, 11, room, *transfer_id)
            }
            Command::Confirm { room, transfer_id } => {
                put_transfer(&mut out, 12, room, *transfer_id)
            }
            Command::Part {
                room,
                transfer_id,
                index,
                last,
                bytes,
            } => {
                put_transfer(&mut out, 13, room, *transfer_id);
                out.varint(*index);
                out.put_u8(u8::from(*last));
                out.prefixed(bytes);
            }
            Command::Open { room, transfer_id } => put_transfer(&mut out, 14, room, *transfer_id),
            Command::Drop { room, transfer_id } => put_transfer(&mut out, 15, room, *transfer_id),
            Command::Journal { room, change } => {
                put_transfer(&mut out, 15, room, 0);
                out.prefixed(&change.encode_to_vec());
            }
            Command::Erase(erasure) => {
                out.put_u8(16);
                out.prefixed(&erasure.encode_to_vec());
            }
        }
        out.freeze()
    }

    /// Decodes an entry. An unknown command is an error: a member that skipped it would diverge from the others.
    pub fn decode(bytes: Bytes) -> Result<Entry, Error> {
        let mut r = Reader::new(bytes);
        let at = r.varint("at")?;
        let (rules, kind) = match r.u8("command")? {
            CLASSROOM => (Rules::Classroom, r.u8("command")?),
            kind => (Rules::Basic, kind),
        };
        let command = match kind {
            1 => Command::Publish(Envelope::decode(r.rest())?),
            20 => Command::ClearSheet(Envelope::decode(r.rest())?),
            2 => Command::Skip {
                room: get_room(&mut r)?,
                session: SessionId(r.array("session")?),
                first: r.varint("first")?,
                last: r.varint("last")?,
            },
            3 => Command::QueryHeld {
                room: get_room(&mut r)?,
                session: SessionId(r.array("session")?),
            },
            4 => Command::SetRetention {
                room: get_room(&mut r)?,
                retention: Retention::decode(&mut r)?,
            },
            5 => Command::RemoveIdle {
                room: get_room(&mut r)?,
                unused_since: r.varint("unused since")?,
            },
            6 => Command::SetRoster {
                room: get_room(&mut r)?,
                roster: Roster::decode(&mut r)?,
            },
            7 => Command::ExpireRoster {
                room: get_room(&mut r)?,
                session: SessionId(r.array("session")?),
                version: r.varint("version")?,
            },
            8 => Command::CountMembers {
                room: get_room(&mut r)?,
            },
            9 => Command::Close {
                room: get_room(&mut r)?,
                to: TransferTarget::decode(&mut r)?,
                log: LogId::decode(&mut r)?,
            },
            kind @ 10..=15 => {
                let (room, transfer_id) = (get_room(&mut r)?, r.varint("transfer id")?);
                match kind {
                    10 => Command::Reopen { room, transfer_id },
                    11 => Command::Release { room, transfer_id },
                    12 => Command::Confirm { room, transfer_id },
                    13 => Command::Part {
                        room,
                        transfer_id,
                        index: r.varint("index")?,
                        last: r.u8("last")? != 0,
                        bytes: r.bytes("part", PART)?,
                    },
                    14 => Command::Open { room, transfer_id },
                    _ if transfer_id == 0 && r.remaining() > 0 => {
                        let change = JournalChange::decode(&r.bytes("change", 2 * MAX_REPORT)?[..]);
                        let change = change.map_err(|_| Error::Forged { what: "change" })?;
                        Command::Journal { room, change }
                    }
                    _ => Command::Drop { room, transfer_id },
                }
            }
            17 => Command::Hold {
                room: get_room(&mut r)?,
                until: r.varint("until")?,
            },
            19 => Command::BeginClass {
                room: get_room(&mut r)?,
                after_ms: r.varint("end")?,
            },
            16 => {
                let erasure = Erasure::decode(&r.bytes("erasure", MAX_ERASURE)?[..]);
                Command::Erase(erasure.map_err(|_| Error::Forged { what: "erasure" })?)
            }
            value => {
                return Err(Error::Unknown {
                    what: "command",
                    value: value.into(),
                });
            }
        };
        let command = match rules {
            Rules::Basic => command,
            Rules::Classroom => Command::Classroom(Box::new(command)),
        };
        Ok(Entry { at, command })
    }
}

fn put_transfer(out: &mut BytesMut, kind: u8, room: &RoomName, transfer_id: u64) {
    out.put_u8(kind);
    put_room(out, room);
    out.varint(transfer_id);
}

pub(super) fn put_room(out: &mut BytesMut, room: &RoomName) {
    out.prefixed(room.tenant.as_bytes());
    out.prefixed(room.room.as_bytes());
}

pub(super) fn get_room(r: &mut Reader) -> Result<RoomName, Error> {
    Ok(RoomName {
        tenant: r.name("tenant")?,
        room: r.name("room")?,
    })
}
