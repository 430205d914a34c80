//! The cost of a link: its expected latency in µs.

/// Measurements of one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Metrics {
    /// Receiver's clock minus sender's clock at arrival, in µs: the one-way delay plus the offset
    /// of the two clocks. Along a path all offsets cancel except those of its two ends.
    pub raw_delay_us: i64,
    /// Smoothed round-trip time in µs.
    pub rtt_us: u64,
    /// 95th percentile of the delay above its floor, in µs.
    pub jitter_p95_us: u64,
    /// Share of packets lost, 0 … 1.
    pub loss: f64,
}

/// Latency added by each node that a frame crosses, in µs: reading, queueing and writing it. An
/// assumption until it is measured on more than one machine.
pub const HOP_US: i64 = 500;

/// Extra cost of an edge's link to a relay other than its best one, in µs. It is higher than the
/// hop over the best relay: all edges of a region use the same relay, so that each track crosses
/// the backbone once. It is lower than what moving away from a congested link gains.
pub const STANDBY_US: u32 = 20_000;

/// Assumed latency between an edge and a relay other than its best one, in µs; route tables do not
/// have it. Such a standby relay is in another zone or in a nearby region. The value exceeds any
/// detour over the best relay, so an edge sends each track once, and over a standby only if there
/// is no other path.
const STANDBY_LINK_US: u32 = 80_000;

/// Cost of the last link to an edge over the relay of this rank, in µs. Rank 0 is the edge's best
/// relay: its link is part of all paths and does not count. Nodes choose by this cost, and
/// explanations of their choice must use it, too.
///
/// `priced_us`: with prices the cost of the path to the best relay, otherwise 0. That path was chosen
/// for its quality and price, so it comes first however long it is.
pub fn attachment_us(rank: usize, priced_us: u64) -> u64 {
    priced_us
        .saturating_add((STANDBY_LINK_US + STANDBY_US).into())
        .saturating_mul(rank as u64)
}

/// The terms of a link's cost in µs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// One-way delay plus the offset of the two clocks.
    pub raw_delay: i64,
    /// 95th percentile of the jitter.
    pub jitter: i64,
    /// Average delay for repairing lost packets: one round trip for each.
    pub repair: i64,
    /// Forwarding at the receiving node.
    pub hop: i64,
    /// The operator's adjustment.
    pub operator: i64,
}

/// An operator's adjustment of a link's cost.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CostOverride {
    /// Adds this many µs, or subtracts them if negative.
    Added(i64),
    /// Multiplies the expected latency by this, 0.1 … 100. The latency is half the round trip and
    /// the other terms, because the raw delay includes the clock offset.
    Factor(f64),
}

/// Largest raw delay in µs: 36,000 years. Larger reports are invalid; they are clamped so that sums
/// over a path cannot overflow.
const RAW_LIMIT: i64 = 1 << 60;
/// Largest jitter, round trip and operator's adjustment in µs: 18 minutes. Larger values are
/// clamped, too.
const TERM_LIMIT: u64 = 1 << 30;

impl Terms {
    /// Their sum.
    pub fn total(&self) -> i64 {
        self.raw_delay + self.jitter + self.repair + self.hop + self.operator
    }

    /// The terms of a path: the sums over its links, except for the jitter. Delays of different
    /// links vary independently, so their jitters add in quadrature.
    pub fn along(links: impl IntoIterator<Item = Terms>) -> Terms {
        let mut squares = 0;
        let zero = Terms {
            raw_delay: 0,
            jitter: 0,
            repair: 0,
            hop: 0,
            operator: 0,
        };
        let sum = links.into_iter().fold(zero, |sum, link| {
            squares += link.jitter.unsigned_abs().pow(2);
            Terms {
                raw_delay: sum.raw_delay + link.raw_delay,
                jitter: 0,
                repair: sum.repair + link.repair,
                hop: sum.hop + link.hop,
                operator: sum.operator + link.operator,
            }
        });
        Terms {
            jitter: squares.isqrt() as i64,
            ..sum
        }
    }
}

/// The terms of a measured link.
pub fn terms(metrics: &Metrics) -> Terms {
    terms_with_override(metrics, None)
}

/// The terms of a measured link with an operator's adjustment.
pub fn terms_with_override(metrics: &Metrics, adjustment: Option<CostOverride>) -> Terms {
    // The repair of a lost packet takes one round trip and may be lost, too: rtt · p / (1 − p).
    let loss = metrics.loss.clamp(0.0, 0.99);
    let rtt = metrics.rtt_us.min(TERM_LIMIT);
    let mut terms = Terms {
        raw_delay: metrics.raw_delay_us.clamp(-RAW_LIMIT, RAW_LIMIT),
        jitter: metrics.jitter_p95_us.min(TERM_LIMIT) as i64,
        repair: (rtt as f64 * loss / (1.0 - loss)) as i64,
        hop: HOP_US,
        operator: 0,
    };
    let limit = TERM_LIMIT as i64;
    terms.operator = match adjustment {
        None => 0,
        Some(CostOverride::Added(us)) => us.clamp(-limit, limit),
        Some(CostOverride::Factor(factor)) => {
            let expected = rtt as i64 / 2 + terms.jitter + terms.repair + terms.hop;
            let more = expected as f64 * (factor.clamp(0.1, 100.0) - 1.0);
            (more as i64).clamp(-limit, limit)
        }
    };
    terms
}

/// The offset of the two clocks in µs, estimated as the raw delay minus half the round trip.
pub fn offset(metrics: &Metrics) -> i64 {
    let rtt = metrics.rtt_us.min(TERM_LIMIT);
    metrics.raw_delay_us.clamp(-RAW_LIMIT, RAW_LIMIT) - (rtt / 2) as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_factor_scales_the_latency_but_not_the_clock_offset() {
        let metrics = Metrics {
            raw_delay_us: 7_000_000_000,
            rtt_us: 80_000,
            jitter_p95_us: 1_500,
            loss: 0.2,
        };
        let plain = terms(&metrics);
        assert_eq!((plain.repair, plain.operator), (20_000, 0));
        let adjusted = |by| terms_with_override(&metrics, Some(by)).operator;
        assert_eq!(
            adjusted(CostOverride::Factor(2.0)),
            40_000 + 1_500 + 20_000 + 500
        );
        assert_eq!(adjusted(CostOverride::Factor(1.0)), 0);
        assert_eq!(adjusted(CostOverride::Added(-3_000)), -3_000);
        assert_eq!(offset(&metrics), 7_000_000_000 - 40_000);
    }

    #[test]
    fn jitter_adds_in_quadrature_along_a_path_and_all_else_linearly() {
        let link = |ms: i64, jitter_p95_us| {
            terms(&Metrics {
                raw_delay_us: ms * 1_000,
                rtt_us: 2_000 * ms as u64,
                jitter_p95_us,
                loss: 0.0,
            })
        };
        let path = Terms::along([link(10, 3_000), link(20, 4_000)]);
        assert_eq!(
            (path.raw_delay, path.jitter, path.hop),
            (30_000, 5_000, 1_000)
        );
        assert_eq!(Terms::along([link(10, 3_000)]), link(10, 3_000));
        assert_eq!(Terms::along([]).total(), 0);
    }

    #[test]
    fn extreme_values_are_clamped() {
        let metrics = Metrics {
            raw_delay_us: i64::MIN,
            rtt_us: u64::MAX,
            jitter_p95_us: u64::MAX,
            loss: f64::NAN,
        };
        for adjustment in [
            None,
            Some(CostOverride::Factor(f64::NAN)),
            Some(CostOverride::Added(i64::MAX)),
        ] {
            assert!(
                terms_with_override(&metrics, adjustment).total() < 0,
                "no overflow"
            );
        }
    }
}
