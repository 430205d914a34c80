//! Sends a large message as its difference from the large one before it on the same stream (WIRE.md, "Patches").
//!
//! Each message about a room has its whole state, so that none depends on an earlier one. With thousands of restrictions
//! that state is large, and one ban changes little of it.

use std::io;

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};

/// Smaller messages are sent as they are: those of a room with up to about a hundred restrictions.
pub const LARGE: usize = 8 << 10;
/// Level 1 finds fewer matches in a large dictionary.
const LEVEL: i32 = 3;

/// One end of a stream. The receiver must [`apply`](Patches::apply) every patch, in order.
#[derive(Debug, Default)]
pub struct Patches {
    /// The last message that went as a patch.
    base: Bytes,
}

impl Patches {
    /// The patch for an encoded message. Its sizes show what it shares with the one before, so it must hold no secret.
    pub fn make(&mut self, message: Bytes) -> io::Result<Bytes> {
        let patch = Compressor::with_dictionary(LEVEL, &self.base)?.compress(&message)?;
        self.base = message;
        Ok(patch.into())
    }

    /// The encoded message of a patch, if it has at most `limit` bytes. After an error the stream cannot continue.
    pub fn apply(&mut self, patch: &[u8], limit: usize) -> io::Result<Bytes> {
        let mut message = Decompressor::with_dictionary(&self.base)?.decompress(patch, limit)?;
        message.shrink_to_fit();
        self.base = message.into();
        Ok(self.base.clone())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{
        control::{Decision, Restriction, RoomControl},
        hash::mix64,
    };

    /// A room after so many bans.
    fn banned(count: u64) -> Bytes {
        let ban = |number: u64| {
            let at_ms = 1_800_000_000_000 + number * 37;
            let decision = Decision {
                matter: 1,
                author: 7,
                at_ms,
                value: at_ms + 3_600_000,
            };
            Restriction {
                identity: format!("user-{:08x}", mix64(number) as u32),
                removed_ms: at_ms,
                banned_until_ms: decision.value,
                permissions: None,
                decisions: vec![decision],
            }
        };
        let mut restrictions = Vec::from_iter((0..count).map(ban));
        restrictions.sort_by(|a, b| a.identity.cmp(&b.identity));
        let control = RoomControl {
            restrictions,
            ..RoomControl::default()
        };
        control.encode_to_vec().into()
    }

    #[test]
    fn a_further_ban_takes_a_few_hundred_bytes_however_many_there_are() {
        for first in [200, 2_500, 4_990] {
            let (mut sender, mut receiver) = (Patches::default(), Patches::default());
            for count in first..first + 10 {
                let patch = sender.make(banned(count)).unwrap();
                assert_eq!(receiver.apply(&patch, 1 << 20).unwrap(), banned(count));
                assert!(
                    count == first || patch.len() < 500,
                    "{count}: {}",
                    patch.len()
                );
            }
        }
    }

    #[test]
    fn a_patch_that_is_damaged_or_too_large_is_refused() {
        let (message, apply) = (banned(200), |patch, limit| {
            Patches::default().apply(patch, limit)
        });
        let patch = Patches::default().make(message.clone()).unwrap();
        assert!(apply(&patch, message.len()).is_ok());
        assert!(apply(&patch, message.len() - 1).is_err());
        assert!(apply(&patch[..patch.len() - 1], message.len()).is_err());
    }
}
