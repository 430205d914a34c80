//! Dials neighbours: for a relay those of its route table that it has to dial, for an edge the relays it attaches to.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
};

use longspan_proto::{ids::NodeId, wire::Role};
use longspan_task::essential;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    hello, limits, peer,
    refusal::{Refusal, refuse},
};
use crate::{
    neighbours::{Redial, RelayState, attachments, dials, handshake_timeout},
    shared::Shared,
};

/// Runs a task for each neighbour to dial, as tables, directories and connections change.
pub(crate) async fn keep_neighbours(
    shared: Arc<Shared>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let mut directory = shared.directory.subscribe();
    let mut routes = shared.routes.subscribe();
    let mut peers = shared.peers.changes();
    let mut unreachable = shared.unreachable.subscribe();
    let mut name_in_use = shared.name_in_use.subscribe();
    let mut dialing: BTreeMap<NodeId, CancellationToken> = BTreeMap::new();
    loop {
        let wanted = wanted(&shared);
        for node in &wanted {
            dialing.entry(node.clone()).or_insert_with(|| {
                let stop = stop.child_token();
                let keep =
                    keep_connected(shared.clone(), tasks.clone(), node.clone(), stop.clone());
                tasks.spawn(essential("dialing", keep));
                stop
            });
        }
        dialing.retain(|node, stop| {
            let is_wanted = wanted.contains(node);
            if !is_wanted {
                stop.cancel();
            }
            is_wanted
        });
        let changed = async {
            tokio::select! {
                _ = directory.changed() => {}
                _ = routes.changed() => {}
                _ = peers.changed() => {}
                _ = unreachable.changed() => {}
                _ = name_in_use.changed() => {}
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = changed => {}
        }
    }
}

/// The neighbours that this node has to dial.
fn wanted(shared: &Shared) -> BTreeSet<NodeId> {
    if *shared.name_in_use.borrow() {
        return BTreeSet::new();
    }
    let config = &shared.config;
    let me = (&config.node, config.role);
    match config.role {
        Role::Relay => {
            let routes = shared.routes.borrow();
            let neighbours = routes.neighbours.iter();
            neighbours
                .filter(|node| **node != *me.0 && dials(me, (node, Role::Relay)))
                .cloned()
                .collect()
        }
        Role::Edge => {
            let directory = shared.directory.borrow();
            let near = directory.relays_near(&config.region, config.lat, config.lon);
            let unreachable = shared.unreachable.borrow();
            attachments(&near, config.limits.attachments, |relay| {
                let peer = shared.peers.get(relay);
                RelayState {
                    is_up: peer.as_ref().is_some_and(|peer| !peer.link.is_down()),
                    is_leaving: peer.is_some_and(|peer| peer.is_leaving()),
                    is_unreachable: unreachable.contains(relay),
                }
            })
        }
    }
}

/// Dials one neighbour whenever it is not connected, until `stop`.
async fn keep_connected(
    shared: Arc<Shared>,
    tasks: TaskTracker,
    node: NodeId,
    stop: CancellationToken,
) {
    let attempts = async {
        let mut redial = Redial::default();
        let mut last_error = String::new();
        let mut last_connected = Instant::now();
        for round in 0usize.. {
            // The other end may have dialed, or a connection may be left from an earlier task.
            let connected = shared.peers.get(&node);
            if let Some(peer) = connected.filter(|peer| !peer.link.is_down()) {
                let began = Instant::now();
                shared.set_reachable(&node, true);
                last_error.clear();
                tokio::select! {
                    _ = peer.conn.closed() => {}
                    // The old connection is kept, as its link may heal. QUIC's timers on it have backed off, so a new
                    // one beside it works sooner.
                    () = peer.link.down() => {}
                }
                // An edge looks for another relay at once, not after the next attempt.
                shared.set_reachable(&node, false);
                redial.disconnected(began.elapsed());
                last_connected = Instant::now();
            } else if let Err(error) = attempt(&shared, &tasks, &node, round).await {
                shared.set_reachable(&node, false);
                // Logged when the reason changes, not for each attempt.
                if last_connected.elapsed() < limits::DIAL_QUIET {
                    tracing::debug!(peer = %node, "cannot connect yet: {error}");
                } else if error != last_error {
                    tracing::warn!(peer = %node, "cannot connect: {error}");
                    last_error = error;
                }
            } else {
                continue;
            }
            let has_old = shared.peers.get(&node).is_some();
            tokio::time::sleep(redial.pause(has_old, rand::random())).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = attempts => {}
    }
    close_unwanted(&shared, &tasks, node);
}

/// One attempt. If it takes long it goes on, but the neighbour counts as unreachable.
async fn attempt(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    node: &NodeId,
    round: usize,
) -> Result<(), String> {
    let mut dialing = pin!(dial(shared, tasks, node, round));
    tokio::select! {
        outcome = &mut dialing => outcome,
        () = tokio::time::sleep(limits::DIAL_PATIENCE) => {
            shared.set_reachable(node, false);
            dialing.await
        }
    }
}

/// Dials one of the neighbour's addresses, the next one in each round.
async fn dial(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    node: &NodeId,
    round: usize,
) -> Result<(), String> {
    let addresses = shared
        .directory
        .borrow()
        .get(node)
        .map(|info| info.quic.clone())
        .unwrap_or_default();
    let Some(&address) = addresses.get(round % addresses.len().max(1)) else {
        return Err("it has no known address".into());
    };
    let endpoint = &shared.endpoint;
    let connecting = endpoint
        .worker(address)
        .quic
        .connect_with(endpoint.client.clone(), address, node)
        .map_err(|e| format!("{address}: {e}"))?;
    let greet = async {
        let conn = connecting.await?;
        let greeted = hello::dialer(&conn, &shared.config, node).await;
        Ok::<_, Refusal>((conn, greeted))
    };
    let failed = |refusal: Refusal| Err(format!("{address}: {refusal}"));
    let patience = handshake_timeout(shared.peers.get(node).is_some());
    match tokio::time::timeout(patience, greet).await {
        Ok(Ok((conn, greeted))) => {
            let begun = greeted.and_then(|g| peer::begin(shared, tasks, conn.clone(), g, true));
            begun.or_else(|refusal| {
                refuse(&conn, &refusal);
                failed(refusal)
            })
        }
        Ok(Err(refusal)) => {
            refusal.log(address);
            failed(refusal)
        }
        Err(_) => {
            let refusal = Refusal::Timeout(patience);
            refusal.count();
            failed(refusal)
        }
    }
}

/// Closes the connection to a node that is no neighbour any more, once its tracks have had time to move.
fn close_unwanted(shared: &Arc<Shared>, tasks: &TaskTracker, node: NodeId) {
    shared.set_reachable(&node, true);
    let Some(peer) = shared.peers.get(&node) else {
        return;
    };
    let shared = shared.clone();
    tasks.spawn(async move {
        tokio::select! {
            _ = peer.conn.closed() => return,
            () = shared.stop.cancelled() => return,
            () = tokio::time::sleep(limits::UNWANTED) => {}
        }
        if !wanted(&shared).contains(&node) {
            peer.conn
                .close(limits::close::DONE.into(), b"no longer a neighbour");
        }
    });
}
