//! Emulation of UDP: outgoing datagrams wait in a [`Queue`], and a thread sends them.

use std::{
    collections::HashMap,
    fmt, io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{EcnCodepoint, RecvMeta, Transmit},
};

use super::node::EmulatedNode;
use crate::{
    delay::{Queue, Refused},
    wan::{Reason, Verdict},
    world::LiveLink,
};

/// Most destinations with a link of their own. Beyond it all links are removed, which only resets
/// their random state. It takes a peer that keeps changing its address to get there.
const MAX_LINKS: usize = 65_536;

/// Wait before another attempt when the system's send buffer is full.
const FULL_BUFFER: Duration = Duration::from_micros(200);

pub(super) struct Socket {
    node: EmulatedNode,
    inner: Arc<dyn AsyncUdpSocket>,
    links: Mutex<HashMap<SocketAddr, LiveLink>>,
    queue: Arc<Queue<Datagram>>,
    bytes: metrics::Counter,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

struct Datagram {
    destination: SocketAddr,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    contents: Box<[u8]>,
}

impl Socket {
    pub fn new(node: EmulatedNode, inner: Arc<dyn AsyncUdpSocket>) -> Socket {
        let queue = Arc::new(Queue::new(node.began));
        let (waiting, socket, counts) = (queue.clone(), inner.clone(), node.counts.clone());
        let spawned = thread::Builder::new()
            .name("wan".to_owned())
            .spawn(move || {
                waiting.run(Duration::ZERO, |due| {
                    for datagram in due {
                        send(&*socket, &datagram);
                        counts.sent.fetch_add(1, Relaxed);
                    }
                });
            });
        if let Err(error) = spawned {
            // Without the thread nothing would be sent; `try_send` returns an error from now on.
            tracing::error!("cannot emulate delays: {error}");
            queue.close();
        }
        Socket {
            node,
            inner,
            links: Mutex::default(),
            queue,
            bytes: metrics::counter!("longspan_lab_sent_bytes_total"),
        }
    }

    /// Applies the model to a datagram and queues it.
    fn push(
        &self,
        links: &mut HashMap<SocketAddr, LiveLink>,
        transmit: &Transmit<'_>,
        contents: &[u8],
    ) -> io::Result<()> {
        let destination = transmit.destination;
        if links.len() >= MAX_LINKS && !links.contains_key(&destination) {
            links.clear();
        }
        let link = links.entry(destination).or_insert_with(|| {
            let (to, net) = self.node.locate(destination);
            self.node.live.link(self.node.endpoint.clone(), to, net)
        });
        let verdict = link.send(self.node.began.time(), contents.len());
        self.bytes.increment(contents.len() as u64);
        let counts = &self.node.counts;
        let at = match verdict {
            Verdict::Deliver(at) => at,
            Verdict::Drop(reason) => {
                let counter = match reason {
                    Reason::Lost => &counts.lost,
                    Reason::QueueFull => &counts.queue_full,
                };
                counter.fetch_add(1, Relaxed);
                return Ok(());
            }
        };
        let datagram = Datagram {
            destination,
            ecn: transmit.ecn,
            src_ip: transmit.src_ip,
            contents: contents.into(),
        };
        match self.queue.push(at, contents.len(), datagram) {
            Ok(()) => {}
            Err(Refused::Full) => {
                self.node.counts.overflowed.fetch_add(1, Relaxed);
            }
            Err(Refused::Closed) => {
                return Err(io::Error::other("the emulated network has stopped"));
            }
        }
        Ok(())
    }
}

impl AsyncUdpSocket for Socket {
    /// Always ready: datagrams wait here, not at the caller.
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Ready)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let segment = transmit.segment_size.unwrap_or(transmit.contents.len());
        let mut links = self.links.lock();
        for contents in transmit.contents.chunks(segment.max(1)) {
            self.push(&mut links, transmit, contents)?;
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [io::IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_recv(cx, bufs, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    /// One, because the model treats each datagram separately.
    fn max_transmit_segments(&self) -> usize {
        1
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// Sends a datagram. Errors are ignored: a real network drops datagrams silently, too.
fn send(inner: &dyn AsyncUdpSocket, datagram: &Datagram) {
    let transmit = Transmit {
        destination: datagram.destination,
        ecn: datagram.ecn,
        contents: &datagram.contents,
        segment_size: None,
        src_ip: datagram.src_ip,
    };
    // The system's buffer normally empties within microseconds.
    for _ in 0..50 {
        match inner.try_send(&transmit) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(FULL_BUFFER),
            _ => return,
        }
    }
}

#[derive(Debug)]
struct Ready;

impl UdpPoller for Ready {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
