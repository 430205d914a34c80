//! Chooses the transport of a link, and tells the forwarding core ([`uses_tcp`]).

use std::{sync::atomic::Ordering, time::Duration};

use crate::{
    forward::Input,
    neighbours::{Protocol, TcpState, UdpState, uses_tcp},
    peer::Peer,
    quic::limits::close,
    shared::Shared,
};

/// How long the other connections to a neighbour are probed closely after one is suspected.
const CLOSE_PROBING: Duration = Duration::from_secs(2);

/// To be called when one of the link's connections, `changed`, may have changed.
pub(crate) fn choose(shared: &Shared, changed: &Peer) {
    let (node, net) = (&changed.node, &changed.worker.net);
    let _choosing = shared.choosing.lock();
    let now = shared.engine.clock().now();
    let [udp, tcp] = [Protocol::Udp, Protocol::Tcp].map(|it| shared.peers.on(node, net, it));
    let udp_state = udp.as_ref().map(|udp| {
        let state = *udp.state.lock();
        UdpState {
            is_down: udp.link.is_down(),
            suspected: state.suspected,
            up_since: state.up_since,
            is_policed: state.incoming.is_some_and(|status| status.uses_fallback),
        }
    });
    let is_tcp = tcp
        .as_ref()
        .filter(|tcp| !tcp.link.is_down())
        .is_some_and(|tcp| {
            let state = *tcp.state.lock();
            let tcp = TcpState {
                last_probe: tcp.link.last_probe().unwrap_or(tcp.since),
                used_since: (!state.is_standby).then_some(state.chosen),
            };
            // A node that closes its connections has not lost UDP.
            let is_closing = changed.is_leaving() || shared.stop.is_cancelled();
            (!is_closing || tcp.used_since.is_some()) && uses_tcp(now, udp_state, tcp)
        });
    // A link that is down on TCP and has no UDP keeps TCP.
    let is_tcp = is_tcp || udp.is_none() && tcp.as_ref().is_some_and(|tcp| !tcp.is_standby());
    let (chosen, other) = if is_tcp { (tcp, udp) } else { (udp, tcp) };
    // Tracks that leave one must find the other.
    for (peer, is_standby) in [(chosen, false), (other, true)] {
        let Some(peer) = peer.filter(|peer| peer.is_standby() != is_standby) else {
            continue;
        };
        {
            let mut state = peer.state.lock();
            (state.is_standby, state.chosen, state.was_used) = (is_standby, now, true);
        }
        match (peer.worker.protocol, is_standby) {
            (Protocol::Udp, _) => {}
            (Protocol::Tcp, false) => {
                tracing::info!(peer = %node, %net, "using TCP: UDP is down or policed")
            }
            (Protocol::Tcp, true) => tracing::info!(peer = %node, %net, "no longer using TCP"),
        }
        shared.engine.handle(Input::Standby {
            peer: peer.key,
            is_standby,
        });
        shared.update_reachable(node);
        shared.peers.touch();
    }
}

/// Closes a TCP connection that has been replaced once its tracks have left, so that its calls move, too. The next one is
/// dialed as a standby.
pub(super) fn retire(shared: &Shared, tcp: &Peer) {
    let state = *tcp.state.lock();
    let udp = shared.peers.on(&tcp.node, &tcp.worker.net, Protocol::Udp);
    let is_replaced =
        udp.is_some_and(|udp| udp.works() && !udp.state.lock().outgoing.uses_fallback);
    if state.is_standby
        && state.was_used
        && is_replaced
        && shared.engine.view(|core| core.is_unused(tcp.key))
    {
        tcp.close(close::DONE, b"UDP works again");
    }
}

/// A connection is suspected: the others to its neighbour may have failed with it.
pub(super) fn probe_others(shared: &Shared, suspected: &Peer) {
    let until = shared.engine.clock().now() + CLOSE_PROBING;
    for other in shared.peers.to(&suspected.node) {
        if other.key != suspected.key {
            other
                .probed_closely_until_us
                .store(until.as_micros(), Ordering::Relaxed);
            other.link.wake();
        }
    }
}
