//! Finds a connection's bottleneck, and limits what is sent to it. Pure.
//!
//! The bandwidth estimate also falls with random packet loss, which retransmissions repair, and stands still for a client
//! that sends no feedback. So video is paced and paused only after a queue or heavy loss has shown a bottleneck. The limit
//! then falls to the bitrate that arrives, since the estimate errs tenfold during an overload. The estimate raises it
//! again, and so does a higher bitrate that arrives without a queue.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// A delay this much above the shortest one is a queue. Wi-Fi jitter stays below it.
const QUEUE: Duration = Duration::from_millis(80);

/// Packet loss from which a link counts as overloaded without a queue, as behind a policer.
const OVERLOAD: f32 = 0.45;

/// Packet loss beyond the random loss that shows an overflowing queue.
const OVERFLOW: f32 = 0.05;

/// How long a queue lasts before it counts, if it overflows and if it does not. A key frame causes a shorter one.
const OVERFLOWING_QUEUE: Duration = Duration::from_millis(200);
const STANDING_QUEUE: Duration = Duration::from_millis(700);

/// While a queue below this neither grows by more than a twentieth of the time nor overflows, everything arrives: the
/// packets are only held up, as in a handover between cells.
const HARMLESS_QUEUE: Duration = Duration::from_millis(400);
const GROWTH: u32 = 20;

/// Packet loss beyond the random loss from which not everything arrives.
const LOSSLESS: f32 = 0.01;

/// A delay that does not shrink for this long, although less is sent, is a longer path and not a queue.
const DRAIN: Duration = Duration::from_millis(2_500);

/// The time that a measurement of packet loss covers.
const WINDOW: Duration = Duration::from_secs(1);

/// The share of the arriving bitrate that is used after congestion. The rest drains the queue.
const BACKOFF: f64 = 0.9;

/// The most by which an overload underrates the arriving bitrate: its loss is still measured when less is sent.
const UNDERRATED: f64 = 1.5;

/// The loss of an overload stays in the measurement for this long, and in the estimate.
const AFTERMATH: Duration = Duration::from_millis(1_500);

/// The shortest delay is forgotten after one to two of these, since paths change.
const BASE_WINDOW: Duration = Duration::from_secs(10);

/// The limit is lifted when everything has fitted for this long.
const CALM: Duration = Duration::from_secs(10);

/// While video is withheld, the estimator is restarted this often. It then probes at once, which it does not do by
/// itself after packet loss.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// The same while the link is nearly full, when each probe costs some audio.
const CROWDED_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// With this much random loss the estimate stays below 2 Mbit/s on any link, so only a trial shows what fits.
const UNRELIABLE_LOSS: f32 = 0.08;

/// The time between such trials. Each one that fails costs about half a second of audio.
const TRIAL_INTERVAL: Duration = Duration::from_secs(60);

/// The weight of a new measurement of packet loss.
const LOSS_GAIN: f32 = 0.2;

/// What the client's feedback shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Feedback {
    /// Towards the client, plus any constant. Receiver reports give only the round trip.
    pub(crate) delay: Duration,
    /// How often transport-wide feedback has given a delay so far.
    pub(crate) measurements: u64,
    /// In the last second, from 0 to 1.
    pub(crate) loss: f32,
    /// In bit/s.
    pub(crate) estimate: u64,
    /// The bit/s that have just arrived; 0 if that is unknown.
    pub(crate) arrived: u64,
    /// Video piles up at the edge, and so not at the bottleneck.
    pub(crate) is_backlogged: bool,
    /// It is from receiver reports, every 1 to 5 s: the client sends no transport-wide feedback. The estimate stands still.
    pub(crate) is_coarse: bool,
    /// All bytes so far.
    pub(crate) sent: u64,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    /// The shortest delay in the previous and the current window, and when that began.
    base_delay: Option<([Duration; 2], Instant)>,
    /// The feedback of the last [`WINDOW`].
    recent: VecDeque<(Instant, Feedback)>,
    queue: Option<Queue>,
    limit: Option<Limit>,
    random_loss: f32,
    /// When a limit was last lifted because its queue had vanished.
    restored: Option<Instant>,
}

/// Successive delays that were too long.
#[derive(Debug, Clone, Copy)]
struct Queue {
    since: Instant,
    /// The delay when it last changed markedly, and that time.
    level: (Duration, Instant),
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    bitrate: u64,
    /// The estimate is far from `bitrate`.
    is_astray: bool,
    /// No packet has been lost to this congestion.
    is_lossless: bool,
    congested: Instant,
    probed: Instant,
    /// When the limit was last too low for something.
    withheld: Instant,
}

impl Congestion {
    pub(crate) fn handle(&mut self, now: Instant, feedback: Feedback) {
        let Feedback {
            delay,
            loss,
            estimate,
            ..
        } = feedback;
        // Without new reports the previous delay is repeated.
        let is_stale = self.recent.back().is_some_and(|(_, last)| {
            (last.delay, last.measurements) == (delay, feedback.measurements)
        });
        self.recent
            .retain(|(at, _)| now <= *at + WINDOW + WINDOW / 8);
        self.recent.push_back((now, feedback));
        if is_stale && loss < OVERLOAD {
            return;
        }
        // The window keeps a short queue for as long as video waits, so that one does not drain.
        if let Some(queue) = self.queue.as_mut().filter(|_| feedback.is_backlogged) {
            queue.level.1 = now;
        }
        let had_queue = self.queue.is_some();
        let queued = self.queued(now, delay, loss);
        let patience = match loss >= self.random_loss + OVERFLOW {
            true => OVERFLOWING_QUEUE,
            false => STANDING_QUEUE,
        };
        let is_lossless = loss < self.random_loss + LOSSLESS && !feedback.is_coarse;
        let is_harmless = is_lossless && self.limit.is_none() && self.is_queue_steady();
        let is_congested = loss >= OVERLOAD
            || feedback.is_backlogged
            || (!is_harmless && queued.is_some_and(|queued| queued >= patience));
        if let Some(limit) = &mut self.limit {
            limit.is_lossless &= is_lossless && !feedback.is_backlogged;
            // A deep buffer also drains without loss, so this is tried seldom.
            let may_try = self.restored.is_none_or(|at| now >= at + TRIAL_INTERVAL);
            if limit.is_lossless && had_queue && queued.is_none() && may_try {
                (self.limit, self.restored) = (None, Some(now));
            }
        }
        // A link is full only while it has a queue.
        let full_for = queued.filter(|_| loss < OVERLOAD).unwrap_or(WINDOW * 2);
        let arriving = match feedback.is_backlogged {
            true => Some(feedback.arrived as f64),
            false => self.arriving(full_for),
        };
        if is_congested && let Some(arriving) = arriving {
            let most = if loss >= OVERLOAD {
                UNDERRATED
            } else {
                BACKOFF
            };
            let bitrate = (estimate as f64).clamp(arriving * BACKOFF, arriving * most) as u64;
            // A receiver report stands for seconds, but tells only of the time before it.
            let reported = self.limit.filter(|_| is_stale && feedback.is_coarse);
            self.limit = Some(Limit {
                bitrate,
                is_astray: estimate > bitrate * 2,
                is_lossless: is_lossless && self.limit.is_none_or(|limit| limit.is_lossless),
                congested: reported.map_or(now, |limit| limit.congested),
                probed: self.limit.map_or(now - WINDOW, |limit| limit.probed),
                withheld: now,
            });
        } else if let Some(limit) = &mut self.limit {
            if now >= limit.congested + AFTERMATH && !feedback.is_coarse {
                limit.bitrate = limit.bitrate.max(estimate);
            }
            if queued.is_none() {
                limit.bitrate = limit.bitrate.max(feedback.arrived);
            }
            limit.is_astray = estimate < limit.bitrate / 2 || estimate > limit.bitrate * 2;
        }
        // Redundancy would add to an overload.
        let is_recent = |limit: Limit| now < limit.congested + AFTERMATH;
        if queued.is_none() && loss < OVERLOAD && !self.limit.is_some_and(is_recent) {
            self.random_loss += LOSS_GAIN * (loss - self.random_loss);
        }
    }

    /// The bit/s that may be sent. `None`: no bottleneck is known.
    pub(crate) fn limit(&self) -> Option<u64> {
        self.limit.map(|limit| limit.bitrate)
    }

    /// The packet loss that is not caused by what is sent, from 0 to 1.
    pub(crate) fn random_loss(&self) -> f32 {
        self.random_loss
    }

    /// The same while no bottleneck is known.
    pub(crate) fn unlimited_loss(&self) -> Option<f32> {
        self.limit.is_none().then_some(self.random_loss)
    }

    /// Takes whether anything is withheld because of the limit, and whether many speakers and some video fill the link.
    /// Returns whether to restart the estimator.
    pub(crate) fn review(&mut self, now: Instant, is_withholding: bool, is_crowded: bool) -> bool {
        let Some(limit) = &mut self.limit else {
            return false;
        };
        if is_withholding {
            limit.withheld = now;
        }
        let is_coarse = self.recent.back().is_some_and(|(_, last)| last.is_coarse);
        let is_unreliable = is_coarse || self.random_loss >= UNRELIABLE_LOSS;
        let is_trial = is_unreliable && now >= limit.congested + TRIAL_INTERVAL;
        if is_trial || now >= limit.withheld + CALM {
            self.limit = None;
            return false;
        }
        let interval = if is_crowded {
            CROWDED_PROBE_INTERVAL
        } else {
            PROBE_INTERVAL
        };
        let probes = (limit.is_astray && now >= limit.probed + WINDOW)
            || (is_withholding
                && !is_coarse
                && now >= limit.probed.max(limit.congested) + interval);
        if probes {
            (limit.probed, limit.is_astray) = (now, false);
        }
        probes
    }

    /// The client is on another network.
    pub(crate) fn forget_path(&mut self) {
        (self.base_delay, self.queue) = (None, None);
    }

    /// The bit/s that reached the client in at most the last `span`: what was sent and not lost, over the time that it
    /// took to arrive.
    fn arriving(&self, span: Duration) -> Option<f64> {
        let (now, last) = self.recent.back()?;
        let (since, first) = (self.recent.iter()).find(|(at, _)| at < now && *now - *at <= span)?;
        let bits = 8.0 * (last.sent - first.sent) as f64 * f64::from(1.0 - last.loss);
        let time = (*now - *since + last.delay).saturating_sub(first.delay);
        Some(bits / time.max((*now - *since) / 2).as_secs_f64())
    }

    /// Whether there is a short queue that has not grown in the last [`WINDOW`].
    fn is_queue_steady(&self) -> bool {
        let Some(((queue, (bases, _)), (now, last))) =
            self.queue.zip(self.base_delay).zip(self.recent.back())
        else {
            return false;
        };
        let first = self.recent.iter().find(|(at, _)| *at >= queue.since);
        last.delay < bases[0].min(bases[1]) + HARMLESS_QUEUE
            && first.is_some_and(|(at, first)| last.delay <= first.delay + (*now - *at) / GROWTH)
    }

    /// For how long there has been a queue.
    fn queued(&mut self, now: Instant, delay: Duration, loss: f32) -> Option<Duration> {
        if delay <= self.base_delay(now, delay) + QUEUE {
            self.queue = None;
        } else {
            let (since, level) = (now, (delay, now));
            let Queue { level, .. } = self.queue.get_or_insert(Queue { since, level });
            if delay.abs_diff(level.0) > QUEUE || loss >= OVERLOAD {
                *level = (delay, now);
            } else if now >= level.1 + DRAIN && self.limit.is_some() {
                self.forget_path();
                self.limit = None;
            }
        }
        self.queue.map(|queue| now - queue.since)
    }

    fn base_delay(&mut self, now: Instant, delay: Duration) -> Duration {
        let ([previous, current], since) = self.base_delay.get_or_insert(([delay; 2], now));
        if now >= *since + BASE_WINDOW {
            (*previous, *current, *since) = (*current, delay, now);
        }
        *current = delay.min(*current);
        *previous.min(current)
    }
}
