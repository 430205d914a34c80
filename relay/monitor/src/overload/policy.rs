//! Decides from a node's CPU use how much new work it takes. Pure: it gets one sample a second.
//!
//! A node is overloaded only by its own CPU use. Delay alone may come from a neighbour on the same machine, and
//! refusing users would not shorten it.

use std::time::Duration;

use longspan_relay::forward::Headroom;

/// For how many samples the CPU use must be at its limit. Shorter peaks come from viewers that join together.
const SUSTAINED: u32 = 3;
/// After how many samples within the limits new work is unlimited again. Until then, refused clients that retry
/// would all be admitted at once.
const RECOVERED: u32 = 30;
/// The share of its work that a saturated node ends after each sample: half of it in five.
const SHED: f64 = 0.125;
/// The share of its work that a node keeps even if it stays saturated. The cause is then something else, such as the
/// retries of those who were disconnected, and shedding would end all work. It is well below half: at twice its peak load
/// a node also needs time for its backlog and for refusals.
const MIN_KEPT: f64 = 0.25;
/// A node is saturated at this multiple of its delay limit. Samples of a node that is on time reach twice the limit.
const SATURATED_DELAYS: u32 = 3;
/// The growth after each sample of a node that is on time at its CPU limit. It can be, because a busy node handles
/// more frames in each pass.
const MIN_GROWTH: f64 = 0.02;

/// A second of a node's work, or the limits for it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Load {
    /// The share of the CPU that the process may use.
    pub cpu: f64,
    /// How long work waits for the CPU.
    pub delay: Duration,
}

pub struct Policy {
    limit: Load,
    /// Consecutive samples with the CPU at its limit.
    busy: u32,
    /// While new work is limited: consecutive samples within the limits.
    calm: Option<u32>,
    /// The share of its work that shedding has left.
    kept: f64,
}

impl Policy {
    pub fn new(limit: Load) -> Policy {
        Policy {
            limit,
            busy: 0,
            calm: None,
            kept: 1.0,
        }
    }

    /// Whether the next sample's delay matters. An idle node saves the wake-ups of measuring it.
    pub fn needs_delay(&self) -> bool {
        !self.limit.delay.is_zero() && (self.busy > 0 || self.calm.is_some())
    }

    pub fn sample(&mut self, Load { cpu, delay }: Load) -> Headroom {
        let limit = self.limit;
        self.busy = if cpu >= limit.cpu {
            self.busy.saturating_add(1)
        } else {
            0
        };
        let is_over = cpu >= limit.cpu && delay >= limit.delay;
        self.calm = match self.calm {
            None => (is_over && self.busy >= SUSTAINED).then_some(0),
            Some(_) if is_over => Some(0),
            Some(calm) => Some(calm + 1).filter(|it| *it < RECOVERED && cpu >= limit.cpu / 2.0),
        };
        let is_saturated =
            cpu >= limit.cpu.midpoint(1.0) && delay >= SATURATED_DELAYS * limit.delay;
        let may_shed = self.kept * (1.0 - SHED) >= MIN_KEPT;
        let headroom = match self.calm {
            None => Headroom::Unlimited,
            Some(_) if is_over && is_saturated => Headroom::Shed(if may_shed { SHED } else { 0.0 }),
            Some(_) if is_over => Headroom::Grow(0.0),
            // Half of what fits: the last admissions are only partly in the sample.
            Some(_) => Headroom::Grow(((limit.cpu / cpu - 1.0) / 2.0).max(MIN_GROWTH)),
        };
        self.kept = match headroom {
            Headroom::Unlimited => 1.0,
            Headroom::Grow(share) => (self.kept * (1.0 + share)).min(1.0),
            Headroom::Shed(share) => self.kept * (1.0 - share),
        };
        headroom
    }
}

#[cfg(test)]
mod tests {
    use Headroom::{Grow, Shed, Unlimited};

    use super::*;

    fn load(cpu: f64, delay_ms: u64) -> Load {
        let delay = Duration::from_millis(delay_ms);
        Load { cpu, delay }
    }

    fn overloaded() -> Policy {
        let mut policy = Policy::new(load(0.9, 50));
        let headrooms = [(); 3].map(|()| policy.sample(load(0.9, 50)));
        assert_eq!(headrooms, [Unlimited, Unlimited, Grow(0.0)]);
        policy
    }

    #[test]
    fn a_node_is_not_overloaded_by_a_neighbour_a_peak_or_work_that_is_on_time() {
        let beside_a_neighbour = [load(0.89, 2_000)];
        let peaks = [load(1.0, 500), load(1.0, 500), load(0.5, 0)];
        let on_time = [load(1.0, 49)];
        for samples in [&beside_a_neighbour[..], &peaks, &on_time] {
            let mut policy = Policy::new(load(0.9, 50));
            for sample in samples.iter().cycle().take(100) {
                assert_eq!(policy.sample(*sample), Unlimited, "{samples:?}");
            }
        }
    }

    #[test]
    fn only_a_saturated_node_sheds_work_and_never_all() {
        let mut policy = overloaded();
        assert_eq!(policy.sample(load(0.94, 500)), Grow(0.0));
        assert_eq!(policy.sample(load(1.0, 149)), Grow(0.0));
        for _ in 0..10 {
            assert_eq!(policy.sample(load(0.96, 150)), Shed(SHED));
        }
        assert_eq!(policy.sample(load(1.0, 500)), Shed(0.0));
    }

    #[test]
    fn work_grows_slowly_until_the_node_has_recovered() {
        let mut policy = overloaded();
        assert_eq!(policy.sample(load(0.6, 0)), Grow(0.25));
        for _ in 2..RECOVERED {
            assert_eq!(policy.sample(load(1.0, 10)), Grow(MIN_GROWTH));
        }
        assert_eq!(policy.sample(load(1.0, 10)), Unlimited);
        assert_eq!(overloaded().sample(load(0.44, 0)), Unlimited);
    }

    /// Each unit of work takes a thousandth of the CPU, and all 2,000 arrive at once.
    #[test]
    fn twice_the_capacity_settles_just_below_it() {
        let mut policy = Policy::new(load(0.9, 0));
        let mut work: f64 = 2_000.0;
        for second in 0..300 {
            work = match policy.sample(load((work / 1_000.0).min(1.0), 0)) {
                Unlimited => 2_000.0,
                Grow(share) => work * (1.0 + share),
                Shed(share) => work * (1.0 - share),
            };
            let is_settled = (880.0..950.0).contains(&work);
            assert!(second < 12 || is_settled, "{work} after {second} s");
        }
    }
}
