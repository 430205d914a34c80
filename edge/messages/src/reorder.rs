//! Puts the messages of a room's log back in order. Pure.
//!
//! The groups of a track travel independently, so in a burst, such as the deletions that clear a sheet, a later one can arrive first.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{time::Time, wire::envelope::Envelope};

/// How long the next message is awaited once a later one has arrived: a retransmission on a long path.
const PATIENCE: Duration = Duration::from_secs(1);
/// More than the deletions of the fullest sheet.
// limit: messages that an edge holds until earlier ones arrive | room | The edge loads the room's state again
const MAX_EARLY: usize = 16_384;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Reorder {
    by_seq: BTreeMap<u64, Envelope>,
    deadline: Option<Time>,
}

impl Reorder {
    pub fn push(&mut self, message: Envelope) {
        self.by_seq.insert(message.seq, message);
    }

    /// The next message for a reader that is at `seq`. It follows a gap only if the missing ones are no longer awaited.
    pub fn pop(&mut self, now: Time, seq: u64) -> Option<Envelope> {
        let has_space = self.by_seq.len() < MAX_EARLY;
        let first = self.by_seq.first_entry()?;
        // A new room's numbers need not begin at 1.
        let is_early = seq > 0 && *first.key() > seq + 1;
        if is_early && has_space && now < *self.deadline.get_or_insert(now + PATIENCE) {
            return None;
        }
        self.deadline = None;
        Some(first.remove())
    }

    /// When to call [`Reorder::pop`] again.
    pub fn poll_timeout(&self) -> Option<Time> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::message;

    fn holding(seqs: impl IntoIterator<Item = u64>) -> Reorder {
        let mut reorder = Reorder::default();
        for seq in seqs {
            reorder.push(message(seq, None));
        }
        reorder
    }

    #[test]
    fn a_message_waits_for_those_before_it() {
        let mut reorder = holding([3]);
        assert_eq!(reorder.pop(Time::ZERO, 1), None);
        reorder.push(message(2, None));
        let popped = [1, 2, 3].map(|seq| reorder.pop(Time::ZERO, seq).map(|next| next.seq));
        assert_eq!(popped, [Some(2), Some(3), None]);
        assert_eq!(reorder.poll_timeout(), None);
    }

    #[test]
    fn it_waits_neither_for_long_nor_without_space_nor_in_a_new_room() {
        let mut reorder = holding([3]);
        assert_eq!(reorder.pop(Time::ZERO, 1), None);
        assert_eq!(reorder.pop(Time::ZERO + PATIENCE / 2, 1), None);
        assert_eq!(reorder.poll_timeout(), Some(Time::ZERO + PATIENCE));
        assert!(reorder.pop(Time::ZERO + PATIENCE, 1).is_some());
        assert!(holding((3..).take(MAX_EARLY)).pop(Time::ZERO, 1).is_some());
        assert!(holding([257]).pop(Time::ZERO, 0).is_some());
    }
}
