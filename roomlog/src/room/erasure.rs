//! Erases a room's messages and state, or those of one member.
//!
//! Retained messages have consecutive numbers, so an erased one becomes a placeholder. A further placeholder is
//! published, at which edges read the room again.

use bytes::Bytes;
use longspan_proto::{
    control::Erasure,
    ids::{RoomName, SessionId},
    wire::{envelope::Envelope, roster::TOPIC},
};

use super::{Change, Room, presence};

/// A placeholder deletes the presence of the empty name, which no member has. So any reader can apply it.
const PLACEHOLDER_KEY: &str = "presence/";

/// The classroom's keys `PREFIX/MEMBER` are about that member, whoever wrote them.
const MEMBER_PREFIXES: [&str; 3] = ["hand", "stage", "vote"];

/// Whether a message stands for an erased one, or announces an erasure.
pub fn is_placeholder(message: &Envelope) -> bool {
    is_presence(message) && message.key.as_deref() == Some(PLACEHOLDER_KEY)
}

impl Room {
    /// The number of keys and retained messages that an erasure would erase.
    pub(crate) fn erasable(&self, erasure: &Erasure) -> usize {
        let history = self.history.iter();
        let history = history.filter(|message| is_erased(erasure, message));
        self.erasable_keys(erasure).count() + history.count()
    }

    /// Presence describes who is connected now, so it stays.
    fn erasable_keys(&self, erasure: &Erasure) -> impl Iterator<Item = &Envelope> {
        self.keyed_state
            .iter()
            .filter(|message| !is_presence(message) && is_erased(erasure, message))
    }

    /// Returns the message to publish, if anything was erased.
    pub(crate) fn erase(
        &mut self,
        wall: u64,
        name: &RoomName,
        erasure: &Erasure,
    ) -> Option<Envelope> {
        if self.erasable(erasure) == 0 {
            return None;
        }
        for message in Vec::from_iter(self.erasable_keys(erasure).cloned()) {
            let body = Bytes::new();
            self.keyed_state.put(Envelope { body, ..message });
        }
        let change = Change {
            key: PLACEHOLDER_KEY.into(),
            body: Bytes::new(),
        };
        let marker = self.put(wall, name, SessionId([0; 16]), change);
        for message in std::mem::take(&mut self.history).iter() {
            match is_erased(erasure, message) {
                // No placeholder is needed before the oldest message.
                true if self.history.len() == 0 => {}
                true => self.history.restore(Envelope {
                    revision: message.seq,
                    seq: message.seq,
                    at: message.at,
                    ..marker.clone()
                }),
                false => self.history.restore(message.clone()),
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
    if message.at >= erasure.before_ms || is_placeholder(message) {
        return false;
    }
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
