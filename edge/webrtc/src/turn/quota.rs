//! Counts allocations, in total and for each user.

use std::collections::HashMap;

use longspan_rooms::pools::{self, Pool, Pools};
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
            // limit: TURN allocations | node: share | TURN error 508 (`limits.turn_allocations`)
            allocations: 5_000,
            // limit: TURN allocations per user | room | TURN error 486 (`limits.turn_allocations_per_user`)
            per_user: 64,
        }
    }
}

pub(super) struct Quota {
    per_user: usize,
    allocations: Pool,
    by_user: Mutex<HashMap<String, usize>>,
}

/// Counts as an allocation until it is dropped.
pub(super) struct Slot<'a> {
    quota: &'a Quota,
    user: String,
    _counted: pools::Slot,
}

impl Quota {
    pub(super) fn new(pools: &Pools, limits: Limits) -> Quota {
        Quota {
            per_user: limits.per_user,
            allocations: pools.add("TURN allocations", limits.allocations),
            by_user: Mutex::default(),
        }
    }

    pub(super) fn take(&self, tenant: &str, user: &str) -> Result<Slot<'_>, Refusal> {
        let mut by_user = self.by_user.lock();
        if by_user.get(user).copied().unwrap_or(0) >= self.per_user {
            return Err(Refusal::Quota);
        }
        let counted = self
            .allocations
            .take(tenant, None)
            .ok_or(Refusal::Capacity)?;
        *by_user.entry(user.to_owned()).or_default() += 1;
        gauge!("longspan_turn_allocations").increment(1);
        Ok(Slot {
            quota: self,
            user: user.to_owned(),
            _counted: counted,
        })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut by_user = self.quota.by_user.lock();
        match by_user.get_mut(&self.user) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(by_user.remove(&self.user)),
        }
        gauge!("longspan_turn_allocations").decrement(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_and_nothing_is_left_behind() {
        let quota = Quota::new(
            &Pools::default(),
            Limits {
                allocations: 3,
                per_user: 2,
            },
        );
        let mut slots =
            Vec::from(["anna", "anna", "ben"].map(|user| quota.take("north", user).unwrap()));
        assert_eq!(quota.take("north", "anna").err(), Some(Refusal::Quota));
        assert_eq!(quota.take("north", "ben").err(), Some(Refusal::Capacity));
        slots.remove(0);
        assert!(quota.take("north", "anna").is_ok());
        slots.clear();
        assert!(quota.by_user.lock().is_empty());
    }

    // greedy: TURN allocations
    #[test]
    fn a_tenant_with_many_users_leaves_allocations_to_another() {
        let quota = Quota::new(&Pools::default(), Limits::default());
        let _first = quota.take("modest", "anna").unwrap();
        let greedy = (0..).map_while(|user: u32| quota.take("greedy", &user.to_string()).ok());
        let greedy: Vec<_> = greedy.collect();
        assert_eq!(greedy.len(), Limits::default().allocations * 4 / 5);
        assert!(quota.take("modest", "ben").is_ok());
    }
}
