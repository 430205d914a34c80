//! Sends the packets of a paced connection when they are due, and the padding of its tests.

use std::{
    sync::{Arc, LazyLock, atomic::Ordering},
    task::Waker,
    time::Instant,
};

use bytes::Bytes;
use longspan_proto::wire::datagram::PADDING;
use tokio::time::sleep_until;

use super::limits::{RECEIVE_WINDOW, UNSENT_DATAGRAMS};
use crate::{peer::Peer, shared::Shared};

/// Runs until the connection is closed and its last packets have left. `writer` is woken when there may be room for video.
pub(super) async fn run(shared: Arc<Shared>, peer: Arc<Peer>, writer: Waker) {
    let (flow, socket) = (&peer.flow, &peer.worker.probes);
    // Most links never need it, and should not have its series.
    let padding_bytes = LazyLock::new(|| shared.link_bytes(&peer, "padding"));
    let pacing = async {
        loop {
            let now = flow.time(Instant::now());
            let (was_blocked, is_blocked, padding, due) = flow.with(|sender| {
                let was_blocked = sender.is_blocked();
                sender.update(now);
                sender.poll_packets(now, |packet| socket.send_paced(&peer, packet));
                (
                    was_blocked,
                    sender.is_blocked(),
                    sender.poll_padding(now),
                    sender.poll_timeout(now),
                )
            });
            if was_blocked && !is_blocked {
                // It changes nothing, but wakes QUIC's driver, which then sees the open window.
                peer.conn.set_receive_window(RECEIVE_WINDOW.into());
            }
            if !is_blocked {
                writer.wake_by_ref();
                peer.repair.outgoing.notify_one();
            }
            if padding > 0 {
                let bytes = pad(&peer, padding);
                padding_bytes.increment(bytes);
                peer.padding[1].fetch_add(bytes, Ordering::Relaxed);
            }
            match due {
                None => flow.changed.notified().await,
                Some(due) => tokio::select! {
                    () = flow.changed.notified() => {}
                    () = sleep_until(flow.instant(due).into()) => {}
                },
            }
        }
    };
    tokio::select! {
        () = pacing => {}
        _ = peer.conn.closed() => {}
    }
    // From here on QUIC's packets pass directly. The close may be among those that wait.
    socket.remove(&peer);
    flow.with(|sender| sender.flush(|packet| socket.send_paced(&peer, packet)));
}

/// Gives QUIC about so many bytes of padding, unless it has other datagrams waiting. Returns how many.
fn pad(peer: &Peer, wanted: u64) -> u64 {
    let size = peer
        .conn
        .max_datagram_size()
        .unwrap_or(0)
        .min(PADDING.len());
    let space = peer.conn.datagram_send_buffer_space();
    if size == 0 || space + size < UNSENT_DATAGRAMS {
        return 0;
    }
    let count = (wanted as usize).div_ceil(size).min(space / 2 / size);
    let sent = (0..count).filter(|_| {
        peer.conn
            .send_datagram(Bytes::from_static(&PADDING[..size]))
            .is_ok()
    });
    (sent.count() * size) as u64
}
