//! A link's packet loss since it last changed, for routing: steady while the link is, and up to date within a second or two.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::time::Time;
use longspan_topology::delivery::Loss;

use super::health::Counts;

/// Older counts are forgotten.
const WINDOW: Duration = Duration::from_secs(120);
/// The time between two remembered counts is at most this part of their age: about 30 cover the window.
const THINNING: u32 = 3;
/// The G statistic from which the frequency of bursts has changed. Chance exceeds it in one of a million tests.
const CHANGE: f64 = 24.0;
/// So many packets are assumed to have arrived, so that one early burst says little.
const ASSUMED_PACKETS: f64 = 50.0;
/// The usual length of bursts counts like so many of them.
const ASSUMED_BURSTS: f64 = 3.0;
/// Longer bursts on average include an outage, which failover handles.
const MAX_BURST: f64 = 16.0;

/// The loss of one direction.
#[derive(Debug, Default)]
pub struct CurrentLoss {
    /// The counts since the last change, the oldest first.
    history: VecDeque<(Time, Counts)>,
}

impl CurrentLoss {
    /// Takes the link's counts so far, a few times a second.
    pub fn update(&mut self, now: Time, totals: Counts) -> Loss {
        self.remember(now, totals);
        let first = self.history[0].1;
        let splits = self
            .history
            .iter()
            .map(|(_, at)| evidence(at.since(first), totals.since(*at)));
        let likeliest = splits.enumerate().max_by(|a, b| a.1.total_cmp(&b.1));
        if let Some((at, _)) = likeliest.filter(|(_, evidence)| *evidence > CHANGE) {
            self.history.drain(..at);
        }
        let Counts {
            packets,
            lost,
            gaps,
        } = totals.since(self.history[0].1);
        let lost = lost.clamp(0.0, gaps.max(1.0) * MAX_BURST);
        let burst = (lost + ASSUMED_BURSTS * Loss::USUAL_BURST) / (gaps + ASSUMED_BURSTS);
        Loss {
            share: (lost / (packets + ASSUMED_PACKETS)).min(1.0),
            burst: burst.clamp(1.0, MAX_BURST),
        }
    }

    fn remember(&mut self, now: Time, totals: Counts) {
        let history = &mut self.history;
        history.retain(|(at, _)| now <= *at + WINDOW);
        history.push_back((now, totals));
        for at in (1..history.len() - 1).rev() {
            let (older, newer) = (history[at - 1].0, history[at + 1].0);
            if newer.saturating_since(older) <= now.saturating_since(newer) / THINNING {
                history.remove(at);
            }
        }
    }
}

/// The G statistic against two periods having the same bursts per packet.
fn evidence(before: Counts, after: Counts) -> f64 {
    if before.packets < 1.0 || after.packets < 1.0 {
        return 0.0;
    }
    let rate = (before.gaps + after.gaps) / (before.packets + after.packets);
    let with_gaps = [before, after].into_iter().filter(|it| it.gaps > 0.0);
    with_gaps
        .map(|it| 2.0 * it.gaps * (it.gaps / (rate * it.packets)).ln())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::tests::Channel;

    const STEP: Duration = Duration::from_millis(125);

    #[derive(Default)]
    struct Watched {
        now: Time,
        totals: Counts,
        loss: CurrentLoss,
    }

    impl Watched {
        /// The estimates of each step.
        fn run(&mut self, share: f64, packets_per_s: usize, seconds: usize, seed: u64) -> Vec<f64> {
            let (mut channel, mut was_lost) =
                (Channel::new(Loss { share, burst: 4.0 }, seed), false);
            let mut step = || {
                for _ in 0..packets_per_s / 8 {
                    let is_lost = channel.loses();
                    self.totals.packets += 1.0;
                    self.totals.lost += f64::from(is_lost);
                    self.totals.gaps += f64::from(is_lost && !was_lost);
                    was_lost = is_lost;
                }
                self.now = self.now + STEP;
                self.loss.update(self.now, self.totals).share
            };
            (0..8 * seconds).map(|_| step()).collect()
        }
    }

    #[test]
    fn it_is_steady_and_follows_a_change_at_once() {
        for seed in 1..=10 {
            let mut link = Watched::default();
            let steady = link.run(0.003, 400, 600, seed);
            assert!(steady[240..].iter().all(|it| *it < 0.01), "seed {seed}");
            assert!(link.loss.history.len() < 60);
            let degraded = link.run(0.15, 400, 30, seed);
            assert!(degraded[11] > 0.03, "seed {seed}: {degraded:?}");
            assert!((0.11..0.19).contains(&degraded[239]), "seed {seed}");
            // Only probes cross it now.
            let healed = link.run(0.0, 40, 30, seed);
            assert!(healed[239] < 0.01, "seed {seed}: {healed:?}");
        }
    }
}
