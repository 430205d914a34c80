//! The neighbours this node is connected to.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use longspan_proto::{
    ids::{BootId, NodeId, Region},
    time::Time,
    wire::{Role, Stamp},
};
use longspan_tls::PeerCertificate;
use longspan_topology::link::LinkUse;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::{
    forward::PeerKey,
    neighbours::dials,
    probe::{Link, monitor},
    quic::{limits, packet_queue::PacketQueue, repairing::Repairing},
};

/// One connection to a neighbour, after the hellos.
pub(crate) struct Peer {
    pub key: PeerKey,
    pub node: NodeId,
    pub role: Role,
    pub boot: BootId,
    pub region: Region,
    pub certificate: PeerCertificate,
    pub conn: quinn::Connection,
    /// Both ends of `conn`, which never change.
    pub address: SocketAddr,
    pub local_ip: Option<IpAddr>,
    /// This node dialed it.
    pub dialed: bool,
    pub link: Arc<Link>,
    pub repair: Arc<Repairing>,
    pub since: Time,
    /// It announced that it will close.
    pub leaving: AtomicBool,
    /// When a frame or a message of a call last left, in µs of this node's clock; 0: never.
    pub sent_us: AtomicU64,
    /// When one last arrived.
    pub received_us: AtomicU64,
    /// Tracks would move to it if their neighbour failed.
    pub is_backup: AtomicBool,
    /// What its link carries, in bit/s; read by the congestion controller.
    pub capacity: Arc<AtomicU64>,
    /// What arrived over it lately, in bit/s.
    pub received_bps: AtomicU64,
    /// It was refused for want of a ticket, which is logged once a connection.
    pub is_refused: AtomicBool,
    /// Bytes of frames that arrived in part.
    pub half_frames: AtomicUsize,
    /// Packets between members of placement groups on both nodes.
    pub packets: PacketQueue,
}

impl Peer {
    /// A frame leaves.
    pub fn set_sending(&self, now: Time) {
        self.set_used(&self.sent_us, now);
    }

    /// A frame arrives.
    pub fn set_receiving(&self, now: Time) {
        self.set_used(&self.received_us, now);
    }

    /// A message of a call crosses the connection. A call needs both directions.
    pub fn set_active(&self, now: Time) {
        self.set_sending(now);
        self.set_receiving(now);
    }

    fn set_used(&self, at_us: &AtomicU64, now: Time) {
        let last = last(at_us);
        at_us.store(now.as_micros(), Ordering::Relaxed);
        if !monitor::is_active(now, last) {
            // It is probed more often from now on.
            self.link.wake();
        }
    }

    /// What its link is needed for.
    pub fn need(&self, now: Time) -> LinkUse {
        let is_backup = self.is_backup.load(Ordering::Relaxed);
        monitor::need(now, last(&self.sent_us), last(&self.received_us), is_backup)
    }

    /// How old a frame with this stamp is on arrival, in µs.
    pub fn age_us(&self, now: Time, stamp: Stamp) -> u64 {
        match self.link.baseline() {
            Some(base) => monitor::age_us(now, stamp, base),
            // Before the first probe came back.
            None => self.conn.rtt().as_micros() as u64 / 2,
        }
    }

    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Closes the connection because the peer broke the protocol.
    pub fn disconnect(&self, reason: &str) {
        if self.conn.close_reason().is_some() {
            return;
        }
        tracing::warn!(
            peer = %self.node,
            address = %self.conn.remote_address(),
            "protocol violation: {reason}"
        );
        metrics::counter!("longspan_rejected_total", "reason" => "protocol").increment(1);
        self.conn
            .close(limits::close::PROTOCOL.into(), reason.as_bytes());
    }
}

fn last(at_us: &AtomicU64) -> Option<Time> {
    match at_us.load(Ordering::Relaxed) {
        0 => None,
        us => Some(Time::from_micros(us)),
    }
}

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
    peers: HashMap<NodeId, Arc<Peer>>,
    closing: bool,
}

/// At most one connection to each neighbour.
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

    pub fn get(&self, node: &NodeId) -> Option<Arc<Peer>> {
        self.lock().peers.get(node).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Peer>> {
        self.lock().peers.values().cloned().collect()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Takes a new connection unless there is a better one to that node. A connection to a restarted process
    /// replaces the one to the process before. Otherwise the connection dialed by the end that has to dial
    /// ([`dials`]) wins, and of two such the newer: its dialer would not have dialed while the older one worked.
    pub fn admit(&self, peer: Arc<Peer>) -> Result<(), Refused> {
        let mut state = self.lock();
        if state.closing {
            return Err(Refused::Closing);
        }
        if let Some(old) = state.peers.get(&peer.node) {
            let is_rightful =
                |p: &Peer| p.dialed == dials((&self.me.0, self.me.1), (&p.node, p.role));
            let works = old.conn.close_reason().is_none() && old.boot == peer.boot;
            if works && is_rightful(old) && !is_rightful(&peer) {
                return Err(Refused::Duplicate);
            }
            old.conn.close(
                limits::close::DUPLICATE.into(),
                b"replaced by a newer connection",
            );
        } else if state.peers.len() >= self.limit {
            return Err(Refused::TooMany);
        }
        state.peers.insert(peer.node.clone(), peer);
        drop(state);
        self.changed.send_modify(|n| *n += 1);
        Ok(())
    }

    /// Removes a connection, unless a newer one has replaced it.
    pub fn remove(&self, peer: &Peer) {
        let mut state = self.lock();
        if state
            .peers
            .get(&peer.node)
            .is_some_and(|held| held.key == peer.key)
        {
            state.peers.remove(&peer.node);
            drop(state);
            self.changed.send_modify(|n| *n += 1);
        }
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
