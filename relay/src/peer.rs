//! One connection to a neighbour.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use longspan_proto::{
    ids::{BootId, NodeId, Region},
    time::Time,
    wire::{LinkStatus, Role, Stamp},
};
use longspan_tls::PeerCertificate;
use longspan_topology::link::LinkUse;
use parking_lot::Mutex;

use crate::{
    congestion::{direction::Legacy, uplink::Share},
    forward::PeerKey,
    neighbours::Protocol,
    probe::{Link, monitor},
    quic::{
        limits, packet_queue::PacketQueue, repairing::Repairing, transport::Flow, worker::Worker,
    },
};

/// One connection to a neighbour, after the hellos.
pub(crate) struct Peer {
    pub key: PeerKey,
    pub node: NodeId,
    pub role: Role,
    pub boot: BootId,
    pub region: Region,
    pub certificate: PeerCertificate,
    pub accepts_lanes: bool,
    pub conn: quinn::Connection,
    /// Of a lane: the first connection of its link.
    pub primary: Option<Arc<Peer>>,
    /// The socket under `conn`, with its net and transport.
    pub worker: Arc<Worker>,
    pub state: Mutex<PeerState>,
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
    /// It has to show at once whether it works: another connection to the node is failing, or tracks wait for it to heal.
    pub probed_closely_until_us: AtomicU64,
    pub flow: Arc<Flow>,
    /// QUIC marks its packets as capable of ECN.
    pub uses_ecn: Arc<AtomicBool>,
    /// Bytes of padding that were received and sent.
    pub padding: [AtomicU64; 2],
    /// Bytes of probes that were sent, which QUIC does not count.
    pub probe_bytes: AtomicU64,
    /// What arrived and left over it lately, in bit/s.
    pub received_bps: AtomicU64,
    pub sent_bps: AtomicU64,
    /// It was refused for want of a ticket, which is logged once a connection.
    pub is_refused: AtomicBool,
    /// Bytes of frames that arrived in part.
    pub half_frames: AtomicUsize,
    /// Packets between members of placement groups on both nodes.
    pub packets: PacketQueue,
}

/// What changes while a connection lasts. Rates are in bit/s.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerState {
    /// The net's other transport is in use.
    pub is_standby: bool,
    /// When that last changed.
    pub chosen: Time,
    /// It has been in use.
    pub was_used: bool,
    /// When its link was last suspected, and when it was connected or recovered from being down.
    pub suspected: Time,
    pub up_since: Time,
    pub preference: Preference,
    /// The direction from the peer, as it has reported it, and the other one.
    pub incoming: Option<LinkStatus>,
    pub outgoing: LinkStatus,
    /// What the direction to the peer loses at present.
    pub loss: Option<crate::repair::Loss>,
    /// The configured capacity towards the peer.
    pub capacity: u64,
    /// The bitrate of the tracks that the peer subscribes to.
    pub demand: u64,
    /// Its part of an uplink.
    pub share: Option<Share>,
    /// For the connection that replaces it; at first that of the one before.
    pub legacy: Legacy,
}

/// What the route table says of a connection's net, the best first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Preference {
    Named,
    #[default]
    Other,
    Cordoned,
}

impl PeerState {
    pub fn new(now: Time, is_standby: bool) -> PeerState {
        PeerState {
            is_standby,
            chosen: now,
            up_since: now,
            ..PeerState::default()
        }
    }
}

impl Peer {
    /// Whether it is open and its link is not down.
    pub fn works(&self) -> bool {
        !self.link.is_down() && self.conn.close_reason().is_none()
    }

    /// Closes the connection and tells the peer why, also over a congested link.
    pub fn close(&self, code: u32, reason: &[u8]) {
        self.flow.prepare_close();
        self.conn.close(code.into(), reason);
    }

    /// Closes it because its path carries probes but no data.
    pub fn close_for_large_packets(&self) {
        tracing::warn!(peer = %self.node, net = %self.worker.net, "the link drops large packets; check its MTU and filters");
        self.close(
            limits::close::LARGE_PACKETS,
            b"the path drops large packets",
        );
    }

    /// Takes what the connection that it replaces has learned of the link.
    pub fn inherit(&self, before: &Peer) {
        if self.boot == before.boot && self.worker.protocol == Protocol::Udp && !self.is_lane() {
            let (before, mut state) = (*before.state.lock(), self.state.lock());
            (state.legacy, state.incoming) = (before.legacy, before.incoming);
        }
    }

    pub fn is_lane(&self) -> bool {
        self.primary.is_some()
    }

    /// The key of its link's first connection.
    pub fn link_key(&self) -> PeerKey {
        self.primary
            .as_ref()
            .map_or(self.key, |primary| primary.key)
    }

    pub fn is_standby(&self) -> bool {
        self.state.lock().is_standby
    }

    /// The peer's address; one of IPv4 in its own form, also on a dual-stack socket.
    pub fn shown_address(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip().to_canonical(), self.address.port())
    }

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

    /// Whether a frame or a message left lately.
    pub fn has_sent_within(&self, now: Time, time: Duration) -> bool {
        last(&self.sent_us).is_some_and(|at| now < at + time)
    }

    /// What its link is needed for.
    pub fn need(&self, now: Time) -> LinkUse {
        if now.as_micros() < self.probed_closely_until_us.load(Ordering::Relaxed) {
            return LinkUse::Active;
        }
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
            address = %self.shown_address(),
            "protocol violation: {reason}"
        );
        metrics::counter!("longspan_rejected_total", "reason" => "protocol").increment(1);
        self.close(limits::close::PROTOCOL, reason.as_bytes());
    }
}

fn last(at_us: &AtomicU64) -> Option<Time> {
    match at_us.load(Ordering::Relaxed) {
        0 => None,
        us => Some(Time::from_micros(us)),
    }
}
