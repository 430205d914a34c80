//! The random loss of a link, which does not depend on the sending rate, and the detection of more than that.

use super::samples::Sample;

/// Packets over which the share is averaged.
const HORIZON: f64 = 3_000.0;
/// No path that is worth using loses more by itself; the worst hours across a border have 40 %.
const MAX_SHARE: f64 = 0.5;
/// More loss than this behind a bottleneck is measured again at a lower rate: a policer lets a first burst through.
const DOUBTFUL: f64 = 0.2;
/// Losses in bursts of 4 packets vary 2 · 4 − 1 times as much as independent ones.
const BURST_VARIANCE: f64 = 7.0;

#[derive(Debug, Default)]
pub(super) struct RandomLoss {
    lost: f64,
    packets: f64,
    /// Packets lost beyond what chance explains (Page's cumulative sum).
    excess: f64,
    /// Lost and all packets since `excess` was last 0. They count as random loss only when it is 0 again.
    doubtful: (f64, f64),
    /// The same of the last rise.
    under_test: (f64, f64),
}

impl RandomLoss {
    pub fn share(&self) -> f64 {
        (self.lost / self.packets.max(1.0)).min(MAX_SHARE)
    }

    /// The lost packets that the share rests on.
    pub fn evidence(&self) -> f64 {
        self.lost
    }

    /// Takes a sample of ordinary traffic. Returns whether the loss has risen. With loss in bursts of 4 packets the
    /// bounds give about one false alarm an hour on a link with one lesson.
    pub fn watch(&mut self, sample: &Sample) -> bool {
        let (share, lost) = (self.share(), sample.loss * sample.packets);
        self.excess =
            (self.excess + lost - sample.packets * (0.04 + 1.6 * share).min(0.65)).max(0.0);
        self.doubtful = (self.doubtful.0 + lost, self.doubtful.1 + sample.packets);
        if self.excess == 0.0 {
            let (lost, packets) = std::mem::take(&mut self.doubtful);
            self.add(lost, packets);
        }
        let has_risen = self.excess > 18.0 + 120.0 * share;
        if has_risen {
            (self.excess, self.under_test) = (0.0, std::mem::take(&mut self.doubtful));
        }
        has_risen
    }

    /// The losses that are in doubt were those of an outage.
    pub fn forget_rise(&mut self) {
        (self.excess, self.doubtful, self.under_test) = Default::default();
    }

    /// Whether a rise waits for the result of a test.
    pub fn is_under_test(&self) -> bool {
        self.under_test.1 > 0.0
    }

    /// A test has told whether the rise was random.
    pub fn settle(&mut self, is_random: bool) {
        let (lost, packets) = std::mem::take(&mut self.under_test);
        if is_random {
            self.add(lost, packets);
        }
    }

    /// Whether a single sample has probably lost more than chance explains.
    pub fn is_exceeded_by(&self, sample: &Sample) -> bool {
        let share = self.share();
        let deviation = (BURST_VARIANCE * share * (1.0 - share) / sample.packets.max(1.0)).sqrt();
        sample.loss > share + 1.5 * deviation + 0.03
    }

    /// Takes a sample that lost packets and one that was sent below its delivery rate. Returns the share that the first lost
    /// at random; `None`: the second may have been too fast as well. `is_unpaced`: earlier losses may have been those of a bottleneck.
    /// `has_queue`: the first has met one.
    pub fn compare(
        &mut self,
        high: &Sample,
        low: &Sample,
        is_unpaced: bool,
        has_queue: bool,
    ) -> Option<f64> {
        let weight = 1.0 / high.packets.max(1.0) + 1.0 / low.packets.max(1.0);
        // A short test on a lossy link may lose little by luck. Without other signs of a bottleneck, both samples
        // therefore estimate how much chance explains, as in a two-proportion z-test.
        let share = match is_unpaced && !has_queue && low.loss > 0.0 {
            true => {
                (high.loss * high.packets + low.loss * low.packets) / (high.packets + low.packets)
            }
            false => low.loss,
        };
        let deviation = (BURST_VARIANCE * share * (1.0 - share) * weight).sqrt();
        let depends_on_rate = high.loss > low.loss + 2.5 * deviation + 0.03;
        if depends_on_rate && low.loss > DOUBTFUL && self.is_exceeded_by(low) {
            return None;
        }
        if depends_on_rate && is_unpaced || self.is_exceeded_by(low) {
            *self = RandomLoss::default();
        }
        self.add(low.loss * low.packets, low.packets);
        if depends_on_rate {
            return Some(self.share().min(high.loss));
        }
        self.add(high.loss * high.packets, high.packets);
        Some(high.loss)
    }

    fn add(&mut self, lost: f64, packets: f64) {
        let kept = (HORIZON / (self.packets + packets).max(1.0)).min(1.0);
        self.lost = (self.lost + lost) * kept;
        self.packets = (self.packets + packets) * kept;
    }
}
