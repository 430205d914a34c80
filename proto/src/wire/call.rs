//! Calls between any two nodes: bidirectional, flow-controlled streams along a path that the caller
//! chooses (WIRE.md, "Calls").

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer, peek_varint},
    control::{MAX_PATH, MAX_REASON, MAX_TICKET, get_room, put_room},
};
use crate::ids::{Generation, NodeId, RoomName};

/// The type of a bidirectional stream that carries a call.
pub const CALL_STREAM: u64 = 2;
/// The largest message on a call: 1 MB, like a frame.
pub const MAX_CALL_MESSAGE: usize = 1 << 20;
/// The largest opening of a call, in bytes.
pub const MAX_OPEN: usize = 4096;

/// The kind of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Verb {
    /// Publishes messages in a room (see [`room`](super::room)).
    Publish = 1,
    /// Fetches the room's state and retained messages (see [`room`](super::room)).
    State = 2,
    /// Requests a key frame of a track.
    KeyFrame = 3,
    /// Reports the rate that the path can carry.
    RateHint = 4,
    /// Collects the name and clock of each hop.
    Trace = 5,
    /// Transfers a room to another placement group (see [`transfer`](super::transfer)).
    Move = 6,
    /// Follows or changes the LiveKit participants of a room at another edge.
    Meeting = 7,
    /// Fetches a slide from an edge that can read its store.
    Slide = 8,
    /// Registers an edge's rooms and streams with a relay. The opening's room only names a tenant.
    Register = 9,
    /// Asks another edge for a room's participants.
    Participants = 10,
    /// Reads the objects of a recording or deck from the directory of another edge.
    Object = 11,
}

/// The opening of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    /// The kind of call.
    pub verb: Verb,
    /// The remaining nodes after the receiver. Empty if the receiver is the callee.
    pub path: Vec<NodeId>,
    /// The nodes crossed so far, the caller first.
    pub crossed: Vec<NodeId>,
    /// The room.
    pub room: RoomName,
    /// The generation of the owner that the call is for.
    pub generation: Generation,
    /// The room ticket; may be empty if the receiver requires none.
    pub ticket: Bytes,
    /// The placement group that the call is for; 0 if it is for the owner with `generation`.
    pub group: u64,
}

/// The callee's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The call is accepted. Messages may follow in both directions.
    Accepted,
    /// The call is refused. Nothing follows.
    Refused {
        /// The reason.
        status: Status,
        /// The reason as text; at most [`MAX_REASON`] bytes.
        message: String,
    },
}

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Status {
    /// The next hop is not connected.
    Unreachable = 1,
    /// The callee does not serve this kind of call.
    NotServed = 2,
    /// Too many concurrent calls.
    Busy = 3,
    /// The generation is not the current one.
    StaleGeneration = 4,
    /// The ticket does not permit it.
    Forbidden = 5,
    /// The path has a loop or too many nodes.
    BadPath = 6,
    /// A limit was exceeded; the message names it.
    Limit = 7,
    /// Another member leads the group; the message is the name of its node.
    Elsewhere = 8,
    /// The group has no leader at present, or this node is not a member of it.
    Unavailable = 9,
}

impl Open {
    /// Appends the stream type, the length and the opening.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut body = BytesMut::with_capacity(128);
        body.put_u8(self.verb as u8);
        body.names(&self.path);
        body.names(&self.crossed);
        put_room(&mut body, &self.room);
        body.put_u64(self.generation.0);
        body.prefixed(&self.ticket);
        body.varint(self.group);
        out.varint(CALL_STREAM);
        out.prefixed(&body);
    }

    /// Reads the opening without stream type and length.
    pub fn decode(body: Bytes) -> Result<Open, Error> {
        let mut r = Reader::new(body);
        Ok(Open {
            verb: match r.u8("verb")? {
                1 => Verb::Publish,
                2 => Verb::State,
                3 => Verb::KeyFrame,
                4 => Verb::RateHint,
                5 => Verb::Trace,
                6 => Verb::Move,
                7 => Verb::Meeting,
                8 => Verb::Slide,
                9 => Verb::Register,
                10 => Verb::Participants,
                11 => Verb::Object,
                value => return Err(Error::unknown("verb", value)),
            },
            path: r.names("path", MAX_PATH)?,
            crossed: r.names("crossed", MAX_PATH)?,
            room: get_room(&mut r)?,
            generation: Generation(u64::from_be_bytes(r.array("generation")?)),
            ticket: r.bytes("ticket", MAX_TICKET)?,
            group: r.varint("group")?,
        })
    }
}

impl Reply {
    /// Appends the message's body. Like every message on a call it is sent with its length.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Reply::Accepted => out.put_u8(0),
            Reply::Refused { status, message } => {
                out.put_u8(*status as u8);
                out.text_up_to(message, MAX_REASON);
            }
        }
    }

    /// Reads the message's body.
    pub fn decode(body: Bytes) -> Result<Reply, Error> {
        let mut r = Reader::new(body);
        let status = match r.u8("status")? {
            0 => return Ok(Reply::Accepted),
            1 => Status::Unreachable,
            2 => Status::NotServed,
            3 => Status::Busy,
            4 => Status::StaleGeneration,
            5 => Status::Forbidden,
            6 => Status::BadPath,
            7 => Status::Limit,
            8 => Status::Elsewhere,
            9 => Status::Unavailable,
            value => return Err(Error::unknown("status", value)),
        };
        Ok(Reply::Refused {
            status,
            message: r.text("reason text", MAX_REASON)?,
        })
    }
}

/// Splits a byte stream into length-prefixed messages. Buffers at most one message and one chunk.
#[derive(Debug)]
pub struct MessageReader {
    buffer: BytesMut,
    what: &'static str,
    limit: usize,
}

impl MessageReader {
    /// For messages of at most `limit` bytes; `what` names them in errors.
    pub fn new(what: &'static str, limit: usize) -> MessageReader {
        MessageReader {
            buffer: BytesMut::new(),
            what,
            limit,
        }
    }

    /// Adds a chunk.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.put_slice(chunk);
    }

    /// Removes and returns the bytes that do not belong to a polled message.
    pub fn take_rest(&mut self) -> Bytes {
        self.buffer.split().freeze()
    }

    /// Whether the stream may end here: there is no incomplete message.
    pub fn is_whole(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The next message without its length; `None` if it is incomplete.
    pub fn poll(&mut self) -> Result<Option<Bytes>, Error> {
        let Some((len, at)) = peek_varint(&self.buffer) else {
            return Ok(None);
        };
        if len > self.limit as u64 {
            return Err(Error::Limit {
                what: self.what,
                value: len,
                limit: self.limit as u64,
            });
        }
        let len = len as usize;
        if self.buffer.len() - at < len {
            return Ok(None);
        }
        let _ = self.buffer.split_to(at);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::ids::{Room, Tenant};

    fn open(path: Vec<NodeId>, verb: Verb) -> Open {
        Open {
            verb,
            path,
            crossed: vec![NodeId::new("a").unwrap()],
            room: RoomName {
                tenant: Tenant::default_tenant(),
                room: Room::new("r").unwrap(),
            },
            generation: Generation::new(0, 3),
            ticket: Bytes::from_static(b"t"),
            group: 7,
        }
    }

    #[test]
    fn golden_bytes() {
        let mut out = BytesMut::new();
        open(vec![NodeId::new("b").unwrap()], Verb::Publish).encode(&mut out);
        assert_eq!(
            &out[..],
            b"\x02\x1c\x01\x01\x01b\x01\x01a\x07default\x01r\x00\x00\x00\x00\x00\x00\x00\x03\x01t\x07"
        );
        out.clear();
        Reply::Refused {
            status: Status::Busy,
            message: "full".into(),
        }
        .encode(&mut out);
        assert_eq!(&out[..], b"\x03\x04full");
        out.clear();
        Reply::Refused {
            status: Status::Elsewhere,
            message: "hk-1".into(),
        }
        .encode(&mut out);
        assert_eq!(&out[..], b"\x08\x04hk-1");
    }

    #[test]
    fn a_message_above_the_limit_is_refused() {
        let mut reader = MessageReader::new("message", 10);
        reader.push(&[11]);
        assert_eq!(
            reader.poll().unwrap_err().to_string(),
            "message is 11; the limit is 10"
        );
    }

    proptest! {
        #[test]
        fn openings_round_trip(names in vec("[a-z0-9-]{1,63}", 0..=MAX_PATH), verb in 0usize..11) {
            let verb = [Verb::Publish, Verb::State, Verb::KeyFrame, Verb::RateHint, Verb::Trace, Verb::Move, Verb::Meeting, Verb::Slide, Verb::Register, Verb::Participants, Verb::Object][verb];
            let open = open(names.iter().map(|n| NodeId::new(n).unwrap()).collect(), verb);
            let mut out = BytesMut::new();
            open.encode(&mut out);
            let mut reader = MessageReader::new("opening", MAX_OPEN);
            reader.push(&out[1..]);
            prop_assert_eq!(Open::decode(reader.poll().unwrap().unwrap()), Ok(open));
            prop_assert!(reader.is_whole());
        }

        #[test]
        fn replies_round_trip(code in 0u8..=9, message in ".{0,60}") {
            let mut body = BytesMut::new();
            body.put_u8(code);
            body.prefixed(message.as_bytes());
            let reply = Reply::decode(body.freeze()).unwrap();
            let mut out = BytesMut::new();
            reply.encode(&mut out);
            prop_assert_eq!(u64::from(out[0]), u64::from(code));
            prop_assert_eq!(Reply::decode(out.freeze()), Ok(reply));
        }

        #[test]
        fn messages_are_read_from_chunks_of_any_size(messages in vec(vec(any::<u8>(), 0..200), 0..6), cut in 1usize..50) {
            let mut out = BytesMut::new();
            for message in &messages { out.prefixed(message); }
            let mut reader = MessageReader::new("message", 200);
            let mut got = Vec::new();
            for chunk in out.chunks(cut) {
                reader.push(chunk);
                while let Some(message) = reader.poll().unwrap() { got.push(message.to_vec()); }
            }
            prop_assert!(reader.is_whole());
            prop_assert_eq!(got, messages);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..100)) {
            let bytes = Bytes::from(bytes);
            let _ = Open::decode(bytes.clone());
            let _ = Reply::decode(bytes);
        }
    }
}
