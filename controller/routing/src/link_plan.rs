//! The conditions of a link that routing counts on while links have prices, and their forecasts.
//!
//! They follow a rise of the packet loss at once, and a fall only after it has lasted. That time doubles for a link that gets
//! worse again soon after, so paths do not flap with it.

use std::time::Duration;

use longspan_proto::time::Time;
use longspan_topology::{
    delivery::{Conditions, Forecast},
    policy::Traffic,
};

/// The loss has risen or fallen if it differs by these factors, and by [`NOISE`].
const RISE: f64 = 1.2;
const FALL: f64 = 0.7;
const NOISE: f64 = 0.0005;
/// The round trip has changed if it differs by this part of it, and by at least this time.
const RTT_CHANGE: (u32, Duration) = (10, Duration::from_millis(5));
/// How long a fall must last, at first and at most.
const HOLD: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(160));
/// A rise within this time of a fall is a relapse. After as long without one, the first hold time applies again.
const RELAPSE: Duration = Duration::from_secs(300);

#[derive(Debug, Clone)]
pub(super) struct LinkPlan {
    planned: Conditions,
    forecasts: [Forecast; Traffic::ALL.len()],
    /// The worst measurement since the link has been better than planned, and since when that is.
    better: Option<(Conditions, Time)>,
    hold: Duration,
    /// The last fall, unless a rise has followed.
    fell: Option<Time>,
    relapsed: Time,
}

impl LinkPlan {
    pub fn new(measured: Conditions) -> LinkPlan {
        LinkPlan {
            planned: measured,
            forecasts: forecasts(&measured),
            better: None,
            hold: HOLD.0,
            fell: None,
            relapsed: Time::ZERO,
        }
    }

    pub fn forecast(&self, traffic: Traffic) -> Forecast {
        self.forecasts[traffic.index()]
    }

    /// Returns whether the forecasts have changed.
    pub fn update(&mut self, now: Time, measured: Conditions) -> bool {
        let planned = self.planned;
        let rtt_change = (planned.rtt / RTT_CHANGE.0).max(RTT_CHANGE.1);
        let has_risen = measured.loss.share > planned.loss.share * RISE + NOISE;
        let is_slower = measured.rtt > planned.rtt + rtt_change;
        if has_risen || is_slower || planned.has_fec && !measured.has_fec {
            if self.fell.take().is_some_and(|fell| now < fell + RELAPSE) {
                (self.hold, self.relapsed) = ((2 * self.hold).min(HOLD.1), now);
            }
            return self.plan(worst(planned, measured));
        }
        let is_better = measured.loss.share < planned.loss.share * FALL - NOISE
            || measured.rtt + rtt_change < planned.rtt
            || measured.has_fec && !planned.has_fec;
        let (peak, since) = self.better.take().unwrap_or((measured, now));
        if !is_better {
            return false;
        }
        if self.relapsed + RELAPSE + self.hold < now {
            self.hold = HOLD.0;
        }
        let peak = worst(peak, measured);
        if now < since + self.hold {
            self.better = Some((peak, since));
            return false;
        }
        self.fell = Some(now);
        self.plan(peak)
    }

    fn plan(&mut self, conditions: Conditions) -> bool {
        (self.planned, self.better) = (conditions, None);
        let before = std::mem::replace(&mut self.forecasts, forecasts(&conditions));
        before != self.forecasts
    }
}

fn forecasts(conditions: &Conditions) -> [Forecast; Traffic::ALL.len()] {
    Traffic::ALL.map(|traffic| Forecast::new(conditions, traffic))
}

fn worst(a: Conditions, b: Conditions) -> Conditions {
    Conditions {
        loss: if a.loss.share > b.loss.share {
            a.loss
        } else {
            b.loss
        },
        rtt: a.rtt.max(b.rtt),
        has_fec: a.has_fec && b.has_fec,
    }
}
