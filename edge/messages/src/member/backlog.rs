//! The rest of the state that a member is loading, and the messages that have followed it.
//!
//! On a slow connection, a large state takes longer than the view keeps a busy room's messages. Without a backlog each load
//! would end in a gap, and begin again.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use longspan_proto::wire::envelope::Class;
use longspan_roomlog::sheet_of;

use super::{Action, BATCH, next_batch};
use crate::{
    view::{Batch, Cursor, Next, View},
    wire::{Event, StatePart},
};

/// The approximate memory of the messages, which all members share.
// limit: bytes of messages kept while a member loads the state | connection | The member gets a gap
const MAX_BYTES: usize = 8 << 20;
/// `longspan-client` holds back no more than this.
// limit: messages that a new member gets before the last stroke | connection | Further ones follow the state
const MAX_OVERTAKING: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    parts: VecDeque<StatePart>,
    batches: VecDeque<Batch>,
    bytes: usize,
    /// How many more messages may overtake the strokes.
    overtaking: usize,
    /// The keys that those have changed. The state omits their older values.
    changed: HashSet<String>,
}

impl Backlog {
    /// Begins with these parts of the view's state.
    pub fn of(view: &View, parts: impl ExactSizeIterator<Item = Vec<Arc<Event>>>) -> Backlog {
        let count = parts.len();
        let part = |(index, keys)| StatePart {
            log: view.log_name(),
            seq: view.seq(),
            keys,
            more: index + 1 < count,
        };
        Backlog {
            parts: parts.enumerate().map(part).collect(),
            ..Backlog::default()
        }
    }

    /// The same for a member that has just joined, whom a full board must not keep from the class.
    pub fn overtaken(self) -> Backlog {
        Backlog {
            overtaking: MAX_OVERTAKING,
            ..self
        }
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.batches.is_empty()
    }

    /// Takes over full batches before the view drops them, and any that can overtake the state. A gap is left for later.
    pub fn follow(&mut self, view: &View, cursor: &mut Cursor) {
        let mut after = *cursor;
        while (view.lag(after) > BATCH as u64 || (self.batches.is_empty() && self.may_overtake()))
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
            self.batches.push_back(batch);
        }
        has_space
    }

    pub fn pop(&mut self) -> Option<Action> {
        let overtakes = self.may_overtake() && !self.batches.is_empty();
        let action = if !overtakes && let Some(mut part) = self.parts.pop_front() {
            let is_changed =
                |it: &Event| (it.message().key.iter()).any(|key| self.changed.contains(key));
            part.keys.retain(|it| !is_changed(it));
            Action::SendState(part)
        } else {
            let batch = self.batches.pop_front()?;
            self.bytes -= cost(&batch);
            if overtakes {
                self.overtaking -= batch.events.len();
                let messages = batch.events.iter().map(|it| it.message());
                let of_state = messages.filter(|it| it.class == Class::State);
                self.changed
                    .extend(of_state.filter_map(|it| it.key.clone()));
            }
            Action::Deliver(batch)
        };
        if self.is_empty() {
            *self = Backlog::default();
        }
        Some(action)
    }

    /// Strokes are the last keys of the state.
    fn may_overtake(&self) -> bool {
        let next = self
            .parts
            .front()
            .and_then(|part| part.keys.first()?.message().key.as_deref());
        self.overtaking >= BATCH && next.and_then(sheet_of).is_some()
    }
}

fn cost(batch: &Batch) -> usize {
    batch.events.iter().map(|event| event.cost()).sum()
}
