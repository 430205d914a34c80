//! Puts a publisher's audio packets in order, for recordings, transcoding and players without a jitter buffer. Pure.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How many packets wait for one that is missing, and for how long: a silent microphone sends few. Padding takes sequence
/// numbers too, and looks like missing packets.
const HELD: usize = 10;
const WAIT: Duration = Duration::from_millis(200);

/// A packet that is further behind belongs to a new source, which begins with a random number. 10 s of speech.
const RESTART: u64 = 500;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct AudioOrder<T> {
    /// The sequence number that follows the last released one.
    next: Option<u64>,
    /// By sequence number, with the time of arrival.
    held: BTreeMap<u64, (Instant, T)>,
}

impl<T> AudioOrder<T> {
    pub(super) fn new() -> AudioOrder<T> {
        AudioOrder {
            next: None,
            held: BTreeMap::new(),
        }
    }

    /// Takes a packet, unless its turn is over. Call [`poll`](AudioOrder::poll) afterwards until it returns nothing.
    pub(super) fn push(&mut self, now: Instant, number: u64, packet: T) {
        if self.next.is_some_and(|next| next > number + RESTART) {
            *self = AudioOrder::new();
        }
        if self.next.is_none_or(|next| next <= number) {
            self.held.entry(number).or_insert((now, packet));
        }
    }

    /// The next packet, unless it has to wait.
    pub(super) fn poll(&mut self, now: Instant) -> Option<T> {
        let is_overdue = self.held.len() >= HELD || self.poll_timeout()? <= now;
        let first = self.held.first_entry()?;
        if !is_overdue && self.next.is_some_and(|next| next < *first.key()) {
            return None;
        }
        self.next = Some(first.key() + 1);
        Some(first.remove().1)
    }

    /// When to poll again if no packet comes before.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.held.values().map(|(arrived, _)| *arrived + WAIT).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the ms at which each number arrives. Returns the same for their release.
    fn released(arrivals: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let (start, mut order, mut released) = (Instant::now(), AudioOrder::new(), Vec::new());
        for ms in 0..1_000 {
            let now = start + Duration::from_millis(ms);
            for (_, number) in arrivals.iter().filter(|(at, _)| *at == ms) {
                order.push(now, *number, *number);
            }
            released.extend(std::iter::from_fn(|| order.poll(now)).map(|number| (ms, number)));
        }
        released
    }

    #[test]
    fn a_missing_packet_is_awaited_for_a_while() {
        let repaired = released(&[(0, 1), (40, 3), (90, 2), (95, 2)]);
        assert_eq!(repaired, [(0, 1), (90, 2), (90, 3)]);
        let lost = released(&[(0, 1), (40, 3), (60, 4), (300, 2)]);
        assert_eq!(lost, [(0, 1), (240, 3), (240, 4)]);
    }

    #[test]
    fn a_new_source_may_begin_with_any_number() {
        let arrivals = [(0, 9_000), (20, 7), (40, 8)];
        assert_eq!(released(&arrivals), arrivals);
    }
}
