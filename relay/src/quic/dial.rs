//! Keeps a node connected to its neighbours on every net that they share: a relay to those of its route table, an edge to
//! the relays it attaches to.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use longspan_proto::{ids::NodeId, wire::Role};
use longspan_task::essential;
use longspan_topology::link::LinkUse;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::task::TaskTracker;

use super::{
    connect::{Target, connect},
    limits,
};
use crate::{
    dialer::{self, Action, Connection, Dialer, Situation, Source},
    neighbours::{Protocol, RelayState, attachments, dials},
    peer::Peer,
    shared::Shared,
};

/// How often a link that is down is checked for new probes.
const PROBE_CHECK: Duration = Duration::from_millis(25);
/// How often a working link is checked for a policer or a bad path, and a missing one for a new route.
const CHECK: Duration = Duration::from_millis(250);

/// Runs a task for each connection to dial, as tables, directories and connections change.
pub(crate) async fn keep_neighbours(shared: Arc<Shared>, tasks: TaskTracker) {
    let mut directory = shared.directory.subscribe();
    let mut routes = shared.routes.subscribe();
    let mut peers = shared.peers.changes();
    let mut unreachable = shared.unreachable.subscribe();
    let mut name_in_use = shared.name_in_use.subscribe();
    let mut targets: BTreeMap<Target, watch::Sender<bool>> = BTreeMap::new();
    let mut running = JoinSet::new();
    loop {
        let wanted = wanted(&shared);
        for target in &wanted {
            targets.entry(target.clone()).or_insert_with(|| {
                let (sender, is_wanted) = watch::channel(true);
                let keep = keep_connected(shared.clone(), tasks.clone(), target.clone(), is_wanted);
                running.spawn(essential("dialing", keep));
                sender
            });
        }
        for (target, sender) in &targets {
            let is_wanted = wanted.contains(target);
            if sender.send_if_modified(|was| std::mem::replace(was, is_wanted) != is_wanted)
                && !is_wanted
            {
                (shared.unreachable).send_if_modified(|set| set.remove(&target.node));
            }
        }
        tokio::select! {
            Some(_) = running.join_next() => targets.retain(|_, sender| !sender.is_closed()),
            _ = directory.changed() => {}
            _ = routes.changed() => {}
            _ = peers.changed() => {}
            _ = unreachable.changed() => {}
            _ = name_in_use.changed() => {}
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

/// Drives the [`Dialer`] of one connection until it is idle.
async fn keep_connected(
    shared: Arc<Shared>,
    tasks: TaskTracker,
    target: Target,
    mut is_wanted: watch::Receiver<bool>,
) {
    let (
        Target {
            node,
            net,
            protocol,
        },
        clock,
    ) = (&target, shared.engine.clock());
    let config = dialer::Config {
        protocol: *protocol,
        is_first: dials(
            (&shared.config.node, shared.config.role),
            (node, Role::Relay),
        ),
        // An emulated network knows only the node's own socket.
        has_ports: *protocol == Protocol::Udp && shared.config.hooks.socket.is_none(),
    };
    let is_main = *protocol == Protocol::Udp && config.is_first;
    let (mut dialer, mut attempt) = (Dialer::new(config), None);
    let (mut last_connected, mut last_error) = (Instant::now(), String::new());
    loop {
        let mut peers = shared.peers.changes();
        let peer = shared.peers.on(node, net, *protocol);
        let peer = peer.filter(|peer| peer.conn.close_reason().is_none());
        let seen = situation(
            &shared,
            &target,
            peer.as_deref(),
            *is_wanted.borrow_and_update(),
        );
        while let Some(action) = dialer.poll(clock.now(), &seen, rand::random) {
            match action {
                Action::Dial(source, patience) => {
                    if source == Source::New {
                        tracing::info!(peer = %node, %net, "the link is policed or lossy; trying another source port");
                    }
                    attempt = Some(Box::pin(connect(
                        &shared, &tasks, &target, source, patience,
                    )));
                }
                Action::UpdateReachable => shared.update_reachable(node),
                Action::Close => peer
                    .iter()
                    .for_each(|peer| peer.close(limits::close::DONE, b"no longer a neighbour")),
            }
        }
        if dialer.is_idle() {
            return;
        }
        let works = seen.connection.map(|connection| connection.works);
        if works == Some(true) {
            (last_connected, last_error) = (Instant::now(), String::new());
        }
        let check = clock.now()
            + if works == Some(false) {
                PROBE_CHECK
            } else {
                CHECK
            };
        let due = (is_main.then_some(check).into_iter())
            .chain(dialer.poll_timeout())
            .min();
        tokio::select! {
            Some(result) = async { Some(attempt.as_mut()?.await) } => {
                attempt = None;
                dialer.handle_end();
                match result {
                    // Logged when the reason changes, not for each attempt.
                    Err(error) if is_main && last_connected.elapsed() >= limits::DIAL_QUIET && error != last_error => {
                        tracing::warn!(peer = %node, %net, "cannot connect: {error}");
                        last_error = error;
                    }
                    Err(error) => tracing::debug!(peer = %node, %net, "cannot connect yet over {}: {error}", protocol.as_str()),
                    Ok(()) => {}
                }
            }
            Some(()) = failure(peer.as_deref()), if works == Some(true) => {}
            _ = peers.changed(), if works != Some(true) => {}
            () = sleep_until(clock.instant(due.unwrap_or(check))), if due.is_some() => {}
            changed = is_wanted.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// Waits until a connection is closed or its link is down.
async fn failure(peer: Option<&Peer>) -> Option<()> {
    let peer = peer?;
    tokio::select! {
        _ = peer.conn.closed() => Some(()),
        () = peer.link.down() => Some(()),
    }
}

fn situation(shared: &Shared, target: &Target, peer: Option<&Peer>, is_wanted: bool) -> Situation {
    let all = shared.peers.to(&target.node);
    let others = all
        .iter()
        .filter(|other| other.works() && peer.is_none_or(|peer| peer.key != other.key));
    let [udp, tcp] = [Protocol::Udp, Protocol::Tcp]
        .map(|protocol| shared.peers.on(&target.node, &target.net, protocol));
    let directory = shared.directory.borrow().clone();
    let addresses =
        (directory.get(&target.node)).and_then(|info| Some(info.on(&target.net)?.addresses));
    let mut route = DefaultHasher::new();
    (
        addresses,
        tcp.map(|tcp| tcp.key.0),
        shared.control.state().is_ok(),
    )
        .hash(&mut route);
    Situation {
        is_wanted,
        connection: peer.map(|peer| {
            let state = *peer.state.lock();
            Connection {
                works: peer.works(),
                is_own: peer.dialed,
                rtt: peer.conn.rtt(),
                last_probe: peer.link.last_probe(),
                directions: [Some(state.outgoing), state.incoming],
                is_used: peer.need(shared.engine.clock().now()) > LinkUse::Backup,
            }
        }),
        heard_elsewhere: others
            .map(|other| other.link.last_probe().unwrap_or(other.since))
            .max(),
        rtt: all.iter().map(|peer| peer.conn.rtt()).min(),
        udp_works: udp.is_some_and(|udp| udp.works()),
        route: route.finish(),
    }
}
