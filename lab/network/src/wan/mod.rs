//! A seeded model of one direction of a link, and of the clocks at its ends, without I/O.
//!
//! Call [`Direction::send`] once for each packet, in the order of sending and with the time of
//! sending. The verdict says whether and when the packet arrives. The model has no clock and keeps
//! no packets. The same seed and the same calls give the same verdicts.
//!
//! Effects have the order of a real link: a packet waits in the bottleneck's queue, or is dropped
//! if that is full; it may be lost; and it takes the base delay plus jitter. Packets arrive in the
//! order of sending unless the profile reorders them.

mod clock;
mod loss;
mod profile;
mod random;

use std::time::Duration;

use longspan_proto::time::Time;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

pub use clock::{Clock, ClockError, MAX_SKEW_PPB};
pub use loss::Loss;
pub(crate) use profile::millis as profile_millis;
pub use profile::{Jitter, Profile, ProfileError, Rate};
pub(crate) use random::unit;

use loss::LossState;

/// What happens to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The packet arrives at this time.
    Deliver(Time),
    /// The packet does not arrive.
    Drop(Reason),
}

/// Why a packet was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Lost in transit.
    Lost,
    /// The bottleneck's queue was full.
    QueueFull,
}

/// One direction of a link.
#[derive(Debug, Clone)]
pub struct Direction {
    one_way: Duration,
    profile: Profile,
    rng: ChaCha8Rng,
    loss: LossState,
    /// When the bottleneck will have sent all queued packets. In nanoseconds, because a small
    /// packet on a fast link takes less than one microsecond.
    free: u64,
    /// The latest delivery so far.
    last: Time,
}

impl Direction {
    /// A direction with the one-way delay `one_way` and this profile.
    pub fn new(one_way: Duration, profile: Profile, seed: u64) -> Direction {
        Direction {
            one_way,
            profile,
            rng: ChaCha8Rng::seed_from_u64(seed),
            loss: LossState::default(),
            free: 0,
            last: Time::ZERO,
        }
    }

    /// Changes delay and profile from the next packet on. Packets in flight keep their arrival
    /// times, and later ones still do not overtake them.
    pub fn change(&mut self, one_way: Duration, profile: Profile) {
        self.one_way = one_way;
        self.profile = profile;
    }

    /// The present one-way delay without jitter.
    pub fn one_way(&self) -> Duration {
        self.one_way + self.profile.extra_delay
    }

    /// How long a packet that is sent now waits in the bottleneck's queue.
    pub fn queueing_delay(&self, now: Time) -> Duration {
        let waits = self
            .free
            .saturating_sub(now.as_micros().saturating_mul(1_000));
        Duration::from_nanos(waits)
    }

    /// Decides whether and when a packet arrives that is sent at `now` with a payload of `bytes`
    /// bytes.
    pub fn send(&mut self, now: Time, bytes: usize) -> Verdict {
        let mut leaves = now;
        if let Some(rate) = self.profile.rate {
            let now_ns = now.as_micros().saturating_mul(1_000);
            let begins = self.free.max(now_ns);
            if u128::from(begins - now_ns) > rate.queue.as_nanos() {
                return Verdict::Drop(Reason::QueueFull);
            }
            self.free = begins.saturating_add(rate.nanos_for(bytes));
            leaves = Time::from_micros(self.free / 1_000);
        }
        if self.loss.loses(&self.profile.loss, now, &mut self.rng) {
            return Verdict::Drop(Reason::Lost);
        }
        let base = self.one_way();
        let jitter = self.profile.jitter.draw(self.one_way, &mut self.rng);
        let mut at = leaves + apply(base, jitter);
        if !self.profile.reorder {
            at = at.max(self.last);
        }
        self.last = self.last.max(at);
        Verdict::Deliver(at)
    }
}

/// `base` plus `by` seconds, at least zero.
fn apply(base: Duration, by: f64) -> Duration {
    Duration::from_secs_f64((base.as_secs_f64() + by).max(0.0))
}

#[cfg(test)]
mod tests;
