//! What a link is like in the direction away from this node, from the counters of its connection and the peer's reports.

use std::time::Duration;

use longspan_proto::{time::Time, wire::datagram::Report};

use super::{
    Loss,
    policy::{Link, SecondPath},
};

/// Packets over which the loss is averaged: enough for several bursts where 0.3 % are lost.
const LONG: f64 = 10_000.0;
/// Packets in which a change is noticed: a second or two of one lesson.
const SHORT: f64 = 500.0;
/// The probes' loss counts like so many packets. It is all that is known of a link that carried nothing.
const PROBES: f64 = 200.0;
/// Bursts over which their length is averaged.
const BURSTS: f64 = 200.0;
/// A longer gap is an outage, which parity cannot bridge.
const MAX_BURST: u64 = 32;
/// Seconds over which rates are averaged: a group of pictures with its key frame.
const RATE_SECONDS: f64 = 2.0;
/// The share of a link's limit that may be used.
const USABLE: f64 = 0.9;
/// The share of it that audio and messages may use with their parity, however much video waits.
const SMALL_SHARE: f64 = 0.5;
/// From this share of late datagrams on, a link reorders packets.
const REORDERED: f64 = 0.005;

/// The state of a connection. Counters run from its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measured {
    /// The round trip.
    pub rtt: Duration,
    /// Packets sent.
    pub packets: u64,
    /// Those of them that are known to be lost.
    pub lost: u64,
    /// Bytes sent, without padding.
    pub bytes: u64,
    /// The share of this end's probes that are lost.
    pub probe_loss: f64,
    /// The highest sending rate, in bit/s.
    pub limit_bps: u64,
    /// The share that is lost at any rate, on a link that is paced. Further loss is congestion, which FEC would add to.
    pub random_loss: Option<f64>,
    /// This node has no CPU time for the parity of video.
    pub is_saturated: bool,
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
    /// Gaps, skipped serial numbers, copies, late datagrams and all serial numbers of the newest report.
    reported: [u64; 5],
    small_bytes: u64,
    /// Bytes a second of audio and messages in records.
    small_rate: Ratio,
    /// The shares of datagrams that arrived after later ones, and that were skipped whether they arrived or not.
    late: Ratio,
    skipped: Ratio,
}

impl Estimate {
    /// `repair_bytes`, `small_bytes`: the parts of its bytes that were parity, and records of audio and messages.
    pub fn measure(&mut self, now: Time, measured: Measured, repair_bytes: u64, small_bytes: u64) {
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
        let since = self.measured_at.replace(now).unwrap_or(now);
        let seconds = now.saturating_since(since).as_secs_f64();
        let repair = repair_bytes - std::mem::replace(&mut self.repair_bytes, repair_bytes);
        let payload = measured.bytes.saturating_sub(before.bytes + repair);
        self.packet_rate.add(packets, seconds, RATE_SECONDS);
        self.payload_rate.add(payload, seconds, RATE_SECONDS);
        let small = small_bytes - std::mem::replace(&mut self.small_bytes, small_bytes);
        self.small_rate.add(small, seconds, RATE_SECONDS);
    }

    pub fn copy_sent(&mut self) {
        self.copies.add(0, 1.0, SHORT);
    }

    pub fn report(&mut self, report: &Report) {
        let Report {
            gaps,
            skipped,
            copies,
            late,
            next_serial,
            ..
        } = *report;
        let counters = [gaps, skipped, copies, late, next_serial];
        let [gaps, skipped, copies, late, serials] = std::array::from_fn(|at| {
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
        self.late.add(late, serials as f64, SHORT);
        self.skipped.add(skipped, serials as f64, SHORT);
    }

    /// The share of packets that QUIC has declared lost, and the share that is. QUIC does not learn that a packet has
    /// arrived after all, but the peer's reports count those. Without FEC there are no reports, so probes show a change.
    fn loss(&self) -> [f64; 2] {
        let Measured {
            probe_loss,
            random_loss,
            ..
        } = self.last;
        let declared = random_loss.unwrap_or(self.long.or(probe_loss, PROBES).min(1.0));
        let [late, skipped] = [self.late, self.skipped].map(|it| it.or(0.0, 1.0));
        let missing = match skipped - late {
            _ if late < REORDERED => declared,
            // The last ones that were skipped are still on their way.
            missing if missing < late / 8.0 => probe_loss,
            missing => missing.max(probe_loss),
        };
        [declared, missing.min(declared)]
    }

    /// The share of packets that only seem lost.
    pub fn reordered(&self) -> f64 {
        let [declared, missing] = self.loss();
        declared - missing
    }

    pub fn link(&self) -> Link {
        let payload_bps = 8.0 * self.payload_rate.or(0.0, 0.1);
        let limit_bps = self.last.limit_bps;
        let small_bps = 8.0 * self.small_rate.or(0.0, 0.1);
        Link {
            loss: Loss {
                share: self.loss()[1],
                burst: self.burst.or(Loss::USUAL_BURST, 5.0).max(1.0),
            },
            reordered: self.reordered(),
            rtt: self.last.rtt,
            packets_per_s: self.packet_rate.or(0.0, 0.1),
            room: match self.last.is_saturated {
                true => 0.0,
                false => (USABLE * limit_bps as f64 / payload_bps.max(1.0) - 1.0).max(0.0),
            },
            small_room: (SMALL_SHARE * limit_bps as f64 / small_bps.max(1.0) - 1.0).max(0.0),
            second_path: self.last.second_path,
            copy_loss: 1.0 - self.copies.or(0.0, 1.0).min(1.0),
        }
    }
}
