//! The rest of the state that a member is loading, and the messages that have followed it.
//!
//! On a slow connection, a large state takes longer than the view keeps a busy room's messages. Without a backlog each load
//! would end in a gap, and begin again.

use std::{collections::VecDeque, sync::Arc};

use super::{Action, BATCH, next_batch};
use crate::{
    view::{Batch, Cursor, Next, View},
    wire::{Event, StatePart},
};

/// The approximate memory of the messages, which all members share.
// limit: bytes of messages kept while a member loads the state | connection | The member gets a gap
const MAX_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    actions: VecDeque<Action>,
    bytes: usize,
}

impl Backlog {
    /// Begins with these parts of the view's state.
    pub fn of(view: &View, parts: impl ExactSizeIterator<Item = Vec<Arc<Event>>>) -> Backlog {
        let count = parts.len();
        let send = |(index, keys)| {
            Action::SendState(StatePart {
                log: view.log_name(),
                seq: view.seq(),
                keys,
                more: index + 1 < count,
            })
        };
        Backlog {
            actions: parts.enumerate().map(send).collect(),
            bytes: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Takes over full batches before the view drops them. The newest messages and a gap are left for later.
    pub fn follow(&mut self, view: &View, cursor: &mut Cursor) {
        let mut after = *cursor;
        while view.lag(after) > BATCH as u64
            && let Next::Events(batch) = next_batch(view, &mut after)
            && self.push(batch)
        {
            *cursor = after;
        }
    }

    /// Returns whether there was space.
    pub fn push(&mut self, batch: Batch) -> bool {
        let has_space = self.bytes < MAX_BYTES;
        if has_space {
            self.bytes += cost(&batch);
            self.actions.push_back(Action::Deliver(batch));
        }
        has_space
    }

    pub fn pop(&mut self) -> Option<Action> {
        let action = self.actions.pop_front()?;
        if let Action::Deliver(batch) = &action {
            self.bytes -= cost(batch);
        }
        if self.is_empty() {
            self.actions.shrink_to_fit();
        }
        Some(action)
    }
}

fn cost(batch: &Batch) -> usize {
    batch.events.iter().map(|event| event.cost()).sum()
}
