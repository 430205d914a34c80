//! The driver of the [`Tracker`]: it queues the tracker's messages for their sockets.

use std::{collections::HashMap, sync::Arc};

use longspan_streams::clock::Clock;
use longspan_tracker::{ConnectionId, Error, Full, MAX_INTRODUCTIONS, Swarm, Tracker};
use metrics::gauge;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The most messages that wait for one socket: a description and a departure for each introduction. When it is full,
/// the socket is closed.
const OUTBOX: usize = 2 * MAX_INTRODUCTIONS;

/// The swarms of an edge.
#[derive(Clone)]
pub(crate) struct Swarms {
    clock: Clock,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    tracker: Tracker,
    outboxes: HashMap<ConnectionId, mpsc::Sender<String>>,
}

/// A viewer in a swarm, until it is dropped.
pub(crate) struct Connection {
    swarms: Swarms,
    id: ConnectionId,
    outbox: mpsc::Receiver<String>,
}

impl Swarms {
    pub(crate) fn new() -> Swarms {
        Swarms {
            clock: Clock::default(),
            state: Arc::default(),
        }
    }

    pub(crate) fn connect(&self, swarm: Swarm, identity: &str) -> Result<Connection, Full> {
        let mut state = self.state.lock();
        let id = state.tracker.connect(swarm, identity)?;
        let (sender, outbox) = mpsc::channel(OUTBOX);
        state.outboxes.insert(id, sender);
        gauge!("longspan_sessions", "protocol" => "p2p").increment(1);
        let swarms = self.clone();
        Ok(Connection { swarms, id, outbox })
    }
}

impl Connection {
    pub(crate) fn receive(&self, text: &str) -> Result<(), Error> {
        let mut state = self.swarms.state.lock();
        let result = (state.tracker).receive(self.swarms.clock.now(), self.id, text);
        state.flush();
        result
    }

    /// The next message for its socket; `None` after the outbox has overflowed.
    pub(crate) async fn next(&mut self) -> Option<String> {
        self.outbox.recv().await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.swarms.state.lock();
        state.outboxes.remove(&self.id);
        state.tracker.disconnect(self.id);
        state.flush();
        gauge!("longspan_sessions", "protocol" => "p2p").decrement(1);
    }
}

impl State {
    fn flush(&mut self) {
        while let Some((to, text)) = self.tracker.poll_output() {
            if (self.outboxes.get(&to)).is_some_and(|it| it.try_send(text).is_err()) {
                self.outboxes.remove(&to);
                self.tracker.disconnect(to);
            }
        }
    }
}
