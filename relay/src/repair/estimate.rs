//! What a link is like in the direction away from this node, from the counters of its connection and the peer's reports.

use std::time::Duration;

use longspan_proto::{time::Time, wire::datagram::Report};

use super::{
    loss::Loss,
    overload::Overload,
    policy::{Link, SecondPath},
};

/// Packets over which the loss is averaged: enough for several bursts where 0.3 % are lost.
const LONG: f64 = 10_000.0;
/// Packets in which a change is noticed: a second or two of one lesson.
const SHORT: f64 = 500.0;
/// The probes' loss counts like so many packets. It is all that is known of a link that carried nothing.
const PROBES: f64 = 200.0;
/// Bursts over which their length is averaged, and the length that is assumed at first.
const BURSTS: f64 = 200.0;
const USUAL_BURST: f64 = 4.0;
/// A longer gap is an outage, which parity cannot bridge.
const MAX_BURST: u64 = 32;
/// Seconds over which rates are averaged: a group of pictures with its key frame.
const RATE_SECONDS: f64 = 2.0;
/// The share of a link's limit that may be used.
const USABLE: f64 = 0.9;

/// The state of a connection. Counters run from its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measured {
    /// The round trip.
    pub rtt: Duration,
    /// Packets sent.
    pub packets: u64,
    /// Those of them that are known to be lost.
    pub lost: u64,
    /// Bytes sent.
    pub bytes: u64,
    /// The share of this end's probes that are lost.
    pub probe_loss: f64,
    /// What capacity and congestion window allow, in bit/s.
    pub limit_bps: u64,
    /// Another path to the peer.
    pub second_path: Option<SecondPath>,
}

/// The ratio of two sums in which older terms count less.
#[derive(Debug, Clone, Copy, Default)]
struct Ratio {
    part: f64,
    whole: f64,
}

impl Ratio {
    fn add(&mut self, part: u64, whole: f64, window: f64) {
        let kept = window / (window + whole);
        self.part = (self.part + part as f64) * kept;
        self.whole = (self.whole + whole) * kept;
    }

    /// With an assumed value that has this weight.
    fn or(self, assumed: f64, weight: f64) -> f64 {
        (self.part + assumed * weight) / (self.whole + weight)
    }
}

#[derive(Debug, Default)]
pub(super) struct Estimate {
    last: Measured,
    measured_at: Option<Time>,
    repair_bytes: u64,
    long: Ratio,
    short: Ratio,
    packet_rate: Ratio,
    /// Bytes a second without repair.
    payload_rate: Ratio,
    burst: Ratio,
    /// The share of copies that arrive.
    copies: Ratio,
    /// Gaps, skipped serial numbers and copies of the newest report.
    reported: [u64; 3],
    overload: Overload,
    is_full: bool,
}

impl Estimate {
    /// `repair_bytes`: the part of its bytes that were parity.
    pub fn measure(&mut self, now: Time, measured: Measured, repair_bytes: u64) {
        let before = std::mem::replace(&mut self.last, measured);
        let packets = measured.packets.saturating_sub(before.packets);
        let lost = measured.lost.saturating_sub(before.lost);
        self.long.add(lost, packets as f64, LONG);
        self.short.add(lost, packets as f64, SHORT);
        let (long, short) = (self.long.or(0.0, 1.0), self.short.or(0.0, 1.0));
        // More than a long burst or chance explain: the link has changed.
        if (short - long).abs() > 0.03 + long / 2.0 {
            self.long = self.short;
        }
        self.is_full = self.overload.measure(now, short);
        let since = self.measured_at.replace(now).unwrap_or(now);
        let seconds = now.saturating_since(since).as_secs_f64();
        let repair = repair_bytes - std::mem::replace(&mut self.repair_bytes, repair_bytes);
        let payload = measured.bytes.saturating_sub(before.bytes + repair);
        self.packet_rate.add(packets, seconds, RATE_SECONDS);
        self.payload_rate.add(payload, seconds, RATE_SECONDS);
    }

    pub fn copy_sent(&mut self) {
        self.copies.add(0, 1.0, SHORT);
    }

    pub fn report(&mut self, report: &Report) {
        let counters = [report.gaps, report.skipped, report.copies];
        let [gaps, skipped, copies] = std::array::from_fn(|at| {
            let more = counters[at].saturating_sub(self.reported[at]);
            self.reported[at] += more;
            more
        });
        self.burst.add(
            skipped.min(gaps.saturating_mul(MAX_BURST)),
            gaps as f64,
            BURSTS,
        );
        self.copies.add(copies, 0.0, SHORT);
    }

    pub fn link(&self) -> Link {
        let payload_bps = 8.0 * self.payload_rate.or(0.0, 0.1);
        let limit_bps = if self.is_full { 0 } else { self.last.limit_bps };
        Link {
            loss: Loss {
                share: self.long.or(self.last.probe_loss, PROBES).min(1.0),
                burst: self.burst.or(USUAL_BURST, 5.0).max(1.0),
            },
            rtt: self.last.rtt,
            packets_per_s: self.packet_rate.or(0.0, 0.1),
            room: (USABLE * limit_bps as f64 / payload_bps.max(1.0) - 1.0).max(0.0),
            second_path: self.last.second_path,
            copy_loss: 1.0 - self.copies.or(0.0, 1.0).min(1.0),
        }
    }
}
