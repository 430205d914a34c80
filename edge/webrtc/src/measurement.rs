//! Sums up a connection's statistics for its telemetry. Pure.

use std::time::Duration;

use str0m::stats::PeerStats;

/// How many statistics make one measurement: 2 s.
const SAMPLES: u8 = 8;

/// A connection's quality. Losses are from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Measured {
    pub(crate) egress_loss: Option<f32>,
    pub(crate) ingress_loss: Option<f32>,
    pub(crate) rtt: Option<Duration>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    samples: u8,
    /// The sum and the count of the samples' ingress losses.
    ingress: (f32, f32),
    /// For a client that reports on packets: the bytes of media to it, and all bytes from it, at the last measurement.
    with_feedback: Option<(u64, u64)>,
}

impl Measurement {
    pub(crate) fn add(&mut self, stats: &PeerStats) -> Option<Measured> {
        if let Some(loss) = stats.ingress_loss_fraction {
            self.ingress = (self.ingress.0 + loss, self.ingress.1 + 1.0);
        }
        self.samples = (self.samples + 1) % SAMPLES;
        if self.samples != 0 {
            return None;
        }
        let counts = (stats.bytes_tx, stats.peer_bytes_rx);
        // A client that reports on packets, and now answers none, receives none.
        let is_silent = (self.with_feedback)
            .is_some_and(|(sent, received)| counts.0 > sent && counts.1 == received);
        if stats.egress_loss_fraction.is_some() || self.with_feedback.is_some() {
            self.with_feedback = Some(counts);
        }
        let (sum, count) = std::mem::take(&mut self.ingress);
        Some(Measured {
            egress_loss: is_silent.then_some(1.0).or(stats.egress_loss_fraction),
            ingress_loss: (count > 0.0).then(|| sum / count),
            rtt: stats.rtt,
        })
    }
}
