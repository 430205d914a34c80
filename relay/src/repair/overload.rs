//! Notices a link that loses packets because it is full: narrower than its configured capacity, and than the smallest
//! congestion window. Parity only adds to the loss there, which asks for more parity, until nothing else gets through.

use std::time::Duration;

use longspan_proto::time::Time;

/// No path that is worth using loses this much by itself; the worst hours across a border have 40 %.
const LOSS: f64 = 0.6;
/// It must last so long. The losses of an outage are all counted at its end.
const FOR: Duration = Duration::from_secs(2);
/// How long no parity is sent after that: the first time, and at most.
const PAUSE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(480));

#[derive(Debug, Default)]
pub(super) struct Overload {
    losing_since: Option<Time>,
    /// The end of the last pause, and its length.
    until: Time,
    pause: Duration,
}

impl Overload {
    /// `loss`: the share of the last packets that were lost. Returns whether the link counts as full.
    pub fn measure(&mut self, now: Time, loss: f64) -> bool {
        self.losing_since = (loss >= LOSS).then(|| self.losing_since.unwrap_or(now));
        if self.until <= now && self.losing_since.is_some_and(|since| since + FOR <= now) {
            let is_again = now < self.until + self.pause;
            self.pause = match is_again {
                true => (self.pause * 2).min(PAUSE.1),
                false => PAUSE.0,
            };
            self.until = now + self.pause;
        }
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the link begins and ceases to count as full. `loss` is of a second and whether it does.
    fn changes(loss: impl Fn(u64, bool) -> f64) -> Vec<u64> {
        let (mut overload, mut is_full) = (Overload::default(), false);
        let changes = (0..300).filter(|second| {
            let now = Time::ZERO + Duration::from_secs(*second);
            let after = overload.measure(now, loss(*second, is_full));
            std::mem::replace(&mut is_full, after) != after
        });
        changes.collect()
    }

    #[test]
    fn parity_pauses_longer_each_time_that_it_fills_the_link() {
        let with_parity = |_, is_full| if is_full { 0.1 } else { 0.8 };
        assert_eq!(changes(with_parity), [2, 32, 35, 95, 98, 218, 221]);
        let twice = |second, _| if second % 200 < 5 { 0.8 } else { 0.1 };
        assert_eq!(changes(twice), [2, 32, 202, 232]);
    }

    #[test]
    fn a_bad_hour_or_an_outage_is_no_overload() {
        assert!(changes(|_, _| 0.59).is_empty());
        assert!(changes(|second, _| if second % 10 < 2 { 1.0 } else { 0.4 }).is_empty());
    }
}
