//! Tells random packet loss from that of a policer. Neither makes a queue, and both lower the bandwidth estimate. Pure.
//!
//! Loss that continues while less is sent is random. The estimate is then ignored, until the loss ends or grows.

use std::time::{Duration, Instant};

/// Less loss does not lower the estimate.
const NOTICEABLE: f32 = 0.02;

/// A smaller layer begins at its next key frame, and the measured loss follows within about 3 s.
const PERSISTENT: Duration = Duration::from_secs(5);

/// Loss that grows by this much is caused by what is sent.
const GROWTH: f32 = 0.1;

/// The estimate then counts for at least this long.
const PENALTY: Duration = Duration::from_secs(60);

/// See the [module](self).
#[derive(Debug, Default, Clone, Copy)]
pub(crate) enum LossCause {
    #[default]
    Unknown,
    /// Less has been sent since this time, when there was this loss.
    Testing(Instant, f32),
    /// With this loss.
    Random(f32),
    /// Until this time.
    Policer(Instant),
}

impl LossCause {
    /// `loss`: `None` at a known bottleneck. `is_withholding`: less is sent than is wanted.
    pub(crate) fn review(&mut self, now: Instant, loss: Option<f32>, is_withholding: bool) {
        use LossCause::{Policer, Random, Testing, Unknown};
        *self = match (*self, loss.filter(|loss| *loss >= NOTICEABLE)) {
            (Policer(until), _) if now < until => return,
            (Random(usual), Some(loss)) if loss > usual + GROWTH => Policer(now + PENALTY),
            (Random(_), Some(_)) => return,
            // The measurement scatters by half of its value, so only that at the end counts.
            (Testing(since, before), Some(loss)) if is_withholding && now < since + PERSISTENT => {
                Testing(since, loss.max(before))
            }
            (Testing(_, before), Some(loss)) if is_withholding && loss >= before / 2.0 => {
                Random(loss.max(before))
            }
            (_, Some(loss)) if is_withholding => Testing(now, loss),
            _ => Unknown,
        };
    }

    pub(crate) fn is_random(self) -> bool {
        matches!(self, LossCause::Random(_))
    }
}
