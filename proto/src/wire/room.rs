//! Messages between an edge and the leader of a room's placement group, on the calls `publish` and
//! `state` (WIRE.md, "Room calls").

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use super::{
    codec::{Error, Reader, Writer},
    envelope::Envelope,
    roster::Roster,
    transfer::{TransferSource, TransferTarget},
};
use crate::{
    control::EventReport,
    ids::{Generation, NodeId, SessionId},
};

/// The type of the unidirectional stream that carries small Raft packets of placement groups, each
/// with its length.
pub const PACKETS_STREAM: u64 = 4;
/// The type of a unidirectional stream that carries one large Raft packet (a snapshot).
pub const PACKET_STREAM: u64 = 5;
/// Longest machine-readable reason of a refusal, in bytes.
pub const MAX_SLUG: usize = 32;
/// Longest text of a refusal, in bytes.
pub const MAX_TEXT: usize = 256;
/// Largest encoded envelope, in bytes: all its fields at their limits.
pub const MAX_ENVELOPE: usize = 18 << 10;
/// A [`StatePart`] takes no further envelope once it has this many bytes.
pub const PART: usize = 64 << 10;
/// Largest encoded [`EventReport`], in bytes.
pub const MAX_REPORT: usize = 32 << 10;
/// Largest encoded event in it: identity, name and stream at their limits.
const MAX_EVENT: usize = 1 << 10;

/// Edge to leader on a `publish` call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Append this message to the room's log. Answered by [`Answer::Acked`] or [`Answer::Refused`].
    Publish(Envelope),
    /// The edge refused these numbers of the session itself, so they will never arrive. Not
    /// answered.
    Skip {
        /// The session.
        session: SessionId,
        /// The first of the numbers.
        first: u64,
        /// The last.
        last: u64,
    },
    /// Asks for the highest number of the session that the leader has. Answered by
    /// [`Answer::Held`], or by [`Answer::Refused`] with n 0 if the session has ended.
    QueryHeld {
        /// The session.
        session: SessionId,
    },
    /// The edge's members of the room. Answered by [`Answer::RosterHeld`], or by
    /// [`Answer::Refused`] with the version as n.
    Roster(Roster),
    /// The edge is alive and its roster has not changed. Answered by [`Answer::RosterHeld`].
    Heartbeat {
        /// The edge's own session in the room.
        session: SessionId,
    },
    /// Joins, leaves and streams at the edge. Answered by [`Answer::RosterHeld`] with the number of the session's
    /// events that are held, or by [`Answer::Refused`] with that number as n.
    Events(EventReport),
    /// Begin the class that follows the room's end at this time, unless that or a later one has begun. Not answered.
    BeginClass {
        /// Unix ms; 0: the room keeps all that it has.
        after_ms: u64,
    },
}

/// Where the present class begins in a room's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClassStart {
    /// The end of the room that it follows, Unix ms.
    pub after_ms: u64,
    /// The messages up to this number belong to earlier classes.
    pub earlier_seq: u64,
    /// Their keys were deleted at this number.
    pub cleared_seq: u64,
}

impl ClassStart {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.after_ms);
        out.varint(self.earlier_seq);
        out.varint(self.cleared_seq);
    }

    /// Reads the encoding.
    pub fn decode(r: &mut Reader) -> Result<ClassStart, Error> {
        Ok(ClassStart {
            after_ms: r.varint("end")?,
            earlier_seq: r.varint("earlier messages")?,
            cleared_seq: r.varint("cleared keys")?,
        })
    }
}

/// Leader to edge on a `publish` call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The message is in the log. A message that was sent twice gets the same answer twice.
    Acked {
        /// The publisher's session.
        session: SessionId,
        /// The publisher's number.
        n: u64,
        /// Its sequence number in the room; 0 for an ephemeral message.
        seq: u64,
    },
    /// The message was refused.
    Refused {
        /// The publisher's session.
        session: SessionId,
        /// The publisher's number.
        n: u64,
        /// The reason for programs; at most [`MAX_SLUG`] bytes.
        slug: String,
        /// The limit that was exceeded, if that is the reason.
        limit: Option<u64>,
        /// The reason for people; at most [`MAX_TEXT`] bytes.
        message: String,
    },
    /// Answers [`Request::QueryHeld`].
    Held {
        /// The session.
        session: SessionId,
        /// The highest number that the leader has; 0 for none.
        n: u64,
    },
    /// Answers [`Request::Roster`] and [`Request::Heartbeat`].
    RosterHeld {
        /// The edge's own session in the room.
        session: SessionId,
        /// The version of the roster that the leader has; 0 for none: send it again.
        version: u64,
    },
}

/// Leader to edge on a `state` call, in this order: one `Begin`, any number of `Keys`, any number
/// of `History`, perhaps one `Class` with any number of `Chat`, one `End`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatePart {
    /// The sequence number at which the snapshot was taken.
    Begin {
        /// The newest message that it includes.
        seq: u64,
        /// The time of that message, in ms since the Unix epoch.
        at: u64,
    },
    /// The newest message of each of some keys.
    Keys(Vec<Envelope>),
    /// Retained messages with consecutive sequence numbers, the last one at `seq`.
    History(Vec<Envelope>),
    /// Only after a [`Request::BeginClass`].
    Class(ClassStart),
    /// The class's `log` messages from before the history, the oldest first.
    Chat(Vec<Envelope>),
    /// The state is complete.
    End,
}

/// Callee to caller on a call to a placement group. [`Leadership::Leading`] is the first message;
/// the others are the last one, and [`Leadership::Transferred`] may be the only one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// The callee is the leader.
    Leading {
        /// The generation of the room's tracks on this node: the group's era and the leader's term.
        generation: Generation,
        /// Set if the room was transferred to this group. Its tracks are named after the transfer.
        source: Option<TransferSource>,
    },
    /// The callee is no longer the leader. Requests without an answer may have been applied: send
    /// them again to the next leader.
    NotLeading {
        /// The node of the next leader, if known.
        node: Option<NodeId>,
    },
    /// Another group has the room. Requests without an answer may have been applied: send them
    /// again to that group.
    Transferred(TransferTarget),
}

impl Leadership {
    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Leadership::Leading { generation, source } => {
                out.put_u8(8);
                out.put_u64(generation.0);
                if let Some(source) = source {
                    source.encode(out);
                }
            }
            Leadership::NotLeading { node } => {
                out.put_u8(9);
                out.option(node.as_ref(), |out, node| out.prefixed(node.as_bytes()));
            }
            Leadership::Transferred(target) => {
                out.put_u8(10);
                target.encode(out);
            }
        }
    }

    /// Reads a message's body. None: it is another message.
    pub fn decode(body: Bytes) -> Result<Option<Leadership>, Error> {
        let mut r = Reader::new(body);
        Ok(match r.u8("lead")? {
            8 => Some(Leadership::Leading {
                generation: Generation(u64::from_be_bytes(r.array("generation")?)),
                source: match r.remaining() {
                    0 => None,
                    _ => Some(TransferSource::decode(&mut r)?),
                },
            }),
            9 => Some(Leadership::NotLeading {
                node: r.option("node", |r| r.name("node"))?,
            }),
            10 => Some(Leadership::Transferred(TransferTarget::decode(&mut r)?)),
            _ => None,
        })
    }
}

impl Request {
    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Request::Publish(envelope) => {
                out.put_u8(1);
                envelope.encode(out);
            }
            Request::Skip {
                session,
                first,
                last,
            } => {
                out.put_u8(2);
                out.put_slice(&session.0);
                out.varint(*first);
                out.varint(*last);
            }
            Request::QueryHeld { session } => {
                out.put_u8(3);
                out.put_slice(&session.0);
            }
            Request::Roster(roster) => {
                out.put_u8(4);
                roster.encode(out);
            }
            Request::Heartbeat { session } => {
                out.put_u8(5);
                out.put_slice(&session.0);
            }
            Request::Events(report) => {
                out.put_u8(6);
                out.prefixed(&report.encode_to_vec());
            }
            Request::BeginClass { after_ms } => {
                out.put_u8(7);
                out.varint(*after_ms);
            }
        }
    }

    /// Reads a message's body.
    pub fn decode(body: Bytes) -> Result<Request, Error> {
        let mut r = Reader::new(body);
        Ok(match r.u8("request")? {
            1 => Request::Publish(Envelope::decode(r.rest())?),
            2 => Request::Skip {
                session: SessionId(r.array("session")?),
                first: r.varint("first")?,
                last: r.varint("last")?,
            },
            3 => Request::QueryHeld {
                session: SessionId(r.array("session")?),
            },
            4 => Request::Roster(Roster::decode(&mut r)?),
            5 => Request::Heartbeat {
                session: SessionId(r.array("session")?),
            },
            6 => Request::Events(get_report(&mut r)?),
            7 => Request::BeginClass {
                after_ms: r.varint("end")?,
            },
            value => return Err(Error::unknown("request", value)),
        })
    }
}

fn get_report(r: &mut Reader) -> Result<EventReport, Error> {
    let report = EventReport::decode(&r.bytes("report", MAX_REPORT)?[..]).ok();
    let report = report.filter(|it| {
        it.session.len() == size_of::<SessionId>()
            && NodeId::new(&it.edge).is_ok()
            && it.events.iter().all(|it| it.encoded_len() <= MAX_EVENT)
    });
    report.ok_or(Error::Forged { what: "report" })
}

impl Answer {
    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Answer::Acked { session, n, seq } => {
                out.put_u8(1);
                out.put_slice(&session.0);
                out.varint(*n);
                out.varint(*seq);
            }
            Answer::Refused {
                session,
                n,
                slug,
                limit,
                message,
            } => {
                out.put_u8(2);
                out.put_slice(&session.0);
                out.varint(*n);
                out.text_up_to(slug, MAX_SLUG);
                out.option(*limit, Writer::varint);
                out.text_up_to(message, MAX_TEXT);
            }
            Answer::Held { session, n } => {
                out.put_u8(3);
                out.put_slice(&session.0);
                out.varint(*n);
            }
            Answer::RosterHeld { session, version } => {
                out.put_u8(4);
                out.put_slice(&session.0);
                out.varint(*version);
            }
        }
    }

    /// Reads a message's body.
    pub fn decode(body: Bytes) -> Result<Answer, Error> {
        let mut r = Reader::new(body);
        let kind = r.u8("answer")?;
        let session = SessionId(r.array("session")?);
        let n = r.varint("n")?;
        Ok(match kind {
            1 => Answer::Acked {
                session,
                n,
                seq: r.varint("seq")?,
            },
            2 => Answer::Refused {
                session,
                n,
                slug: r.text("slug", MAX_SLUG)?,
                limit: r.option("limit", |r| r.varint("limit"))?,
                message: r.text("message", MAX_TEXT)?,
            },
            3 => Answer::Held { session, n },
            4 => Answer::RosterHeld {
                session,
                version: n,
            },
            value => return Err(Error::unknown("answer", value)),
        })
    }
}

impl StatePart {
    /// Appends the message's body.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            StatePart::Begin { seq, at } => {
                out.put_u8(1);
                out.varint(*seq);
                out.varint(*at);
            }
            StatePart::Keys(envelopes) => put_envelopes(out, 2, envelopes),
            StatePart::History(envelopes) => put_envelopes(out, 3, envelopes),
            StatePart::End => out.put_u8(4),
            StatePart::Class(start) => {
                out.put_u8(5);
                start.encode(out);
            }
            StatePart::Chat(envelopes) => put_envelopes(out, 6, envelopes),
        }
    }

    /// Reads a message's body.
    pub fn decode(body: Bytes) -> Result<StatePart, Error> {
        let mut r = Reader::new(body);
        Ok(match r.u8("part")? {
            1 => StatePart::Begin {
                seq: r.varint("seq")?,
                at: r.varint("at")?,
            },
            2 => StatePart::Keys(get_envelopes(r)?),
            3 => StatePart::History(get_envelopes(r)?),
            4 => StatePart::End,
            5 => StatePart::Class(ClassStart::decode(&mut r)?),
            6 => StatePart::Chat(get_envelopes(r)?),
            value => return Err(Error::unknown("part", value)),
        })
    }
}

fn put_envelopes(out: &mut BytesMut, kind: u8, envelopes: &[Envelope]) {
    out.put_u8(kind);
    let mut one = BytesMut::new();
    for envelope in envelopes {
        one.clear();
        envelope.encode(&mut one);
        out.prefixed(&one);
    }
}

fn get_envelopes(mut r: Reader) -> Result<Vec<Envelope>, Error> {
    let mut envelopes = Vec::new();
    while r.remaining() > 0 {
        envelopes.push(Envelope::decode(r.bytes("envelope", MAX_ENVELOPE)?)?);
    }
    Ok(envelopes)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::{
        ids::{Room, RoomName, Tenant},
        wire::{
            envelope::{Class, MAX_BODY, MAX_KEY, MAX_MEMBER, MAX_TOPIC},
            transfer::LogId,
        },
    };

    const SESSION: SessionId = SessionId([0xab; 16]);

    fn envelope(body: usize) -> Envelope {
        Envelope {
            room: RoomName {
                tenant: Tenant::default_tenant(),
                room: Room::new("r").unwrap(),
            },
            session: SESSION,
            n: 1,
            class: Class::Log,
            topic: "t".into(),
            key: None,
            expected: None,
            revision: 0,
            from: "m".into(),
            recipient: None,
            at: 2,
            seq: 3,
            body: vec![b'x'; body].into(),
        }
    }

    fn bytes(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        let mut out = BytesMut::new();
        encode(&mut out);
        out.freeze()
    }

    #[test]
    fn golden_bytes() {
        let one = b"\x07default\x01r\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\x01\x01\x01t\x00\x00\x00\x01m\x00\x02\x03\x01x";
        let session = [0xab; 16];
        let golden = |request: Request, start: u8, rest: &[u8]| {
            let want = [&[start][..], rest].concat();
            assert_eq!(bytes(|out| request.encode(out)), want);
        };
        golden(Request::Publish(envelope(1)), 1, one);
        let pass = Request::Skip {
            session: SESSION,
            first: 5,
            last: 64,
        };
        golden(pass, 2, &[&session[..], b"\x05\x40\x40"].concat());
        golden(Request::QueryHeld { session: SESSION }, 3, &session);
        golden(Request::Heartbeat { session: SESSION }, 5, &session);
        let nobody = Roster {
            session: SESSION,
            version: 2,
            whole: true,
            count: 0,
            joins: 1,
            leaves: 1,
            names: Vec::new(),
        };
        let want = [&session[..], b"\x02\x01\x00\x01\x01\x00"].concat();
        golden(Request::Roster(nobody), 4, &want);
        let report = Request::Events(EventReport {
            session: session.to_vec().into(),
            edge: "e".into(),
            first: 1,
            events: vec![crate::control::RoomEvent {
                at_ms: 2,
                identity: "m".into(),
                ..Default::default()
            }],
            ..Default::default()
        });
        let rest = b"\x12\x01e\x18\x01\x22\x05\x18\x02\x22\x01m";
        let want = [&b"\x1e\x0a\x10"[..], &session, rest].concat();
        golden(report.clone(), 6, &want);
        assert_eq!(Request::decode(bytes(|out| report.encode(out))), Ok(report));

        let acked = Answer::Acked {
            session: SESSION,
            n: 1,
            seq: 2,
        };
        let want = [&b"\x01"[..], &session, b"\x01\x02"].concat();
        assert_eq!(bytes(|out| acked.encode(out)), want);
        let refused = Answer::Refused {
            session: SESSION,
            n: 1,
            slug: "full".into(),
            limit: Some(9),
            message: "no".into(),
        };
        let want = [&b"\x02"[..], &session, b"\x01\x04full\x01\x09\x02no"].concat();
        assert_eq!(bytes(|out| refused.encode(out)), want);
        let held = Answer::Held {
            session: SESSION,
            n: 7,
        };
        let want = [&b"\x03"[..], &session, b"\x07"].concat();
        assert_eq!(bytes(|out| held.encode(out)), want);

        let present = Answer::RosterHeld {
            session: SESSION,
            version: 9,
        };
        let want = [&b"\x04"[..], &session, b"\x09"].concat();
        assert_eq!(bytes(|out| present.encode(out)), want);

        let leading = |source| Leadership::Leading {
            generation: Generation::new(1, 5),
            source,
        };
        assert_eq!(
            bytes(|out| leading(None).encode(out)),
            &b"\x08\x00\x01\x00\x00\x00\x00\x00\x05"[..]
        );
        let log = LogId { group: 7, era: 1 };
        let source = leading(Some(TransferSource {
            transfer_id: 64,
            log,
        }));
        assert_eq!(
            bytes(|out| source.encode(out)),
            &b"\x08\x00\x01\x00\x00\x00\x00\x00\x05\x40\x40\x07\x01"[..]
        );
        let moved = Leadership::Transferred(TransferTarget {
            transfer_id: 64,
            group: 9,
            nodes: vec![NodeId::new("hk-1").unwrap()],
        });
        assert_eq!(
            bytes(|out| moved.encode(out)),
            &b"\x0a\x40\x40\x09\x01\x04hk-1"[..]
        );
        let node = Some(NodeId::new("hk-1").unwrap());
        let elsewhere = Leadership::NotLeading { node };
        assert_eq!(bytes(|out| elsewhere.encode(out)), &b"\x09\x01\x04hk-1"[..]);

        let begin = StatePart::Begin { seq: 3, at: 2 };
        assert_eq!(bytes(|out| begin.encode(out)), &b"\x01\x03\x02"[..]);
        let want = [&b"\x02"[..], &[one.len() as u8], one].concat();
        assert_eq!(
            bytes(|out| StatePart::Keys(vec![envelope(1)]).encode(out)),
            want
        );
        let want = [&b"\x03"[..], &[one.len() as u8], one].concat();
        assert_eq!(
            bytes(|out| StatePart::History(vec![envelope(1)]).encode(out)),
            want
        );
        assert_eq!(bytes(|out| StatePart::End.encode(out)), &b"\x04"[..]);
    }

    #[test]
    fn the_largest_envelope_fits() {
        let largest = Envelope {
            room: RoomName {
                tenant: Tenant::new(&"t".repeat(Tenant::MAX_LEN)).unwrap(),
                room: Room::new(&"r".repeat(Room::MAX_LEN)).unwrap(),
            },
            topic: "t".repeat(MAX_TOPIC),
            key: Some("k".repeat(MAX_KEY)),
            expected: Some((1 << 62) - 1),
            from: "m".repeat(MAX_MEMBER),
            recipient: Some("m".repeat(MAX_MEMBER)),
            ..envelope(MAX_BODY)
        };
        assert!(bytes(|out| largest.encode(out)).len() <= MAX_ENVELOPE);
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let refused = Answer::Refused {
            session: SESSION,
            n: 1,
            slug: "s".repeat(99),
            limit: None,
            message: "é".repeat(200) + "x",
        };
        let Ok(Answer::Refused { slug, message, .. }) =
            Answer::decode(bytes(|out| refused.encode(out)))
        else {
            panic!("it is a refusal")
        };
        assert_eq!((slug.len(), message.len()), (MAX_SLUG, MAX_TEXT));
    }

    proptest! {
        #[test]
        fn all_messages_round_trip(session: [u8; 16], n in 0u64..1 << 62, seq in 0u64..1 << 62, slug in "[a-z_]{0,32}",
                         limit in option::of(0u64..1 << 62), message in "[ -~]{0,256}", sizes in vec(0usize..2_000, 0..5)) {
            let session = SessionId(session);
            let envelopes: Vec<_> = sizes.into_iter().map(envelope).collect();
            for request in [
                Request::Skip { session, first: n, last: seq },
                Request::QueryHeld { session },
                Request::Heartbeat { session },
                Request::Publish(envelope(n as usize % 3_000)),
            ] {
                prop_assert_eq!(Request::decode(bytes(|out| request.encode(out))), Ok(request));
            }
            for answer in [
                Answer::Acked { session, n, seq },
                Answer::Refused { session, n, slug, limit, message },
                Answer::Held { session, n },
                Answer::RosterHeld { session, version: n },
            ] {
                prop_assert_eq!(Answer::decode(bytes(|out| answer.encode(out))), Ok(answer));
            }
            let source = TransferSource { transfer_id: seq, log: LogId { group: n, era: 3 } };
            for lead in [
                Leadership::Leading { generation: Generation(n), source: None },
                Leadership::Leading { generation: Generation(n), source: Some(source) },
                Leadership::NotLeading { node: None },
                Leadership::Transferred(TransferTarget { transfer_id: n, group: seq, nodes: vec![NodeId::new("a").unwrap()] }),
            ] {
                prop_assert_eq!(Leadership::decode(bytes(|out| lead.encode(out))), Ok(Some(lead)));
            }
            for part in [StatePart::Begin { seq, at: n }, StatePart::Keys(envelopes.clone()), StatePart::History(envelopes), StatePart::End] {
                prop_assert_eq!(StatePart::decode(bytes(|out| part.encode(out))), Ok(part));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(body in vec(any::<u8>(), 0..200)) {
            let body = Bytes::from(body);
            let _ = Request::decode(body.clone());
            let _ = Answer::decode(body.clone());
            let _ = Leadership::decode(body.clone());
            let _ = StatePart::decode(body);
        }
    }
}
