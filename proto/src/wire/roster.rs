//! The members of a room on one edge, from which the room's log derives presence (WIRE.md, "Room
//! calls").

use bytes::{BufMut, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    envelope::MAX_MEMBER,
};
use crate::ids::SessionId;

/// The topic of presence messages in a room's log. It is also the key of the summary, and the
/// members' keys begin with it and a `/`.
pub const TOPIC: &str = "presence";
/// Most names in a roster.
pub const MAX_NAMES: usize = 500;
/// Most bytes of all names together, so that a roster fits into one entry of a group's log.
pub const MAX_NAMES_BYTES: usize = 16 << 10;

/// One edge's members of one room. Each version is complete and replaces the one before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    /// The edge's own session in the room, random for each time it begins to serve the room.
    pub session: SessionId,
    /// Counts the rosters of the session from 1.
    pub version: u64,
    /// Whether `names` is complete.
    pub whole: bool,
    /// The number of members; 0 ends the session.
    pub count: u64,
    /// The number of joins since the session began.
    pub joins: u64,
    /// The number of leaves since the session began.
    pub leaves: u64,
    /// The members' names without duplicates, or a sample of them if `whole` is not set.
    pub names: Vec<String>,
}

impl Roster {
    /// Appends the roster.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&self.session.0);
        out.varint(self.version);
        out.put_u8(u8::from(self.whole));
        out.varint(self.count);
        out.varint(self.joins);
        out.varint(self.leaves);
        out.varint(self.names.len() as u64);
        for name in &self.names {
            out.prefixed(name.as_bytes());
        }
    }

    /// Reads a roster and checks its limits.
    pub fn decode(r: &mut Reader) -> Result<Roster, Error> {
        let session = SessionId(r.array("session")?);
        let version = r.varint("version")?;
        let whole = r.bool("whole")?;
        let (count, joins, leaves) = (r.varint("count")?, r.varint("joins")?, r.varint("leaves")?);
        let mut names = Vec::new();
        let mut bytes = 0;
        for _ in 0..r.varint_up_to("names", MAX_NAMES as u64)? {
            let name = r.text("name", MAX_MEMBER)?;
            bytes += name.len();
            if bytes > MAX_NAMES_BYTES {
                return Err(Error::Limit {
                    what: "total name length",
                    value: bytes as u64,
                    limit: MAX_NAMES_BYTES as u64,
                });
            }
            names.push(name);
        }
        Ok(Roster {
            session,
            version,
            whole,
            count,
            joins,
            leaves,
            names,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn roster(names: Vec<String>) -> Roster {
        Roster {
            session: SessionId([0xab; 16]),
            version: 3,
            whole: true,
            count: names.len() as u64,
            joins: 70,
            leaves: 5,
            names,
        }
    }

    fn bytes(roster: &Roster) -> BytesMut {
        let mut out = BytesMut::new();
        roster.encode(&mut out);
        out
    }

    fn read(bytes: BytesMut) -> Result<Roster, Error> {
        Roster::decode(&mut Reader::new(bytes.freeze()))
    }

    #[test]
    fn golden_bytes() {
        let roster = roster(vec!["anna".into(), "m-1".into()]);
        let want = [
            &[0xab; 16][..],
            b"\x03\x01\x02\x40\x46\x05\x02\x04anna\x03m-1",
        ]
        .concat();
        assert_eq!(bytes(&roster), want);
    }

    #[test]
    fn the_number_and_size_of_names_are_limited() {
        let of = |count, len: usize| read(bytes(&roster(vec!["n".repeat(len); count])));
        assert!(of(MAX_NAMES, 32).is_ok());
        assert_eq!(
            of(MAX_NAMES + 1, 1).unwrap_err().to_string(),
            "names is 501; the limit is 500"
        );
        assert!(of(64, MAX_MEMBER).is_ok());
        assert_eq!(
            of(65, MAX_MEMBER).unwrap_err().to_string(),
            "total name length is 16640; the limit is 16384"
        );
    }

    proptest! {
        #[test]
        fn rosters_round_trip(session: [u8; 16], numbers: [u32; 4], whole: bool, names in vec("[ -~]{0,20}", 0..9)) {
            let [version, count, joins, leaves] = numbers.map(u64::from);
            let sent = Roster { session: SessionId(session), version, whole, count, joins, leaves, names };
            prop_assert_eq!(read(bytes(&sent)), Ok(sent));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200)) {
            let _ = read(BytesMut::from(&bytes[..]));
        }
    }
}
