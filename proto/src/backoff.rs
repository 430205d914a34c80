//! Pauses between failed attempts: exponential backoff with jitter. Pure.

use std::{ops::RangeInclusive, time::Duration};

/// How long to wait after each failure in a row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backoff {
    /// The last pause before its jitter; zero after a success.
    last: Duration,
}

impl Backoff {
    /// The pause after another failure: the lower bound, then twice as long each time, up to the upper bound. Jitter
    /// shortens it by up to half. `random` is any random number.
    pub fn next(&mut self, bounds: RangeInclusive<Duration>, random: u64) -> Duration {
        self.last = (self.last * 2).clamp(*bounds.start(), *bounds.end());
        let per_mille = (random % 1_000) as u32;
        self.last / 2 + self.last * per_mille / 2_000
    }

    /// The next failure is the first again.
    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pauses_double_up_to_the_maximum_until_a_success() {
        let mut backoff = Backoff::default();
        let mut next = || backoff.next(200 * MS..=1_000 * MS, 0);
        assert_eq!(
            [next(), next(), next(), next(), next()],
            [100, 200, 400, 500, 500].map(|ms| ms * MS)
        );
        backoff.reset();
        assert_eq!(backoff.next(200 * MS..=1_000 * MS, 0), 100 * MS);
    }

    #[test]
    fn jitter_takes_at_most_half() {
        let pause = |random| Backoff::default().next(200 * MS..=1_000 * MS, random);
        assert_eq!(pause(1_000), 100 * MS);
        assert_eq!(pause(500), 150 * MS);
        assert!((199 * MS..200 * MS).contains(&pause(999)));
    }
}
