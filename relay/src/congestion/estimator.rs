//! Estimates the capacity of a link by tests: short periods at a fixed rate, filled up with padding.
//!
//! | observation | reaction |
//! |---|---|
//! | loss has risen, a queue stands, packets are marked | a test at twice the recent delivery rate |
//! | a test is delivered at its rate | the next one at twice that, until the rate is plenty |
//! | a test is delivered more slowly | that is the capacity; traffic is paced below it, and tested again with back-off |
//! | the tracks do not fit | frequent glances just above the capacity; one that is delivered starts a test |
//! | an outage ends | its backlog is the next test, from just above the earlier rate |
//! | a test loses packets | a second one below its delivery rate: the loss that remains is random, and is added back |
//!
//! The delivery rate as the measure of a bottleneck is BBR's (draft-ietf-ccwg-bbr); tests with padding are WebRTC's.

mod verdict;

use std::time::Duration;

use longspan_proto::time::Time;

use super::{
    CRUISE, Estimate, PACED_UP_TO, PACKET,
    base::Base,
    health::Counts,
    loss::RandomLoss,
    samples::{Sample, Samples},
    time_for,
};

/// The rate of a repeated test, as a multiple of the capacity.
const RETEST: f64 = 1.25;
/// While tracks do not fit, a glance at this multiple follows this long after each test. It hardly queues anything, so it
/// loses no audio, and can be frequent.
const GLANCE: (f64, Duration) = (1.12, Duration::from_millis(700));
/// A test has passed if this share of its rate is delivered.
const PASSED: f64 = 0.88;
/// The reduction when bursts meet a queue although the average rate is below the capacity.
const REDUCE: f64 = 0.85;
/// A test has this many bytes, within [`TEST_TIME`]; twice as many where random loss blurs the result.
const TEST_BYTES: u64 = 128_000;
const TEST_TIME: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(300));
/// A test waits this long at most for a queue to drain.
const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// The pause between tests. It grows while their results agree, only to 4 s while traffic fills the link.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(32));
/// The lowest rate of a first test, and the lowest estimate.
const FIRST_TEST: f64 = 1e6;
const MIN_CAPACITY: f64 = 128e3;
/// A link without a known bottleneck is no longer paced once packets have waited for this long without a break.
const BACKLOG: Duration = Duration::from_millis(80);
/// Steady loss above this share may be that of key frames at a short queue, so the link is tested once in a while.
const SUSPICIOUS_LOSS: f64 = 0.01;
const SUSPICIOUS_EVERY: Duration = Duration::from_secs(600);
/// Traffic that loses this share at a queue has overrun the link, so a faster test would only lose more audio.
const OVERRUN: f64 = 0.5;
/// A delay up to this may be that of processes that wait for a core. It lowers an estimate only step by step.
const STALL: Duration = Duration::from_millis(100);
/// The time in which the recent delivery rate falls to half.
const PEAK_HALF_LIFE: f64 = 4.0;
/// Tracks need this multiple of their bitrate, for headers and key frames.
const HEADROOM: f64 = 1.4;
/// The longest queue that is put up with as that of other senders. Beyond it frames are late anyway.
const OTHERS_QUEUE: Duration = Duration::from_millis(250);
/// After an outage a backlog is sent at this multiple of the earlier rate at first. It is expected for this long.
const CATCH_UP: (f64, Duration) = (1.5, Duration::from_secs(5));

/// The standing queue that is tolerated: a quarter of the RTT, within bounds. Jitter alone can be an eighth of it, and on
/// busy machines packets wait up to 25 ms for a core.
pub(super) fn allowed_queue(base: Duration) -> Duration {
    (base / 4).clamp(Duration::from_millis(25), Duration::from_millis(60))
}

#[derive(Debug, Default)]
pub(super) struct Estimator {
    bound: f64,
    is_bound_paced: bool,
    is_reliable: bool,
    pub is_starved: bool,
    pub probe_loss: Option<f64>,
    /// The bitrate of the tracks; 0: unknown.
    pub demand: f64,
    /// Further tracks are waiting for room.
    pub has_refused: bool,
    base: Base,
    loss: RandomLoss,
    limit: Limit,
    test: Option<Test>,
    next_test: Time,
    pause: Duration,
    next_glance: Time,
    next_suspicion: Time,
    /// The rate at which a search has ended, and until when the next one need not go as far.
    plenty: Option<(f64, Time)>,
    /// Samples up to this one were sent before the last decision.
    outdated: Option<u64>,
    /// The highest recent delivery rate of ordinary traffic, and when it was updated.
    peak: (f64, Time),
    /// The standing queue of the last sample.
    queue: Duration,
    /// The present delay beyond the link's own, or that before the running test.
    delay: Duration,
    /// Delay alone has lowered the estimate since the last test.
    is_reduced: bool,
    /// Until then a backlog is that of an outage.
    catching_up: Option<Time>,
    /// The last sample used the paced rate.
    is_busy: bool,
    proofs: u64,
    counts: Counts,
}

/// What stays true of a link when its connection is replaced.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Path {
    bottleneck: Option<Bottleneck>,
    /// The highest recent delivery rate.
    rate: f64,
}

#[derive(Debug, Clone, Copy, Default)]
enum Limit {
    /// The configured capacity.
    #[default]
    None,
    /// A rate that is under test or has passed one.
    AtLeast(f64),
    Found(Bottleneck),
}

#[derive(Debug, Clone, Copy)]
struct Bottleneck {
    capacity: f64,
    /// More than one measurement has met it. A single one may have met a stalled process.
    is_confirmed: bool,
    is_policer: bool,
}

impl Bottleneck {
    fn agrees(&self, capacity: f64) -> bool {
        (capacity / self.capacity - 1.0).abs() < 1.0 - PASSED
    }
}

#[derive(Debug, Clone, Copy)]
struct Test {
    kind: Kind,
    rate: f64,
    phase: Phase,
    /// The sample that lost packets at a higher rate, and that rate, if this test tells why.
    control_for: Option<(Sample, f64)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    /// For room in the window, since this time. The test will last this long.
    Waiting(Time, Duration),
    /// This sample, until this time.
    Sending(u64, Time),
    /// The fate of this sample is not yet known.
    Sent(u64),
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    /// Whether the link carries more.
    Search,
    /// Whether a search is worth its risk.
    Glance,
    /// Whether it carries a given rate for seconds.
    Proof,
    /// Whether it carries less than it did: ordinary traffic has met loss.
    Trouble,
}

impl Estimator {
    pub fn new(bound: u64) -> Estimator {
        let mut estimator = Estimator::default();
        estimator.set_bound(bound, bound <= PACED_UP_TO);
        estimator
    }

    pub fn set_bound(&mut self, bound: u64, is_paced: bool) {
        (self.bound, self.is_bound_paced) = ((bound as f64).max(MIN_CAPACITY), is_paced);
    }

    pub fn set_reliable(&mut self) {
        self.is_reliable = true;
    }

    pub fn bound(&self) -> f64 {
        self.bound
    }

    pub fn base_rtt(&self) -> Option<Duration> {
        self.base.get()
    }

    pub fn is_testing(&self) -> bool {
        self.test.is_some()
    }

    /// The rate at which packets leave now; `None`: as fast as QUIC sends them.
    pub fn pace(&self) -> Option<f64> {
        let is_running = |test: &Test| !matches!(test.phase, Phase::Sent(_));
        let rate = match (self.test.filter(is_running), self.limit) {
            (Some(test), _) => test.rate,
            (None, Limit::Found(found)) => CRUISE * found.capacity,
            (None, Limit::AtLeast(rate)) => rate,
            (None, Limit::None) if self.is_bound_paced => self.bound,
            (None, Limit::None) => return None,
        };
        Some(rate.min(CRUISE * self.bound))
    }

    /// The rate that padding has to fill up now.
    pub fn padded_rate(&self, now: Time) -> Option<f64> {
        let is_sending =
            |test: &Test| matches!(test.phase, Phase::Sending(_, until) if now < until);
        self.test.filter(is_sending).and(self.pace())
    }

    pub fn estimate(&self) -> Estimate {
        let found = self.bottleneck().filter(|found| found.is_confirmed);
        Estimate {
            capacity: found.map(|found| found.capacity as u64),
            is_policer: found.is_some_and(|found| found.is_policer),
            pace: self.pace().map(|rate| rate as u64),
            random_loss: self.loss.share(),
            is_testing: self.is_testing(),
            proofs: self.proofs,
            counts: self.counts,
            ..Estimate::default()
        }
    }

    pub fn path(&self) -> Path {
        Path {
            bottleneck: self.bottleneck().filter(|found| found.is_confirmed),
            rate: self.peak.0,
        }
    }

    /// The bottleneck is tested at once: the new connection may have another path.
    pub fn inherit(&mut self, now: Time, path: Path) {
        self.limit = path.bottleneck.map_or(self.limit, Limit::Found);
        self.peak = (path.rate, now);
        self.expect_backlog(now);
    }

    /// A link of unknown capacity has been shown to carry only its earlier rate. More is tested with the backlog.
    pub fn expect_backlog(&mut self, now: Time) {
        // A node that is short of CPU time sees outages that are its own, and tests would add to its load.
        if self.bottleneck().is_none() && CATCH_UP.0 * self.peak.0 > FIRST_TEST && !self.is_starved
        {
            self.limit = Limit::AtLeast(CATCH_UP.0 * self.peak.0);
            self.catching_up = Some(now + CATCH_UP.1);
        }
    }

    /// The queue that does not slow packets down. A window that ignored it would yield to every sender who fills queues.
    pub fn others_queue(&self) -> Duration {
        match self.demand > 0.0 && (self.is_testing() || !self.is_overloaded()) {
            true => self.delay.min(OTHERS_QUEUE),
            false => Duration::ZERO,
        }
    }

    /// A policer saves up enough for any glance.
    fn glances(&self, found: Bottleneck) -> bool {
        (self.has_refused || CRUISE * found.capacity < self.demand)
            && found.capacity < self.bound
            && !found.is_policer
            && !self.is_reliable
    }

    fn is_overloaded(&self) -> bool {
        (self.bottleneck()).is_some_and(|found| CRUISE * found.capacity < self.demand)
    }

    fn bottleneck(&self) -> Option<Bottleneck> {
        match self.limit {
            Limit::Found(found) => Some(found),
            Limit::None | Limit::AtLeast(_) => None,
        }
    }

    fn is_confirmed(&self) -> bool {
        self.bottleneck().is_some_and(|found| found.is_confirmed)
    }

    pub fn handle_outage(&mut self, now: Time) {
        self.loss.forget_rise();
        (self.test, self.queue) = (None, Duration::ZERO);
        self.next_test = self.next_test.max(now + PAUSE.0);
        if !self.is_confirmed() {
            self.limit = Limit::None;
        }
    }

    pub fn start_over(&mut self) {
        (self.loss, self.limit) = Default::default();
        (self.test, self.plenty, self.catching_up) = (None, None, None);
    }

    pub fn handle_rtt(&mut self, now: Time, rtt: Duration) {
        self.base.add(now, rtt);
    }

    /// `backlog`: for how long packets have been waiting in the pacer.
    pub fn update(&mut self, now: Time, backlog: Duration, smoothed_rtt: Duration) {
        if self.test.is_none() {
            self.delay = smoothed_rtt.saturating_sub(self.base.get().unwrap_or(smoothed_rtt));
        }
        match (self.test, self.limit) {
            (None, Limit::AtLeast(rate)) if let Some(until) = self.catching_up => {
                if until <= now || self.is_starved {
                    (self.limit, self.catching_up) = (Limit::None, None);
                } else if backlog > BACKLOG / 4 {
                    self.start(now, Kind::Search, rate, None);
                }
            }
            (None, Limit::Found(found)) if self.next_test <= now => {
                self.start(now, Kind::Search, RETEST * found.capacity, None);
            }
            (None, Limit::Found(found)) if self.glances(found) && self.next_glance <= now => {
                self.start(now, Kind::Glance, GLANCE.0 * found.capacity, None);
            }
            (None, Limit::AtLeast(_)) if backlog > BACKLOG && self.next_test <= now => {
                self.limit = Limit::None;
            }
            _ => {}
        }
    }

    /// Begins and ends the sending of a test. `has_room`: the window is not full, as it is while a queue drains.
    pub fn advance_test(&mut self, now: Time, has_room: bool, samples: &mut Samples) {
        let Some(Test { phase, .. }) = &mut self.test else {
            return;
        };
        match *phase {
            Phase::Waiting(since, duration) if has_room || since + LONGEST_WAIT <= now => {
                *phase = Phase::Sending(samples.start_test(now, now + duration), now + duration);
            }
            Phase::Sending(sample, until) if until <= now => *phase = Phase::Sent(sample),
            _ => {}
        }
    }

    pub fn prove(&mut self, now: Time, rate: f64, duration: Duration) {
        self.test = Some(Test {
            kind: Kind::Proof,
            rate,
            phase: Phase::Waiting(now, duration),
            control_for: None,
        });
    }

    fn start(&mut self, now: Time, kind: Kind, rate: f64, control_for: Option<(Sample, f64)>) {
        let rate = rate.clamp(MIN_CAPACITY / 2.0, self.bound);
        let repeats = if self.loss.share() > SUSPICIOUS_LOSS {
            2
        } else {
            1
        };
        let duration = (repeats * time_for(TEST_BYTES, rate).min(TEST_TIME.1)).max(TEST_TIME.0);
        self.is_reduced = false;
        // A backlog would stay at the tested rate until the result is known.
        if self.bottleneck().is_none() && (self.catching_up.is_none() || control_for.is_some()) {
            self.limit =
                Limit::AtLeast(control_for.map_or(rate, |(_, higher)| higher.min(2.0 * rate)));
        }
        self.test = Some(Test {
            kind,
            rate,
            phase: Phase::Waiting(now, duration),
            control_for,
        });
    }

    pub fn handle_sample(&mut self, now: Time, sample: &Sample, samples: &Samples) {
        let test = self.test.take_if(
            |test| matches!(test.phase, Phase::Sending(id, _) | Phase::Sent(id) if id == sample.id),
        );
        match test {
            // Nothing arrived: an outage says nothing about the capacity.
            Some(_) if sample.delivered == 0.0 => self.handle_outage(now),
            Some(test)
                if self.is_starved
                    && test.kind == Kind::Search
                    && test.control_for.is_none()
                    && self.bottleneck().is_none()
                    && !self.loss.is_under_test()
                    && !self.loss.is_exceeded_by(sample) =>
            {
                self.limit = Limit::None
            }
            Some(Test {
                kind: Kind::Glance,
                rate,
                ..
            }) if self.loss.is_exceeded_by(sample)
                && sample.loss > self.loss.share() + 1.0 - PASSED =>
            {
                self.conclude(now, Kind::Search, rate, None, sample);
            }
            Some(Test {
                kind: Kind::Glance,
                rate,
                ..
            }) => {
                let carried = sample.delivered / (1.0 - self.loss.share());
                if carried >= rate * (1.0 + 1.0 / GLANCE.0) / 2.0 {
                    self.start(now, Kind::Search, RETEST * rate, None);
                }
                self.next_glance = now + GLANCE.1;
            }
            Some(test) => self.conclude(now, test.kind, test.rate, test.control_for, sample),
            None if sample.delivered == 0.0 => return,
            None => {
                self.count(now, sample);
                if self.test.is_some()
                    || self.outdated >= Some(sample.id)
                    || !self.is_troubled(now, sample)
                {
                    return;
                }
                self.react(now, sample);
            }
        }
        self.outdated = Some(samples.newest());
        self.queue = Duration::ZERO;
    }

    fn count(&mut self, now: Time, sample: &Sample) {
        let age = now.saturating_since(self.peak.1).as_secs_f64();
        let faded = self.peak.0 * (-age / PEAK_HALF_LIFE).exp2();
        self.peak = (faded.max(sample.delivered), now);
        self.is_busy = self.pace().is_some_and(|rate| sample.sent > 0.8 * rate);
        self.counts.packets += sample.packets;
        self.counts.lost += sample.packets * sample.loss;
        self.counts.gaps += sample.gaps as f64;
    }

    /// By how much a sample's RTT exceeds the link's own and a wait in the pacer for so many packets.
    fn queue_of(&self, sample: &Sample, rate: Option<f64>, packets: u64) -> Option<Duration> {
        let in_pacer = rate.map_or(Duration::ZERO, |rate| time_for(packets * PACKET, rate));
        Some(sample.rtt?.saturating_sub(self.base.get()? + in_pacer))
    }

    fn has_queue(&self, queue: Duration) -> bool {
        (self.base.get()).is_some_and(|base| queue > allowed_queue(base))
    }

    fn is_troubled(&mut self, now: Time, sample: &Sample) -> bool {
        let queue = self.queue_of(sample, self.pace(), 6).unwrap_or_default();
        let before = std::mem::replace(&mut self.queue, queue);
        // Acknowledgements alone meet the queue of the other direction, whose measurements a test would disturb.
        let sends = self.demand > 0.0 || 2.0 * self.peak.0 > FIRST_TEST;
        // After a stall of a process the delay falls again from one sample to the next.
        let stands =
            sends && self.has_queue(before) && 10 * queue >= 9 * before && !self.is_starved;
        let is_suspicious = matches!(self.limit, Limit::None)
            && self.loss.share() > SUSPICIOUS_LOSS
            && self.loss.evidence() > 10.0
            && 2.0 * self.peak.0 > FIRST_TEST
            && self.next_suspicion <= now
            && !self.is_starved;
        self.loss.watch(sample) || stands || sample.is_marked || is_suspicious
    }

    fn react(&mut self, now: Time, sample: &Sample) {
        self.next_suspicion = now + SUSPICIOUS_EVERY;
        match self.bottleneck() {
            // The traffic has been a test itself.
            None if self.has_queue(self.queue) && sample.delivered < PASSED * sample.sent
                || sample.loss > OVERRUN
                    && self.loss.share() < SUSPICIOUS_LOSS
                    && self.has_queue(self.queue) =>
            {
                self.conclude(now, Kind::Search, sample.sent, None, sample);
            }
            None => {
                let rate = (2.0 * self.peak.0).max(FIRST_TEST);
                self.start(now, Kind::Search, rate, None);
            }
            // The samples may have met long bursts of random loss.
            Some(found)
                if self.loss.is_exceeded_by(sample)
                    || self.loss.is_under_test() && !self.has_queue(self.queue) =>
            {
                self.start(now, Kind::Trouble, CRUISE * found.capacity, None);
            }
            // A queue that outlasts a reduction may be that of other senders. The next test tells.
            Some(_) if self.is_reduced && self.is_overloaded() => {}
            Some(found) => {
                // Unless the traffic filled the link, only its bursts were too fast.
                let is_certain = self.is_busy && self.queue > STALL;
                let least = if is_certain { 0.0 } else { REDUCE };
                let rate = sample.delivered / (1.0 - sample.loss);
                let capacity = rate.clamp(least * found.capacity, CRUISE * found.capacity);
                let capacity = match sample.delivered >= PASSED * sample.sent {
                    true => capacity.max(self.needed()),
                    false => capacity,
                };
                if capacity < found.capacity {
                    self.found(now, capacity, found.is_policer);
                    self.is_reduced = true;
                }
            }
        }
    }

    /// The part of the estimate that is kept for as long as the link delivers: what the tracks need, if they fit.
    fn needed(&self) -> f64 {
        let found = self.bottleneck().filter(|_| !self.is_overloaded());
        found.map_or(0.0, |found| found.capacity.min(HEADROOM * self.demand))
    }
}
