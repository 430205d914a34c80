//! Lanes: further connections of a busy link, so that more than one thread serves it (WIRE.md, "Lanes").
//!
//! Each is a complete connection with probes, congestion control and FEC. The end that dialed the link opens them, each from a
//! new port. The other end's kernel chooses the thread by that port, so that end rejects a lane that arrives on a busy thread,
//! and the dialer tries another port.

use std::{
    future::pending,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use longspan_proto::wire::FEATURE_LANES;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use super::{
    endpoint::Port,
    hello::{self, Greeted},
    limits, peer,
    refusal::Refusal,
    worker::Worker,
};
use crate::{neighbours::Protocol, peer::Peer, shared::Shared};

/// The most connections of one link.
const MAX_CONNECTIONS: usize = 16;
/// How often a link's rate is checked; it is measured as often.
const INTERVAL: Duration = Duration::from_secs(1);
/// Ports that are tried in a row. If one thread of 16 is free, they find it in two of three rounds.
const ATTEMPTS: usize = 16;
/// The pause after they have all failed, or after one got no response, as behind a firewall that filters source ports.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Runs with each connection: opens the lanes of a link. Returns when a lane is to be closed.
pub(super) async fn manage(shared: &Arc<Shared>, tasks: &TaskTracker, peer: &Arc<Peer>) {
    if let Some(primary) = &peer.primary {
        return tokio::select! {
            _ = primary.conn.closed() => {}
            () = peer.link.down() => {}
            () = unused(shared, peer), if peer.dialed => {}
        };
    }
    let may_dial = peer.dialed
        && peer.features & FEATURE_LANES != 0
        && peer.worker.protocol == Protocol::Udp
        && shared.config.hooks.socket.is_none();
    match shared.endpoint.port(&peer.worker.net) {
        Some(port) if may_dial && port.workers.len() > 1 => grow(shared, tasks, port, peer).await,
        _ => pending().await,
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

/// Opens a lane whenever the link needs one. Never returns.
async fn grow(shared: &Arc<Shared>, tasks: &TaskTracker, port: &Port, primary: &Arc<Peer>) {
    loop {
        sleep(INTERVAL).await;
        let link = shared.peers.of_link(primary);
        let received: u64 = link.iter().map(|it| it.received_bps.load(Relaxed)).sum();
        let sent: u64 = link.iter().map(|it| it.sent_bps.load(Relaxed)).sum();
        let is_busy = received.max(sent) > link.len() as u64 * shared.config.limits.lane_rate;
        // More connections would only compete on a link that is the bottleneck itself.
        let state = *primary.state.lock();
        let is_narrow = state.outgoing.condition.is_overloaded()
            || (state.incoming).is_some_and(|status| status.condition.is_overloaded());
        let may_grow = link.len() < MAX_CONNECTIONS && primary.works() && !state.is_standby;
        let free = port.workers.iter().find(|it| on_thread(&link, it) == 0);
        if let Some(free) = free.filter(|_| is_busy && may_grow && !is_narrow)
            && let Err(why) = open(shared, tasks, port, free, primary).await
        {
            tracing::warn!(peer = %primary.node, net = %port.net, "cannot open a lane for the busy link: {why}");
            sleep(RETRY_AFTER).await;
        }
    }
}

/// Opens a lane on the thread of `free`.
// Boxed, because the lane's own task contains this future.
fn open<'a>(
    shared: &'a Arc<Shared>,
    tasks: &'a TaskTracker,
    port: &'a Port,
    free: &'a Worker,
    primary: &'a Arc<Peer>,
) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
    Box::pin(async move {
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let worker = shared.endpoint.for_lane(port, &free.thread);
            let worker = worker.map_err(|error| error.to_string())?;
            match timeout(limits::HANDSHAKE, dial(shared, tasks, worker, primary)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(refusal)) => last = refusal.to_string(),
                Err(_) => {
                    let address = primary.shown_address();
                    return Err(format!(
                        "no response from {address}; allow UDP to it from any source port"
                    ));
                }
            }
        }
        Err(last)
    })
}

async fn dial(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    worker: Arc<Worker>,
    primary: &Arc<Peer>,
) -> Result<(), Refusal> {
    let sending = worker.broken.clone().drop_guard();
    let client = shared.endpoint.client.clone();
    let connecting = worker
        .quic
        .connect_with(client, primary.address, &primary.node);
    let conn = connecting
        .map_err(|error| Refusal::Lost(error.to_string()))?
        .await?;
    let greeted =
        hello::dialer(&conn, &shared.config, &primary.node, Some(primary.clone())).await?;
    peer::begin(shared, tasks, &worker, conn, greeted, true)?;
    worker.thread.runtime.clone().spawn(async move {
        worker.quic.wait_idle().await;
        drop(sending);
    });
    Ok(())
}

/// The first connection of the link whose lane has arrived at `worker`, if the lane is welcome there.
pub(super) fn admit(
    shared: &Shared,
    worker: &Worker,
    lane: &Greeted,
) -> Result<Arc<Peer>, Refusal> {
    let primary = shared.peers.on(&lane.node, &worker.net, Protocol::Udp);
    let primary = primary
        .filter(|it| it.boot == lane.boot && worker.protocol == Protocol::Udp)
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
fn on_thread(link: &[Arc<Peer>], worker: &Worker) -> usize {
    let threads = link.iter().map(|peer| peer.worker.thread.index);
    threads
        .filter(|index| *index == worker.thread.index)
        .count()
}

/// The part of a link's capacity for the connection that sends at the rate `own`, of those in `all`: that rate and an equal
/// share of what is unused. It is never below an equal share of the whole, which a new lane soon needs.
pub(crate) fn capacity_share(capacity: u64, own: u64, all: &[u64]) -> u64 {
    let (total, count) = (all.iter().sum::<u64>(), all.len().max(1) as u64);
    let share = match capacity.checked_sub(total) {
        Some(unused) => own + unused / count,
        None => (u128::from(own) * u128::from(capacity) / u128::from(total)) as u64,
    };
    share.clamp(capacity / count, capacity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_of_a_link_share_its_capacity() {
        let shares =
            |all: &[u64]| Vec::from_iter(all.iter().map(|own| capacity_share(900, *own, all)));
        assert_eq!(shares(&[0]), [900]);
        assert_eq!(shares(&[5_000]), [900]);
        assert_eq!(shares(&[200, 200, 200]), [300, 300, 300]);
        assert_eq!(shares(&[600, 0]), [750, 450], "a new lane");
        assert_eq!(shares(&[600, 600]), [450, 450], "an overload");
    }
}
