//! Opens the [`lanes`](super::lanes) of a busy link that this node has dialed.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use super::{
    endpoint::Port,
    hello,
    lanes::{INTERVAL, MAX_CONNECTIONS, on_thread},
    limits, peer,
    refusal::Refusal,
    worker::Worker,
};
use crate::{neighbours::Protocol, peer::Peer, shared::Shared};

/// Ports that are tried in a row. If one thread of 16 is free, they find it in two of three rounds.
const ATTEMPTS: usize = 16;
/// The pause after they have all failed, or after one got no response, as behind a firewall that filters source ports.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Opens lanes as long as the link's first connection lasts.
pub(super) async fn run(shared: Arc<Shared>, tasks: TaskTracker, primary: Arc<Peer>) {
    let may_dial = primary.accepts_lanes
        && primary.worker.protocol == Protocol::Udp
        && shared.config.hooks.socket.is_none();
    let port = shared.endpoint.port(&primary.worker.net);
    if let Some(port) = port.filter(|port| may_dial && port.workers.len() > 1) {
        tokio::select! {
            () = grow(&shared, &tasks, port, &primary) => {}
            _ = primary.conn.closed() => {}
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
async fn open(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    port: &Port,
    free: &Worker,
    primary: &Arc<Peer>,
) -> Result<(), String> {
    let mut last = String::new();
    for _ in 0..ATTEMPTS {
        let worker = shared.endpoint.on_new_port(port, &free.thread);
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
    peer::begin(shared, tasks, &worker, conn, greeted, true, None)?;
    worker.send_until_idle(sending);
    Ok(())
}
