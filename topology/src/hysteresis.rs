//! Decides whether a better path is worth moving to.
//!
//! A path is left for a gain of at least 3 %, 3 ms or half of its jitter, whichever is the largest,
//! and not within a hold time after the last move. A path that failed is left at once. See
//! docs/decisions/routing.md.

use std::time::Duration;

use longspan_proto::time::Time;

/// Least gain, as a share of the present cost.
const GAIN_SHARE: f64 = 0.03;
/// Least gain in µs.
const GAIN_US: u64 = 3_000;
/// Least gain, as a share of the present path's jitter. Packets queue behind late ones, so a path
/// looks slower while it carries a lesson than it did while it was idle. Without this, a lesson
/// would leave every path it takes.
const JITTER_SHARE: f64 = 0.5;

/// Why a path is left or kept. Operators see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The present path is unusable: move at once.
    Failed,
    /// The gain is large enough.
    Better {
        /// Gain in µs.
        gain_us: u64,
    },
    /// The other path is cheaper and qualifies.
    Cheaper {
        /// How much less a GB costs, in millionths of the operator's currency.
        saved: u32,
    },
    /// The present path is too slow or loses too much, and the other does not: move at once.
    Unqualified,
    /// The budget of a net on the present path is too low: move at once.
    OverBudget,
    /// The present path takes an edge's priced link from a standby relay: move at once.
    Standby,
    /// The present path crosses a draining node, so the path moves while both work.
    Drained,
    /// A link on the present path could not carry its load: move at once.
    Overloaded,
    /// An operator pinned the other path.
    Pinned,
    /// Kept: the gain is too small.
    SmallGain {
        /// Gain in µs; 0 if there is none.
        gain_us: u64,
    },
    /// Kept: the last move was too short ago.
    Held,
}

impl Verdict {
    /// Whether to move.
    pub fn moves(self) -> bool {
        !matches!(self, Verdict::SmallGain { .. } | Verdict::Held)
    }
}

/// The properties by which two paths are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathCost {
    /// Expected latency in µs.
    pub cost_us: u64,
    /// 95th percentile of the jitter in µs; 0 if it is unknown or does not count.
    pub jitter_us: u32,
    /// Price of a GB in millionths of the operator's currency; 0 if prices do not count.
    pub price: u32,
}

/// Compares two paths by latency alone. `present` is the present path's cost, `None` if it is
/// unusable; `moved` is the time of the last move.
pub fn judge(
    present: Option<u64>,
    candidate: u64,
    now: Time,
    moved: Option<Time>,
    hold: Duration,
) -> Verdict {
    let cost = |cost_us| PathCost {
        cost_us,
        jitter_us: 0,
        price: 0,
    };
    judge_with_price(present.map(cost), cost(candidate), now, moved, hold)
}

/// Compares two paths by latency, jitter and price. The candidate is the best path by the rules of
/// the policy class.
pub fn judge_with_price(
    present: Option<PathCost>,
    candidate: PathCost,
    now: Time,
    moved: Option<Time>,
    hold: Duration,
) -> Verdict {
    let Some(present) = present else {
        return Verdict::Failed;
    };
    let gain_us = present.cost_us.saturating_sub(candidate.cost_us);
    let by_cost = present.cost_us as f64 * GAIN_SHARE;
    let by_jitter = f64::from(present.jitter_us) * JITTER_SHARE;
    let least_gain = (by_cost.max(by_jitter) as u64).max(GAIN_US);
    let saved = present.price.saturating_sub(candidate.price);
    let verdict = if saved > 0 {
        Verdict::Cheaper { saved }
    } else if gain_us >= least_gain {
        Verdict::Better { gain_us }
    } else {
        return Verdict::SmallGain { gain_us };
    };
    match moved {
        Some(moved) if now.saturating_since(moved) < hold => Verdict::Held,
        _ => verdict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(5);

    fn at(seconds: u64) -> Time {
        Time::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn a_cheaper_path_wins_after_the_hold_time_although_it_is_slower() {
        let path = |cost_us, price| PathCost {
            cost_us,
            jitter_us: 0,
            price,
        };
        let judge =
            |moved| judge_with_price(Some(path(20_000, 9)), path(60_000, 2), at(9), moved, HOLD);
        assert_eq!(judge(None), Verdict::Cheaper { saved: 7 });
        assert_eq!(judge(Some(at(5))), Verdict::Held);
    }

    #[test]
    fn a_small_gain_is_no_reason_to_move() {
        // 3 % of 200 ms is 6 ms; 3 ms is the least for short paths.
        assert_eq!(
            judge(Some(200_000), 194_001, at(9), None, HOLD),
            Verdict::SmallGain { gain_us: 5_999 }
        );
        assert_eq!(
            judge(Some(200_000), 194_000, at(9), None, HOLD),
            Verdict::Better { gain_us: 6_000 }
        );
        assert_eq!(
            judge(Some(20_000), 17_001, at(9), None, HOLD),
            Verdict::SmallGain { gain_us: 2_999 }
        );
        assert_eq!(
            judge(Some(20_000), 17_000, at(9), None, HOLD),
            Verdict::Better { gain_us: 3_000 }
        );
        assert_eq!(
            judge(Some(20_000), 30_000, at(9), None, HOLD),
            Verdict::SmallGain { gain_us: 0 }
        );
    }

    #[test]
    fn a_gain_below_half_the_jitter_is_no_reason_to_move() {
        let path = |cost_us, jitter_us| PathCost {
            cost_us,
            jitter_us,
            price: 0,
        };
        let judge = |jitter_us, cost_us| {
            let present = path(150_000, jitter_us);
            judge_with_price(Some(present), path(cost_us, 0), at(9), None, HOLD).moves()
        };
        assert!(judge(8_000, 145_000) && !judge(18_000, 145_000));
        assert!(!judge(18_000, 141_001) && judge(18_000, 141_000));
    }

    #[test]
    fn a_failed_path_is_left_at_once_and_others_after_the_hold_time() {
        assert_eq!(
            judge(Some(200_000), 100_000, at(9), Some(at(5)), HOLD),
            Verdict::Held
        );
        assert!(judge(Some(200_000), 100_000, at(10), Some(at(5)), HOLD).moves());
        assert_eq!(
            judge(None, 500_000, at(9), Some(at(9)), HOLD),
            Verdict::Failed
        );
    }
}
