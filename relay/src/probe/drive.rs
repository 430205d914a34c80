//! Runs the monitor of one connection: sends its probes, and tells the forwarding core what it finds out.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_proto::{ids::Net, time::Time, wire::Role};
use longspan_topology::link::Event;
use tokio::time::{Instant, sleep_until};

use super::{
    Link,
    monitor::{UPDATE_INTERVAL, Update},
    rate::Rates,
};
use crate::{
    engine::Clock,
    forward,
    peers::Peer,
    repair::{Measured, policy::SecondPath},
    shared::Shared,
};

/// The load of a link is averaged over this: a group of pictures with its key frame.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Probes until the connection is gone.
pub(crate) async fn drive(shared: Arc<Shared>, peer: Arc<Peer>) {
    let (shared, peer) = (&*shared, &*peer);
    let socket = &shared.endpoint.worker(peer.address).probes;
    let clock = shared.engine.clock();
    let mut routes = shared.routes.subscribe();
    set_capacity(shared, peer);
    let mut second_path = second_path_to(shared, peer);
    let mut load_told = Instant::now();
    let mut rates = Rates::new(clock.now(), bytes(peer));
    while peer.conn.close_reason().is_none() {
        let now = clock.now();
        let link = &peer.link;
        if routes.has_changed().unwrap_or(false) {
            routes.mark_unchanged();
            set_capacity(shared, peer);
            second_path = second_path_to(shared, peer);
            link.table_received(now);
        }
        let stats = peer.conn.stats();
        link.update(now, stats.udp_rx.datagrams, peer.need(now));
        peer.repair
            .measure(now, for_repair(peer, &stats, second_path));
        while let Some(datagram) = link.poll_probe(now) {
            socket.send(peer, &datagram);
        }
        while let Some(update) = link.poll_update(now) {
            tell_core(shared, peer, update);
        }
        if load_told.elapsed() >= LOAD_INTERVAL {
            load_told = Instant::now();
            let [received_bps, sent_bps] = rates.take(clock.now(), bytes(peer));
            peer.received_bps.store(received_bps, Ordering::Relaxed);
            shared.engine.handle(forward::Input::Load {
                peer: peer.key,
                sent_bps,
                capacity_bps: peer.capacity.load(Ordering::Relaxed),
            });
        }
        tokio::select! {
            biased;
            () = until_due(clock, link, now + UPDATE_INTERVAL) => {}
            () = link.woken() => {}
        }
    }
}

/// Waits until the link's update is due, or `latest`. Packets that leave meanwhile put it off.
async fn until_due(clock: Clock, link: &Link, latest: Time) {
    let due = |now| link.due(now).map_or(latest, |due| due.min(latest));
    let mut until = due(clock.now());
    loop {
        sleep_until(clock.instant(until)).await;
        let now = clock.now();
        until = due(now);
        if until <= now {
            return;
        }
    }
}

/// Takes the capacity of the link from the route table, else from this node's configuration.
fn set_capacity(shared: &Shared, peer: &Peer) {
    let link = (peer.node.clone(), Net::internet());
    let in_table = shared.routes.borrow().capacities.get(&link).copied();
    let capacity = in_table.unwrap_or(shared.config.transport.link_capacity);
    peer.capacity.store(capacity, Ordering::Relaxed);
}

fn second_path_to(shared: &Shared, peer: &Peer) -> Option<SecondPath> {
    let found = SecondPath::find(&shared.routes.borrow(), &peer.node).map(|(path, _)| path);
    found.filter(|_| shared.config.role == Role::Relay)
}

fn for_repair(
    peer: &Peer,
    stats: &quinn::ConnectionStats,
    second_path: Option<SecondPath>,
) -> Measured {
    let window_bps = 8.0 * stats.path.cwnd as f64 / stats.path.rtt.as_secs_f64();
    Measured {
        rtt: stats.path.rtt,
        packets: stats.path.sent_packets,
        lost: stats.path.lost_packets,
        bytes: stats.udp_tx.bytes,
        probe_loss: peer.link.outgoing_loss(),
        limit_bps: peer.capacity.load(Ordering::Relaxed).min(window_bps as u64),
        second_path,
    }
}

/// Received and sent over a connection so far, packet headers included.
fn bytes(peer: &Peer) -> [u64; 2] {
    let stats = peer.conn.stats();
    [stats.udp_rx.bytes, stats.udp_tx.bytes]
}

fn tell_core(shared: &Shared, peer: &Peer, update: Update) {
    let key = peer.key;
    shared.engine.handle(match update {
        Update::State(event) => forward::Input::Link { peer: key, event },
        Update::ExtraCost(extra_us) => forward::Input::Cost {
            peer: key,
            extra_us,
        },
        Update::Rtt(rtt) => forward::Input::Rtt { peer: key, rtt },
    });
    if let Update::State(event) = update {
        log(peer, event);
        if !matches!(event, Event::Suspect(_)) {
            // Tasks that dial the neighbour, call over it or report on it depend on this.
            shared.peers.touch();
        }
    }
}

fn log(peer: &Peer, event: Event) {
    match event {
        Event::Up => tracing::info!(peer = %peer.node, "link recovered"),
        Event::Suspect(why) => tracing::debug!(
            peer = %peer.node,
            cause = why.cause.as_str(),
            silence_ms = why.silence.as_millis() as u64,
            "link is suspect"
        ),
        Event::Down(why) => {
            tracing::warn!(
                peer = %peer.node,
                cause = why.cause.as_str(),
                silence_ms = why.silence.as_millis() as u64,
                unanswered = why.unanswered,
                "link is down"
            );
            metrics::histogram!("longspan_failover_detect_seconds").record(why.silence);
        }
    }
}
