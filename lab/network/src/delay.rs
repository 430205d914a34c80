//! A queue of packets in flight, which releases each one when it is due.
//!
//! It runs in a thread and not in a task, because tokio's timers have a resolution of 1 ms, which
//! would add up to 2 ms to every emulated round trip. A condition variable is accurate to about 0.1
//! ms.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    time::{Duration, Instant},
    vec::Drain,
};

use longspan_proto::time::Time;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Most bytes in one queue; further items are refused. 64 MB are more than two seconds at 200
/// Mbit/s, over four times the longest delay of the matrix.
pub const MAX_WAITING: usize = 64 << 20;

/// How late the kernel may fire a thread's timers to combine them (prctl(2), PR_SET_TIMERSLACK).
/// The default is 50 µs.
const SLACK_NS: u64 = 1;

/// A clock that begins at zero when it is created.
#[derive(Debug, Clone, Copy)]
pub struct Began(Instant);

impl Began {
    /// A clock that begins now.
    pub fn now() -> Began {
        Began(Instant::now())
    }

    /// The present time.
    pub fn time(self) -> Time {
        Time::from_micros(self.0.elapsed().as_micros() as u64)
    }

    /// The instant of a time.
    pub fn instant(self, time: Time) -> Instant {
        self.0 + time.saturating_since(Time::ZERO)
    }
}

/// Items that are released at their time. Items with the same time keep their order.
#[derive(Debug)]
pub struct Queue<T> {
    began: Began,
    state: Mutex<State<T>>,
    changed: Condvar,
}

#[derive(Debug)]
struct State<T> {
    waiting: BinaryHeap<Reverse<Item<T>>>,
    bytes: usize,
    next: u64,
    closed: bool,
}

impl<T> State<T> {
    /// Removes the first item if it is due.
    fn take(&mut self, now: Time) -> Option<T> {
        self.waiting
            .peek()
            .filter(|Reverse(first)| first.at <= now)?;
        let Reverse(item) = self.waiting.pop()?;
        self.bytes -= item.bytes;
        Some(item.item)
    }
}

/// Why an item was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// The queue would exceed [`MAX_WAITING`] bytes.
    Full,
    /// The queue is closed.
    Closed,
}

impl<T> Queue<T> {
    /// An empty queue that uses the clock `began`.
    pub fn new(began: Began) -> Queue<T> {
        Queue {
            began,
            state: Mutex::new(State {
                waiting: BinaryHeap::new(),
                bytes: 0,
                next: 0,
                closed: false,
            }),
            changed: Condvar::new(),
        }
    }

    /// Adds an item of `bytes` bytes that is due at `at`.
    pub fn push(&self, at: Time, bytes: usize, item: T) -> Result<(), Refused> {
        let mut state = self.lock();
        if state.closed {
            return Err(Refused::Closed);
        }
        if state.bytes + bytes > MAX_WAITING {
            return Err(Refused::Full);
        }
        let n = state.next;
        state.next += 1;
        state.bytes += bytes;
        let first = state
            .waiting
            .peek()
            .is_none_or(|Reverse(first)| at < first.at);
        state.waiting.push(Reverse(Item { at, n, bytes, item }));
        drop(state);
        // The loop sleeps until the first item is due, so only a new first one must wake it.
        if first {
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Refuses further items. Queued ones are still released.
    pub fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_one();
    }

    /// Releases all items when they are due, until the queue is closed and empty. Items that are
    /// due together are released in one batch; batches are at least `apart` apart.
    pub fn run(&self, apart: Duration, mut release: impl FnMut(Drain<'_, T>)) {
        // If this fails, timers are only some tens of microseconds later.
        let _ = nix::sys::prctl::set_timerslack(SLACK_NS);
        let mut due = Vec::new();
        let mut next = Time::ZERO;
        let mut state = self.lock();
        loop {
            let now = self.began.time();
            while now >= next
                && let Some(item) = state.take(now)
            {
                due.push(item);
            }
            if !due.is_empty() {
                next = now + apart;
                drop(state);
                release(due.drain(..));
                state = self.lock();
                continue;
            }
            match state.waiting.peek() {
                Some(Reverse(first)) => {
                    let due = self.began.instant(first.at.max(next));
                    let wait = due.saturating_duration_since(Instant::now());
                    self.changed.wait_for(&mut state, wait);
                }
                None if state.closed => return,
                None => self.changed.wait(&mut state),
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock()
    }
}

#[derive(Debug)]
struct Item<T> {
    at: Time,
    n: u64,
    bytes: usize,
    item: T,
}

impl<T> PartialEq for Item<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Item<T> {}

impl<T> PartialOrd for Item<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Item<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.n).cmp(&(other.at, other.n))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_released_in_the_order_of_their_times_and_not_early() {
        let began = Began::now();
        let queue = Queue::new(began);
        let at = |ms: u64| Time::from_micros(ms * 1_000);
        for (ms, name) in [(30, 'd'), (10, 'a'), (20, 'b'), (20, 'c')] {
            queue.push(at(ms), 1, (at(ms), name)).expect("taken");
        }
        queue.close();
        assert_eq!(queue.push(at(1), 1, (at(1), 'e')), Err(Refused::Closed));
        let mut left = String::new();
        queue.run(Duration::from_millis(5), |due| {
            for (at, name) in due {
                assert!(began.time() >= at);
                left.push(name);
            }
        });
        assert_eq!(left, "abcd");
    }

    #[test]
    fn a_full_queue_refuses_items() {
        let queue = Queue::new(Began::now());
        queue.push(Time::ZERO, MAX_WAITING, 1).expect("taken");
        assert_eq!(queue.push(Time::ZERO, 1, 2), Err(Refused::Full));
    }
}
