//! The sealed copy of the backbone's restrictions that a relay keeps for a leader whose store has lost changes
//! (docs/decisions/controllers.md). The relay can neither read nor forge it.

use longspan_proto::{
    control::{SealedPart, SealedParts, StoreState},
    safeguards::{MESSAGE_BYTES, PARTS},
};

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Sealed {
    /// By number. One that has not arrived has the revision 0.
    parts: Vec<SealedPart>,
    /// The era in which they were returned on this connection.
    returned_in: Option<u32>,
}

impl Sealed {
    /// A leader that has not noticed a loss yet sends older parts, which are ignored.
    pub fn insert(&mut self, sent: SealedParts) {
        for part in sent.parts {
            self.parts.resize(PARTS, SealedPart::default());
            let held = self.parts.get_mut(part.number as usize);
            if let Some(held) = held.filter(|held| held.revision < part.revision) {
                // A slice would keep the whole message in memory.
                let sealed = part.sealed.to_vec().into();
                *held = SealedPart { sealed, ..part };
            }
        }
    }

    pub fn revisions(&self) -> Vec<u64> {
        self.parts.iter().map(|part| part.revision).collect()
    }

    pub fn all(&self) -> SealedParts {
        let held = self.parts.iter().filter(|part| part.revision > 0);
        SealedParts {
            parts: held.cloned().collect(),
        }
    }

    pub fn begin_session(&mut self) {
        self.returned_in = None;
    }

    /// The messages for a leader that reports this state: all parts, once for each loss.
    pub fn take_due(&mut self, store: StoreState) -> Vec<SealedParts> {
        if !store.is_unaccepted || self.returned_in.replace(store.era) == Some(store.era) {
            return Vec::new();
        }
        let (mut messages, mut bytes) = (Vec::<SealedParts>::new(), 0);
        for part in self.all().parts {
            bytes += part.sealed.len();
            match messages.last_mut().filter(|_| bytes <= MESSAGE_BYTES) {
                Some(message) => message.parts.push(part),
                None => {
                    bytes = part.sealed.len();
                    messages.push(SealedParts { parts: vec![part] });
                }
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(parts: &[(u32, u64)]) -> SealedParts {
        let parts = parts.iter().map(|&(number, revision)| SealedPart {
            number,
            revision,
            sealed: vec![0; MESSAGE_BYTES / 2].into(),
        });
        SealedParts {
            parts: parts.collect(),
        }
    }

    #[test]
    fn the_newest_parts_are_returned_once_for_each_loss_and_connection() {
        let mut sealed = Sealed::default();
        sealed.insert(sent(&[(0, 7), (1, 7), (2, 7), (PARTS as u32, 7)]));
        sealed.insert(sent(&[(0, 6), (1, 8)]));
        let store = |era, is_unaccepted| StoreState {
            era,
            is_unaccepted,
            ..StoreState::default()
        };
        let all = [sent(&[(0, 7), (1, 8)]), sent(&[(2, 7)])];
        assert!(sealed.take_due(store(1, false)).is_empty());
        assert!(sealed.take_due(store(2, true)) == all);
        assert!(sealed.take_due(store(2, true)).is_empty());
        assert!(sealed.take_due(store(3, true)) == all);
        sealed.begin_session();
        assert!(sealed.take_due(store(3, true)) == all);
    }
}
