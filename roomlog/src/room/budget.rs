//! The parts of a room's state that the classroom's keys have for themselves (docs/developer/messages.md).
//!
//! All of this is replicated behaviour: a change needs new [`Rules`](crate::Rules).

use std::ops::{Add, Sub};

use longspan_proto::wire::envelope::Envelope;

use super::{Limits, cost};

/// Keys of strokes.
// limit: keys of a room's strokes | room | `room_full`
const STROKE_KEYS: usize = 10_000;
/// Their bytes.
// limit: bytes of a room's strokes | room | `room_full`
const STROKE_BYTES: usize = 8 << 20;
/// Keys of each reserved prefix.
// limit: reserved keys of each classroom control | room | Further ones need space in the room's state
const RESERVED_KEYS: usize = 2_000;
/// Their bytes.
// limit: reserved bytes of each classroom control | room | Further ones need space in the room's state
const RESERVED_BYTES: usize = 512 << 10;

/// Each has its own reserve, so it can always be written.
const CONTROLS: [&str; 7] = [
    "board/page",
    "board/view",
    "breakout/open",
    "poll/count",
    "poll/open",
    "room/chat",
    "room/mute",
];
const RESERVED_PREFIXES: [&str; 5] = ["breakout/", "hand/", "poll/", "room/", "stage/"];

/// The most keys that the budgets add to a room. Edges load 32,768 keys and retained messages.
pub(super) const EXTRA_KEYS: usize =
    STROKE_KEYS + RESERVED_PREFIXES.len() * RESERVED_KEYS + CONTROLS.len();

/// An amount of state.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Usage {
    pub keys: usize,
    pub bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Budget {
    /// Strokes count towards nothing else.
    Strokes,
    /// This key, or those of this prefix. They count towards the general limits, which refuse only what exceeds the reserve.
    Reserve(&'static str),
}

impl Budget {
    pub fn of(key: &str) -> Option<Budget> {
        if sheet_of(key).is_some() {
            return Some(Budget::Strokes);
        }
        let control = CONTROLS.into_iter().find(|control| key == *control);
        let prefix = || RESERVED_PREFIXES.into_iter().find(|it| key.starts_with(it));
        control.or_else(prefix).map(Budget::Reserve)
    }

    pub fn limit(self) -> Usage {
        let (keys, bytes) = match self {
            Budget::Strokes => (STROKE_KEYS, STROKE_BYTES),
            Budget::Reserve(_) => (RESERVED_KEYS, RESERVED_BYTES),
        };
        Usage { keys, bytes }
    }
}

/// The sheet of the whiteboard, if this is the key of a stroke or of a bundle of strokes.
pub fn sheet_of(key: &str) -> Option<&str> {
    let stroke = key.strip_prefix("board/stroke/");
    let rest = stroke.or_else(|| key.strip_prefix("board/ink/"))?;
    rest.split('/').next()
}

impl Limits {
    pub(super) fn of_room(&self) -> Usage {
        Usage {
            keys: self.keys,
            bytes: self.state_bytes,
        }
    }

    pub(super) fn of_member(&self) -> Usage {
        Usage {
            keys: self.member_keys,
            bytes: self.member_bytes,
        }
    }
}

impl Usage {
    pub fn of(message: &Envelope) -> Usage {
        Usage {
            keys: 1,
            bytes: cost(message),
        }
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl Sub for Usage {
    type Output = Usage;

    fn sub(self, other: Usage) -> Usage {
        Usage {
            keys: self.keys - other.keys,
            bytes: self.bytes - other.bytes,
        }
    }
}
