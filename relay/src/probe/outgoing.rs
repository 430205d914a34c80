//! The direction of a connection away from this node: passes its measurements between congestion control, FEC, the
//! forwarding core and the peer.

use std::{sync::atomic::Ordering, time::Duration};

use longspan_proto::{
    time::Time,
    wire::{LinkStatus, Message, Role},
};
use longspan_topology::policy::Media;

use super::{monitor::UPDATE_INTERVAL, rate::Rates};
use crate::{
    congestion::{
        PACED_UP_TO,
        direction::{Direction, LOAD_INTERVAL, Probed, Verdict, load},
        health::Observed,
    },
    forward,
    neighbours::Protocol,
    peer::{Peer, Preference},
    repair::{Measured, policy::SecondPath},
    shared::Shared,
};

/// With prices, a link of this loss that is a backup, or has carried tracks within this time, is probed as if it carried
/// them. Otherwise it would take minutes to tell that it has healed.
const WATCHED: (f64, Duration) = (0.005, Duration::from_secs(12 * 3_600));

pub(super) struct Outgoing {
    pub direction: Direction,
    is_priced: bool,
    /// This connection's part of the link's capacity, if the link has lanes.
    lane_capacity: Option<u64>,
    second_path: Option<SecondPath>,
    rates: Rates<2>,
    next_update: Time,
}

impl Outgoing {
    pub fn new(shared: &Shared, peer: &Peer) -> Outgoing {
        let mut outgoing = Outgoing {
            direction: Direction::new(peer.since),
            is_priced: false,
            lane_capacity: None,
            second_path: None,
            rates: Rates::new(peer.since, payload(peer)),
            next_update: peer.since,
        };
        let legacy = peer.state.lock().legacy;
        (peer.flow).change(|sender, now| outgoing.direction.inherit(legacy, sender, now));
        outgoing.table_received(shared, peer);
        outgoing
    }

    /// Takes the capacity of the link from the route table, else from this node's configuration.
    pub fn table_received(&mut self, shared: &Shared, peer: &Peer) {
        let (routes, config) = (shared.routes.borrow().clone(), &shared.config);
        let link = (peer.node.clone(), peer.worker.net.clone());
        let mut state = peer.state.lock();
        state.capacity = routes
            .capacities
            .get(&link)
            .copied()
            .unwrap_or(config.transport.link_capacity);
        self.is_priced = routes.is_priced();
        let messages = routes.class_for(0, Media::Audio);
        state.preference = match routes.first_net(messages, std::slice::from_ref(&peer.node)) {
            _ if routes.cordoned.contains(&link) => Preference::Cordoned,
            Some(net) if *net == peer.worker.net => Preference::Named,
            _ => Preference::Other,
        };
        let found = SecondPath::find(&routes, &peer.node).filter(|_| config.role == Role::Relay);
        self.second_path = found.map(|(path, _)| path);
        self.next_update = Time::ZERO;
    }

    pub fn update(
        &mut self,
        shared: &Shared,
        peer: &Peer,
        stats: &quinn::ConnectionStats,
        now: Time,
    ) {
        if self.next_update <= now {
            self.next_update = now + UPDATE_INTERVAL / 2;
            self.update_status(shared, peer, now);
        }
        let padding = peer.padding[1].load(Ordering::Relaxed);
        let other_net = other_net(shared, peer).map(|other| SecondPath {
            links: 1,
            delay: other.conn.rtt() / 2,
        });
        let measured = Measured {
            rtt: stats.path.rtt,
            packets: stats.path.sent_packets,
            lost: stats.path.lost_packets,
            bytes: stats.udp_tx.bytes.saturating_sub(padding),
            probe_loss: peer.link.outgoing_loss(),
            limit_bps: self.direction.limit,
            random_loss: self.direction.estimate.loss_for_fec(),
            is_saturated: self.direction.is_saturated(),
            second_path: other_net.or(self.second_path),
        };
        peer.repair.measure(now, measured);
    }

    fn update_status(&mut self, shared: &Shared, peer: &Peer, now: Time) {
        let state = *peer.state.lock();
        let room = (state.share).map_or(state.capacity, |share| share.room.min(state.capacity));
        let link = Probed {
            life: peer.link.life(),
            loss: peer.link.outgoing_loss(),
            bound: (self.lane_capacity).map_or(state.capacity, |share| share.min(state.capacity)),
            is_paced: state.capacity <= PACED_UP_TO,
            share: state.share,
        };
        let direction = &mut self.direction;
        (peer.flow).change(|sender, sender_now| direction.steer(now, &link, sender, sender_now));

        let (demand, has_refused) = match direction.needs_demand(now) {
            true => (shared.engine)
                .view(|core| (core.demand(peer.key), core.has_refused(now, peer.key))),
            false => (state.demand, false),
        };
        let has_fallback =
            peer.worker.protocol == Protocol::Udp && direction.estimate.pace.is_some();
        let tcp =
            has_fallback.then(|| shared.peers.on(&peer.node, &peer.worker.net, Protocol::Tcp));
        let tcp = tcp.flatten().filter(|tcp| tcp.works());
        let observed = Observed {
            estimate: direction.estimate,
            probes: peer.link.outgoing_counts(),
            reordered: peer.repair.lock().reordered(),
            bound: (link.is_paced || state.share.is_some()).then_some(room),
            demand,
            has_refused,
            fallback: tcp
                .as_ref()
                .map(|tcp| tcp.flow.with(|sender| sender.estimate())),
        };
        let Verdict {
            mut status,
            proof,
            loss,
            drops_large_packets,
            is_load_due,
        } = direction.judge(now, &observed);
        if drops_large_packets && peer.worker.protocol == Protocol::Udp {
            return peer.close_for_large_packets();
        }
        if room < state.capacity && !(1..room).contains(&status.estimate) {
            // The controller knows nothing of the uplink.
            status.estimate = room;
        }
        if let Some(proof) = proof {
            let tested = tcp
                .as_deref()
                .filter(|_| proof.is_of_fallback)
                .unwrap_or(peer);
            tested
                .flow
                .change(|sender, now| sender.prove(now, proof.rate, proof.duration));
        }
        let is_wanted =
            || peer.is_backup.load(Ordering::Relaxed) || peer.has_sent_within(now, WATCHED.1);
        if self.is_priced && loss.share >= WATCHED.0 && is_wanted() {
            let until = (now + LOAD_INTERVAL).as_micros();
            peer.probed_closely_until_us
                .fetch_max(until, Ordering::Relaxed);
        }
        {
            let mut state = peer.state.lock();
            (state.demand, state.outgoing, state.loss) = (demand, status, Some(loss));
            state.legacy = direction.legacy();
        }
        self.report(shared, peer, status, now);

        if is_load_due {
            let [received_bps, sent_bps] = self.rates.take(now, payload(peer));
            peer.received_bps.store(received_bps, Ordering::Relaxed);
            peer.sent_bps.store(sent_bps, Ordering::Relaxed);
            let link = shared.peers.of_link(peer);
            let all = Vec::from_iter(link.iter().map(|it| it.sent_bps.load(Ordering::Relaxed)));
            self.lane_capacity =
                (all.len() > 1).then(|| capacity_share(state.capacity, sent_bps, &all));
            let capacity = self.lane_capacity.unwrap_or(state.capacity);
            let (sent_bps, capacity_bps) = load(&status, sent_bps, capacity);
            shared.engine.handle(forward::Input::Load {
                peer: peer.key,
                sent_bps,
                capacity_bps,
            });
        }
    }

    fn report(&mut self, shared: &Shared, peer: &Peer, status: LinkStatus, now: Time) {
        let before = self.direction.reported();
        if !self.direction.report(now, status) {
            return;
        }
        if before
            .is_some_and(|last| last.condition.is_overloaded() != status.condition.is_overloaded())
        {
            let (net, condition, mbps) = (
                &peer.worker.net,
                status.condition.as_str(),
                status.limit as f64 / 1e6,
            );
            match status.condition.is_overloaded() {
                true => {
                    tracing::warn!(peer = %peer.node, %net, "the link is {condition}: it carries {mbps:.1} Mbit/s")
                }
                false => tracing::info!(peer = %peer.node, %net, "the link is no longer congested"),
            }
        }
        shared.engine.send(peer.key, Message::LinkStatus(status));
    }
}

/// A connection between the same two relays on another net, as the second path for copies.
pub(crate) fn other_net(shared: &Shared, peer: &Peer) -> Option<std::sync::Arc<Peer>> {
    if shared.endpoint.ports.len() == 1
        || peer.role != Role::Relay
        || shared.config.role != Role::Relay
    {
        return None;
    }
    let usable = shared.peers.to(&peer.node).into_iter().filter(|other| {
        let state = *other.state.lock();
        other.worker.net != peer.worker.net
            && other.worker.protocol == Protocol::Udp
            && !other.link.is_down()
            && state.preference != Preference::Cordoned
            && !state.outgoing.condition.is_overloaded()
    });
    usable.min_by_key(|other| other.state.lock().outgoing.loss_ppm)
}

/// Received and sent over a connection so far, with packet headers and without padding.
fn payload(peer: &Peer) -> [u64; 2] {
    let stats = peer.conn.stats();
    let all = [stats.udp_rx.bytes, stats.udp_tx.bytes];
    [0, 1].map(|at| all[at].saturating_sub(peer.padding[at].load(Ordering::Relaxed)))
}

/// The part of a link's capacity for the connection that sends at the rate `own`, of those in `all`: that rate and an equal
/// share of what is unused. It is never below an equal share of the whole, which a new lane soon needs.
fn capacity_share(capacity: u64, own: u64, all: &[u64]) -> u64 {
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
