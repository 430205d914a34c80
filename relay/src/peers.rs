//! The neighbours this node is connected to.

use std::{collections::HashMap, sync::Arc};

use longspan_proto::{
    ids::{Net, NodeId},
    wire::Role,
};
use longspan_topology::link::LinkState;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::{
    neighbours::{Protocol, dials},
    peer::{Peer, Preference},
    quic::limits,
};

/// Why a new connection was not taken.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The two nodes have a better one.
    Duplicate,
    /// [`Limits::peers`](crate::config::Limits::peers) is reached.
    TooMany,
    /// The node is shutting down.
    Closing,
}

#[derive(Default)]
struct State {
    peers: HashMap<NodeId, Vec<Arc<Peer>>>,
    closing: bool,
}

/// At most one connection for each neighbour, net and transport, and its lanes.
pub(crate) struct Peers {
    me: (NodeId, Role),
    limit: usize,
    state: Mutex<State>,
    /// Incremented with each change.
    changed: watch::Sender<u64>,
}

impl Peers {
    pub fn new(me: (NodeId, Role), limit: usize) -> Peers {
        Peers {
            me,
            limit,
            state: Mutex::default(),
            changed: watch::Sender::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The best connection to a neighbour, for calls and packets.
    pub fn get(&self, node: &NodeId) -> Option<Arc<Peer>> {
        let state = self.lock();
        let ranked = state.peers.get(node)?.iter().filter_map(|peer| {
            let (life, state) = (peer.link.life(), *peer.state.lock());
            let rank = (
                life == LinkState::Down,
                life == LinkState::Suspect,
                state.preference == Preference::Cordoned,
                state.outgoing.condition.is_overloaded(),
                state.preference,
                &peer.worker.net,
            );
            (!state.is_standby && !peer.is_lane()).then_some((rank, peer))
        });
        ranked
            .min_by(|a, b| a.0.cmp(&b.0))
            .map(|(_, peer)| peer.clone())
    }

    /// All connections to a neighbour.
    pub fn to(&self, node: &NodeId) -> Vec<Arc<Peer>> {
        self.lock().peers.get(node).cloned().unwrap_or_default()
    }

    /// The connections of one link: the first one, then its lanes.
    pub fn of_link(&self, peer: &Peer) -> Vec<Arc<Peer>> {
        let mut peers = self.to(&peer.node);
        peers.retain(|other| other.link_key() == peer.link_key());
        peers
    }

    /// The first connection of a link.
    pub fn on(&self, node: &NodeId, net: &Net, protocol: Protocol) -> Option<Arc<Peer>> {
        let state = self.lock();
        let peers = state.peers.get(node)?.iter();
        peers
            .filter(|peer| !peer.is_lane())
            .find(|peer| peer.worker.net == *net && peer.worker.protocol == protocol)
            .cloned()
    }

    /// All connections.
    pub fn all(&self) -> Vec<Arc<Peer>> {
        self.lock().peers.values().flatten().cloned().collect()
    }

    /// The best connection to each neighbour.
    pub fn neighbours(&self) -> Vec<Arc<Peer>> {
        let nodes: Vec<NodeId> = self.lock().peers.keys().cloned().collect();
        nodes.iter().filter_map(|node| self.get(node)).collect()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Takes a new connection unless there is a better one in its place. A connection to a restarted process replaces all
    /// to the process before. Otherwise a working connection of the end that dials first ([`dials`]) wins, and of two
    /// such the newer: its dialer would not have dialed while the older one worked.
    pub fn admit(&self, peer: Arc<Peer>) -> Result<(), Refused> {
        let mut state = self.lock();
        if state.closing {
            return Err(Refused::Closing);
        }
        if state.peers.len() >= self.limit && !state.peers.contains_key(&peer.node) {
            return Err(Refused::TooMany);
        }
        let held = state.peers.entry(peer.node.clone()).or_default();
        let place = (&peer.worker.net, peer.worker.protocol);
        let is_rival = |old: &Peer| {
            (&old.worker.net, old.worker.protocol) == place && !old.is_lane() && !peer.is_lane()
        };
        let is_first = |p: &Peer| p.dialed == dials((&self.me.0, self.me.1), (&p.node, p.role));
        let is_better =
            |old: &Peer| old.works() && old.boot == peer.boot && is_first(old) && !is_first(&peer);
        if held.iter().any(|old| is_rival(old) && is_better(old)) {
            return Err(Refused::Duplicate);
        }
        for old in held.extract_if(.., |old| is_rival(old) || old.boot != peer.boot) {
            old.close(limits::close::DUPLICATE, b"replaced by a newer connection");
        }
        held.push(peer.clone());
        drop(state);
        self.touch();
        Ok(())
    }

    /// Removes a connection, unless a newer one has replaced it.
    pub fn remove(&self, peer: &Peer) {
        let mut state = self.lock();
        if let Some(held) = state.peers.get_mut(&peer.node) {
            held.retain(|held| held.key != peer.key);
            if held.is_empty() {
                state.peers.remove(&peer.node);
            }
        }
        drop(state);
        self.touch();
    }

    /// Announces a change of a peer's state.
    pub fn touch(&self) {
        self.changed.send_modify(|n| *n += 1);
    }

    /// Admits no further connection.
    pub fn close(&self) {
        self.lock().closing = true;
        self.changed.send_modify(|n| *n += 1);
    }
}
