//! Transfer of a room's log from one placement group to another (WIRE.md, "Moving a room").

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    control::MAX_REASON,
};
use crate::ids::NodeId;

/// Most nodes in a [`TransferTarget`].
pub const MAX_NODES: usize = 16;
/// Largest part of a room, in bytes. With its header a part fits into one entry of a group's log.
pub const PART: usize = 16 << 10;

/// The log that a room's sequence numbers belong to: that of the group in which the room began. A
/// transfer does not change it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogId {
    /// The placement group.
    pub group: u64,
    /// Increases when the group is recreated.
    pub era: u16,
}

/// Where a room that was transferred to its present group comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferSource {
    /// The newest transfer to the present group. Ids increase from one transfer of a room to the
    /// next.
    pub transfer_id: u64,
    /// The log in which the room began.
    pub log: LogId,
}

/// Where a room is transferred to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferTarget {
    /// The transfer. A receiver that knows of a higher id ignores this one.
    pub transfer_id: u64,
    /// The group that takes the room.
    pub group: u64,
    /// The members of that group at the time of the transfer.
    pub nodes: Vec<NodeId>,
}

/// Caller to callee on a `move` call: from the group that has the room to the group that takes it.
/// Each request is answered by a [`TransferStatus`], in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferRequest {
    /// A part of the room's encoded state.
    Part {
        /// The transfer.
        transfer_id: u64,
        /// The part's number, from 0.
        index: u64,
        /// Whether it is the last part.
        last: bool,
        /// At most [`PART`] bytes.
        bytes: Bytes,
    },
    /// The sender has given the room up: serve it.
    Open {
        /// The transfer.
        transfer_id: u64,
    },
    /// The transfer was cancelled: delete the parts.
    Drop {
        /// The transfer.
        transfer_id: u64,
    },
}

/// Callee to caller on a `move` call: how far the callee's group has received the room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferStatus {
    /// This many parts without a gap, and not yet the last one.
    Parts(u64),
    /// All parts. The room is not served before [`TransferRequest::Open`].
    Complete,
    /// The group serves the room, or did so and has transferred it on.
    Open,
    /// The group refuses the room; the reason in at most [`MAX_REASON`] bytes.
    Refused(String),
}

impl LogId {
    /// Appends the encoding.
    pub fn encode(self, out: &mut BytesMut) {
        out.varint(self.group);
        out.varint(self.era.into());
    }

    /// Reads the encoding.
    pub fn decode(r: &mut Reader) -> Result<LogId, Error> {
        Ok(LogId {
            group: r.varint("log group")?,
            era: r.varint_up_to("log era", u16::MAX.into())? as u16,
        })
    }
}

impl TransferSource {
    /// Appends the encoding.
    pub fn encode(self, out: &mut BytesMut) {
        out.varint(self.transfer_id);
        self.log.encode(out);
    }

    /// Reads the encoding.
    pub fn decode(r: &mut Reader) -> Result<TransferSource, Error> {
        Ok(TransferSource {
            transfer_id: r.varint("transfer id")?,
            log: LogId::decode(r)?,
        })
    }
}

impl TransferTarget {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.transfer_id);
        out.varint(self.group);
        out.names(&self.nodes);
    }

    /// Reads the encoding.
    pub fn decode(r: &mut Reader) -> Result<TransferTarget, Error> {
        Ok(TransferTarget {
            transfer_id: r.varint("transfer id")?,
            group: r.varint("group")?,
            nodes: r.names("nodes", MAX_NODES)?,
        })
    }
}

impl TransferRequest {
    /// The transfer that the request belongs to.
    pub fn transfer_id(&self) -> u64 {
        match self {
            TransferRequest::Part { transfer_id, .. }
            | TransferRequest::Open { transfer_id }
            | TransferRequest::Drop { transfer_id } => *transfer_id,
        }
    }

    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            TransferRequest::Part {
                transfer_id,
                index,
                last,
                bytes,
            } => {
                out.put_u8(1);
                out.varint(*transfer_id);
                out.varint(*index);
                out.put_u8(u8::from(*last));
                out.prefixed(bytes);
            }
            TransferRequest::Open { transfer_id } => {
                out.put_u8(2);
                out.varint(*transfer_id);
            }
            TransferRequest::Drop { transfer_id } => {
                out.put_u8(3);
                out.varint(*transfer_id);
            }
        }
    }

    /// Reads a message's body.
    pub fn decode(body: Bytes) -> Result<TransferRequest, Error> {
        let mut r = Reader::new(body);
        let kind = r.u8("transfer request")?;
        let transfer_id = r.varint("transfer id")?;
        Ok(match kind {
            1 => TransferRequest::Part {
                transfer_id,
                index: r.varint("index")?,
                last: r.bool("last")?,
                bytes: r.bytes("part", PART)?,
            },
            2 => TransferRequest::Open { transfer_id },
            3 => TransferRequest::Drop { transfer_id },
            value => return Err(Error::unknown("transfer request", value)),
        })
    }
}

impl TransferStatus {
    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            TransferStatus::Parts(parts) => {
                out.put_u8(1);
                out.varint(*parts);
            }
            TransferStatus::Complete => out.put_u8(2),
            TransferStatus::Open => out.put_u8(3),
            TransferStatus::Refused(why) => {
                out.put_u8(4);
                out.text_up_to(why, MAX_REASON);
            }
        }
    }

    /// Reads a message's body. None: it is another message
    /// ([`Leadership`](super::room::Leadership)).
    pub fn decode(body: Bytes) -> Result<Option<TransferStatus>, Error> {
        let mut r = Reader::new(body);
        Ok(match r.u8("transfer status")? {
            1 => Some(TransferStatus::Parts(r.varint("parts")?)),
            2 => Some(TransferStatus::Complete),
            3 => Some(TransferStatus::Open),
            4 => Some(TransferStatus::Refused(r.text("reason text", MAX_REASON)?)),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn bytes(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        let mut out = BytesMut::new();
        encode(&mut out);
        out.freeze()
    }

    #[test]
    fn golden_bytes() {
        let part = TransferRequest::Part {
            transfer_id: 64,
            index: 2,
            last: true,
            bytes: Bytes::from_static(b"xy"),
        };
        assert_eq!(
            bytes(|out| part.encode(out)),
            &b"\x01\x40\x40\x02\x01\x02xy"[..]
        );
        let open = TransferRequest::Open { transfer_id: 5 };
        assert_eq!(bytes(|out| open.encode(out)), &b"\x02\x05"[..]);
        let drop = TransferRequest::Drop { transfer_id: 5 };
        assert_eq!(bytes(|out| drop.encode(out)), &b"\x03\x05"[..]);
        for (status, want) in [
            (TransferStatus::Parts(64), &b"\x01\x40\x40"[..]),
            (TransferStatus::Complete, b"\x02"),
            (TransferStatus::Open, b"\x03"),
            (TransferStatus::Refused("no".into()), b"\x04\x02no"),
        ] {
            assert_eq!(bytes(|out| status.encode(out)), want);
        }
    }

    #[test]
    fn a_part_above_the_limit_is_refused() {
        let part = TransferRequest::Part {
            transfer_id: 1,
            index: 0,
            last: false,
            bytes: vec![0; PART + 1].into(),
        };
        let error = TransferRequest::decode(bytes(|out| part.encode(out))).unwrap_err();
        assert_eq!(error.to_string(), "part is 16385; the limit is 16384");
        let long = TransferStatus::Refused("é".repeat(200));
        let read = TransferStatus::decode(bytes(|out| long.encode(out))).unwrap();
        assert!(matches!(read, Some(TransferStatus::Refused(why)) if why.len() == MAX_REASON));
    }

    proptest! {
        #[test]
        fn all_messages_round_trip(transfer_id in 0u64..1 << 62, index in 0u64..1 << 62, last: bool, part in vec(any::<u8>(), 0..300), why in "[ -~]{0,256}") {
            let part = TransferRequest::Part { transfer_id, index, last, bytes: part.into() };
            for request in [part, TransferRequest::Open { transfer_id }, TransferRequest::Drop { transfer_id }] {
                prop_assert_eq!(TransferRequest::decode(bytes(|out| request.encode(out))), Ok(request));
            }
            for status in [TransferStatus::Parts(index), TransferStatus::Complete, TransferStatus::Open, TransferStatus::Refused(why)] {
                prop_assert_eq!(TransferStatus::decode(bytes(|out| status.encode(out))), Ok(Some(status)));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(body in vec(any::<u8>(), 0..100)) {
            let body = Bytes::from(body);
            let _ = TransferRequest::decode(body.clone());
            let _ = TransferStatus::decode(body);
        }
    }
}
