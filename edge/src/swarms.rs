//! The driver of the [`Tracker`]: it queues the tracker's messages for their sockets.

use std::{collections::HashMap, sync::Arc};

use longspan_rooms::{
    clock::Clock,
    pools::{Pool, Pools, Slot, User},
};
use longspan_tracker::{ConnectionId, Error, Full, MAX_INTRODUCTIONS, Swarm, Tracker};
use metrics::gauge;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The most messages that wait for one socket: a description and a departure for each introduction. When it is full,
/// the socket is closed.
// limit: messages to a P2P peer | connection | It is disconnected
const OUTBOX: usize = 2 * MAX_INTRODUCTIONS;

/// The most connections of an edge.
// limit: P2P peers | node: share | Further viewers use HTTP
const MAX_PEERS: usize = 20_000;

/// The swarms of an edge.
#[derive(Clone)]
pub(crate) struct Swarms {
    clock: Clock,
    peers: Pool,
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
    _slot: Slot,
}

impl Swarms {
    pub(crate) fn new(pools: &Pools) -> Swarms {
        Swarms {
            peers: pools.add("P2P peers", MAX_PEERS),
            clock: Clock::default(),
            state: Arc::default(),
        }
    }

    pub(crate) fn connect(&self, swarm: Swarm, identity: &str) -> Result<Connection, Full> {
        let (limit, scope) = (MAX_PEERS, "edge");
        let slot = self
            .peers
            .take(&swarm.room.tenant, User::new(&swarm.room, identity));
        let slot = slot.ok_or(Full { limit, scope })?;
        let mut state = self.state.lock();
        let id = state.tracker.connect(swarm, identity)?;
        let (sender, outbox) = mpsc::channel(OUTBOX);
        state.outboxes.insert(id, sender);
        gauge!("longspan_sessions", "protocol" => "p2p").increment(1);
        let swarms = self.clone();
        Ok(Connection {
            swarms,
            id,
            outbox,
            _slot: slot,
        })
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

#[cfg(test)]
mod tests {
    use longspan_proto::ids::RoomName;
    use longspan_tracker::Network;

    use super::*;

    // greedy: P2P peers
    #[test]
    fn a_tenant_with_many_swarms_leaves_connections_to_another() {
        let swarms = Swarms::new(&Pools::default());
        let connect = |tenant: &str, room: usize| {
            let swarm = Swarm {
                room: RoomName {
                    tenant: tenant.parse().unwrap(),
                    room: room.to_string().parse().unwrap(),
                },
                stream: "teacher".parse().unwrap(),
                network: Network::loopback([127, 0, 0, 1].into()).unwrap(),
            };
            swarms.connect(swarm, "").ok()
        };
        let _first = connect("modest", 0).unwrap();
        let greedy: Vec<_> = (0..).map_while(|room| connect("greedy", room)).collect();
        assert_eq!(greedy.len(), MAX_PEERS * 4 / 5);
        assert!(connect("modest", 1).is_some());
    }
}
