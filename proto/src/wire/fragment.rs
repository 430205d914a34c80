//! What takes the place of a group's stream on a lossy link: records that may arrive in any order (WIRE.md, "Records").

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    frame::{Frame, GROUP_STREAM, GroupHeader, MAX_FRAME, Stamp},
};

/// Payload bytes in every fragment except a frame's last one. It is the same on all links, so that
/// no hop has to split a fragment.
pub const FRAGMENT_LEN: usize = 1_100;
/// Most fragments of a frame.
pub const MAX_FRAGMENTS: usize = MAX_FRAME.div_ceil(FRAGMENT_LEN);

const FRAGMENT: u64 = 2;
const FINISH: u64 = 3;
const RESET: u64 = 4;
const PIECE: u64 = 5;

/// A group on one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId {
    /// The subscription it belongs to.
    pub subscription: u64,
    /// Its number in the track.
    pub group: u64,
}

impl GroupId {
    /// Of the group with this header.
    pub fn of(header: &GroupHeader) -> GroupId {
        GroupId {
            subscription: header.subscription,
            group: header.group,
        }
    }

    fn encode(self, kind: u64, out: &mut BytesMut) {
        out.varint(kind);
        out.varint(self.subscription);
        out.varint(self.group);
    }

    fn decode(r: &mut Reader) -> Result<GroupId, Error> {
        Ok(GroupId {
            subscription: r.varint("subscription")?,
            group: r.varint("group")?,
        })
    }
}

/// A part of a group, or of another stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The group begins.
    Open(GroupHeader),
    /// A piece of a frame.
    Fragment(Fragment),
    /// The group is complete with the frames below this number.
    Finish(GroupId, u64),
    /// The rest of the group will not come.
    Reset(GroupId),
    /// Bytes that a stream brings as well, later if it loses them.
    Piece(StreamPiece),
}

/// Bytes of a call, or of the room log's packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamPiece {
    /// The QUIC stream's id.
    pub stream: u64,
    /// Their place in the stream.
    pub offset: u64,
    /// At most [`FRAGMENT_LEN`].
    pub data: Bytes,
}

impl StreamPiece {
    /// The pieces of bytes that begin at `offset`.
    pub fn split(stream: u64, offset: u64, data: &Bytes) -> impl Iterator<Item = StreamPiece> {
        let starts = (offset..).step_by(FRAGMENT_LEN);
        let pieces = starts.zip(data.chunks(FRAGMENT_LEN));
        pieces.map(move |(offset, piece)| StreamPiece {
            stream,
            offset,
            data: data.slice_ref(piece),
        })
    }
}

/// One fragment of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fragment {
    /// The frame's group.
    pub id: GroupId,
    /// The frame's number in it.
    pub frame: u64,
    /// The fragment's number, from 0.
    pub index: u16,
    /// The number of fragments of the frame.
    pub count: u16,
    /// Tells the frame's age.
    pub stamp: Stamp,
    /// The frame with [`FRAGMENT_LEN`] bytes of its payload, or fewer in the last fragment. Its timestamp is 0 in all
    /// but the first.
    pub piece: Frame,
}

impl Fragment {
    /// The fragments of a frame: at least one.
    pub fn split(
        id: GroupId,
        number: u64,
        stamp: Stamp,
        frame: &Frame,
    ) -> impl Iterator<Item = Fragment> {
        let len = frame.payload.len();
        let count = len.div_ceil(FRAGMENT_LEN).max(1);
        (0..count).map(move |index| Fragment {
            id,
            frame: number,
            index: index as u16,
            count: count as u16,
            stamp,
            piece: Frame {
                timestamp: if index == 0 { frame.timestamp } else { 0 },
                payload: frame
                    .payload
                    .slice(index * FRAGMENT_LEN..len.min((index + 1) * FRAGMENT_LEN)),
                ..*frame
            },
        })
    }

    fn decode(mut r: Reader) -> Result<Fragment, Error> {
        let (id, frame) = (GroupId::decode(&mut r)?, r.varint("frame")?);
        let last = r.varint_up_to("last fragment", MAX_FRAGMENTS as u64 - 1)?;
        let index = r.varint_up_to("fragment index", last)?;
        let mut piece = Frame::with_flags(r.u8("frame flags")?);
        let stamp = Stamp::decode(&mut r)?;
        if index == 0 {
            piece.timestamp = u64::from_be_bytes(r.array("timestamp")?);
        }
        piece.payload = r.rest();
        let len = piece.payload.len();
        let is_right = match index == last {
            true => len <= FRAGMENT_LEN.min(MAX_FRAME - last as usize * FRAGMENT_LEN),
            false => len == FRAGMENT_LEN,
        };
        if !is_right {
            return Err(Error::unknown("fragment length", len as u64));
        }
        Ok(Fragment {
            id,
            frame,
            index: index as u16,
            count: last as u16 + 1,
            stamp,
            piece,
        })
    }
}

impl Record {
    /// The group that it belongs to, if any.
    pub fn id(&self) -> Option<GroupId> {
        match self {
            Record::Open(header) => Some(GroupId::of(header)),
            Record::Fragment(Fragment { id, .. }) | Record::Finish(id, _) | Record::Reset(id) => {
                Some(*id)
            }
            Record::Piece(_) => None,
        }
    }

    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(48);
        match self {
            Record::Open(header) => header.encode(&mut out),
            Record::Fragment(fragment) => {
                fragment.id.encode(FRAGMENT, &mut out);
                out.varint(fragment.frame);
                out.varint(u64::from(fragment.count) - 1);
                out.varint(fragment.index.into());
                fragment.piece.encode_flags(fragment.stamp, &mut out);
                if fragment.index == 0 {
                    out.put_u64(fragment.piece.timestamp);
                }
                out.put_slice(&fragment.piece.payload);
            }
            Record::Finish(id, end) => {
                id.encode(FINISH, &mut out);
                out.varint(*end);
            }
            Record::Reset(id) => id.encode(RESET, &mut out),
            Record::Piece(piece) => {
                out.varint(PIECE);
                out.varint(piece.stream);
                out.varint(piece.offset);
                out.prefixed(&piece.data);
            }
        }
        out.freeze()
    }

    /// Reads one.
    pub fn decode(record: Bytes) -> Result<Record, Error> {
        let mut r = Reader::new(record);
        Ok(match r.varint("record type")? {
            GROUP_STREAM => Record::Open(GroupHeader::decode(&mut r)?),
            FRAGMENT => Record::Fragment(Fragment::decode(r)?),
            FINISH => Record::Finish(GroupId::decode(&mut r)?, r.varint("end")?),
            RESET => Record::Reset(GroupId::decode(&mut r)?),
            PIECE => Record::Piece(StreamPiece {
                stream: r.varint("stream")?,
                offset: r.varint("offset")?,
                data: r.bytes("piece", FRAGMENT_LEN)?,
            }),
            value => return Err(Error::unknown("record type", value)),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::time::Time;

    const ID: GroupId = GroupId {
        subscription: 5,
        group: 64,
    };

    fn split(flags: u8, payload: Vec<u8>) -> Vec<Fragment> {
        let frame = Frame {
            timestamp: 258,
            payload: payload.into(),
            ..Frame::with_flags(flags)
        };
        Fragment::split(ID, 3, Stamp::new(Time::from_micros(112), 0), &frame).collect()
    }

    #[test]
    fn golden_bytes() {
        let header = GroupHeader {
            subscription: 5,
            group: 64,
            first_frame: 1,
            timestamp: 2,
            origin_time: 3,
            replay: true,
        };
        let piece = StreamPiece {
            stream: 4,
            offset: 64,
            data: "hi".into(),
        };
        let cases: [(Record, &[u8]); 6] = [
            (Record::Open(header), b"\x01\x05\x40\x40\x01\x02\x03\x01"),
            (
                Record::Fragment(split(0x41, b"key".into()).remove(0)),
                b"\x02\x05\x40\x40\x03\x00\x00\x41\0\0\x07\0\0\0\0\0\0\x01\x02key",
            ),
            (
                Record::Fragment(split(0x60, vec![b'x'; 1_102]).remove(1)),
                b"\x02\x05\x40\x40\x03\x01\x01\x60\0\0\x07xx",
            ),
            (Record::Finish(ID, 9), b"\x03\x05\x40\x40\x09"),
            (Record::Reset(ID), b"\x04\x05\x40\x40"),
            (Record::Piece(piece), b"\x05\x04\x40\x40\x02hi"),
        ];
        for (record, bytes) in cases {
            assert_eq!(record.encode(), bytes);
            assert_eq!(Record::decode(bytes.into()), Ok(record));
        }
    }

    #[test]
    fn invalid_fragments_are_refused() {
        let refused = |index, count, len| {
            let mut fragment = Fragment {
                index,
                count,
                ..split(0, Vec::new()).remove(0)
            };
            fragment.piece.payload = vec![0; len].into();
            Record::decode(Record::Fragment(fragment).encode())
                .unwrap_err()
                .to_string()
        };
        assert_eq!(refused(2, 2, 1), "fragment index is 2; the limit is 1");
        assert_eq!(refused(0, 2, 1_099), "unknown fragment length 1099");
        assert_eq!(refused(1, 2, 1_101), "unknown fragment length 1101");
        assert_eq!(refused(953, 954, 277), "unknown fragment length 277");
        assert_eq!(
            refused(0, 1_000, 1_100),
            "last fragment is 999; the limit is 953"
        );
    }

    proptest! {
        #[test]
        fn fragments_round_trip(flags in 0u8..128, payload in vec(any::<u8>(), 0..4_000)) {
            let mut whole = Vec::new();
            for fragment in split(flags, payload.clone()) {
                whole.extend_from_slice(&fragment.piece.payload);
                let record = Record::Fragment(fragment);
                prop_assert_eq!(Record::decode(record.encode()), Ok(record));
            }
            prop_assert_eq!(whole, payload);
        }

        #[test]
        fn pieces_round_trip(stream in 0u64..1 << 62, offset in 0u64..1 << 61, data in vec(any::<u8>(), 0..4_000)) {
            let (data, mut whole) = (Bytes::from(data), Vec::new());
            for piece in StreamPiece::split(stream, offset, &data) {
                prop_assert_eq!(piece.offset, offset + whole.len() as u64);
                whole.extend_from_slice(&piece.data);
                let record = Record::Piece(piece);
                prop_assert_eq!(Record::decode(record.encode()), Ok(record));
            }
            prop_assert_eq!(whole, data);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(kind in 0u8..7, bytes in vec(any::<u8>(), 0..1_200)) {
            let _ = Record::decode([&[kind], &bytes[..]].concat().into());
        }
    }
}
