//! Erases a room's messages and state, or those of one member.
//!
//! Retained messages have consecutive numbers, so an erased one becomes a placeholder. A further placeholder is
//! published, at which edges read the room again.

use std::collections::BTreeSet;

use bytes::Bytes;
use longspan_proto::{
    control::Erasure,
    ids::{RoomName, SessionId},
    wire::{envelope::Envelope, roster::TOPIC},
};

use super::{
    Change, Room, Rules,
    history::History,
    mentions::{self, Mentions},
    presence,
};

/// A placeholder deletes the presence of the empty name, which no member has. So any reader can apply it.
pub(super) const PLACEHOLDER_KEY: &str = "presence/";
/// With this session it announces a new class instead.
pub(super) const CLASS_SESSION: SessionId = SessionId([0xff; 16]);

/// The classroom's keys `PREFIX/MEMBER` are about that member, whoever wrote them.
const MEMBER_PREFIXES: [&str; 3] = ["hand", "stage", "vote"];

/// Whether a message stands for an erased one, or announces an erasure.
pub fn is_placeholder(message: &Envelope) -> bool {
    is_presence(message)
        && message.key.as_deref() == Some(PLACEHOLDER_KEY)
        && !begins_class(message)
}

/// Whether a message announces a new class. Keys were deleted with it.
pub fn begins_class(message: &Envelope) -> bool {
    is_presence(message) && message.session == CLASS_SESSION
}

/// The member that a key of the classroom or of presence is about, whoever wrote it.
pub fn member_of(key: &str) -> Option<&str> {
    match key.split_once('/')? {
        (prefix, member) if prefix == TOPIC || MEMBER_PREFIXES.contains(&prefix) => Some(member),
        _ => (mentions::PREFIXES.iter()).find_map(|prefix| key.strip_prefix(prefix)),
    }
}

impl Room {
    /// The number of keys and retained messages that an erasure would erase.
    pub(crate) fn erasable(&self, erasure: &Erasure, rules: Rules) -> usize {
        if erasure.only_messages && self.class.is_some() {
            return usize::from(!self.has_begun(erasure.before_ms));
        }
        let erase = self.eraser(erasure, rules);
        let erased = self
            .lists()
            .flat_map(History::iter)
            .filter(|it| erase(it).is_some());
        let keys = self.erasable_keys().filter_map(&erase);
        BTreeSet::from_iter(erased.map(|message| message.seq)).len() + keys.count()
    }

    /// Presence describes who is connected now, so it stays.
    pub(super) fn erasable_keys(&self) -> impl Iterator<Item = &Envelope> {
        self.keyed_state.iter().filter(|it| !is_presence(it))
    }

    /// Gives what is left of the body of a message that the erasure concerns: usually nothing.
    fn eraser<'a>(
        &self,
        erasure: &'a Erasure,
        rules: Rules,
    ) -> impl Fn(&Envelope) -> Option<Bytes> + use<'a> {
        let mentions = Mentions::of(&erasure.identity, &self.keyed_state);
        move |message| match rules {
            _ if message.at >= erasure.before_ms || is_placeholder(message) => None,
            _ if is_erased(erasure, message) => Some(Bytes::new()),
            Rules::Basic => None,
            Rules::Classroom => mentions.remove(message),
        }
    }

    /// Returns the message to publish, if anything was erased.
    pub(crate) fn erase(
        &mut self,
        wall: u64,
        name: &RoomName,
        erasure: &Erasure,
        rules: Rules,
    ) -> Option<Envelope> {
        if self.erasable(erasure, rules) == 0 {
            return None;
        } else if erasure.only_messages && self.class.is_some() {
            return self.begin_class(wall, name, erasure.before_ms);
        }
        let erase = self.eraser(erasure, rules);
        let keys = self.erasable_keys();
        for (body, message) in Vec::from_iter(keys.filter_map(|it| Some((erase(it)?, it.clone()))))
        {
            self.keyed_state.put(Envelope { body, ..message });
        }
        let change = Change {
            key: PLACEHOLDER_KEY.into(),
            body: Bytes::new(),
        };
        let marker = self.put(wall, name, SessionId([0; 16]), change);
        for message in std::mem::take(&mut self.history).iter() {
            match erase(message) {
                Some(body) if !body.is_empty() => self.history.restore(Envelope {
                    body,
                    ..message.clone()
                }),
                // No placeholder is needed before the oldest message.
                Some(_) if self.history.len() == 0 => {}
                Some(_) => self.history.restore(Envelope {
                    revision: message.seq,
                    seq: message.seq,
                    at: message.at,
                    ..marker.clone()
                }),
                None => self.history.restore(message.clone()),
            }
        }
        for chat in (self.class.iter_mut()).flat_map(|it| [&mut it.chat, &mut it.earlier]) {
            for message in std::mem::take(chat).iter().cloned() {
                match erase(&message) {
                    Some(body) if body.is_empty() => {}
                    Some(body) => chat.restore(Envelope { body, ..message }),
                    None => chat.restore(message),
                }
            }
        }
        Some(marker)
    }
}

/// Whether the room itself wrote it.
fn is_presence(message: &Envelope) -> bool {
    message.topic == TOPIC && message.n == 0
}

fn is_erased(erasure: &Erasure, message: &Envelope) -> bool {
    let identity = erasure.identity.as_str();
    let is_about = |key: &str| match key.split_once('/') {
        // The summary of a large room has some names.
        None if is_presence(message) => {
            let mut parts = message.body.windows(identity.len());
            parts.any(|part| part == identity.as_bytes())
        }
        Some(_) if is_presence(message) => key == presence::key(identity),
        Some((prefix, member)) => member == identity && MEMBER_PREFIXES.contains(&prefix),
        None => false,
    };
    erasure.covers_identity(&message.from) || message.key.as_deref().is_some_and(is_about)
}
