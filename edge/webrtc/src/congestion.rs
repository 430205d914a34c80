//! Decides when a connection's bandwidth estimate limits what is sent. Pure.
//!
//! The estimate also falls with random packet loss, which retransmissions repair, and stands still for a client that
//! sends no feedback. So video is paced and paused only after a queue or heavy loss has shown a bottleneck.

use std::time::{Duration, Instant};

/// A round trip this much above the shortest one is a queue. Wi-Fi jitter stays below it.
const QUEUE: Duration = Duration::from_millis(80);

/// Packet loss from which a link counts as overloaded without a queue, as behind a policer.
const OVERLOAD: f32 = 0.45;

/// The shortest round trip is forgotten after one to two of these, since paths change.
const BASE_RTT_WINDOW: Duration = Duration::from_secs(10);

/// The limit is lifted when everything has fitted for this long.
const CALM: Duration = Duration::from_secs(10);

/// While video is withheld, the estimator is restarted this often. It then probes at once, which it does not do by
/// itself after packet loss.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// With this much random loss the estimate stays below 2 Mbit/s on any link, so only a trial shows what fits.
const UNRELIABLE_LOSS: f32 = 0.08;

/// The time between such trials. Each one that fails costs about half a second of audio.
const TRIAL_INTERVAL: Duration = Duration::from_secs(60);

/// The weight of a new measurement of packet loss.
const LOSS_GAIN: f32 = 0.2;

/// What the client's feedback shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Feedback {
    pub(crate) rtt: Duration,
    /// In the last second, from 0 to 1.
    pub(crate) loss: f32,
    /// In bit/s.
    pub(crate) estimate: u64,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    /// The shortest round trip in the previous and the current window, and when that began.
    base_rtt: Option<([Duration; 2], Instant)>,
    /// The previous feedback showed a queue or heavy loss.
    was_overloaded: bool,
    limit: Option<Limit>,
    random_loss: f32,
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    estimate: u64,
    /// The estimator is far below `estimate` without congestion. After a burst it falls to the rate that was sent before.
    has_collapsed: bool,
    congested: Instant,
    probed: Instant,
    /// When the estimate was last too low for something.
    withheld: Instant,
}

impl Congestion {
    pub(crate) fn handle(&mut self, now: Instant, feedback: Feedback) {
        let Feedback {
            rtt,
            loss,
            estimate,
        } = feedback;
        let is_overloaded = rtt > self.base_rtt(now, rtt) + QUEUE || loss >= OVERLOAD;
        // One sample may be a key frame, or a stalled client.
        let is_congested = is_overloaded && (self.was_overloaded || loss >= OVERLOAD);
        self.was_overloaded = is_overloaded;
        if is_congested {
            self.limit = Some(Limit {
                estimate,
                has_collapsed: false,
                congested: now,
                probed: now,
                withheld: now,
            });
        } else if let Some(limit) = &mut self.limit {
            limit.estimate = limit.estimate.max(estimate);
            limit.has_collapsed = estimate < limit.estimate / 2;
        }
        // The loss of an overload stays in the measurement for a second, and redundancy would add to the overload.
        let is_recent = |limit: Limit| now < limit.congested + Duration::from_millis(1_500);
        if !is_overloaded && !self.limit.is_some_and(is_recent) {
            self.random_loss += LOSS_GAIN * (loss - self.random_loss);
        }
    }

    /// The bit/s that may be sent. `None`: no bottleneck is known.
    pub(crate) fn limit(&self) -> Option<u64> {
        self.limit.map(|limit| limit.estimate)
    }

    /// The packet loss that is not caused by what is sent, from 0 to 1.
    pub(crate) fn random_loss(&self) -> f32 {
        self.random_loss
    }

    /// Takes whether anything is withheld because of the limit. Returns whether to restart the estimator.
    pub(crate) fn review(&mut self, now: Instant, is_withholding: bool) -> bool {
        let Some(limit) = &mut self.limit else {
            return false;
        };
        if is_withholding {
            limit.withheld = now;
        }
        let is_trial =
            self.random_loss >= UNRELIABLE_LOSS && now >= limit.congested + TRIAL_INTERVAL;
        if is_trial || now >= limit.withheld + CALM {
            self.limit = None;
            return false;
        }
        let is_due = is_withholding && now >= limit.probed + PROBE_INTERVAL;
        let probes = std::mem::take(&mut limit.has_collapsed) && !is_withholding || is_due;
        if probes {
            limit.probed = now;
        }
        probes
    }

    /// The client is on another network.
    pub(crate) fn forget_path(&mut self) {
        self.base_rtt = None;
    }

    fn base_rtt(&mut self, now: Instant, rtt: Duration) -> Duration {
        let ([previous, current], since) = self.base_rtt.get_or_insert(([rtt; 2], now));
        if now >= *since + BASE_RTT_WINDOW {
            (*previous, *current, *since) = (*current, rtt, now);
        }
        *current = rtt.min(*current);
        *previous.min(current)
    }
}
