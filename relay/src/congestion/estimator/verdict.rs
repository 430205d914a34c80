//! What follows from the result of a test: another test, a rate that is enough, or a bottleneck.

use std::time::Duration;

use longspan_proto::time::Time;

use super::{
    Bottleneck, Estimator, GLANCE, HEADROOM, Kind, Limit, MIN_CAPACITY, PASSED, PAUSE, REDUCE,
    RETEST, STALL, TEST_TIME,
};
use crate::congestion::{CRUISE, samples::Sample};

/// A delay that grows by this share of a test's duration is that of a queue.
const QUEUEING: f64 = 0.12;
/// A test that has passed although its delay grew by this share of its duration has met a full link.
const CROWDING: f64 = 0.05;
/// The share for a proof inside a reliable transport, which starts slowly.
const PASSED_RELIABLE: f64 = 0.5;
/// No higher rate is tested than this, or four times the recent delivery rate. It spreads a key frame over 20 ms.
const PLENTY: f64 = 32e6;
/// Behind a policer only this much more loss than the probes have counts as random. Its bursts and other senders blur tests.
const POLICED_LOSS: f64 = 0.03;

impl Estimator {
    pub(super) fn conclude(
        &mut self,
        now: Time,
        kind: Kind,
        rate: f64,
        control_for: Option<(Sample, f64)>,
        sample: &Sample,
    ) {
        let has_queue = |sample, rate| {
            let queue = self.queue_of(sample, Some(rate), 4);
            queue.is_some_and(|it| self.has_queue(it))
        };
        // Random loss can make a faster test agree with an estimate, so that alone confirms none. Nor does a delay that the
        // test has not raised.
        let has_queued = has_queue(sample, rate) && sample.stretch > QUEUEING;
        let is_known = self.bottleneck().is_some_and(|it| {
            (it.is_confirmed || it.is_policer || has_queued)
                && it.agrees(sample.delivered / (1.0 - self.loss.share()))
        });
        // A slower test would only prolong the overload.
        let has_grown = self.is_overloaded()
            && (self.bottleneck()).is_some_and(|found| sample.delivered > found.capacity);
        let (high, rate, random_loss) = match control_for {
            None if !self.loss.is_exceeded_by(sample) => (*sample, rate, sample.loss),
            None if (is_known || has_grown) && kind == Kind::Search => {
                (*sample, rate, self.loss.share())
            }
            None => return self.start(now, kind, 0.9 * sample.delivered, Some((*sample, rate))),
            Some((high, higher)) => {
                let has_queue = has_queue(&high, higher);
                let is_unpaced = self.bottleneck().is_none();
                match self.loss.compare(&high, sample, is_unpaced, has_queue) {
                    Some(random_loss) => (high, higher, random_loss),
                    None => {
                        return self.start(
                            now,
                            kind,
                            0.9 * sample.delivered,
                            Some((*sample, rate)),
                        );
                    }
                }
            }
        };
        let is_policed = self.bottleneck().is_some_and(|it| it.is_policer);
        let random_loss = match self.probe_loss.filter(|_| is_policed) {
            Some(probes) => random_loss.min(POLICED_LOSS + 1.5 * probes),
            None => random_loss,
        };
        let carried = high.delivered / (1.0 - random_loss).max(0.1);
        let queue = self.queue_of(&high, Some(rate), 4);
        // A late timer slows the test down, which is not the link's fault. A long queue or a reliable transport that holds it
        // back is.
        let is_held = self.is_reliable || queue > Some(STALL);
        let offered = match is_held || kind == Kind::Proof {
            true => rate.min(CRUISE * self.bound),
            false => high.sent,
        };
        let is_fallback = self.is_reliable && kind == Kind::Proof;
        let needed = if is_fallback { PASSED_RELIABLE } else { PASSED };
        // A stalled process delays acknowledgements, too, but leaves neither loss nor a queue.
        let is_unharmed = !is_held
            && high.loss <= random_loss
            && (1.0 + high.stretch) * PASSED <= 1.0
            && kind != Kind::Proof;
        let has_passed = (carried >= needed * offered || is_unharmed) && !high.is_marked;
        // A queue that fills slowly spares the first packets.
        let is_queueing = high.stretch.is_finite() && high.stretch > QUEUEING;
        let is_policer = match is_policed {
            _ if is_queueing => false,
            true => queue <= Some(STALL / 4),
            false => {
                high.loss > random_loss
                    && queue.is_some_and(|queue| queue < Duration::from_millis(3))
            }
        };
        let is_crowding = self.is_busy && high.stretch > CROWDING && self.is_confirmed();
        // A delay that a test below the delivery rate still meets is that of a longer route.
        // If it is a queue that drains, the base follows it down.
        if let Some(rtt) = sample.rtt
            && control_for.is_some()
            && sample.stretch < QUEUEING
            && (self.queue_of(sample, Some(sample.sent), 6)).is_some_and(|it| self.has_queue(it))
        {
            self.base.set(now, rtt);
        }
        match kind {
            Kind::Trouble if has_passed && high.loss <= random_loss => self.loss.settle(true),
            Kind::Trouble if has_passed => self.found(now, carried.max(self.needed()), is_policer),
            // It gained by crowding out another sender, who must be able to win its share back.
            Kind::Search if has_passed && is_crowding => self.found(now, carried, is_policer),
            _ if has_passed => self.passed(now, kind, &high, rate),
            Kind::Proof if is_fallback || carried >= PASSED * high.sent => {}
            _ => {
                let is_certain = queue > Some(STALL) || high.loss > random_loss || high.is_marked;
                let least = if is_certain {
                    0.0
                } else {
                    REDUCE * self.peak.0
                };
                self.found(now, carried.min(PASSED * offered).max(least), is_policer);
            }
        }
    }

    fn passed(&mut self, now: Time, kind: Kind, sample: &Sample, rate: f64) {
        // A delay that a faster rate does not raise is no queue of ours: the route may have changed.
        let queue = self.queue_of(sample, Some(rate), 6);
        let mut next_rate = 2.0 * rate;
        if self.bottleneck().is_none() {
            // Traffic waits for the search. It may have grown since that began, and what is lost has to be sent again.
            let peak = if self.catching_up.is_none() {
                self.peak.0
            } else {
                0.0
            };
            next_rate = 2.0 * rate.max(peak) / (1.0 - self.loss.share());
        }
        if let Some(rtt) = sample
            .rtt
            .filter(|_| sample.sent >= PASSED * rate && queue.is_some_and(|it| self.has_queue(it)))
        {
            self.base.set(now, rtt);
            // Or others fill it. A first estimate was then the share that the slow start of their connections has left.
            if self.bottleneck().is_some_and(|found| !found.is_confirmed) {
                self.limit = Limit::AtLeast(rate);
                next_rate = next_rate.max(HEADROOM * self.demand.min(self.peak.0));
            }
        }
        if let Limit::Found(found) = &mut self.limit {
            found.capacity = found.capacity.max(sample.sent);
        } else if self.catching_up.is_some() {
            self.limit = Limit::AtLeast(rate);
        }
        let enough = PLENTY.max(4.0 * self.peak.0);
        let recent = (self.plenty).filter(|(_, until)| now < *until && self.bottleneck().is_none());
        if kind == Kind::Proof {
            self.proofs += 1;
        } else if rate >= CRUISE * self.bound {
            self.loss.settle(true);
            (self.limit, self.catching_up) = (Limit::None, None);
        } else if recent.is_some() || rate >= PASSED * enough {
            self.loss.settle(true);
            let (plenty, _) = *self.plenty.insert(recent.unwrap_or((rate, now + PAUSE.1)));
            (self.limit, self.catching_up) = (Limit::AtLeast(rate.max(plenty)), None);
            // The padding of the test is no backlog.
            self.next_test = now + TEST_TIME.0;
        } else {
            self.start(now, Kind::Search, enough.min(next_rate), None);
        }
    }

    pub(super) fn found(&mut self, now: Time, capacity: f64, is_policer: bool) {
        self.loss.settle(false);
        (self.plenty, self.catching_up) = (None, None);
        let before = self.bottleneck();
        let agrees = before.is_some_and(|it| it.agrees(capacity));
        let glances = before.is_some_and(|before| self.glances(before));
        let longest = if self.is_busy && !glances {
            4 * PAUSE.0
        } else {
            PAUSE.1
        };
        self.pause = match before {
            None => Duration::ZERO,
            // Video is being dropped, and the backlog takes the place of padding.
            Some(before)
                if CRUISE * capacity < self.demand && PASSED * capacity > before.capacity =>
            {
                Duration::ZERO
            }
            Some(_) if agrees => (4 * self.pause).clamp(4 * PAUSE.0, longest),
            Some(_) => PAUSE.0,
        };
        (self.next_test, self.next_glance) = (now + self.pause, now + GLANCE.1);
        let capacity = match before {
            Some(before) if agrees => (before.capacity + capacity) / 2.0,
            _ => capacity,
        };
        self.limit = Limit::Found(Bottleneck {
            capacity: capacity.max(MIN_CAPACITY),
            is_confirmed: before
                .is_some_and(|it| it.is_confirmed || capacity < RETEST * it.capacity),
            is_policer,
        });
    }
}
