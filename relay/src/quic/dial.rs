//! Keeps a node connected to its neighbours on every net that they share: a relay to those of its route table, an edge to
//! the relays it attaches to.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use longspan_task::essential;
use longspan_topology::link::LinkUse;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    connect::{Source, Target, connect},
    limits,
};
use crate::{
    neighbours::{
        PortChange, Protocol, Redial, RelayState, attachments, dials, handshake_timeout,
        other_port_delay,
    },
    peer::Peer,
    probe::Link,
    shared::Shared,
};

/// How often a link that is down is checked for new probes.
const PROBE_CHECK: Duration = Duration::from_millis(50);
/// How often a working link is checked for a policer or a bad path.
const PORT_CHECK: Duration = Duration::from_millis(250);
/// After so many failed attempts a new source port is tried even if nothing shows that the neighbour is running.
const OWN_PORT_ATTEMPTS: u32 = 2;

/// Runs a task for each connection to dial, as tables, directories and connections change.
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
    let mut dialing: BTreeMap<Target, CancellationToken> = BTreeMap::new();
    loop {
        let wanted = wanted(&shared);
        for target in &wanted {
            dialing.entry(target.clone()).or_insert_with(|| {
                let stop = stop.child_token();
                let keep =
                    keep_connected(shared.clone(), tasks.clone(), target.clone(), stop.clone());
                tasks.spawn(essential("dialing", keep));
                stop
            });
        }
        dialing.retain(|target, stop| {
            let is_wanted = wanted.contains(target);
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

/// The connections that this node dials.
fn wanted(shared: &Shared) -> BTreeSet<Target> {
    let directory = shared.directory.borrow().clone();
    let mut targets = BTreeSet::new();
    for node in neighbours(shared) {
        for port in &shared.endpoint.ports {
            let Some(theirs) = directory.get(&node).and_then(|info| info.on(&port.net)) else {
                continue;
            };
            let tcp = (port.config.tcp && theirs.tcp).then_some(Protocol::Tcp);
            targets.extend(
                [Protocol::Udp]
                    .into_iter()
                    .chain(tcp)
                    .map(|protocol| Target {
                        node: node.clone(),
                        net: port.net.clone(),
                        protocol,
                    }),
            );
        }
    }
    targets
}

fn neighbours(shared: &Shared) -> BTreeSet<NodeId> {
    if *shared.name_in_use.borrow() {
        return BTreeSet::new();
    }
    let config = &shared.config;
    match config.role {
        Role::Relay => {
            let routes = shared.routes.borrow();
            let neighbours = routes.neighbours.iter();
            neighbours
                .filter(|node| **node != config.node)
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

/// Dials whenever the connection is missing or down, until `stop`.
async fn keep_connected(
    shared: Arc<Shared>,
    tasks: TaskTracker,
    target: Target,
    stop: CancellationToken,
) {
    let (node, is_udp) = (&target.node, target.protocol == Protocol::Udp);
    let is_first = dials(
        (&shared.config.node, shared.config.role),
        (node, Role::Relay),
    );
    let attempts = async {
        let mut redial = Redial::default();
        let mut last_error = String::new();
        let mut last_connected = Instant::now();
        let mut pause = if is_udp {
            Duration::ZERO
        } else {
            limits::TCP_DELAY
        };
        let mut failed = None;
        let (mut port_change, mut failed_attempts) = (PortChange::default(), 0u32);
        // An emulated network knows only the node's own socket.
        let has_ports = is_udp && shared.config.hooks.socket.is_none();
        loop {
            let dial = async {
                sleep(pause).await;
                if !is_first {
                    let _ = timeout(limits::DIAL_BACK, connected(&shared, &target)).await;
                }
                // The other end may have dialed, or a connection may be left from an earlier task.
                match working(&shared, &target) {
                    Some(_) => Ok(()),
                    None => {
                        let is_running = shared.peers.to(node).iter().any(|peer| peer.works());
                        let tries_ports =
                            has_ports && (is_running || failed_attempts >= OWN_PORT_ATTEMPTS);
                        attempt(&shared, &tasks, &target, tries_ports).await
                    }
                }
            };
            let dialed = tokio::select! {
                dialed = dial => dialed,
                () = route_changed(&shared, &target, &mut failed), if is_udp && is_first => {
                    pause = Duration::ZERO;
                    continue;
                }
            };
            if let Some(peer) = working(&shared, &target) {
                let began = Instant::now();
                shared.update_reachable(node);
                last_error.clear();
                failed_attempts = 0;
                let needs_port = tokio::select! {
                    _ = peer.conn.closed() => false,
                    // The old connection is kept, as its link may heal. QUIC's timers on it have backed off, so a new
                    // one beside it works sooner.
                    () = peer.link.down() => false,
                    () = port_is_bad(&shared, &peer, &mut port_change), if has_ports && is_first => true,
                };
                if needs_port {
                    let patience = patience(Some(&peer));
                    if let Err(error) =
                        connect(&shared, &tasks, &target, Source::New, patience).await
                    {
                        tracing::debug!(peer = %node, net = %target.net, "cannot connect from another port: {error}");
                    }
                    pause = Duration::ZERO;
                    continue;
                }
                // An edge looks for another relay at once, not after the next attempt.
                shared.update_reachable(node);
                redial.disconnected(began.elapsed());
                last_connected = Instant::now();
                failed = Some((peer.link.clone(), peer.link.last_probe()));
            } else if let Err(error) = dialed {
                failed_attempts = failed_attempts.saturating_add(1);
                shared.update_reachable(node);
                let net = &target.net;
                // Logged when the reason changes, not for each attempt.
                if !is_udp || !is_first || last_connected.elapsed() < limits::DIAL_QUIET {
                    tracing::debug!(peer = %node, %net, "cannot connect yet over {}: {error}", target.protocol.as_str());
                } else if error != last_error {
                    tracing::warn!(peer = %node, %net, "cannot connect: {error}");
                    last_error = error;
                }
                let udp = Target {
                    protocol: Protocol::Udp,
                    ..target.clone()
                };
                if let Some(udp) = working(&shared, &udp).filter(|_| !is_udp) {
                    let _ = timeout(limits::TCP_REDIAL, udp.link.down()).await;
                }
            }
            let has_old = existing(&shared, &target).is_some();
            pause = redial.pause(has_old, rand::random());
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = attempts => {}
    }
    close_unwanted(&shared, &tasks, target);
}

fn existing(shared: &Shared, target: &Target) -> Option<Arc<Peer>> {
    shared.peers.on(&target.node, &target.net, target.protocol)
}

fn working(shared: &Shared, target: &Target) -> Option<Arc<Peer>> {
    existing(shared, target).filter(|peer| peer.works())
}

/// Waits until the connection works.
async fn connected(shared: &Shared, target: &Target) {
    let mut changes = shared.peers.changes();
    while working(shared, target).is_none() && changes.changed().await.is_ok() {}
}

/// Waits until a new attempt is more likely to succeed than the pending one: the neighbour has other addresses, TCP has
/// connected to it, or the link that `failed` after the given probe receives probes again.
async fn route_changed(
    shared: &Shared,
    target: &Target,
    failed: &mut Option<(Arc<Link>, Option<Time>)>,
) {
    let addresses = || {
        Some(
            shared
                .directory
                .borrow()
                .get(&target.node)?
                .on(&target.net)?
                .addresses,
        )
    };
    let tcp = || {
        Some(
            shared
                .peers
                .on(&target.node, &target.net, Protocol::Tcp)?
                .key,
        )
    };
    let (mut directory, mut peers) = (shared.directory.subscribe(), shared.peers.changes());
    let (old_addresses, old_tcp) = (addresses(), tcp());
    while addresses() == old_addresses
        && tcp().is_none_or(|key| Some(key) == old_tcp)
        && failed
            .take_if(|(link, last)| link.last_probe() > *last)
            .is_none()
    {
        let is_probed = failed.is_some() && existing(shared, target).is_some();
        tokio::select! {
            Ok(()) = directory.changed() => {}
            Ok(()) = peers.changed() => {}
            () = sleep(PROBE_CHECK), if is_probed => {}
        }
    }
}

/// Waits until a link should change its source port.
async fn port_is_bad(shared: &Shared, peer: &Peer, port_change: &mut PortChange) {
    loop {
        sleep(PORT_CHECK).await;
        let (now, state) = (shared.engine.clock().now(), *peer.state.lock());
        let is_used = peer.need(now) > LinkUse::Backup;
        if port_change.is_due(now, [Some(state.outgoing), state.incoming], is_used) {
            return tracing::info!(peer = %peer.node, net = %peer.worker.net, "the link is policed or lossy; trying another source port");
        }
    }
}

/// How long an attempt may take beside this connection.
fn patience(old: Option<&Peer>) -> Duration {
    // TCP, TLS, QUIC and the hellos take a round trip each.
    let needed = old.map(|old| 5 * old.conn.rtt()).unwrap_or_default();
    handshake_timeout(old.is_some()).max(needed.min(limits::HANDSHAKE))
}

/// One attempt. If it takes long it continues, but the neighbour counts as unreachable.
async fn attempt(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    target: &Target,
    tries_ports: bool,
) -> Result<(), String> {
    let rtts = shared
        .peers
        .to(&target.node)
        .into_iter()
        .map(|peer| peer.conn.rtt());
    let source = match tries_ports {
        true => Source::Both(other_port_delay(
            rtts.min().unwrap_or(limits::DIAL_PATIENCE),
        )),
        false => Source::Own,
    };
    let patience = patience(existing(shared, target).as_deref());
    let mut dialing = pin!(connect(shared, tasks, target, source, patience));
    tokio::select! {
        outcome = &mut dialing => outcome,
        () = sleep(limits::DIAL_PATIENCE) => {
            shared.update_reachable(&target.node);
            dialing.await
        }
    }
}

/// Closes a connection that is no longer wanted, once its tracks have had time to move. A relay leaves that to the end that
/// dials first, if it has not dialed itself.
fn close_unwanted(shared: &Arc<Shared>, tasks: &TaskTracker, target: Target) {
    shared
        .unreachable
        .send_if_modified(|set| set.remove(&target.node));
    let is_first = dials(
        (&shared.config.node, shared.config.role),
        (&target.node, Role::Relay),
    );
    let Some(peer) = existing(shared, &target).filter(|peer| is_first || peer.dialed) else {
        return;
    };
    let shared = shared.clone();
    tasks.spawn(async move {
        tokio::select! {
            _ = peer.conn.closed() => return,
            () = shared.stop.cancelled() => return,
            () = sleep(limits::UNWANTED) => {}
        }
        if !wanted(&shared).contains(&target) {
            peer.close(limits::close::DONE, b"no longer a neighbour");
        }
    });
}
