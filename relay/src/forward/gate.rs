//! Limits new work while a node is short of CPU. A relay's work is streams to its neighbours, and an edge's is viewers.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::time::Time;

/// Work that was admitted this recently may be ended again: a burst is admitted before its load is measured. Older
/// work is never ended.
const RECENT: Duration = Duration::from_secs(30);
/// The most admissions that are remembered. The oldest are forgotten first.
const MAX_RECENT: usize = 65_536;

/// How a node's work may change until its CPU use is measured again, in shares of its present work.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Headroom {
    /// The node is not overloaded.
    #[default]
    Unlimited,
    /// It takes this much more; 0: nothing.
    Grow(f64),
    /// It is saturated: it takes nothing, and ends this much of its newest work.
    Shed(f64),
}

/// Applies a [`Headroom`] to work that is identified by `K`.
#[derive(Debug)]
pub struct Gate<K> {
    headroom: Headroom,
    /// How much more is admitted; none: everything.
    allowance: Option<usize>,
    /// The newest last.
    recent: VecDeque<(Time, K)>,
}

impl<K> Default for Gate<K> {
    fn default() -> Self {
        Gate {
            headroom: Headroom::Unlimited,
            allowance: None,
            recent: VecDeque::new(),
        }
    }
}

impl<K> Gate<K> {
    /// Takes a new headroom. `work` counts the present work. Returns how much of it to end.
    pub fn set(&mut self, now: Time, headroom: Headroom, work: impl FnOnce() -> usize) -> usize {
        self.headroom = headroom;
        while self
            .recent
            .front()
            .is_some_and(|(at, _)| *at + RECENT <= now)
        {
            self.recent.pop_front();
        }
        let part = |share: f64| (work().max(1) as f64 * share).ceil() as usize;
        let (allowance, excess) = match headroom {
            Headroom::Unlimited => (None, 0),
            Headroom::Grow(share) => (Some(part(share)), 0),
            Headroom::Shed(share) => (Some(0), part(share)),
        };
        self.allowance = allowance;
        excess
    }

    /// The last headroom.
    pub fn headroom(&self) -> Headroom {
        self.headroom
    }

    /// Counts new work, unless it is refused.
    pub fn admit(&mut self) -> bool {
        let is_open = self.allowance != Some(0);
        self.allowance = self.allowance.map(|left| left.saturating_sub(1));
        is_open
    }

    /// Remembers new work that can be ended.
    pub fn remember(&mut self, now: Time, work: K) {
        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back((now, work));
    }

    /// The work that may be ended, the newest first. Some may have ended already.
    pub fn recent(&self) -> impl Iterator<Item = &K> {
        self.recent.iter().rev().map(|(_, work)| work)
    }

    /// Forgets and returns the newest of it.
    pub fn take_newest(&mut self) -> Option<K> {
        self.recent.pop_back().map(|(_, work)| work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn new_work_is_admitted_in_proportion_to_the_present_work() {
        let mut gate = Gate::<u32>::default();
        let mut admitted = |headroom, work| {
            gate.set(at(0), headroom, || work);
            (0..1_000).filter(|_| gate.admit()).count()
        };
        assert_eq!(admitted(Headroom::Unlimited, 400), 1_000);
        assert_eq!(admitted(Headroom::Grow(0.25), 400), 100);
        assert_eq!(admitted(Headroom::Grow(0.02), 0), 1);
        assert_eq!(admitted(Headroom::Grow(0.0), 400), 0);
        assert_eq!(admitted(Headroom::Shed(0.1), 400), 0);
        assert_eq!(admitted(Headroom::Unlimited, 400), 1_000);
    }

    #[test]
    fn only_recent_work_is_ended_and_the_newest_first() {
        let mut gate = Gate::default();
        for second in [0, 10, 11, 39] {
            gate.remember(at(second), second);
        }
        assert_eq!(gate.set(at(40), Headroom::Shed(0.5), || 7), 4);
        let ended: Vec<_> = std::iter::from_fn(|| gate.take_newest()).collect();
        assert_eq!(ended, [39, 11]);
    }
}
