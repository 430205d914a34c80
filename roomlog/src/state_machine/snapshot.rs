//! Encoding of the whole state. It is canonical: members that applied the same entries have the same bytes.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use longspan_proto::wire::{Error, Reader, Writer};

use super::{
    Journals, Limits, Room, RoomEntry, Rules, StateMachine, Transfers, cost,
    entry::{get_room, put_room},
    transfers::decode_transfer,
};

/// The first byte.
const VERSION: u8 = 3;
/// The version without transfers, which is only read.
const WITHOUT_TRANSFERS: u8 = 2;
/// The version that also lacks presence and the limits per member.
const WITHOUT_PRESENCE: u8 = 1;

/// The largest snapshot, in bytes: twice the default limit of the rooms' cost, which is higher than their encoded size.
pub const MAX_SNAPSHOT: usize = 512 << 20;

impl StateMachine {
    /// Encodes the state.
    pub fn snapshot(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.cost / 2);
        out.put_u8(VERSION);
        put_limits(&mut out, &self.limits);
        out.varint(self.time);
        out.varint(self.seq_floor);
        out.varint(self.rooms.len() as u64);
        let mut room = BytesMut::new();
        for (name, entry) in &self.rooms {
            put_room(&mut out, name);
            out.varint(entry.last_used);
            entry.encode_transfer(&mut out);
            room.clear();
            entry.room.encode(&mut room);
            out.prefixed(&room);
        }
        self.transfers.encode(&mut out);
        self.journals.encode(&mut out);
        out.freeze()
    }

    /// Decodes a state.
    pub fn restore(bytes: Bytes) -> Result<StateMachine, Error> {
        if bytes.len() > MAX_SNAPSHOT {
            return Err(Error::Limit {
                what: "snapshot",
                value: bytes.len() as u64,
                limit: MAX_SNAPSHOT as u64,
            });
        }
        let mut r = Reader::new(bytes);
        let version = r.u8("snapshot version")?;
        match version {
            VERSION | WITHOUT_TRANSFERS | WITHOUT_PRESENCE => {}
            value => {
                return Err(Error::Unknown {
                    what: "snapshot version",
                    value: value.into(),
                });
            }
        }
        let mut machine = StateMachine::new(get_limits(&mut r, version)?);
        machine.time = r.varint("at")?;
        machine.seq_floor = r.varint("sequence floor")?;
        for _ in 0..r.varint_up_to("rooms", machine.limits.rooms as u64)? {
            let name = get_room(&mut r)?;
            let last_used = r.varint("last use")?;
            let (transfer_id, source, closed) = match version {
                VERSION => decode_transfer(&mut r)?,
                _ => (0, None, None),
            };
            let room = Room::decode(
                &machine.limits,
                Rules::Classroom,
                r.bytes("room", MAX_SNAPSHOT)?,
            )?;
            machine.cost += cost(&name, &room);
            let entry = RoomEntry {
                room,
                last_used,
                transfer_id,
                source,
                closed,
            };
            machine.rooms.insert(name, entry);
        }
        if version == VERSION {
            machine.transfers = Transfers::decode(&machine.limits, &mut r)?;
            machine.cost += machine.transfers.cost();
        }
        machine.journals = Journals::decode(&mut r)?;
        Ok(machine)
    }
}

fn put_limits(out: &mut BytesMut, limits: &Limits) {
    for number in [
        limits.rooms,
        limits.sessions,
        limits.keys,
        limits.state_bytes,
        limits.history_messages,
        limits.history_bytes,
        limits.acks,
        limits.ended_sessions,
        limits.forgotten_rooms,
        limits.log_bytes,
        limits.member_keys,
        limits.member_bytes,
    ] {
        out.varint(number as u64);
    }
    for time in [limits.history_age, limits.session_idle, limits.room_idle] {
        out.varint(time.as_millis() as u64);
    }
}

fn get_limits(r: &mut Reader, version: u8) -> Result<Limits, Error> {
    let mut number = || r.varint("limit").map(|number| number as usize);
    let (rooms, sessions, keys, state_bytes) = (number()?, number()?, number()?, number()?);
    let (history_messages, history_bytes, acks) = (number()?, number()?, number()?);
    let (ended_sessions, forgotten_rooms, log_bytes) = (number()?, number()?, number()?);
    let (member_keys, member_bytes) = match version {
        // Members could use all of the room's limits.
        WITHOUT_PRESENCE => (keys, state_bytes),
        _ => (number()?, number()?),
    };
    let mut time = || r.varint("limit").map(Duration::from_millis);
    Ok(Limits {
        rooms,
        sessions,
        keys,
        state_bytes,
        history_messages,
        history_bytes,
        history_age: time()?,
        acks,
        session_idle: time()?,
        ended_sessions,
        room_idle: time()?,
        forgotten_rooms,
        log_bytes,
        member_keys,
        member_bytes,
    })
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::RoomName;

    use super::*;
    use crate::state_machine::{Command, Entry};

    #[test]
    fn a_snapshot_without_transfers_opens() {
        let name = RoomName {
            tenant: "north".parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        let mut machine = StateMachine::new(Limits::default());
        let command = Command::Hold {
            room: name.clone(),
            until: 9,
        };
        machine.apply(Entry { at: 7, command });

        let mut stored = BytesMut::from(&[WITHOUT_TRANSFERS][..]);
        put_limits(&mut stored, machine.limits());
        // The time, the floor of sequence numbers and the number of rooms.
        stored.put_slice(&[7, 0, 1]);
        put_room(&mut stored, &name);
        stored.varint(9);
        let mut room = BytesMut::new();
        machine.room(&name).unwrap().encode(&mut room);
        stored.prefixed(&room);

        let restored = StateMachine::restore(stored.freeze()).unwrap();
        assert_eq!(restored.snapshot(), machine.snapshot());
        assert_eq!(restored.snapshot()[0], VERSION);
    }
}
