//! The congestion window of a connection between two nodes. Pure.
//!
//! The links belong to one operator and their capacity is configured; streams nearly always need less. So the window
//! starts where TCP's search ends, at the configured capacity times the measured delay, and is reduced only when the
//! link shows that it carries less:
//!
//! * **Delay.** A *standing* queue: the least round trip of a whole round exceeds the least one of the last 10 to 20
//!   s by more than a target. Bursts and jitter leave some packet of each round undelayed.
//! * **Loss** far above the link's usual loss, in two consecutive samples.
//! * **Marks** of explicit congestion notification (RFC 3168).
//!
//! The window then falls to what was delivered, and grows again: by even steps at first, so that connections that
//! share a link come to equal shares, then faster. If a signal *does not end* after a reduction, the reduction was no
//! remedy: the delay is the link's new delay (a route has changed), the loss its new usual loss, and the reduction is
//! undone. A delay is therefore answered by a mild reduction first, and drained only if it yields.
//!
//! Contract: call the `handle_…` functions in the order of events, with the time. After each, [`Window::bytes`] says
//! how much may be in flight. Sources: the standing round trip is Copa's (Arun, Balakrishnan, 2018); falling to the
//! delivery rate is BBR's (draft-ietf-ccwg-bbr).

mod base;
mod loss;
mod round;
#[cfg(test)]
mod tests;

use std::time::Duration;

use longspan_proto::time::Time;

use base::Base;
use loss::Loss;
use round::{Finished, Round};

/// The bounds of a window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The capacity of the link, in bit/s.
    pub capacity: u64,
    /// Bytes that may always be in flight: a key frame with its audio. It is halved only when a link falls silent
    /// repeatedly.
    pub floor: u64,
}

/// The reduction that drains a queue, as a share of the delivery rate. The queue is empty within a round, and the
/// link's own round trip is seen.
const REDUCE: f64 = 0.85;
/// The window after a reduction that was no remedy, as a share of the delivery rate. It includes what waited
/// meanwhile.
const RESTORE: f64 = 1.5;
/// The even step of growth in a round, as a share of the capacity: 1.6 of 200 Mbit/s.
const STEP: f64 = 1.0 / 128.0;
/// Rounds without a signal, in which the window was used up, after which the step doubles each round.
const EVEN_ROUNDS: u32 = 4;
/// The largest step, as a share of the capacity: a quarter.
const FASTEST: f64 = 0.25;
/// Steps stay even up to this multiple of the delivery rate at the last reduction. An excess shows only a round
/// later, and there it is to be expected.
const NEAR: f64 = 1.25;
/// The standing queue that is allowed: a quarter of the link's round trip, within these bounds. Jitter without
/// reordering delays packets behind the slowest one before them; in a dense stream with a mean jitter of 2 % of the
/// round trip that alone is an eighth. On machines with all cores busy packets wait for a core at both ends, at times
/// for 25 ms: on short links there is nothing else to see, and a window without room for it would hold back the
/// sender. 60 ms fit into the 100 ms that bottlenecks of the internet usually buffer.
const TARGET: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(60));
/// Packets that may always be in flight: with fewer, acknowledgements stop (RFC 9002 §7.2).
const MIN_PACKETS: u64 = 10;

/// The congestion window of one connection.
#[derive(Debug, Clone)]
pub struct Window {
    config: Config,
    mtu: u64,
    base: Base,
    loss: Loss,
    round: Round,
    /// The window as a share of its maximum, from 0 to 1.
    share: f64,
    /// The delivery rates of the last rounds, in bytes a second.
    delivered: [f64; 3],
    /// A reduction whose effect is not known yet.
    trial: Option<Trial>,
    /// Rounds that count for faster growth ([`EVEN_ROUNDS`]).
    clean: u32,
    /// The share delivered at the last reduction that was a remedy.
    limit: f64,
    /// The window did not limit the sender when it was last reduced, so the delivery rate then says nothing of the
    /// link.
    free: bool,
    /// The present [`Config::floor`].
    floor: u64,
    /// The last round ended in silence ([`Window::handle_silence`]).
    silent: bool,
    last_sent: Time,
}

/// The state at a reduction.
#[derive(Debug, Clone, Copy)]
struct Trial {
    /// Packets sent up to then met the old queue.
    at: Time,
    /// The first round after a reduction acknowledges packets sent before it, so the next one is judged.
    settled: bool,
    /// The standing queue, if that was the signal.
    queue: Option<Duration>,
    /// The share lost, if that was the signal.
    loss: Option<f64>,
    /// The delivery rate, in bytes a second.
    delivered: f64,
}

impl Window {
    /// For a connection whose packets carry up to `mtu` bytes.
    pub fn new(config: Config, now: Time, mtu: u16) -> Window {
        Window {
            mtu: mtu.into(),
            base: Base::default(),
            loss: Loss::default(),
            round: Round::new(now),
            share: 1.0,
            delivered: [0.0; 3],
            trial: None,
            clean: 0,
            limit: 0.0,
            free: false,
            floor: config.floor,
            silent: false,
            last_sent: now,
            config,
        }
    }

    /// Bytes that may be in flight.
    pub fn bytes(&self) -> u64 {
        let bytes = self.ceiling().map_or(self.floor, |ceiling| {
            self.floor.max((ceiling * self.share) as u64)
        });
        bytes.max(MIN_PACKETS * self.mtu)
    }

    /// The bytes in flight at the configured capacity with the allowed queue; `None` before the first round trip.
    fn ceiling(&self) -> Option<f64> {
        let base = self.base.get()?;
        let allowed = base + target(base);
        Some(self.config.capacity as f64 / 8.0 * allowed.as_secs_f64())
    }

    /// Bytes were sent.
    pub fn handle_sent(&mut self, now: Time) {
        // After a pause the earlier rate says nothing.
        if now.saturating_since(self.last_sent) > round::PAUSE {
            self.round = Round::new(now);
        }
        self.last_sent = now;
    }

    /// A packet of `bytes` bytes that was sent at `sent` is acknowledged. `rtt`: the smoothed round trip without the
    /// receiver's delay. `limited`: the window held something back meanwhile.
    pub fn handle_ack(&mut self, now: Time, sent: Time, bytes: u64, rtt: Duration, limited: bool) {
        // For a single packet the difference is more precise while a queue drains.
        let rtt = rtt.min(now.saturating_since(sent));
        self.base.add(now, rtt);
        self.round.add(sent, bytes, rtt, limited);
        self.loss.delivered(bytes);
    }

    /// All packets of one acknowledgement were handled.
    pub fn handle_acks_end(&mut self, now: Time) {
        if let Some(finished) = self.round.finish(now) {
            self.judge(now, finished);
        }
    }

    /// `bytes` bytes are lost.
    pub fn handle_loss(&mut self, bytes: u64) {
        self.loss.lost(bytes);
    }

    /// A packet that was sent at `sent` got a mark from a queue.
    pub fn handle_mark(&mut self, sent: Time) {
        if self.trial.is_none_or(|trial| sent > trial.at) {
            self.round.mark();
        }
    }

    /// Nothing arrived for several round trips (RFC 9002 §7.6). The link was interrupted, which says nothing of its
    /// capacity. Half of the former rate is tried; if that meets silence as well, the floor is halved.
    pub fn handle_silence(&mut self, now: Time) {
        let base = self.base.get().unwrap_or_default();
        self.reduce_to(self.best() * base.as_secs_f64() / 2.0);
        if self.silent {
            self.floor = (self.floor / 2).max(MIN_PACKETS * self.mtu);
        }
        self.silent = true;
        self.trial = None;
        self.clean = EVEN_ROUNDS;
        self.loss.forget();
        self.round = Round::new(now);
    }

    /// Sets the capacity of the link in bit/s. A reduction stays; otherwise the window follows at once.
    pub fn handle_capacity(&mut self, capacity: u64) {
        if capacity == self.config.capacity {
            return;
        }
        let ratio = self.config.capacity as f64 / capacity as f64;
        self.config.capacity = capacity;
        if self.share < 1.0 {
            self.share = (self.share * ratio).min(1.0);
        }
        self.limit *= ratio;
    }

    /// Sets the payload of a packet.
    pub fn handle_mtu(&mut self, mtu: u16) {
        self.mtu = mtu.into();
    }

    fn judge(&mut self, now: Time, round: Finished) {
        self.delivered.rotate_left(1);
        self.delivered[2] = round.delivered;
        let Some(base) = self.base.get() else { return };
        let queue = round.standing.saturating_sub(base);
        let allowed = target(base);
        let crowded = queue > allowed;
        let sample = self.loss.sample();
        if let Some(trial) = &mut self.trial {
            if !trial.settled {
                trial.settled = true;
                return;
            }
            let trial = *trial;
            self.trial = None;
            let still_crowded = crowded && trial.queue.is_some_and(|before| 4 * queue > 3 * before);
            let still_lossy = trial
                .loss
                .zip(sample)
                .filter(|(before, after)| 2.0 * after > *before && *after < loss::NEVER_USUAL);
            if still_crowded {
                self.base.set(now, round.standing);
            }
            if let Some((_, after)) = still_lossy {
                self.loss.accept(after);
            }
            if still_crowded || still_lossy.is_some() {
                self.restore(trial);
                return;
            }
            if trial.queue.is_some() {
                // The queue yields, so the rest of it is drained as well.
                self.reduce(now, None, None);
                return;
            }
        }
        let lossy = sample.filter(|_| self.loss.is_excessive());
        if crowded || round.marked || lossy.is_some() {
            self.free = round.free && !round.marked;
            self.reduce(now, crowded.then_some(queue), lossy);
        } else {
            // No faster growth while a queue begins to form.
            self.grow(round.limited && 2 * queue < allowed);
        }
    }

    fn reduce(&mut self, now: Time, queue: Option<Duration>, loss: Option<f64>) {
        let base = self.base.get().unwrap_or_default();
        let (delivered, stands) = match queue {
            // Half of it may stay until its effect is seen. The delivery rate may just have changed, so the last
            // round counts.
            Some(queue) => (self.delivered[2], (base + queue / 2).as_secs_f64()),
            None => (self.best(), base.as_secs_f64() * REDUCE),
        };
        self.reduce_to(delivered * stands);
        if let (None, Some(ceiling)) = (queue, self.ceiling()) {
            self.limit = delivered * base.as_secs_f64() / ceiling;
        }
        self.clean = 0;
        self.trial = Some(Trial {
            at: now,
            settled: false,
            queue,
            loss,
            delivered,
        });
    }

    /// Reduces the window to at most so many bytes.
    fn reduce_to(&mut self, bytes: f64) {
        if let Some(ceiling) = self.ceiling() {
            self.share = self.share.min(bytes.max(self.floor as f64) / ceiling);
        }
    }

    /// Undoes a reduction that was no remedy.
    fn restore(&mut self, trial: Trial) {
        let Some(ceiling) = self.ceiling() else {
            return;
        };
        let base = self.base.get().unwrap_or_default();
        let bytes = trial.delivered * RESTORE * base.as_secs_f64();
        self.share = self.share.max(bytes / ceiling).min(1.0);
        self.limit = 0.0;
        self.clean = EVEN_ROUNDS;
    }

    /// Slow growth where nothing is held back or a queue may be forming.
    fn grow(&mut self, fast: bool) {
        let near = (self.limit / NEAR..self.limit * NEAR).contains(&self.share);
        self.clean = match fast && !near {
            true => self.clean + 1,
            false => self.clean.min(EVEN_ROUNDS),
        };
        self.silent = false;
        self.floor = (2 * self.floor).min(self.config.floor);
        let doubled = self.clean.saturating_sub(EVEN_ROUNDS).min(16);
        let step = STEP * f64::from(1u32 << doubled);
        let step = match fast && self.free && self.loss.is_rare() {
            true => self.share,
            false => step.min(self.share * FASTEST),
        };
        self.share = (self.share + step).min(1.0);
    }

    /// The best of the last rounds: a round with little to send says little.
    fn best(&self) -> f64 {
        self.delivered.iter().copied().fold(0.0, f64::max)
    }
}

fn target(base: Duration) -> Duration {
    (base / 4).clamp(TARGET.0, TARGET.1)
}
