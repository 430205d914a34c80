//! Pending events in order of time, and of one moment in the order in which they were scheduled.
//!
//! Large worlds have 100,000 pending events. Only those of the next few milliseconds are sorted; the others wait in one
//! unsorted list for each window of time, so that the memory in constant use stays small.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BinaryHeap},
};

use longspan_proto::time::Time;

/// µs in a window.
const WINDOW: u64 = 4_096;

struct Entry<E> {
    at: Time,
    n: u64,
    event: E,
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl<E> Eq for Entry<E> {}
impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<E> Ord for Entry<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        // `BinaryHeap` pops its greatest entry first.
        (other.at, other.n).cmp(&(self.at, self.n))
    }
}

/// The pending events.
pub struct Queue<E> {
    /// Events of windows up to `window`.
    near: BinaryHeap<Entry<E>>,
    window: u64,
    /// Events of later windows.
    later: BTreeMap<u64, Vec<Entry<E>>>,
    /// Allocations of past windows, to be used again.
    spare: Vec<Vec<Entry<E>>>,
    next: u64,
}

impl<E> Queue<E> {
    pub fn new() -> Queue<E> {
        Queue {
            near: BinaryHeap::new(),
            window: 0,
            later: BTreeMap::new(),
            spare: Vec::new(),
            next: 0,
        }
    }

    pub fn push(&mut self, at: Time, event: E) {
        let n = self.next;
        self.next += 1;
        let entry = Entry { at, n, event };
        let window = at.as_micros() / WINDOW;
        match window <= self.window {
            true => self.near.push(entry),
            false => {
                let fresh = || self.spare.pop().unwrap_or_default();
                self.later.entry(window).or_insert_with(fresh).push(entry);
            }
        }
    }

    /// The next event, if it is not after `until`.
    pub fn pop(&mut self, until: Time) -> Option<(Time, E)> {
        if self.near.is_empty() {
            let (window, entries) = self.later.pop_first()?;
            self.window = window;
            let over = std::mem::replace(&mut self.near, entries.into());
            self.spare.push(over.into_vec());
        }
        if self.near.peek()?.at > until {
            return None;
        }
        self.near.pop().map(|entry| (entry.at, entry.event))
    }

    /// The number of events scheduled so far.
    pub fn scheduled(&self) -> u64 {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn events_are_popped_in_order() {
        let mut rng = Rng::new(7);
        let mut queue = Queue::new();
        let (mut now, mut due) = (0, BTreeMap::new());
        for n in 0..20_000 {
            let wait = rng.pick(&[0, 1, 100, WINDOW, 50 * WINDOW]).unwrap_or(0);
            let at = now + rng.below(wait + 1);
            queue.push(Time::from_micros(at), n);
            due.insert((at, n), ());
            if rng.percent(60) {
                let until = now + rng.below(2 * WINDOW);
                let first = due.first_key_value().map(|(key, ())| *key);
                let first = first.filter(|(at, _)| *at <= until);
                let popped = queue.pop(Time::from_micros(until));
                assert_eq!(popped.map(|(at, n)| (at.as_micros(), n)), first);
                if let Some(first) = first {
                    due.remove(&first);
                    now = first.0;
                }
            }
        }
        assert_eq!(queue.scheduled(), 20_000);
    }
}
