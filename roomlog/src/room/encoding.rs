//! Encoding of a room. It is canonical: equal rooms have equal bytes.

use bytes::{Bytes, BytesMut};
use longspan_proto::wire::{Error, Reader, Writer, envelope::Envelope, room::MAX_ENVELOPE};

use super::{
    Limits, Retention, Room, Rules,
    budget::EXTRA_KEYS,
    class::RoomClass,
    history::History,
    presence::{MAX_LISTED, Presence},
    sessions::Sessions,
};

impl Room {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.seq);
        out.varint(self.time);
        self.retention.encode(out);
        out.varint(self.keyed_state.len() as u64);
        for message in self.keyed_state.iter() {
            put_message(out, message);
        }
        self.history.encode(out);
        self.sessions.encode(out);
        self.presence.encode(out);
        self.class.iter().for_each(|class| class.encode(out));
        out.extend_from_slice(&self.trailer);
    }

    /// Removes the bytes that followed the encoding.
    pub(crate) fn take_trailer(&mut self) -> Bytes {
        std::mem::take(&mut self.trailer)
    }

    /// Reads the encoding of a room within these limits.
    pub fn decode(limits: &Limits, rules: Rules, bytes: Bytes) -> Result<Room, Error> {
        let mut r = Reader::new(bytes);
        let mut room = Room::new(limits.clone(), r.varint("seq")?);
        room.time = r.varint("at")?;
        room.retention = Retention::decode(&mut r)?.clamp(limits);
        for _ in 0..r.varint_up_to("keys", max_keys(limits, rules))? {
            room.keyed_state.restore(get_message(&mut r)?);
        }
        room.history = History::decode(limits, &mut r)?;
        room.sessions = Sessions::decode(limits, &mut r)?;
        if r.remaining() > 0 {
            room.presence = Presence::decode(&mut r)?;
        }
        (room.class, room.trailer) = RoomClass::decode(limits, r.rest())?;
        Ok(room)
    }
}

fn max_keys(limits: &Limits, rules: Rules) -> u64 {
    let extra = match rules {
        Rules::Basic => 0,
        Rules::Classroom => EXTRA_KEYS,
    };
    // Keys of presence do not count towards the limit.
    limits.keys.saturating_add(extra + MAX_LISTED + 1) as u64
}

impl History {
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.len() as u64);
        self.iter().for_each(|message| put_message(out, message));
    }

    pub fn decode(limits: &Limits, r: &mut Reader) -> Result<History, Error> {
        let mut history = History::default();
        for _ in 0..r.varint_up_to("history", limits.history_messages as u64)? {
            history.restore(get_message(r)?);
        }
        Ok(history)
    }
}

impl Retention {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.messages as u64);
        out.varint(self.bytes as u64);
        out.varint(self.age.as_millis() as u64);
    }

    /// Reads the encoding.
    pub fn decode(r: &mut Reader) -> Result<Retention, Error> {
        Ok(Retention {
            messages: r.varint("retained messages")? as usize,
            bytes: r.varint("retained bytes")? as usize,
            age: std::time::Duration::from_millis(r.varint("retained age")?),
        })
    }
}

fn put_message(out: &mut BytesMut, message: &Envelope) {
    let mut one = BytesMut::new();
    message.encode(&mut one);
    out.prefixed(&one);
}

fn get_message(r: &mut Reader) -> Result<Envelope, Error> {
    Envelope::decode(r.bytes("envelope", MAX_ENVELOPE)?)
}
