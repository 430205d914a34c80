//! The direction of a connection away from this node: passes its measurements between congestion control, FEC, the
//! forwarding core and the peer.

use std::{sync::atomic::Ordering, time::Duration};

use longspan_proto::{
    time::Time,
    wire::{FEATURE_LINK_STATUS, LinkStatus, Message, Role},
};
use longspan_topology::policy::Media;

use super::{monitor::UPDATE_INTERVAL, rate::Rates};
use crate::{
    congestion::{
        Estimate, PACED_UP_TO,
        current_loss::CurrentLoss,
        health::{Health, Observed},
    },
    forward,
    neighbours::Protocol,
    peer::{Peer, Preference},
    repair::{Measured, policy::SecondPath},
    shared::Shared,
};

/// The load of a link is averaged over this: a group of frames with its key frame. An unchanged condition is reported no
/// more often.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A node whose timer is this late counts as short of CPU time for this long.
const STARVED: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(3));

/// With prices, a link of this loss that is a backup, or has carried tracks within this time, is probed as if it carried
/// them. Otherwise it would take minutes to tell that it has healed.
const WATCHED: (f64, Duration) = (0.005, Duration::from_secs(12 * 3_600));

pub(super) struct Outgoing {
    health: Health,
    loss: CurrentLoss,
    is_priced: bool,
    estimate: Estimate,
    /// The highest sending rate outside of tests, in bit/s.
    limit: u64,
    /// This connection's part of the link's capacity, if the link has lanes.
    lane_capacity: Option<u64>,
    second_path: Option<SecondPath>,
    rates: Rates<2>,
    starved_until: Time,
    next_update: Time,
    next_load: Time,
    /// The last status that the peer was sent, and when.
    reported: Option<(LinkStatus, Time)>,
}

impl Outgoing {
    pub fn new(shared: &Shared, peer: &Peer) -> Outgoing {
        let mut outgoing = Outgoing {
            health: Health::default(),
            loss: CurrentLoss::default(),
            is_priced: false,
            estimate: Estimate::default(),
            limit: 0,
            lane_capacity: None,
            second_path: None,
            rates: Rates::new(peer.since, payload(peer)),
            starved_until: Time::ZERO,
            next_update: peer.since,
            next_load: peer.since + LOAD_INTERVAL,
            reported: None,
        };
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

    /// A timer has gone off so much too late.
    pub fn timer_was_late(&mut self, now: Time, by: Duration) {
        if by > STARVED.0 {
            self.starved_until = now + STARVED.1;
        }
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
            limit_bps: self.limit,
            random_loss: self.estimate.loss_for_fec(),
            second_path: other_net.or(self.second_path),
        };
        peer.repair.measure(now, measured);
    }

    fn update_status(&mut self, shared: &Shared, peer: &Peer, now: Time) {
        let state = *peer.state.lock();
        let is_paced = state.capacity <= PACED_UP_TO || state.share.is_some();
        let [rate, room] = (state.share).map_or([u64::MAX; 2], |share| [share.rate, share.room]);
        let [rate, room] = [rate, room].map(|it| it.min(state.capacity));
        let rate = self.lane_capacity.map_or(rate, |share| share.min(rate));
        let probe_loss = peer.link.outgoing_loss();
        let (is_down, is_starved) = (peer.link.is_down(), now < self.starved_until);
        self.estimate = peer.flow.change(|sender, now| {
            if is_down {
                sender.handle_outage(now);
            }
            sender.set_starved(is_starved);
            sender.set_probe_loss(probe_loss);
            sender.set_bound(rate, is_paced);
            sender.update(now);
            sender.estimate()
        });
        if !self.estimate.is_testing {
            self.limit = self.estimate.pace.unwrap_or(rate);
        }

        let is_load_due = self.next_load <= now;
        let demand = match is_load_due || self.estimate.pace.is_some() {
            true => shared.engine.view(|core| core.demand(peer.key)),
            false => state.demand,
        };
        let has_fallback = peer.worker.protocol == Protocol::Udp && self.estimate.pace.is_some();
        let tcp =
            has_fallback.then(|| shared.peers.on(&peer.node, &peer.worker.net, Protocol::Tcp));
        let tcp = tcp.flatten().filter(|tcp| tcp.works());
        let observed = Observed {
            estimate: self.estimate,
            probes: peer.link.outgoing_counts(),
            reordered: peer.repair.lock().reordered(),
            bound: is_paced.then_some(room),
            demand,
            fallback: tcp
                .as_ref()
                .map(|tcp| tcp.flow.with(|sender| sender.estimate())),
        };
        let (mut status, proof) = self.health.update(now, &observed);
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
        let mut loss = self
            .loss
            .update(now, self.estimate.counts.and(observed.probes));
        loss.share = (loss.share - observed.reordered).max(0.0);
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
        }
        self.report(shared, peer, status, now);

        if is_load_due {
            self.next_load = now + LOAD_INTERVAL;
            let [received_bps, sent_bps] = self.rates.take(now, payload(peer));
            peer.received_bps.store(received_bps, Ordering::Relaxed);
            peer.sent_bps.store(sent_bps, Ordering::Relaxed);
            let link = shared.peers.of_link(peer);
            let all = Vec::from_iter(link.iter().map(|it| it.sent_bps.load(Ordering::Relaxed)));
            self.lane_capacity =
                (all.len() > 1).then(|| capacity_share(state.capacity, sent_bps, &all));
            let (sent_bps, capacity_bps) = match status.limit {
                0 => (sent_bps, self.lane_capacity.unwrap_or(state.capacity)),
                // What waits for a narrow link is load, too. Its limit is without headers.
                limit => (demand.max(sent_bps.min(limit) * 7 / 8), limit),
            };
            shared.engine.handle(forward::Input::Load {
                peer: peer.key,
                sent_bps,
                capacity_bps,
            });
        }
    }

    fn report(&mut self, shared: &Shared, peer: &Peer, status: LinkStatus, now: Time) {
        let is_overloaded = status.demand > status.limit;
        let is_due = self.reported.is_none_or(|(last, at)| {
            let is_urgent = (last.condition, last.uses_fallback)
                != (status.condition, status.uses_fallback)
                || is_overloaded != (last.demand > last.limit);
            // An overload is repeated: the peer may have had no other path for its tracks.
            is_urgent || at + LOAD_INTERVAL <= now && (is_overloaded || differs(&last, &status))
        });
        if !is_due {
            return;
        }
        let before = self.reported.replace((status, now));
        if before.is_some_and(|(last, _)| {
            last.condition.is_overloaded() != status.condition.is_overloaded()
        }) {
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
        if peer.features & FEATURE_LINK_STATUS != 0 {
            shared.engine.send(peer.key, Message::LinkStatus(status));
        }
    }
}

/// Whether a figure has changed by more than 3 %.
fn differs(a: &LinkStatus, b: &LinkStatus) -> bool {
    let figures = |it: &LinkStatus| [it.loss_ppm.into(), it.estimate, it.limit, it.demand];
    let mut pairs = figures(a).into_iter().zip(figures(b));
    pairs.any(|(a, b): (u64, u64)| a.abs_diff(b) > a / 32)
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
