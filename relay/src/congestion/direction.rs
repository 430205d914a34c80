//! The direction of a connection away from this node, a few times a second: what its [`Sender`] is told, and what the peer,
//! the forwarding core and FEC are told of it.

use std::time::Duration;

use longspan_proto::{time::Time, wire::LinkStatus};
use longspan_topology::{delivery::Loss, link::LinkState};

use super::{
    Estimate, Path, Sender,
    current_loss::CurrentLoss,
    health::{Counts, Failure, Health, Observed, Proof},
    uplink::Share,
};

/// The load of a link is averaged over this: a group of frames with its key frame. An unchanged condition is reported no
/// more often.
pub const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// A node whose timer is this late counts as short of CPU time for this long.
const STARVED: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(3));
/// A node whose timers are this late on average, over about so many of them, cannot keep up with its work.
const SATURATED: (Duration, u32) = (Duration::from_millis(100), 16);
/// A link drops large packets if they are missing at so many updates in which probes have arrived.
const PROBED_UPDATES: u32 = 3;

/// What the node knows of a link apart from its connection. Rates are in bit/s.
#[derive(Debug, Clone, Copy)]
pub struct Probed {
    /// By its probes.
    pub life: LinkState,
    /// The share of this end's probes that are lost.
    pub loss: f64,
    /// The highest sending rate.
    pub bound: u64,
    /// Whether packets are paced at that even if no bottleneck is known.
    pub is_paced: bool,
    /// Its part of a capacity that other links share.
    pub share: Option<Share>,
}

/// The result of an update.
#[derive(Debug, Clone, Copy)]
pub struct Verdict {
    /// The state of the link.
    pub status: LinkStatus,
    /// A test to start.
    pub proof: Option<Proof>,
    /// What it loses at present.
    pub loss: Loss,
    /// It carries probes but no data, so the connection has to be closed. A handshake needs large packets, too, so the link
    /// returns when they pass again.
    pub drops_large_packets: bool,
    /// The core has to be told the load.
    pub is_load_due: bool,
}

/// What a connection passes on to the one that replaces it, which would otherwise overload the link to learn it again.
#[derive(Debug, Clone, Copy, Default)]
pub struct Legacy {
    path: Path,
    failure: Option<Failure>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Direction {
    health: Health,
    loss: CurrentLoss,
    /// As of the last [`Direction::steer`].
    pub estimate: Estimate,
    /// The highest sending rate outside of tests, in bit/s.
    pub limit: u64,
    path: Path,
    demand: (u64, bool),
    /// [`Share::reductions`].
    reductions: u32,
    /// The link was not up at the last update.
    is_doubtful: bool,
    starved_until: Time,
    lateness: Duration,
    probes: Counts,
    /// Updates at which probes have arrived while large packets are missing.
    probed_updates: u32,
    next_load: Time,
    was_overloaded: bool,
    /// The last status that the peer was sent, and when.
    reported: Option<(LinkStatus, Time)>,
}

impl Direction {
    /// For a connection that begins now.
    pub fn new(now: Time) -> Direction {
        Direction {
            next_load: now + LOAD_INTERVAL,
            ..Direction::default()
        }
    }

    /// For the next connection.
    pub fn legacy(&self) -> Legacy {
        Legacy {
            path: self.path,
            failure: self.health.failure(),
        }
    }

    /// Takes what the connection before has learned. `now` is by the sender's clock.
    pub fn inherit(&mut self, legacy: Legacy, sender: &mut Sender, now: Time) {
        self.health.inherit(legacy.failure);
        sender.inherit(now, legacy.path);
    }

    /// A timer has gone off so much too late.
    pub fn timer_was_late(&mut self, now: Time, by: Duration) {
        if by > STARVED.0 {
            self.starved_until = now + STARVED.1;
        }
        if by > SATURATED.0 {
            // Acknowledgements may be waiting to be read.
            self.probed_updates = 0;
        }
        // One long stall is over when it is noticed.
        let (late, timers) = SATURATED;
        self.lateness = ((timers - 1) * self.lateness + by.min(2 * late)) / timers;
    }

    /// Whether this node has been too busy for a while. It then loses packets itself, and FEC would add to its work.
    pub fn is_saturated(&self) -> bool {
        self.lateness > SATURATED.0
    }

    /// The first half of an update. `sender_now`: the time by the sender's clock.
    pub fn steer(&mut self, now: Time, link: &Probed, sender: &mut Sender, sender_now: Time) {
        // Lost packets cause short suspicions, as they take the place of probes.
        if std::mem::replace(&mut self.is_doubtful, link.life != LinkState::Up) && self.is_doubtful
        {
            sender.handle_suspicion();
        }
        sender.set_starved(now < self.starved_until);
        if link.life == LinkState::Down {
            sender.handle_outage(sender_now);
        }
        sender.set_probe_loss(link.loss);
        if let Some(share) = link.share
            && std::mem::replace(&mut self.reductions, share.reductions) != share.reductions
        {
            sender.start_over();
        }
        let bound = link
            .share
            .map_or(link.bound, |share| share.rate.min(link.bound));
        sender.set_bound(bound, link.is_paced || link.share.is_some());
        sender.set_demand(self.demand.0, self.demand.1);
        sender.update(sender_now);
        (self.estimate, self.path) = (sender.estimate(), sender.path());
        if !self.estimate.is_testing {
            self.limit = self.estimate.pace.unwrap_or(bound);
        }
    }

    /// Whether [`Direction::judge`] needs the present demand, which costs a lock. Otherwise the last one will do.
    pub fn needs_demand(&self, now: Time) -> bool {
        self.next_load <= now || self.estimate.pace.is_some()
    }

    /// The second half.
    pub fn judge(&mut self, now: Time, seen: &Observed) -> Verdict {
        self.demand = (seen.demand, seen.has_refused);
        let (status, proof) = self.health.update(now, seen);
        let mut loss = self.loss.update(now, seen.estimate.counts.and(seen.probes));
        loss.share = (loss.share - seen.reordered).max(0.0);

        let probes = seen
            .probes
            .since(std::mem::replace(&mut self.probes, seen.probes));
        self.probed_updates =
            match seen.estimate.lacks_large_packets && 2.0 * probes.lost <= probes.packets {
                true => self.probed_updates + u32::from(probes.packets > 0.0),
                false => 0,
            };
        // The core drops video for as long as it believes in an overload.
        let is_overloaded = status.demand > status.limit;
        let has_recovered =
            std::mem::replace(&mut self.was_overloaded, is_overloaded) && !is_overloaded;
        let is_load_due = self.next_load <= now || has_recovered;
        if is_load_due {
            self.next_load = now + LOAD_INTERVAL;
        }
        Verdict {
            status,
            proof,
            loss,
            drops_large_packets: self.probed_updates >= PROBED_UPDATES,
            is_load_due,
        }
    }

    /// The last status that the peer was sent.
    pub fn reported(&self) -> Option<LinkStatus> {
        self.reported.map(|(status, _)| status)
    }

    /// Whether the peer is to be sent this status now.
    pub fn report(&mut self, now: Time, status: LinkStatus) -> bool {
        let is_overloaded = status.demand > status.limit;
        let is_due = self.reported.is_none_or(|(last, at)| {
            let is_urgent = (last.condition, last.uses_fallback)
                != (status.condition, status.uses_fallback)
                || is_overloaded != (last.demand > last.limit);
            // An overload is repeated: the peer may have had no other path for its tracks.
            is_urgent || at + LOAD_INTERVAL <= now && (is_overloaded || differs(&last, &status))
        });
        if is_due {
            self.reported = Some((status, now));
        }
        is_due
    }
}

/// The load and the capacity for the core, from what was sent and what is configured.
pub fn load(status: &LinkStatus, sent: u64, capacity: u64) -> (u64, u64) {
    match status.limit {
        0 => (sent, capacity),
        // What waits for a narrow link is load, too. Its limit is without headers.
        limit => (status.demand.max(sent.min(limit) * 7 / 8), limit),
    }
}

/// Whether a figure has changed by more than 3 %.
fn differs(a: &LinkStatus, b: &LinkStatus) -> bool {
    let figures = |it: &LinkStatus| [it.loss_ppm.into(), it.estimate, it.limit, it.demand];
    let mut pairs = figures(a).into_iter().zip(figures(b));
    pairs.any(|(a, b): (u64, u64)| a.abs_diff(b) > a / 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timers_that_stay_late_show_a_saturated_node() {
        let mut direction = Direction::new(Time::ZERO);
        let mut after = |timers, late_ms| {
            (0..timers)
                .for_each(|_| direction.timer_was_late(Time::ZERO, Duration::from_millis(late_ms)));
            direction.is_saturated()
        };
        assert!(!after(1, 10_000) && !after(100, 90));
        assert!(after(16, 150));
        assert!(!after(8, 1));
    }
}
