//! The socket as QUIC sees it: probes are taken out of what arrives, and packets of paced connections go to their pacers.

use std::{
    fmt, io,
    io::IoSliceMut,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use longspan_proto::wire::probe::is_probe;
use parking_lot::RwLock;
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{EcnCodepoint, RecvMeta, Transmit},
};

use super::Link;
use crate::{engine::Clock, peer::Peer, quic::transport::Flow};

/// Links by the peer's address. Two connections to one peer exist side by side for a moment.
type Links = rustc_hash::FxHashMap<SocketAddr, Vec<Entry>>;

struct Entry {
    connection: usize,
    link: Arc<Link>,
    flow: Arc<Flow>,
    /// QUIC marks its packets as capable of ECN.
    uses_ecn: Arc<AtomicBool>,
}

/// The UDP socket as QUIC uses it, without probes. QUIC sends while it holds a connection's lock: nobody may ask a
/// connection anything while holding `links`.
pub(crate) struct Socket {
    inner: Arc<dyn AsyncUdpSocket>,
    clock: Clock,
    links: RwLock<Links>,
}

impl Socket {
    pub fn new(inner: Arc<dyn AsyncUdpSocket>, clock: Clock) -> Socket {
        Socket {
            inner,
            clock,
            links: RwLock::default(),
        }
    }

    /// Passes probes from the peer's address to its link from now on.
    pub fn add(&self, peer: &Peer) {
        let address = peer.address;
        self.links.write().entry(address).or_default().push(Entry {
            connection: peer.conn.stable_id(),
            link: peer.link.clone(),
            flow: peer.flow.clone(),
            uses_ecn: peer.uses_ecn.clone(),
        });
    }

    pub fn remove(&self, peer: &Peer) {
        let address = peer.address;
        let mut links = self.links.write();
        if let Some(held) = links.get_mut(&address) {
            held.retain(|entry| entry.connection != peer.conn.stable_id());
            if held.is_empty() {
                links.remove(&address);
            }
        }
    }

    /// Sends a probe. Returns false if the socket is full: a late probe would be useless.
    pub fn send(&self, peer: &Peer, datagram: &[u8]) -> bool {
        let is_sent = self.send_to(peer, datagram, None).is_ok();
        if is_sent {
            let len = datagram.len() as u64;
            peer.probe_bytes.fetch_add(len, Ordering::Relaxed);
        }
        is_sent
    }

    /// Sends a packet from a connection's pacer. Returns false if the socket is full.
    pub fn send_paced(&self, peer: &Peer, packet: &[u8]) -> bool {
        let ecn = peer
            .uses_ecn
            .load(Ordering::Relaxed)
            .then_some(EcnCodepoint::Ect0);
        let sent = self.send_to(peer, packet, ecn);
        if sent.is_ok() {
            peer.link.packet_sent(self.clock.now());
        }
        !sent.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn send_to(&self, peer: &Peer, contents: &[u8], ecn: Option<EcnCodepoint>) -> io::Result<()> {
        self.inner.try_send(&Transmit {
            destination: peer.address,
            ecn,
            contents,
            segment_size: None,
            src_ip: peer.local_ip,
        })
    }

    fn probe_arrived(&self, from: SocketAddr, datagram: &[u8]) {
        let now = self.clock.now();
        let links = self.links.read();
        let known = links.get(&from).is_some_and(|links| {
            links
                .iter()
                .any(|entry| entry.link.receive_probe(now, datagram).is_ok())
        });
        if !known {
            metrics::counter!("longspan_rejected_total", "reason" => "probe").increment(1);
        }
    }

    /// Another datagram than a probe arrived from there.
    fn packet_arrived(&self, from: SocketAddr) {
        let links = self.links.read();
        for entry in links.get(&from).into_iter().flatten() {
            entry.link.packet_received(self.clock.now());
        }
    }

    /// Removes the probes from a receive buffer of datagrams with length `stride`. Returns the new length.
    fn filter(&self, buffer: &mut [u8], meta: &RecvMeta) -> usize {
        let stride = meta.stride.max(1);
        let received = meta.len.min(buffer.len());
        let any = buffer[..received].chunks(stride).any(is_probe);
        if !any {
            return received;
        }
        let (mut from, mut to) = (0, 0);
        while from < received {
            let end = (from + stride).min(received);
            if is_probe(&buffer[from..end]) {
                self.probe_arrived(meta.addr, &buffer[from..end]);
            } else {
                buffer.copy_within(from..end, to);
                to += end - from;
            }
            from = end;
        }
        to
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Socket").field(&self.inner).finish()
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let links = self.links.read();
        let entries = links
            .get(&transmit.destination)
            .map_or(&[][..], Vec::as_slice);
        if let Some(entry) = entries.last().filter(|entry| entry.flow.is_paced()) {
            entry
                .uses_ecn
                .store(transmit.ecn.is_some(), Ordering::Relaxed);
            let size = transmit.segment_size.unwrap_or(transmit.contents.len());
            entry.flow.change(|sender, now| {
                for packet in transmit.contents.chunks(size.max(1)) {
                    sender.enqueue(now, Bytes::copy_from_slice(packet));
                }
            });
            return Ok(());
        }
        self.inner.try_send(transmit)?;
        for entry in entries {
            entry.link.packet_sent(self.clock.now());
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.inner.poll_recv(cx, buffers, metas))?;
        for (buffer, meta) in buffers.iter_mut().zip(metas.iter_mut()).take(count) {
            // quinn ignores a datagram of length 0.
            meta.len = self.filter(buffer, meta);
            if meta.len > 0 {
                self.packet_arrived(meta.addr);
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Nowhere;

    impl AsyncUdpSocket for Nowhere {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("nothing is sent")
        }
        fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
            Ok(())
        }
        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            _: &mut [IoSliceMut<'_>],
            _: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }
        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(SocketAddr::from(([127, 0, 0, 1], 1)))
        }
    }

    /// Datagrams received together (GRO): all of one length except the last.
    fn filtered(datagrams: &[&[u8]]) -> Vec<u8> {
        let socket = Socket::new(Arc::new(Nowhere), Clock::new(std::time::Duration::ZERO));
        let mut buffer = datagrams.concat();
        let meta = RecvMeta {
            len: buffer.len(),
            stride: datagrams[0].len(),
            ..RecvMeta::default()
        };
        let len = socket.filter(&mut buffer, &meta);
        buffer.truncate(len);
        buffer
    }

    #[test]
    fn probes_are_taken_from_between_quic_packets() {
        assert_eq!(
            filtered(&[b"\x40aaa", b"\x2abbb", b"\xc0ccc", b"\x40d"]),
            b"\x40aaa\xc0ccc\x40d"
        );
        assert_eq!(filtered(&[b"\x40aaa", b"\x40bb"]), b"\x40aaa\x40bb");
        assert_eq!(filtered(&[b"\x2aaaa", b"\x2abb"]), b"");
        // The last, shorter datagram is the probe.
        assert_eq!(filtered(&[b"\x40aaa", b"\x00"]), b"\x40aaa");
    }
}
