//! Clears a sheet of the whiteboard (docs/developer/classroom.md).
//!
//! One entry of the log deletes all its strokes. Each is published as an ordinary deletion, so readers need to know nothing of this.

use bytes::Bytes;
use longspan_proto::{
    ids::SessionId,
    time::Time,
    wire::envelope::{Class, Envelope},
};

use super::{Refusal, Room, Rules, sheet_of};

/// The sheet that a message asks to clear, which it does by deleting the key `board/clear/SHEET`.
pub fn sheet_to_clear<'a>(class: Class, topic: &str, key: &'a str, body: &[u8]) -> Option<&'a str> {
    let is_deletion = class == Class::State && topic == "board" && body.is_empty();
    key.strip_prefix("board/clear/").filter(|_| is_deletion)
}

/// Whether a message is one of the deletions with which the room has cleared a sheet.
pub fn is_cleared_stroke(message: &Envelope) -> bool {
    message.n == 0 && message.key.as_deref().and_then(sheet_of).is_some()
}

impl Room {
    /// Like [`Room::publish`], but first deletes the strokes of the sheet that the message names. Returns the message's
    /// sequence number and the messages to publish, of which it is the last.
    pub(crate) fn clear_sheet(
        &mut self,
        now: Time,
        wall: u64,
        message: Envelope,
    ) -> Result<(u64, Vec<Envelope>), Refusal> {
        let digest = super::sessions::digest(&message);
        if let Some(seq) = self.admit(now, &message, digest, Rules::Classroom)? {
            return Ok((seq, Vec::new()));
        }
        let mut published = Vec::new();
        for key in self.keys_to_clear(&message) {
            // With the sender's session and number, an edge would take it for the acknowledgement.
            let deletion = Envelope {
                session: SessionId([0; 16]),
                n: 0,
                key: Some(key),
                body: Bytes::new(),
                ..message.clone()
            };
            published.push(self.append(wall, deletion));
        }
        let message = self.accept(wall, message, digest);
        let seq = message.seq;
        published.push(message);
        Ok((seq, published))
    }

    fn keys_to_clear(&self, message: &Envelope) -> Vec<String> {
        let key = message.key.as_deref().unwrap_or_default();
        let Some(sheet) = sheet_to_clear(message.class, &message.topic, key, &message.body) else {
            return Vec::new();
        };
        let prefixes = ["stroke", "ink"].map(|form| format!("board/{form}/{sheet}/"));
        let keys = prefixes
            .iter()
            .flat_map(|prefix| self.keyed_state.keys_below(prefix));
        keys.cloned().collect()
    }
}
