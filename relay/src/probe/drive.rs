//! Runs the monitor of one connection: sends its probes, and tells the forwarding core what it finds out.

use std::{sync::Arc, time::Duration};

use longspan_proto::time::Time;
use longspan_topology::link::{Event, LinkState, LinkUse};
use tokio::time::sleep_until;

use super::{
    Link, fallback,
    monitor::{UPDATE_INTERVAL, Update},
    outgoing::Outgoing,
};
use crate::{engine::Clock, forward, neighbours::Protocol, peer::Peer, shared::Shared};

/// Probes until the connection is gone.
pub(crate) async fn drive(shared: Arc<Shared>, peer: Arc<Peer>) {
    let (shared, peer, link) = (&*shared, &*peer, &*peer.link);
    let clock = shared.engine.clock();
    let mut routes = shared.routes.subscribe();
    let mut outgoing = Outgoing::new(shared, peer);
    while peer.conn.close_reason().is_none() {
        let now = clock.now();
        if routes.has_changed().unwrap_or(false) {
            routes.mark_unchanged();
            outgoing.table_received(shared, peer);
            link.table_received(now);
        }
        let (stats, before) = (peer.conn.stats(), link.life());
        link.update(now, stats.udp_rx.datagrams, peer.need(now));
        outgoing.update(shared, peer, &stats, now);
        while let Some(datagram) = link.poll_probe(now) {
            peer.worker.probes.send(peer, &datagram);
        }
        while let Some(update) = link.poll_update(now) {
            if let Update::State(event) = update {
                state_changed(shared, peer, event, before, now);
            }
            tell_core(shared, peer, update);
        }
        if peer.worker.protocol == Protocol::Tcp {
            fallback::choose(shared, peer);
            fallback::retire(shared, peer);
        }
        tokio::select! {
            biased;
            late = until_due(clock, link, now + UPDATE_INTERVAL) => outgoing.direction.timer_was_late(clock.now(), late),
            () = link.woken() => {}
        }
    }
}

/// Waits until the link's update is due, or `latest`. Packets that leave meanwhile put it off. Returns how late
/// the timer was.
async fn until_due(clock: Clock, link: &Link, latest: Time) -> Duration {
    let due = |now| link.due(now).map_or(latest, |due| due.min(latest));
    let mut until = due(clock.now());
    loop {
        let expected = until.max(clock.now());
        sleep_until(clock.instant(until)).await;
        let now = clock.now();
        until = due(now);
        if until <= now {
            return now.saturating_since(expected);
        }
    }
}

/// Comes before the core knows, so that its tracks find the other transport.
fn state_changed(shared: &Shared, peer: &Peer, event: Event, before: LinkState, now: Time) {
    match event {
        Event::Suspect(_) => peer.state.lock().suspected = now,
        Event::Up if before == LinkState::Down => peer.state.lock().up_since = now,
        Event::Up | Event::Down(_) => {}
    }
    if peer.is_lane() {
        return tracing::debug!(peer = %peer.node, net = %peer.worker.net, ?event, "lane changed");
    }
    match (event, peer.is_standby()) {
        (_, true) => {
            tracing::debug!(peer = %peer.node, net = %peer.worker.net, ?event, "standby changed")
        }
        (Event::Up, false) if before == LinkState::Suspect => {
            tracing::debug!(peer = %peer.node, "link is no longer suspect")
        }
        (Event::Suspect(_), false) if peer.need(now) > LinkUse::Backup => {
            log(peer, event);
            fallback::probe_others(shared, peer);
        }
        (_, false) => log(peer, event),
    }
    fallback::choose(shared, peer);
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
    if let Update::State(Event::Up | Event::Down(_)) = update {
        // Tasks that dial the neighbour, call over it or report on it depend on this.
        shared.peers.touch();
    }
}

fn log(peer: &Peer, event: Event) {
    match event {
        Event::Up => tracing::info!(peer = %peer.node, net = %peer.worker.net, "link recovered"),
        Event::Suspect(why) => tracing::debug!(
            peer = %peer.node,
            cause = why.cause.as_str(),
            silence_ms = why.silence.as_millis() as u64,
            "link is suspect"
        ),
        Event::Down(why) => {
            tracing::warn!(
                peer = %peer.node,
                net = %peer.worker.net,
                cause = why.cause.as_str(),
                silence_ms = why.silence.as_millis() as u64,
                unanswered = why.unanswered,
                "link is down"
            );
            metrics::histogram!("longspan_failover_detect_seconds").record(why.silence);
        }
    }
}
