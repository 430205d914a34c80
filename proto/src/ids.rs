//! Names and numbers that identify nodes, rooms and tracks. A value of these types is always valid:
//! it is checked when it is parsed.

use std::{
    borrow::Borrow,
    fmt,
    ops::Deref,
    str::FromStr,
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize};

use crate::hash::{FNV_OFFSET, fnv1a, mix64};

/// Why a name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("{what} is empty")]
    Empty {
        /// What kind of name it is.
        what: &'static str,
    },
    /// The name is longer than its limit.
    #[error("{what} is {len} bytes long; the limit is {limit}")]
    TooLong {
        /// What kind of name it is.
        what: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The name has a forbidden character.
    #[error(
        "{what} {name:?} contains {found:?}; allowed characters: {allowed}{}",
        title_hint(what, name)
    )]
    Character {
        /// What kind of name it is.
        what: &'static str,
        /// The name.
        name: String,
        /// The first forbidden character.
        found: char,
        /// A description of the allowed characters.
        allowed: &'static str,
    },
}

/// For somebody who has typed a room's [title](crate::room_title).
fn title_hint(what: &str, title: &str) -> String {
    match Room::titled(title) {
        Ok(room) if what == "room" => format!("; if a token names it so, use '{room}'"),
        _ => String::new(),
    }
}

fn check(
    what: &'static str,
    name: &str,
    limit: usize,
    allowed: &'static str,
    allows: impl Fn(char) -> bool,
) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty { what });
    }
    if name.len() > limit {
        return Err(NameError::TooLong {
            what,
            len: name.len(),
            limit,
        });
    }
    match name.chars().find(|c| !allows(*c)) {
        Some(found) => Err(NameError::Character {
            what,
            name: name.to_owned(),
            found,
            allowed,
        }),
        None => Ok(()),
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:literal, $limit:literal, $allowed:literal, $allows:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(Arc<str>);

        impl $type {
            /// Maximum length in bytes.
            pub const MAX_LEN: usize = $limit;

            /// Parses a name.
            pub fn new(name: &str) -> Result<Self, NameError> {
                check($what, name, $limit, $allowed, $allows)?;
                Ok(Self(name.into()))
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $type {
            type Err = NameError;
            fn from_str(s: &str) -> Result<Self, NameError> {
                Self::new(s)
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;
            fn try_from(s: String) -> Result<Self, NameError> {
                Self::new(&s)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> String {
                name.0.as_ref().to_owned()
            }
        }

        impl Deref for $type {
            type Target = str;
            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

fn slug(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'
}

/// Characters that need no escaping in a URL path (RFC 3986 §2.3, "unreserved").
fn unreserved(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | '~')
}

name!(
    /// A node's name. It is unique in the backbone and also stands in the node's certificate.
    NodeId,
    "node id",
    63,
    "a-z, 0-9 and -",
    slug
);
name!(
    /// A region, such as `cn-beijing`.
    Region,
    "region",
    63,
    "a-z, 0-9 and -",
    slug
);
name!(
    /// A data centre inside a region.
    Zone,
    "zone",
    63,
    "a-z, 0-9 and -",
    slug
);
name!(
    /// A network between nodes: `internet`, or the name of a leased line.
    Net,
    "net",
    63,
    "a-z, 0-9 and -",
    slug
);
name!(
    /// A customer of the operator.
    Tenant,
    "tenant",
    64,
    "letters, digits and -._~",
    unreserved
);
name!(
    /// A tenant's classroom.
    Room,
    "room",
    128,
    "letters, digits and -._~",
    unreserved
);
name!(
    /// A media stream in a room. Names that begin with `@` are reserved: `@room` has the room's
    /// message tracks.
    Stream,
    "stream",
    128,
    "letters, digits and -._~@",
    |c| unreserved(c) || c == '@'
);
name!(
    /// A track of a stream, such as `catalog`, `video` or `audio`.
    Track,
    "track",
    64,
    "letters, digits and -._~",
    unreserved
);

impl Net {
    /// The public internet, which is the default.
    pub fn internet() -> Net {
        static INTERNET: LazyLock<Net> = LazyLock::new(|| Net("internet".into()));
        INTERNET.clone()
    }
}

impl Tenant {
    /// The tenant of requests that do not name one.
    pub fn default_tenant() -> Tenant {
        Tenant("default".into())
    }
}

impl Stream {
    /// The reserved stream with a room's message tracks (`log`, `snapshot`, `ephemeral`).
    pub fn room() -> Stream {
        Stream("@room".into())
    }

    /// Whether the name is reserved, so that users may not publish under it.
    pub fn is_reserved(&self) -> bool {
        self.0.starts_with('@')
    }
}

impl Track {
    /// The track of a room's ordered messages, in the stream `@room`.
    pub fn log() -> Track {
        Track("log".into())
    }

    /// The track of a room's ephemeral messages, in the stream `@room`.
    pub fn ephemeral() -> Track {
        Track("ephemeral".into())
    }

    /// The name of this track after the room was transferred to its present placement group
    /// (WIRE.md, "Moving a room"). A room may leave a group and come back within one generation, so
    /// the name has the transfer's id.
    pub fn since_transfer(self, transfer_id: u64) -> Track {
        Track(format!("{}-{transfer_id}", self.0).into())
    }
}

/// Identifies one run of a node's process. It is random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BootId(pub u64);

/// A member's session: 128 random bits chosen by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub [u8; 16]);

/// The fencing token of an owner: a stream's origin, or a room log's leader. The highest one is
/// valid, and none is ever reused. The upper 16 bits are the store's era, the lower 48 a counter. A
/// store that is restored from a backup gets a new era, so that it cannot repeat tokens which it
/// issued after the backup.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Generation(pub u64);

impl Generation {
    /// The generation with this era and a counter below 2^48.
    pub fn new(era: u16, counter: u64) -> Generation {
        debug_assert!(counter < 1 << 48);
        Generation(u64::from(era) << 48 | counter)
    }

    /// The generation of a claim at `edge` that is higher than this one, in the same era. Its counter is the time in
    /// sixteenths of a second, followed by 12 bits of the edge's name, so claims that do not know of each other are ordered too.
    pub fn next_at(self, unix_ms: u64, edge: &NodeId) -> Generation {
        const EDGE_BITS: u32 = 12;
        let tick = (unix_ms.saturating_mul(16) / 1_000).max((self.counter() >> EDGE_BITS) + 1);
        let edge = mix64(fnv1a(FNV_OFFSET, edge.bytes())) >> (64 - EDGE_BITS);
        Generation::new(
            self.era(),
            tick.min((1 << (48 - EDGE_BITS)) - 1) << EDGE_BITS | edge,
        )
    }

    /// The store's era.
    pub fn era(self) -> u16 {
        (self.0 >> 48) as u16
    }

    /// The counter within the era.
    pub fn counter(self) -> u64 {
        self.0 & ((1 << 48) - 1)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.era(), self.counter())
    }
}

/// A room of a tenant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoomName {
    /// The tenant.
    pub tenant: Tenant,
    /// Its name.
    pub room: Room,
}

impl fmt::Display for RoomName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.room)
    }
}

impl fmt::Debug for RoomName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies a track of one owner. Subscriptions, caches and forwarding use it.
///
/// The generation is part of the identity, so frames of two owners never mix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TrackId {
    /// The room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// The track of the stream.
    pub track: Track,
    /// The owner's generation.
    pub generation: Generation,
}

impl fmt::Display for TrackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}@{}",
            self.room, self.stream, self.track, self.generation
        )
    }
}

impl fmt::Debug for TrackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A position in a track.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The group.
    pub group: u64,
    /// The frame's number in the group, from 0.
    pub frame: u64,
}
