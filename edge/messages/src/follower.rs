//! Reads all of a room's messages without being a member: nobody sees it, and it gets no direct messages.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::watch;

use crate::{
    hub::Hub,
    view::{Cursor, Next},
    wire::{Event, HistoryEntry, StateEntry, entries},
};

/// A batch has at most this many messages, and about this many bytes.
const BATCH: usize = 1_024;
const BATCH_BYTES: usize = 1 << 20;
/// The size of a snapshot's history, as in a welcome.
const HISTORY_BYTES: usize = 32 << 10;

/// Reads a room's messages without being a member. The edge follows the room's log while it exists.
pub struct Follower {
    hub: Arc<Hub>,
    changes: watch::Receiver<()>,
    cursor: Option<Cursor>,
}

/// What a [`Follower`] gets next.
pub enum Followed {
    /// Messages. No ordered one is missing before them.
    Messages(Vec<Arc<Event>>),
    /// It begins, or has missed messages. It continues with the oldest that the edge has.
    Reset,
}

/// A room's state.
pub struct Snapshot {
    /// The number of the newest message in it.
    pub seq: u64,
    /// That message's time, Unix ms.
    pub at: u64,
    /// By key.
    pub state: BTreeMap<String, StateEntry>,
    /// The newest `log` messages.
    pub history: Vec<HistoryEntry>,
}

impl Follower {
    pub(crate) fn new(hub: Arc<Hub>) -> Follower {
        Follower {
            changes: hub.follow(),
            hub,
            cursor: None,
        }
    }

    /// Cancel-safe.
    pub async fn next(&mut self) -> Followed {
        loop {
            self.changes.mark_unchanged();
            let followed = self.hub.view(|view| {
                let cursor = self.cursor.as_mut();
                match cursor.map(|cursor| view.next(cursor, BATCH, BATCH_BYTES)) {
                    Some(Next::Events(batch)) => Some(Followed::Messages(batch.events)),
                    Some(Next::Nothing) => None,
                    None | Some(Next::Gap { .. }) => view.is_loaded().then(|| {
                        self.cursor = Some(view.oldest());
                        Followed::Reset
                    }),
                }
            });
            match followed {
                Some(followed) => return followed,
                // The hub has the sender.
                None => drop(self.changes.changed().await),
            }
        }
    }

    /// Returns when [`next`](Self::next) has at hand all that the log has now. Waits while the log is out of reach.
    pub async fn catch_up(&self) {
        self.hub.catch_up().await;
    }

    /// The state now, which may be ahead of the messages that were read.
    pub fn snapshot(&self) -> Snapshot {
        self.hub.view(|view| Snapshot {
            seq: view.seq(),
            at: view.newest_at(),
            state: entries(&view.state(usize::MAX).concat()),
            history: view.history(HISTORY_BYTES),
        })
    }
}
