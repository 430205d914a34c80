//! Messages from the edge to members.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use bytes::{BufMut, Bytes, BytesMut};
use longspan_proto::wire::envelope::{Class, Envelope};
use serde::Serialize;

use super::{Body, Encoding};
use crate::classroom::{Privacy, Vote};

/// The topic of a message that stands for one that its recipient may not read.
const WITHHELD: &str = "longspan.withheld";

/// A message to a member.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "t", rename_all = "lowercase")]
pub enum Outgoing {
    /// The answer to the hello.
    Welcome {
        /// The member's name: the `from` of its messages.
        member: Arc<str>,
        /// The log that `seq` is from; changes only if the leader of the room's log was lost for
        /// good.
        log: String,
        /// The messages after this one follow.
        seq: u64,
        /// The highest message number of the session that the room holds.
        n: u64,
        /// The state at `seq`; absent after a resume: the member has it.
        #[serde(skip_serializing_if = "Option::is_none")]
        state: Option<BTreeMap<String, StateEntry>>,
        /// Whether more of the state follows in `state` messages.
        more: bool,
        /// The newest retained `log` messages up to `seq`, oldest first; only on request, and not after a resume.
        #[serde(skip_serializing_if = "Option::is_none")]
        history: Option<Vec<HistoryEntry>>,
        /// What this edge allows.
        limits: Limits,
    },
    /// A message is committed, or, if it is ephemeral, accepted.
    Ack {
        /// The message's number.
        n: u64,
        /// Its position in the log; absent for an ephemeral message.
        #[serde(skip_serializing_if = "Option::is_none")]
        seq: Option<u64>,
    },
    /// Messages `from..=to` will not be sent; the state follows. If the log has changed, `from` is
    /// from the old one and `to` from the new one.
    Gap {
        /// The first missing message.
        from: u64,
        /// The last missing message.
        to: u64,
        /// The log that follows.
        log: String,
    },
    /// A message was refused, or something else went wrong.
    Err {
        /// The message's number, if it could be read.
        #[serde(skip_serializing_if = "Option::is_none")]
        n: Option<u64>,
        /// The error's slug, for programs.
        error: String,
        /// The error, for people.
        message: String,
        /// The limit, if one was exceeded.
        #[serde(skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
    },
    /// This edge stops or is drained: the member is to resume at another one.
    Goaway {
        /// The connection is closed after this time.
        deadline_ms: u64,
        /// Other edges' URLs, the nearest first.
        alternatives: Vec<String>,
    },
    /// The answer to a ping.
    Pong,
}

/// The limits that an edge applies to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Limits {
    /// Bytes of a body, measured as CBOR.
    pub body: usize,
    /// Messages a second in the long run.
    pub rate: u32,
    /// Messages at once.
    pub burst: u32,
    /// Messages without an answer yet.
    pub unanswered: usize,
}

/// The newest message of a key.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StateEntry {
    /// The `seq` of the message that wrote it, for `if`.
    pub revision: u64,
    /// The member that wrote it.
    pub from: String,
    /// The time it was written, in ms since the Unix epoch.
    pub at: u64,
    /// The topic.
    pub topic: String,
    /// The value.
    pub body: Body,
}

impl From<&Envelope> for StateEntry {
    fn from(message: &Envelope) -> StateEntry {
        StateEntry {
            revision: message.revision,
            from: message.from.clone(),
            at: message.at,
            topic: message.topic.clone(),
            body: Body::from_bytes(&message.body),
        }
    }
}

/// The values of these keys of the state.
pub fn entries(keys: &[Arc<Event>]) -> BTreeMap<String, StateEntry> {
    let messages = keys.iter().map(|event| event.message());
    messages
        .filter_map(|it| Some((it.key.clone()?, it.into())))
        .collect()
}

/// The message `state`: the state, or another part of it. After a `gap` the first part replaces what the member has.
#[derive(Debug)]
pub struct StatePart {
    /// The log that `seq` is from.
    pub log: String,
    /// The newest message included in this state.
    pub seq: u64,
    /// The newest message of each key.
    pub keys: Vec<Arc<Event>>,
    /// Whether more of the state follows.
    pub more: bool,
}

impl StatePart {
    /// Encodes the message from entries that all members share.
    pub fn encode(&self, encoding: Encoding) -> Bytes {
        let entries = self.keys.iter().map(|it| &it.encoded_entry(encoding)[..]);
        let fields = [
            ("t", encoding.encode(&"state")),
            ("log", encoding.encode(&self.log)),
            ("seq", encoding.encode(&self.seq)),
            ("state", encode_map(encoding, &Vec::from_iter(entries))),
            ("more", encoding.encode(&self.more)),
        ];
        let fields = fields.map(|(name, value)| encode_field(encoding, name, &value));
        encode_map(encoding, &fields.each_ref().map(|field| &field[..]))
    }
}

fn encode_field(encoding: Encoding, name: &str, value: &[u8]) -> Bytes {
    let both = [&encoding.encode(&name)[..], value];
    match encoding {
        Encoding::Json => both.join(&b':').into(),
        Encoding::Cbor => both.concat().into(),
    }
}

fn encode_map(encoding: Encoding, fields: &[&[u8]]) -> Bytes {
    match encoding {
        Encoding::Json => [b"{", &fields.join(&b',')[..], b"}"].concat().into(),
        Encoding::Cbor => {
            // RFC 8949 §3: a map begins like the number of its fields, but with the major type 5.
            let mut out = Vec::from(encoding.encode(&fields.len()));
            out[0] |= 5 << 5;
            out.extend(fields.concat());
            out.into()
        }
    }
}

/// A `log` message from before a member joined.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct HistoryEntry {
    /// Its position in the log.
    pub seq: u64,
    /// The member that published it.
    pub from: String,
    /// The time it was published, in ms since the Unix epoch.
    pub at: u64,
    /// The topic.
    pub topic: String,
    /// The body.
    pub body: Body,
}

impl From<&Envelope> for HistoryEntry {
    fn from(message: &Envelope) -> HistoryEntry {
        HistoryEntry {
            seq: message.seq,
            from: message.from.clone(),
            at: message.at,
            topic: message.topic.clone(),
            body: Body::from_bytes(&message.body),
        }
    }
}

/// A message of the room, encoded at most once per encoding however many members receive it.
#[derive(Debug)]
pub struct Event {
    message: Envelope,
    json: OnceLock<Bytes>,
    cbor: OnceLock<Bytes>,
    /// As an entry of the state, by encoding.
    entries: [OnceLock<Bytes>; 2],
    privacy: Option<Box<Privacy>>,
    substitute: OnceLock<Arc<Event>>,
}

#[derive(Serialize)]
struct Ev<'a> {
    t: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    seq: Option<u64>,
    from: &'a str,
    at: u64,
    class: &'static str,
    topic: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    body: Body,
}

impl Event {
    /// A message from the leader of the room's log.
    pub fn new(message: Envelope) -> Event {
        Event::replacing(message, None)
    }

    /// The same, if it replaces `before` in the state.
    pub fn replacing(message: Envelope, before: Option<&Event>) -> Event {
        let privacy = Privacy::of(
            &message.topic,
            message.key.as_deref(),
            || Body::from_bytes(&message.body).to_json(),
            || before.map(Event::body).unwrap_or_default(),
        );
        Event {
            privacy: privacy.map(Box::new),
            substitute: OnceLock::new(),
            message,
            json: OnceLock::new(),
            cbor: OnceLock::new(),
            entries: Default::default(),
        }
    }

    /// The message.
    pub fn message(&self) -> &Envelope {
        &self.message
    }

    /// Its body as JSON.
    pub fn body(&self) -> serde_json::Value {
        Body::from_bytes(&self.message.body).to_json()
    }

    /// None if everybody may read it.
    pub fn privacy(&self) -> Option<&Privacy> {
        self.privacy.as_deref()
    }

    /// The vote in it.
    pub fn vote(&self) -> Option<&Vote> {
        match self.privacy()? {
            Privacy::Vote(private) => private.vote.as_ref(),
            Privacy::Group(_) => None,
        }
    }

    /// What the state has in its place for those who may not read it.
    pub fn public_part(&self) -> Option<Arc<Event>> {
        match self.privacy()? {
            Privacy::Vote(vote) if !vote.public.is_null() => Some(self.with_body(&vote.public)),
            _ => None,
        }
    }

    /// The message that they receive in its place, with the same `seq`.
    pub fn substitute(&self) -> &Arc<Event> {
        self.substitute.get_or_init(|| match self.privacy() {
            Some(Privacy::Vote(vote)) if vote.is_public_new => self.with_body(&vote.public),
            _ => Arc::new(Event::new(Envelope {
                class: match self.message.class {
                    Class::Ephemeral => Class::Ephemeral,
                    Class::Log | Class::State => Class::Log,
                },
                topic: WITHHELD.into(),
                key: None,
                from: String::new(),
                body: Bytes::new(),
                ..self.message.clone()
            })),
        })
    }

    fn with_body(&self, body: &serde_json::Value) -> Arc<Event> {
        Arc::new(Event::new(Envelope {
            body: Body::from_json(body.clone()).to_bytes(),
            ..self.message.clone()
        }))
    }

    /// Its approximate memory in bytes: the message, and both encodings.
    pub fn cost(&self) -> usize {
        512 + 3 * self.message.body.len()
    }

    /// Its key and value in a part of the state.
    fn encoded_entry(&self, encoding: Encoding) -> &Bytes {
        self.entries[encoding as usize].get_or_init(|| {
            let key = self.message.key.as_deref().unwrap_or_default();
            let value = encoding.encode(&StateEntry::from(&self.message));
            encode_field(encoding, key, &value)
        })
    }

    /// The message as members receive it.
    pub fn encoded(&self, encoding: Encoding) -> &Bytes {
        let encoded = match encoding {
            Encoding::Json => &self.json,
            Encoding::Cbor => &self.cbor,
        };
        encoded.get_or_init(|| {
            let message = &self.message;
            encoding.encode(&Ev {
                t: "ev",
                seq: (message.class != Class::Ephemeral).then_some(message.seq),
                from: &message.from,
                at: message.at,
                class: message.class.name(),
                topic: &message.topic,
                key: message.key.as_deref(),
                body: Body::from_bytes(&message.body),
            })
        })
    }
}

impl Outgoing {
    /// Encodes the message.
    pub fn encode(&self, encoding: Encoding) -> Bytes {
        encoding.encode(self)
    }
}

/// Encodes several events as one `evs` message, with the number of messages that were left out
/// among them; a single event as itself.
pub fn encode_batch(encoding: Encoding, events: &[Arc<Event>], skipped: u64) -> Bytes {
    if let ([event], 0) = (events, skipped) {
        return event.encoded(encoding).clone();
    }
    let size: usize = events.iter().map(|e| e.encoded(encoding).len() + 1).sum();
    let mut out = BytesMut::with_capacity(size + 64);
    match encoding {
        Encoding::Json => {
            out.extend_from_slice(br#"{"t":"evs","#);
            if skipped > 0 {
                out.extend_from_slice(format!(r#""skipped":{skipped},"#).as_bytes());
            }
            out.extend_from_slice(br#""evs":["#);
            for (index, event) in events.iter().enumerate() {
                if index > 0 {
                    out.extend_from_slice(b",");
                }
                out.extend_from_slice(event.encoded(encoding));
            }
            out.extend_from_slice(b"]}");
        }
        Encoding::Cbor => {
            // RFC 8949 §3: a map of two or three, text "t": text "evs", text "skipped": a number of
            // eight bytes, text "evs": an array that ends by a break (§3.2.1).
            match skipped {
                0 => out.extend_from_slice(b"\xa2\x61t\x63evs"),
                skipped => {
                    out.extend_from_slice(b"\xa3\x61t\x63evs\x67skipped\x1b");
                    out.put_u64(skipped);
                }
            }
            out.extend_from_slice(b"\x63evs\x9f");
            for event in events {
                out.extend_from_slice(event.encoded(encoding));
            }
            out.extend_from_slice(b"\xff");
        }
    }
    out.freeze()
}

/// An encoded message as a complete WebSocket frame from a server, which is not masked (RFC 6455
/// §5.2).
pub(crate) fn websocket_frame(encoding: Encoding, encoded: &[u8]) -> Bytes {
    const FIN: u8 = 0x80;
    let opcode = match encoding {
        Encoding::Json => 1,
        Encoding::Cbor => 2,
    };
    let mut out = BytesMut::with_capacity(encoded.len() + 10);
    out.put_u8(FIN | opcode);
    match encoded.len() {
        len @ 0..126 => out.put_u8(len as u8),
        len @ 126..65_536 => {
            out.put_u8(126);
            out.put_u16(len as u16);
        }
        len => {
            out.put_u8(127);
            out.put_u64(len as u64);
        }
    }
    out.extend_from_slice(encoded);
    out.freeze()
}
