//! A socket that gathers the datagrams of all connections of its thread, and sends them with few system calls: a run of one
//! length to one address by segmentation offload (GSO), and single ones by `sendmmsg`.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, SocketAddr},
    ops::Range,
    os::fd::RawFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    thread::{self, ThreadId},
};

use nix::{
    libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, MsgFlags, MultiHeaders, SockaddrIn, SockaddrIn6, SockaddrLike, cmsg_space,
        sendmmsg,
    },
};
use parking_lot::{Mutex, MutexGuard};
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{EcnCodepoint, RecvMeta, Transmit},
};

/// Datagrams that wait at most. With more, the first would wait longer and the call would be no cheaper.
pub(super) const BATCH: usize = 64;

/// The longest run: the kernel first treats it as one UDP datagram, with the headers of IPv6.
const MAX_RUN_BYTES: usize = 65_535 - 48;

#[derive(Debug)]
pub(super) struct Batching {
    inner: Arc<dyn AsyncUdpSocket>,
    /// That of `inner`.
    fd: RawFd,
    /// Where [`Batching::run`] runs. Other threads send at once, rather than wake this one.
    thread: ThreadId,
    batch: Mutex<Batch>,
}

#[derive(Debug, Default)]
struct Batch {
    datagrams: Vec<Datagram>,
    bytes: Vec<u8>,
    /// Of [`Batching::run`].
    waker: Option<Waker>,
    /// The kernel's buffer was full at the last attempt.
    is_blocked: bool,
}

/// A single datagram, or a run.
#[derive(Debug)]
struct Datagram {
    to: SocketAddr,
    options: Options,
    contents: Range<usize>,
    /// The length of each datagram; the last one of a run may be shorter.
    segment: usize,
}

impl Datagram {
    fn is_run(&self) -> bool {
        self.contents.len() > self.segment
    }

    /// Whether `next` may continue it. A shorter datagram only ends a run: a single one may be a probe for a larger MTU, and
    /// the kernel would reject both.
    fn takes(&self, next: &Datagram, max_segments: usize) -> bool {
        let len = self.contents.len() + next.contents.len();
        let is_end = self.is_run() && !next.is_run() && next.segment < self.segment;
        (self.to, self.options) == (next.to, next.options)
            && (next.segment == self.segment || is_end)
            && self.contents.len().is_multiple_of(self.segment)
            && len <= MAX_RUN_BYTES.min(self.segment * max_segments)
    }
}

/// What all datagrams of one system call have in common.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Options {
    is_ipv4: bool,
    ecn: Option<EcnCodepoint>,
    from: Option<IpAddr>,
}

impl Batching {
    pub fn new(inner: Arc<dyn AsyncUdpSocket>, fd: RawFd, thread: ThreadId) -> Arc<Batching> {
        Arc::new(Batching {
            inner,
            fd,
            thread,
            batch: Mutex::default(),
        })
    }

    /// Sends what has been gathered, for ever. The first datagram wakes this task, so it runs after all that were
    /// awake by then.
    pub async fn run(self: Arc<Self>) -> io::Result<()> {
        let mut writable = self.inner.clone().create_io_poller();
        std::future::poll_fn(|cx| {
            let mut batch = self.lock();
            while self.flush(&mut batch).is_err() {
                ready!(writable.as_mut().poll_writable(cx))?;
            }
            batch.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock()
    }

    fn send(&self, batch: &mut Batch, transmit: &Transmit<'_>) -> io::Result<()> {
        if batch.is_blocked || batch.datagrams.len() == BATCH || batch.bytes.len() > MAX_RUN_BYTES {
            self.flush(batch)?;
        }
        let start = batch.bytes.len();
        batch.bytes.extend_from_slice(transmit.contents);
        let next = Datagram {
            to: transmit.destination,
            options: Options {
                is_ipv4: transmit.destination.ip().to_canonical().is_ipv4(),
                ecn: transmit.ecn,
                from: transmit.src_ip,
            },
            contents: start..batch.bytes.len(),
            segment: transmit.segment_size.unwrap_or(transmit.contents.len()),
        };
        match batch.datagrams.last_mut() {
            Some(last) if last.takes(&next, self.inner.max_transmit_segments()) => {
                last.contents.end = next.contents.end;
            }
            _ => batch.datagrams.push(next),
        }
        if let Some(waker) = batch.waker.take() {
            waker.wake();
        }
        Ok(())
    }

    /// Fails only if the kernel's buffer is full; the rest stays then.
    fn flush(&self, batch: &mut Batch) -> io::Result<()> {
        while let Some(alike) = batch
            .datagrams
            .chunk_by(|a, b| a.options == b.options && !a.is_run() && !b.is_run())
            .next()
        {
            let together = (alike.len() > 1).then(|| send_all(self.fd, alike, &batch.bytes));
            if let Some(Ok(sent @ 1..)) = together {
                batch.datagrams.drain(..sent);
                continue;
            }
            // QUIC's own socket knows what each error means, and waits for room.
            let first = &alike[0];
            let alone = self.inner.try_send(&Transmit {
                destination: first.to,
                ecn: first.options.ecn,
                contents: &batch.bytes[first.contents.clone()],
                segment_size: first.is_run().then_some(first.segment),
                src_ip: first.options.from,
            });
            if alone
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            {
                batch.is_blocked = true;
                return alone;
            }
            batch.datagrams.remove(0);
        }
        batch.bytes.clear();
        batch.is_blocked = false;
        Ok(())
    }
}

/// Sends datagrams with the same options. Returns how many the kernel took.
fn send_all(fd: RawFd, datagrams: &[Datagram], bytes: &[u8]) -> nix::Result<usize> {
    match datagrams[0].to {
        SocketAddr::V4(_) => send_to(fd, datagrams, bytes, |to| match to {
            SocketAddr::V4(to) => Some(SockaddrIn::from(to)),
            SocketAddr::V6(_) => None,
        }),
        SocketAddr::V6(_) => send_to(fd, datagrams, bytes, |to| match to {
            SocketAddr::V4(_) => None,
            SocketAddr::V6(to) => Some(SockaddrIn6::from(to)),
        }),
    }
}

fn send_to<A: SockaddrLike + Copy>(
    fd: RawFd,
    datagrams: &[Datagram],
    bytes: &[u8],
    address: impl Fn(SocketAddr) -> Option<A>,
) -> nix::Result<usize> {
    let Options { is_ipv4, ecn, from } = datagrams[0].options;
    let tos = ecn.map_or(0, |ecn| ecn as u8);
    let class = i32::from(tos);
    let (from_v4, from_v6);
    let (mut controls, mut space) = match is_ipv4 {
        true => (vec![ControlMessage::Ipv4Tos(&tos)], cmsg_space::<u8>()),
        false => (
            vec![ControlMessage::Ipv6TClass(&class)],
            cmsg_space::<i32>(),
        ),
    };
    match from {
        None => {}
        Some(IpAddr::V4(ip)) => {
            from_v4 = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr {
                    s_addr: ip.to_bits().to_be(),
                },
                ipi_addr: in_addr { s_addr: 0 },
            };
            controls.push(ControlMessage::Ipv4PacketInfo(&from_v4));
            space += cmsg_space::<in_pktinfo>();
        }
        Some(IpAddr::V6(ip)) => {
            from_v6 = in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: in6_addr {
                    s6_addr: ip.octets(),
                },
            };
            controls.push(ControlMessage::Ipv6PacketInfo(&from_v6));
            space += cmsg_space::<in6_pktinfo>();
        }
    }
    let (contents, addresses): (Vec<_>, Vec<_>) = datagrams
        .iter()
        .map(|it| ([IoSlice::new(&bytes[it.contents.clone()])], address(it.to)))
        .unzip();
    let mut headers = MultiHeaders::preallocate(datagrams.len(), Some(vec![0; space]));
    let sent = sendmmsg(
        fd,
        &mut headers,
        &contents,
        addresses,
        controls,
        MsgFlags::empty(),
    )?;
    Ok(sent.count())
}

impl AsyncUdpSocket for Batching {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        let inner = self.inner.clone().create_io_poller();
        Box::pin(Poller {
            socket: self,
            inner,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if thread::current().id() != self.thread {
            return self.inner.try_send(transmit);
        }
        let mut batch = self.lock();
        let sent = self.send(&mut batch, transmit);
        batch.is_blocked = sent.is_err();
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_recv(cx, buffers, metas)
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

/// QUIC asks before each datagram. The socket itself is asked only after it was full.
#[derive(Debug)]
struct Poller {
    socket: Arc<Batching>,
    inner: Pin<Box<dyn UdpPoller>>,
}

impl UdpPoller for Poller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.socket.lock().is_blocked {
            return Poll::Ready(Ok(()));
        }
        self.inner.as_mut().poll_writable(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, net::UdpSocket, os::fd::AsRawFd, time::Duration};

    use quinn::{Runtime, TokioRuntime};

    use super::*;

    fn socket(address: &str) -> Arc<Batching> {
        let socket = UdpSocket::bind(address).unwrap();
        let fd = socket.as_raw_fd();
        let inner = TokioRuntime.wrap_udp_socket(socket).unwrap();
        Batching::new(inner, fd, thread::current().id())
    }

    fn transmit(to: SocketAddr, contents: &[u8]) -> Transmit<'_> {
        Transmit {
            destination: to,
            ecn: Some(EcnCodepoint::Ect0),
            contents,
            segment_size: None,
            src_ip: None,
        }
    }

    async fn receive(socket: &Batching) -> (Vec<u8>, RecvMeta) {
        let (mut buffer, mut meta) = ([0; 256], [RecvMeta::default()]);
        let next =
            poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut meta));
        tokio::time::timeout(Duration::from_secs(20), next)
            .await
            .unwrap()
            .unwrap();
        (buffer[..meta[0].len].to_vec(), meta[0])
    }

    #[tokio::test]
    async fn one_call_keeps_source_address_and_mark() {
        let mut cases = vec![["0.0.0.0:0", "127.0.0.9", "127.0.0.1:0"]];
        if UdpSocket::bind("[::1]:0").is_ok() {
            cases.push(["[::]:0", "::1", "[::1]:0"]);
            cases.push(["[::]:0", "::ffff:127.0.0.9", "[::ffff:127.0.0.1]:0"]);
        }
        for [listen, from, to] in cases {
            let (sender, receiver) = (socket(listen), socket(to));
            let (to, src_ip) = (receiver.local_addr().unwrap(), from.parse().ok());
            for contents in [&b"a"[..], b"bb"] {
                sender
                    .try_send(&Transmit {
                        src_ip,
                        ..transmit(to, contents)
                    })
                    .unwrap();
            }
            let batch = std::mem::take(&mut *sender.lock());
            assert_eq!(send_all(sender.fd, &batch.datagrams, &batch.bytes), Ok(2));
            for contents in [&b"a"[..], b"bb"] {
                let (received, meta) = receive(&receiver).await;
                assert_eq!(received, contents);
                assert_eq!(
                    (Some(meta.addr.ip()), meta.ecn),
                    (src_ip, Some(EcnCodepoint::Ect0))
                );
            }
        }
    }

    #[tokio::test]
    async fn datagrams_keep_their_order_around_one_that_cannot_be_sent() {
        let (sender, receiver) = (socket("127.0.0.1:0"), socket("127.0.0.1:0"));
        let to = receiver.local_addr().unwrap();
        let mut writable = sender.inner.clone().create_io_poller();
        poll_fn(|cx| writable.as_mut().poll_writable(cx))
            .await
            .unwrap();
        tokio::spawn(sender.clone().run());
        let too_long = vec![0; 70_000];
        for n in 0..100 {
            sender.try_send(&transmit(to, &[n])).unwrap();
            if n == 10 {
                sender.try_send(&transmit(to, &too_long)).unwrap();
            }
        }
        let mut received = Vec::new();
        while received.len() < 100 {
            received.extend(receive(&receiver).await.0);
        }
        assert_eq!(received, Vec::from_iter(0..100));
    }

    #[tokio::test]
    async fn runs_arrive_as_the_datagrams_that_they_were() {
        let (sender, receiver) = (
            socket("127.0.0.1:0"),
            UdpSocket::bind("127.0.0.1:0").unwrap(),
        );
        let mut writable = sender.inner.clone().create_io_poller();
        poll_fn(|cx| writable.as_mut().poll_writable(cx))
            .await
            .unwrap();
        let to = receiver.local_addr().unwrap();
        let lengths = [9, 5, 5, 5, 3, 3, 3, 4];
        for len in lengths {
            sender
                .try_send(&transmit(to, &vec![len as u8; len]))
                .unwrap();
        }
        let mut batch = sender.lock();
        if sender.max_transmit_segments() > 1 {
            let runs = Vec::from_iter(batch.datagrams.iter().map(|it| it.contents.len()));
            assert_eq!(runs, [9, 5 + 5 + 5 + 3, 3 + 3, 4]);
        }
        sender.flush(&mut batch).unwrap();
        receiver
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        for len in lengths {
            let mut buffer = [0; 64];
            let received = receiver.recv(&mut buffer).unwrap();
            assert_eq!(buffer[..received], vec![len as u8; len]);
        }
    }
}
