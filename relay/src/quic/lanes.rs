//! Lanes: further connections of a busy link, so that more than one thread serves it (WIRE.md, "Lanes").
//!
//! Each is a complete connection with probes, congestion control and FEC. The end that dialed the link opens them, each from a
//! new port. The other end's kernel chooses the thread by that port, so that end rejects a lane that arrives on a busy thread,
//! and the dialer tries another port.

use std::{future::pending, sync::Arc, time::Duration};

use longspan_proto::ids::{BootId, NodeId};
use tokio::time::{Instant, sleep};

use super::{limits, refusal::Refusal, worker::Worker};
use crate::{neighbours::Protocol, peer::Peer, shared::Shared};

/// The most connections of one link.
pub(super) const MAX_CONNECTIONS: usize = 16;
/// How often a link's rate is checked; it is measured as often.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the connection is a lane that is to be closed.
pub(super) async fn not_needed(shared: &Shared, peer: &Peer) {
    let Some(primary) = &peer.primary else {
        return pending().await;
    };
    tokio::select! {
        _ = primary.conn.closed() => {}
        () = peer.link.down() => {}
        () = unused(shared, peer), if peer.dialed => {}
    }
}

/// Waits until no track has crossed a connection for a while.
async fn unused(shared: &Shared, peer: &Peer) {
    let mut used = Instant::now();
    while used.elapsed() < limits::UNWANTED {
        sleep(INTERVAL).await;
        if !shared.engine.view(|core| core.is_unused(peer.key)) {
            used = Instant::now();
        }
    }
}

/// The first connection of the link whose lane has arrived at `worker`, if the lane is welcome there.
pub(super) fn admit(
    shared: &Shared,
    worker: &Worker,
    node: &NodeId,
    boot: BootId,
) -> Result<Arc<Peer>, Refusal> {
    let primary = shared.peers.on(node, &worker.net, Protocol::Udp);
    let primary = primary
        .filter(|it| it.boot == boot && worker.protocol == Protocol::Udp)
        .ok_or_else(|| Refusal::Lost("the link of this lane is not connected".into()))?;
    let link = shared.peers.of_link(&primary);
    if link.len() >= MAX_CONNECTIONS {
        return Err(Refusal::Limit(format!(
            "the limit of {MAX_CONNECTIONS} connections on one link is reached"
        )));
    }
    let mut workers =
        (shared.endpoint.port(&worker.net).into_iter()).flat_map(|port| &port.workers);
    match workers.any(|other| on_thread(&link, other) < on_thread(&link, worker)) {
        true => Err(Refusal::Duplicate),
        false => Ok(primary),
    }
}

/// How many of a link's connections run on the thread of `worker`.
pub(super) fn on_thread(link: &[Arc<Peer>], worker: &Worker) -> usize {
    let threads = link.iter().map(|peer| peer.worker.thread.index);
    threads
        .filter(|index| *index == worker.thread.index)
        .count()
}
