//! The net in use between two nodes, with hysteresis.
//!
//! The path search takes the fastest net of each hop. To keep a net that is slightly slower, the
//! others are given a cost just above its own.

use longspan_proto::{ids::Net, time::Time};
use longspan_topology::{
    graph::Weight,
    hysteresis::{self, PathCost, Verdict},
};

use super::HOLD;

/// The preferred net of the links from one node to another.
#[derive(Debug, Clone, Default)]
pub(super) struct NetChoice {
    net: Option<Net>,
    moved: Option<Time>,
    /// When to decide again about a faster net that was not taken.
    retry: Option<Time>,
}

impl NetChoice {
    /// Whether the choice may change although the links have not.
    pub fn is_due(&self, now: Time) -> bool {
        self.retry.is_some_and(|retry| retry <= now)
    }

    /// Chooses among the usable links, and makes the chosen one the fastest. `fits` is whether the
    /// load of the first net fits into the second.
    pub fn apply(&mut self, now: Time, weights: &mut [Weight], fits: impl Fn(&Net, &Net) -> bool) {
        self.retry = None;
        let Some(best) = weights.iter().min_by_key(|it| (rank(it), latency_us(it))) else {
            return;
        };
        let present = weights.iter().find(|it| Some(&it.net) == self.net.as_ref());
        let chosen = match present.filter(|present| rank(present) == rank(best)) {
            Some(present) => match self.judge(now, present, best) {
                Verdict::SmallGain { .. } => present,
                // A net that was left because it was full would fill up again.
                verdict if verdict.moves() && fits(&present.net, &best.net) => best,
                _ => {
                    self.retry = Some(now + HOLD);
                    present
                }
            },
            None => best,
        };
        let (net, least_us) = (chosen.net.clone(), latency_us(chosen) + 1);
        // A cordoned link keeps its cost, by which `explain` shows what the cordon rules out.
        for other in weights
            .iter_mut()
            .filter(|it| it.net != net && !it.cordoned)
        {
            other.cost_us += (least_us - latency_us(other)).max(0);
        }
        if self.net.as_ref().is_some_and(|before| *before != net) {
            self.moved = Some(now);
        }
        self.net = Some(net);
    }

    fn judge(&self, now: Time, present: &Weight, best: &Weight) -> Verdict {
        // Both links have the same clock offset.
        let cost = |weight: &Weight| PathCost {
            cost_us: (latency_us(weight) - present.offset_us).max(0) as u64,
            jitter_us: weight.jitter_us,
            price: 0,
        };
        hysteresis::judge_with_price(Some(cost(present)), cost(best), now, self.moved, HOLD)
    }
}

/// What counts before latency; less is better.
fn rank(weight: &Weight) -> [bool; 3] {
    [weight.cordoned, weight.overloaded, weight.full]
}

fn latency_us(weight: &Weight) -> i64 {
    weight.cost_us + i64::from(weight.jitter_us)
}
