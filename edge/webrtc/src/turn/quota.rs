//! Counts allocations, in total and for each user.

use std::collections::HashMap;

use metrics::gauge;
use parking_lot::Mutex;

use super::protocol::Refusal;

/// The most allocations. Further ones are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Of the edge.
    pub allocations: usize,
    /// Of one identity in one room. A browser makes one for each session and network interface.
    pub per_user: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            allocations: 5_000,
            per_user: 64,
        }
    }
}

pub(super) struct Quota {
    limits: Limits,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_user: HashMap<String, usize>,
}

/// Counts as an allocation until it is dropped.
pub(super) struct Slot<'a> {
    quota: &'a Quota,
    user: String,
}

impl Quota {
    pub(super) fn new(limits: Limits) -> Quota {
        Quota {
            limits,
            counts: Mutex::default(),
        }
    }

    pub(super) fn take(&self, user: &str) -> Result<Slot<'_>, Refusal> {
        let mut counts = self.counts.lock();
        if counts.by_user.get(user).copied().unwrap_or(0) >= self.limits.per_user {
            return Err(Refusal::Quota);
        }
        if counts.total >= self.limits.allocations {
            return Err(Refusal::Capacity);
        }
        counts.total += 1;
        *counts.by_user.entry(user.to_owned()).or_default() += 1;
        gauge!("longspan_turn_allocations").increment(1);
        Ok(Slot {
            quota: self,
            user: user.to_owned(),
        })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut counts = self.quota.counts.lock();
        counts.total -= 1;
        match counts.by_user.get_mut(&self.user) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.by_user.remove(&self.user)),
        }
        gauge!("longspan_turn_allocations").decrement(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_and_nothing_is_left_behind() {
        let quota = Quota::new(Limits {
            allocations: 3,
            per_user: 2,
        });
        let mut slots = Vec::from(["anna", "anna", "ben"].map(|user| quota.take(user).unwrap()));
        assert_eq!(quota.take("anna").err(), Some(Refusal::Quota));
        assert_eq!(quota.take("ben").err(), Some(Refusal::Capacity));
        slots.remove(0);
        assert!(quota.take("anna").is_ok());
        slots.clear();
        assert!(quota.counts.lock().by_user.is_empty());
    }
}
