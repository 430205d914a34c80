//! Emulation of TCP: each direction of a stream is a queue of chunks with their arrival times.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use longspan_proto::{ids::Net, time::Time};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split},
    net::TcpStream,
    sync::mpsc,
    time::{sleep_until, timeout},
};

use super::node::EmulatedNode;
use crate::{
    delay::Began,
    wan::Verdict,
    world::{LiveLink, POLL},
};

/// A delayed stream. The real stream ends with it.
pub type Delayed = DuplexStream;

/// Most chunks in flight in one direction. Beyond it the sender waits, as with a full TCP window.
pub const MAX_CHUNKS: usize = 64;

/// Bytes in one chunk.
const CHUNK: usize = 16 << 10;

/// A direction ends when its link has dropped a chunk for this long. Otherwise every abandoned connection would last as long as a cut.
pub(super) const GIVE_UP: Duration = Duration::from_secs(30);

pub(super) fn delay(node: EmulatedNode, inner: TcpStream) -> Delayed {
    let (peer, net) = inner.peer_addr().map_or_else(
        |_| (node.endpoint.clone(), Net::internet()),
        |addr| node.locate(addr),
    );
    let live = &node.live;
    let out = live.link(node.endpoint.clone(), peer.clone(), net.clone());
    let back = live.link(peer, node.endpoint.clone(), net);
    let (ours, theirs) = duplex(CHUNK);
    let (from_tcp, to_tcp) = inner.into_split();
    let (from_us, to_us) = split(theirs);
    tokio::spawn(carry(node.clone(), out, from_us, to_tcp));
    tokio::spawn(carry(node, back, from_tcp, to_us));
    ours
}

/// Copies bytes from `from` to `to` with the link's delay until one of them ends.
async fn carry(
    node: EmulatedNode,
    mut link: LiveLink,
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Bytes)>(MAX_CHUNKS);
    let reading = tokio::spawn(async move {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(CHUNK);
            match from.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
            let chunk = buffer.split().freeze();
            let Ok(at) = timeout(GIVE_UP, arrival(node.began, &mut link, chunk.len())).await else {
                return;
            };
            if sender.send((node.began.instant(at), chunk)).await.is_err() {
                return;
            }
        }
    });
    while let Some((at, chunk)) = chunks.recv().await {
        sleep_until(at.into()).await;
        if to.write_all(&chunk).await.is_err() {
            reading.abort();
            return;
        }
    }
    // The end of the stream has no delay of its own: it follows the last byte.
    let _ = to.shutdown().await;
}

/// The arrival time of a chunk. A lost one is resent at once, so that losses only change the
/// jitter. While the link drops everything, this waits.
async fn arrival(began: Began, link: &mut LiveLink, bytes: usize) -> Time {
    /// More than any loss below 100 % needs.
    const TRIES: usize = 1_000;
    /// The interval at which the world may change.
    const AGAIN: Duration = POLL;
    loop {
        for _ in 0..TRIES {
            if let Verdict::Deliver(at) = link.send(began.time(), bytes) {
                return at;
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}
