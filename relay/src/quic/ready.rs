//! The connections of one thread that have something to write.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Wake, Waker},
};

use parking_lot::{Mutex, MutexGuard};

use crate::forward::PeerKey;

/// Connections in the order in which they became ready. Neither the core nor QUIC wakes one again before it was served.
#[derive(Default)]
pub(super) struct ReadyQueue(Mutex<State>);

#[derive(Default)]
struct State {
    peers: VecDeque<PeerKey>,
    reader: Option<Waker>,
}

impl ReadyQueue {
    /// A waker that adds this connection.
    pub fn waker(self: &Arc<Self>, peer: PeerKey) -> Waker {
        Arc::new(Entry {
            queue: self.clone(),
            peer,
        })
        .into()
    }

    /// Moves at most `limit` connections to `into`. Returns whether there are more; if not, the next one wakes `reader`.
    pub fn take(&self, limit: usize, into: &mut Vec<PeerKey>, reader: &Waker) -> bool {
        let mut state = self.lock();
        let count = limit.min(state.peers.len());
        into.extend(state.peers.drain(..count));
        let has_more = !state.peers.is_empty();
        state.reader = (!has_more).then(|| reader.clone());
        has_more
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

struct Entry {
    queue: Arc<ReadyQueue>,
    peer: PeerKey,
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.queue.lock();
        state.peers.push_back(self.peer);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}
