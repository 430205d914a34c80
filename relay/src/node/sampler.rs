//! Reads what the node's records need: its links, its failovers, and what it sent.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use longspan_proto::{
    control::LinkReport,
    ids::{Net, NodeId},
    time::Time,
};

use super::Handle;
use crate::{
    forward::{Failover, PeerKey, Sent},
    peer::Peer,
};

/// What one connection sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wire {
    /// The neighbour.
    pub to: NodeId,
    /// The net.
    pub net: Net,
    /// UDP payload, with FEC.
    pub bytes: u64,
    /// Parity and duplicates.
    pub fec_bytes: u64,
    /// UDP datagrams.
    pub packets: u64,
}

/// Follows one node. Each method returns what is new since its last call. A node has at most one.
pub struct Sampler {
    node: Handle,
    /// With their counts at the last call of [`Sampler::sent`]. Closed ones stay until then.
    connections: BTreeMap<PeerKey, (Arc<Peer>, [u64; 3])>,
    failovers_until: Time,
}

impl Sampler {
    /// Counts from the node's start.
    pub fn new(node: Handle) -> Sampler {
        Sampler {
            node,
            connections: BTreeMap::new(),
            failovers_until: Time::default(),
        }
    }

    /// The links that end here, as they are now. Call it often: a connection that opens and closes between two calls is
    /// missing from [`Sampler::sent`].
    pub fn links(&mut self) -> Arc<Vec<LinkReport>> {
        for peer in self.node.shared.peers.all() {
            self.connections.entry(peer.key).or_insert((peer, [0; 3]));
        }
        self.node.shared.reports.borrow().clone()
    }

    /// Changes of upstream. If very many tracks moved, they are a sample.
    pub fn failovers(&mut self) -> Vec<Failover> {
        let new: Vec<Failover> = self.node.shared.engine.view(|core| {
            let new = core
                .failovers()
                .filter(|it| it.taken_at > self.failovers_until);
            new.cloned().collect()
        });
        self.failovers_until = new.last().map_or(self.failovers_until, |it| it.taken_at);
        new
    }

    /// The frames that were sent by track, and everything by connection.
    pub fn sent(&mut self) -> (Vec<Sent>, Vec<Wire>) {
        self.links();
        let frames = self
            .node
            .shared
            .engine
            .with_core(|core, _| core.take_sent());
        let mut wire = Vec::new();
        self.connections.retain(|_, (peer, counted)| {
            let mut udp = peer.conn.stats().udp_tx;
            udp.bytes += peer.probe_bytes.load(Ordering::Relaxed);
            let parity = peer.repair.lock().stats().repair_bytes;
            let fec = parity + peer.repair.copied_bytes.load(Ordering::Relaxed);
            let before = std::mem::replace(counted, [udp.bytes, fec, udp.datagrams]);
            wire.push(Wire {
                to: peer.node.clone(),
                net: peer.worker.net.clone(),
                bytes: udp.bytes - before[0],
                fec_bytes: fec - before[1],
                packets: udp.datagrams - before[2],
            });
            // While the node or a task still has it, it could be found and counted again.
            Arc::strong_count(peer) > 1
        });
        let calls = self.node.shared.passed_on.take();
        (frames.chain(calls).collect(), wire)
    }
}
