//! The UDP socket that all sessions share.

use std::{
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
};

use quinn_udp::{RecvMeta, UdpSockRef, UdpSocketState};
use socket2::{Domain, Type};
use tokio::{io::Interest, net::UdpSocket};

use super::tcp::TcpSender;

/// The socket's buffers in the kernel, in bytes: key frames of many viewers leave at once, and what does not fit is
/// lost.
const KERNEL_BUFFER: usize = 4 << 20;

/// One read returns up to so many messages, each with datagrams of one sender and at most so many bytes.
const MESSAGES: usize = 16;
const MESSAGE_SIZE: usize = 64 * 1024;
pub(super) const READ_SIZE: usize = MESSAGES * MESSAGE_SIZE;

/// A datagram that has come.
#[derive(Debug)]
pub(super) struct Datagram {
    pub(super) from: SocketAddr,
    /// The address of this machine that it was sent to.
    pub(super) to: Option<IpAddr>,
    pub(super) bytes: Vec<u8>,
    /// It came over this TCP connection.
    pub(super) tcp: Option<TcpSender>,
}

/// Datagrams of one size to one address, after each other. The last one may be shorter.
#[derive(Debug)]
pub(super) struct Burst {
    pub(super) to: SocketAddr,
    /// The address of this machine to send from, where it has several.
    pub(super) from: Option<IpAddr>,
    pub(super) size: usize,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
    address: SocketAddr,
}

impl Socket {
    /// `[::]` serves IPv4 too. Datagrams have IPv4 addresses then, never mapped ones.
    pub(super) fn bind(address: SocketAddr) -> io::Result<Socket> {
        let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        let socket = UdpSocket::from_std(socket.into())?;
        let state = UdpSocketState::new(UdpSockRef::from(&socket))?;
        // The kernel's own limits may be lower.
        let _ = state.set_send_buffer_size(UdpSockRef::from(&socket), KERNEL_BUFFER);
        let _ = state.set_recv_buffer_size(UdpSockRef::from(&socket), KERNEL_BUFFER);
        Ok(Socket {
            address: socket.local_addr()?,
            state,
            socket,
        })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// How many datagrams a [`Burst`] may have.
    pub(super) fn max_burst(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Waits for datagrams. `buffer` has [`READ_SIZE`] bytes. Cancel-safe.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<Vec<Datagram>> {
        let mut metas = [RecvMeta::default(); MESSAGES];
        let read = || {
            let mut parts = buffer.chunks_mut(MESSAGE_SIZE);
            let mut buffers =
                [(); MESSAGES].map(|()| IoSliceMut::new(parts.next().unwrap_or_default()));
            self.state
                .recv(UdpSockRef::from(&self.socket), &mut buffers, &mut metas)
        };
        let count = self.socket.async_io(Interest::READABLE, read).await?;
        let messages = metas[..count].iter().zip(buffer.chunks(MESSAGE_SIZE));
        let datagrams = messages.flat_map(|(meta, message)| {
            let datagrams = message[..meta.len].chunks(meta.stride.max(1));
            datagrams.map(|bytes| Datagram {
                from: canonical(meta.addr),
                to: meta.dst_ip.map(|ip| ip.to_canonical()),
                bytes: bytes.to_vec(),
                tcp: None,
            })
        });
        Ok(datagrams.collect())
    }

    /// Waits while the kernel's buffer is full. Other errors lose the datagrams, as the network may.
    pub(super) async fn send(&self, burst: &Burst) {
        // Only a failure shows that a route has no segmentation offload (IPsec, no checksum offload). quinn-udp
        // switches it off then.
        if burst.bytes.len() > burst.size && self.max_burst() > 1 {
            let sent = self.transmit(burst, &burst.bytes).await;
            if sent || self.max_burst() > 1 {
                return;
            }
        }
        for datagram in burst.bytes.chunks(burst.size) {
            self.transmit(burst, datagram).await;
        }
    }

    /// Sends some datagrams of a burst with one system call. Returns whether that succeeded.
    async fn transmit(&self, burst: &Burst, contents: &[u8]) -> bool {
        let destination = match (burst.to, self.address) {
            (SocketAddr::V4(to), SocketAddr::V6(_)) => (to.ip().to_ipv6_mapped(), to.port()).into(),
            (to, _) => to,
        };
        let transmit = quinn_udp::Transmit {
            destination,
            ecn: None,
            contents,
            segment_size: (contents.len() > burst.size).then_some(burst.size),
            src_ip: burst.from,
        };
        let send = || {
            self.state
                .try_send(UdpSockRef::from(&self.socket), &transmit)
        };
        let sent = self.socket.async_io(Interest::WRITABLE, send).await;
        if let Err(error) = &sent {
            tracing::debug!(%error, to = %burst.to, "datagrams not sent");
        }
        sent.is_ok()
    }
}

/// An IPv4-mapped address as IPv4: ICE pairs only addresses of the same family.
pub(super) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_dual_stack_socket_responds_from_the_address_that_was_used() {
        let Ok(server) = Socket::bind("[::]:0".parse().unwrap()) else {
            return;
        };
        for (own, servers) in [("127.0.0.1", "127.0.0.9"), ("::1", "::1")] {
            // A machine may have IPv6 sockets but no IPv6 addresses.
            let Ok(client) = UdpSocket::bind((own, 0)).await else {
                continue;
            };
            client
                .connect((servers, server.address().port()))
                .await
                .unwrap();
            client.send(b"?").await.unwrap();
            let mut buffer = vec![0; READ_SIZE];
            let Datagram { from, to, .. } = server.receive(&mut buffer).await.unwrap().remove(0);
            assert_eq!(
                (from, to),
                (client.local_addr().unwrap(), servers.parse().ok())
            );
            server
                .send(&Burst {
                    to: from,
                    from: to,
                    size: 1,
                    bytes: vec![1, 2],
                })
                .await;
            let received = timeout(Duration::from_secs(30), client.recv(&mut [0; 2])).await;
            assert_eq!(received.unwrap().unwrap(), 1);
        }
    }

    #[tokio::test]
    async fn the_datagrams_of_one_read_keep_their_senders() {
        let server = Socket::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        for number in 1..=MESSAGES + 1 {
            let client = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
            let bytes = vec![number as u8; number];
            client.send_to(&bytes, server.address()).unwrap();
            sent.push((bytes, client.local_addr().unwrap()));
        }
        let mut buffer = vec![0; READ_SIZE];
        while received.len() < sent.len() {
            let read = timeout(Duration::from_secs(30), server.receive(&mut buffer)).await;
            received.extend(
                read.unwrap()
                    .unwrap()
                    .into_iter()
                    .map(|it| (it.bytes, it.from)),
            );
        }
        received.sort();
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn bursts_arrive_where_segmentation_offload_fails() {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        let sender = Socket::bind(loopback).unwrap();
        let receiver = UdpSocket::bind(loopback).await.unwrap();
        // The kernel takes no more than 128 segments, and fails as it does on such a route.
        for count in [140, 3] {
            let burst = Burst {
                to: receiver.local_addr().unwrap(),
                from: None,
                size: 1,
                bytes: (0..count).collect(),
            };
            sender.send(&burst).await;
            assert_eq!(sender.max_burst(), 1);
            for expected in 0..count {
                let mut datagram = [0; 2];
                let received = timeout(Duration::from_secs(30), receiver.recv(&mut datagram));
                assert_eq!(
                    (received.await.unwrap().unwrap(), datagram[0]),
                    (1, expected)
                );
            }
        }
    }
}
