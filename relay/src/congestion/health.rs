//! The state of a link, as its sender reports it to the receiver (WIRE.md, "Link status").
//!
//! A link whose capacity fell below its load stays *congested* after its tracks have left, until it has carried that load
//! in padding.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::{
    time::Time,
    wire::{LinkCondition, LinkStatus},
};

use super::{CRUISE, Estimate};

/// The window of the loss figure, and the steps in which it moves.
pub const LOSS_WINDOW: Duration = Duration::from_secs(60);
const LOSS_STEP: Duration = Duration::from_secs(2);
/// A link is lossy from this share on, in at least so many gaps: one burst among the probes of an idle link is chance.
pub const LOSSY: f64 = 0.02;
const LOSSY_GAPS: f64 = 3.0;
/// So many probes would have been lost before their arrival speaks against QUIC's count.
const PROBES_EXPECTED: f64 = 8.0;
/// Tracks may leave a failing link before its capacity is measured, so their bitrate counts for this long.
const DEMAND_MEMORY: Duration = Duration::from_secs(5);
/// A link that is merely narrow no longer counts as congested after this long without too much load.
const FORGET: Duration = Duration::from_secs(600);
/// The duration of a proof. It doubles after each one, so that it outlasts the burst that a policer allows.
const PROOF: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(16));
/// Proofs take at most this share of the time.
const PROOF_SHARE: u32 = 5;
/// TCP is tested at this multiple of UDP's capacity. It passes with half of that, for its slow start.
const FALLBACK_GAIN: f64 = 3.0;
/// Behind a bottleneck with a queue, TCP is tried after this time, and then every [`FORGET`]: it probably shares that queue,
/// and its test delays the tracks.
const FALLBACK_AFTER: Duration = Duration::from_secs(30);

/// Packets since the connection began.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Counts {
    /// All whose fate is known.
    pub packets: f64,
    /// Those that were lost.
    pub lost: f64,
    /// Runs of lost packets.
    pub gaps: f64,
}

impl Counts {
    /// The sum of two kinds of packets.
    pub fn and(self, other: Counts) -> Counts {
        Counts {
            packets: self.packets + other.packets,
            lost: self.lost + other.lost,
            gaps: self.gaps + other.gaps,
        }
    }

    pub(super) fn since(self, before: Counts) -> Counts {
        Counts {
            packets: self.packets - before.packets,
            lost: self.lost - before.lost,
            gaps: self.gaps - before.gaps,
        }
    }
}

/// What the sender knows of a link. Rates are in bit/s.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observed {
    /// Of the link's own connection.
    pub estimate: Estimate,
    /// The fate of its probes.
    pub probes: Counts,
    /// The share of packets that only seemed lost, because later ones overtook them.
    pub reordered: f64,
    /// The configured capacity, if packets are paced at it.
    pub bound: Option<u64>,
    /// The bitrate of the tracks that the peer subscribes to.
    pub demand: u64,
    /// Further ones were refused lately for lack of capacity.
    pub has_refused: bool,
    /// The estimate of the TCP connection on the same net, if that is up.
    pub fallback: Option<Estimate>,
}

/// A test that the driver has to start ([`Sender::prove`](super::Sender::prove)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proof {
    /// On the TCP connection, not the link's own.
    pub is_of_fallback: bool,
    /// In bit/s.
    pub rate: u64,
    /// For how long.
    pub duration: Duration,
}

/// The state of one connection's outgoing direction.
#[derive(Debug, Default)]
pub struct Health {
    history: VecDeque<(Time, [Counts; 2])>,
    /// The highest recent demand, and its time.
    peak: (u64, Time),
    failure: Option<Failure>,
    proof_time: Duration,
    next_proof: Time,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Failure {
    /// The load that the link could not carry, and when it last had it.
    load: u64,
    at: Time,
    /// [`Estimate::proofs`] then.
    proofs: u64,
    /// The same of the fallback when its test began.
    fallback_proofs: Option<u64>,
    next_fallback_test: Time,
    fallback_pause: Duration,
}

impl Health {
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure
    }

    /// Takes the failure of the connection before, which only a test of this one clears.
    pub(super) fn inherit(&mut self, failure: Option<Failure>) {
        self.failure = failure.map(|failure| Failure {
            proofs: 0,
            ..failure
        });
    }

    /// To be called a few times a second.
    pub fn update(&mut self, now: Time, seen: &Observed) -> (LinkStatus, Option<Proof>) {
        let Estimate { capacity, .. } = seen.estimate;
        let lost = (seen.estimate.random_loss - seen.reordered).max(0.0);
        let usable = |capacity: u64| (capacity as f64 * CRUISE * (1.0 - lost)) as u64;
        if seen.demand >= self.peak.0 || self.peak.1 + DEMAND_MEMORY <= now {
            self.peak = (seen.demand, now);
        }
        if capacity.is_some_and(|capacity| self.peak.0 > usable(capacity)) {
            self.fail(now, &seen.estimate);
        }

        let uses_fallback = (self.failure.zip(seen.fallback)).is_some_and(|(failure, tcp)| {
            let is_proven = failure
                .fallback_proofs
                .is_some_and(|before| tcp.proofs > before);
            is_proven
                && tcp
                    .capacity
                    .zip(capacity)
                    .is_none_or(|(tcp, udp)| tcp > udp)
        });
        let is_policed = uses_fallback || seen.estimate.is_policer;
        self.failure.take_if(|failure| {
            seen.estimate.proofs > failure.proofs || !is_policed && failure.at + FORGET <= now
        });

        let limit = capacity.into_iter().chain(seen.bound).min().map(usable);
        let (loss, is_lossy) = self.loss(now, seen);
        let is_congested = self.failure.is_some() || limit.is_some_and(|it| seen.demand > it);
        let status = LinkStatus {
            condition: match (is_congested, is_lossy) {
                (true, _) if is_policed => LinkCondition::Policed,
                (true, _) => LinkCondition::Congested,
                (false, true) => LinkCondition::Lossy,
                (false, false) => LinkCondition::Ok,
            },
            uses_fallback,
            loss_ppm: (loss * 1e6) as u32,
            estimate: capacity.unwrap_or(0),
            limit: limit.map_or(0, |limit| limit.max(1)),
            demand: limit.map_or(0, |_| seen.demand),
        };
        let own = self.own_proof(now, &seen.estimate, capacity.map(usable));
        let other = || self.fallback_proof(now, seen).filter(|_| !uses_fallback);
        (status, own.or_else(other))
    }

    fn fail(&mut self, now: Time, estimate: &Estimate) {
        let failure = self.failure.get_or_insert(Failure {
            load: 0,
            at: now,
            proofs: 0,
            fallback_proofs: None,
            next_fallback_test: now + FALLBACK_AFTER,
            fallback_pause: PROOF.0,
        });
        (failure.load, failure.at) = (failure.load.max(self.peak.0), now);
        failure.proofs = estimate.proofs;
    }

    /// Once the short tests of the estimator have found enough capacity.
    fn own_proof(&mut self, now: Time, estimate: &Estimate, usable: Option<u64>) -> Option<Proof> {
        let load = self.failure?.load;
        if estimate.is_testing || now < self.next_proof || usable.is_some_and(|it| it < load) {
            return None;
        }
        if now > self.next_proof + FORGET {
            self.proof_time = Duration::ZERO;
        }
        self.proof_time = (2 * self.proof_time).clamp(PROOF.0, PROOF.1);
        self.next_proof = now + PROOF_SHARE * self.proof_time;
        Some(Proof {
            is_of_fallback: false,
            rate: load + load / 4,
            duration: self.proof_time,
        })
    }

    fn fallback_proof(&mut self, now: Time, seen: &Observed) -> Option<Proof> {
        let (failure, tcp) = (self.failure.as_mut()?, seen.fallback?);
        let is_first = failure.fallback_proofs.is_none();
        let is_due = failure.next_fallback_test <= now || is_first && seen.estimate.is_policer;
        let is_proven = failure
            .fallback_proofs
            .is_some_and(|before| tcp.proofs > before);
        let capacity = seen.estimate.capacity.filter(|_| is_due && !is_proven)?;
        failure.fallback_proofs = Some(tcp.proofs);
        failure.fallback_pause = match seen.estimate.is_policer {
            true => FORGET.min(2 * failure.fallback_pause),
            false => FORGET,
        };
        failure.next_fallback_test = now + failure.fallback_pause;
        Some(Proof {
            is_of_fallback: true,
            rate: (FALLBACK_GAIN * capacity as f64) as u64,
            duration: if is_first { PROOF.0 / 2 } else { PROOF.0 },
        })
    }

    /// The share lost within [`LOSS_WINDOW`], and whether that makes the link lossy.
    fn loss(&mut self, now: Time, seen: &Observed) -> (f64, bool) {
        let totals = [seen.estimate.counts, seen.probes];
        if self
            .history
            .back()
            .is_none_or(|(at, _)| *at + LOSS_STEP <= now)
        {
            self.history.push_back((now, totals));
        }
        self.history.retain(|(at, _)| now <= *at + LOSS_WINDOW);
        let before = self.history.front().map_or(totals, |(_, counts)| *counts);
        let [data, probes] = [0, 1].map(|at| totals[at].since(before[at]));
        let declared = (data.lost + probes.lost) / (data.packets + probes.packets).max(1.0);
        let expected = declared * probes.packets;
        let share = (declared - seen.reordered).clamp(0.0, 1.0);
        let (share, is_random) = match seen.estimate.capacity {
            // What a bottleneck dropped before it was found makes no link lossy.
            Some(_) => (share, seen.estimate.random_loss >= LOSSY / 2.0),
            // QUIC counts overtaken packets as lost. Probes do not.
            None if expected > PROBES_EXPECTED && probes.lost < expected / 4.0 => {
                (probes.lost / probes.packets, true)
            }
            None => (share, true),
        };
        (
            share,
            is_random && share >= LOSSY && data.gaps + probes.gaps >= LOSSY_GAPS,
        )
    }
}

#[cfg(test)]
mod tests;
