//! Messages from members to the edge.

use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use longspan_proto::{
    ids::SessionId,
    wire::envelope::{Class, MAX_BODY, MAX_KEY, MAX_TOPIC},
};
use serde::{Deserialize, de::DeserializeOwned};

use super::{Body, Encoding, MAX_DEPTH, MAX_MESSAGE, MAX_NUMBER};

/// A message from a member.
#[derive(Debug, Clone, PartialEq)]
pub enum Incoming {
    /// The first message of a connection.
    Hello {
        /// 128 random bits chosen by the member.
        session: SessionId,
        /// Where the member's last connection ended; none for a new member.
        resume: Option<Resume>,
    },
    /// A message for the room.
    Publish(Publish),
    /// Asks for a `pong`.
    Ping,
}

/// What a member has received already.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resume {
    /// The `seq` of the newest message.
    pub seq: u64,
    /// The log it is from, as named in the welcome; the current one if absent.
    pub log: Option<String>,
}

/// A message for the room.
#[derive(Debug, Clone, PartialEq)]
pub struct Publish {
    /// The session's next message number.
    pub n: u64,
    /// How the room treats it.
    pub class: Class,
    /// The topic.
    pub topic: String,
    /// The state's key, or a label of an ephemeral message.
    pub key: Option<String>,
    /// Publish only if the key has this revision.
    pub expected: Option<u64>,
    /// The body in CBOR; empty deletes the key.
    pub body: Bytes,
}

/// Why a message is not valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// The message's number, if it could be read.
    pub n: Option<u64>,
    /// The error's slug, for programs.
    pub slug: &'static str,
    /// What is wrong, for people.
    pub message: String,
    /// The limit, if one was exceeded.
    pub limit: Option<u64>,
}

/// Decodes a message.
pub fn decode(encoding: Encoding, bytes: &[u8]) -> Result<Incoming, Invalid> {
    let head: Head = read(encoding, bytes).map_err(|message| Invalid {
        n: None,
        slug: "invalid",
        message,
        limit: None,
    })?;
    let n = head.n;
    let invalid = |slug, message| Invalid {
        n,
        slug,
        message,
        limit: None,
    };
    if bytes.len() > MAX_MESSAGE {
        return Err(too_large(n, "the message", bytes.len(), MAX_MESSAGE));
    }
    match head.t.as_str() {
        "hello" => {
            let hello: Hello = read(encoding, bytes).map_err(|m| invalid("invalid", m))?;
            let session = session(&hello.session).ok_or_else(|| {
                invalid(
                    "invalid_session",
                    "session must be 128 random bits as 32 hexadecimal digits".into(),
                )
            })?;
            Ok(Incoming::Hello {
                session,
                resume: hello.resume,
            })
        }
        "pub" => {
            let publish: Pub = read(encoding, bytes).map_err(|m| invalid("invalid", m))?;
            publish.check().map(Incoming::Publish)
        }
        "ping" => {
            let _: Ping = read(encoding, bytes).map_err(|m| invalid("invalid", m))?;
            Ok(Incoming::Ping)
        }
        other => {
            let other: String = other.chars().take(40).collect();
            let message = format!("t is {other:?}; expected hello, pub or ping");
            Err(invalid("unknown_type", message))
        }
    }
}

/// The fields that messages of all types may have.
#[derive(Deserialize)]
struct Head {
    t: String,
    n: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Hello {
    #[serde(rename = "t")]
    _t: String,
    session: String,
    resume: Option<Resume>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ping {
    #[serde(rename = "t")]
    _t: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pub {
    #[serde(rename = "t")]
    _t: String,
    n: u64,
    class: String,
    topic: String,
    key: Option<String>,
    #[serde(rename = "if")]
    expected: Option<u64>,
    #[serde(default = "Body::null")]
    body: Body,
}

impl Pub {
    fn check(self) -> Result<Publish, Invalid> {
        let n = Some(self.n).filter(|n| *n <= MAX_NUMBER);
        let invalid = |slug, message| Invalid {
            n,
            slug,
            message,
            limit: None,
        };
        if n.is_none() || self.expected.is_some_and(|e| e > MAX_NUMBER) {
            return Err(Invalid {
                limit: Some(MAX_NUMBER),
                ..invalid("invalid", format!("n and if must be at most {MAX_NUMBER}"))
            });
        }
        let class = match self.class.as_str() {
            "log" => Class::Log,
            "state" => Class::State,
            "ephemeral" => Class::Ephemeral,
            other => {
                let other: String = other.chars().take(40).collect();
                let message = format!("class is {other:?}; expected log, state or ephemeral");
                return Err(invalid("wrong_class", message));
            }
        };
        for (what, len, limit) in [
            ("topic", self.topic.len(), MAX_TOPIC),
            (
                "key",
                self.key.as_deref().unwrap_or_default().len(),
                MAX_KEY,
            ),
        ] {
            if len > limit {
                return Err(too_large(n, what, len, limit));
            }
        }
        let key = self.key.as_deref();
        let wrong = match class {
            Class::State if key.is_none_or(str::is_empty) => Some("class state requires a key"),
            Class::Log if key.is_some() => Some("class log does not accept a key"),
            Class::Log | Class::Ephemeral if self.expected.is_some() => {
                Some("if requires class state")
            }
            _ => None,
        };
        if let Some(wrong) = wrong {
            return Err(invalid("wrong_class", wrong.into()));
        }
        if let Err(why) = self.body.check() {
            return Err(invalid("invalid_body", format!("body {why}")));
        }
        let body = match class {
            Class::State if self.body.is_null() => Bytes::new(),
            _ => self.body.to_bytes(),
        };
        if body.len() > MAX_BODY {
            return Err(too_large(n, "body (as CBOR)", body.len(), MAX_BODY));
        }
        Ok(Publish {
            n: self.n,
            class,
            topic: self.topic,
            key: self.key,
            expected: self.expected,
            body,
        })
    }
}

fn too_large(n: Option<u64>, what: &str, len: usize, limit: usize) -> Invalid {
    Invalid {
        n,
        slug: "too_long",
        message: format!("{what} has {len} bytes; the limit is {limit}"),
        limit: Some(limit as u64),
    }
}

/// Decodes exactly one value.
fn read<T: DeserializeOwned>(encoding: Encoding, bytes: &[u8]) -> Result<T, String> {
    // serde would also accept an array of the fields.
    let is_map = match encoding {
        Encoding::Json => bytes.trim_ascii_start().first() == Some(&b'{'),
        // RFC 8949 §3.1: major type 5.
        Encoding::Cbor => bytes.first().is_some_and(|byte| byte >> 5 == 5),
    };
    if !is_map {
        return Err(format!(
            "invalid message: expected {}",
            encoding.message_type()
        ));
    }
    match encoding {
        Encoding::Json => {
            serde_json::from_slice(bytes).map_err(|e| format!("invalid JSON message: {e}"))
        }
        Encoding::Cbor => {
            // More than `MAX_DEPTH`, so that a body that is only a little too deep is refused by
            // its own check, whose error is clearer.
            let depth = MAX_DEPTH + 10;
            let mut rest = bytes;
            let value = ciborium::de::from_reader_with_recursion_limit(&mut rest, depth)
                .map_err(|e| format!("invalid CBOR message: {}", why(&e)))?;
            if !rest.is_empty() {
                return Err(format!(
                    "invalid CBOR message: {} trailing bytes",
                    rest.len()
                ));
            }
            Ok(value)
        }
    }
}

fn why(error: &ciborium::de::Error<std::io::Error>) -> String {
    use ciborium::de::Error;
    match error {
        Error::Io(_) => "it is truncated".into(),
        Error::Syntax(at) => format!("syntax error at byte {at}"),
        Error::Semantic(_, message) => message.clone(),
        Error::RecursionLimitExceeded => "it is nested too deep".into(),
    }
}

fn session(hex: &str) -> Option<SessionId> {
    let bytes = HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?;
    bytes.try_into().ok().map(SessionId)
}
