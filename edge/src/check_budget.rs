//! Bounds the traffic of checks before class, or of players' bandwidth probes. Pure: time is an argument.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use longspan_proto::ids::RoomName;

/// The budgets are renewed this often.
const PERIOD: Duration = Duration::from_secs(60);

/// Bytes in a period. A check takes about 7 MB, so a user can make 4. The edge's budget is 133 Mbit/s.
const PER_USER: u64 = 32_000_000;
const PER_ROOM: u64 = 500_000_000;
const PER_EDGE: u64 = 1_000_000_000;

/// What any request counts as at least. This also bounds the table.
const MIN_COST: u64 = 100_000;

/// The bytes that were used in the current period.
#[derive(Debug, Default)]
pub(crate) struct CheckBudget {
    renewed: Option<Instant>,
    used: HashMap<Scope, u64>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Scope {
    Edge,
    Room(RoomName),
    User(RoomName, String),
}

impl CheckBudget {
    /// Takes `bytes` from all budgets, or returns `false`. Anonymous users share only those of the room and the edge.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        room: &RoomName,
        identity: &str,
        bytes: u64,
    ) -> bool {
        if self.renewed.is_none_or(|renewed| now >= renewed + PERIOD) {
            self.renewed = Some(now);
            self.used.clear();
        }
        let cost = bytes.max(MIN_COST);
        let mut budgets = vec![
            (Scope::Edge, PER_EDGE),
            (Scope::Room(room.clone()), PER_ROOM),
        ];
        if !identity.is_empty() {
            budgets.push((Scope::User(room.clone(), identity.to_owned()), PER_USER));
        }
        let used = |scope| self.used.get(scope).copied().unwrap_or(0);
        let fits = budgets
            .iter()
            .all(|(scope, limit)| cost <= limit - used(scope));
        if fits {
            for (scope, _) in budgets {
                *self.used.entry(scope).or_default() += cost;
            }
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::Tenant;

    use super::*;

    #[test]
    fn a_user_a_room_and_the_edge_each_have_a_budget() {
        let (mut budget, now) = (CheckBudget::default(), Instant::now());
        let mut take = |now, room: &str, identity, bytes| {
            let room = RoomName {
                tenant: Tenant::default_tenant(),
                room: room.parse().unwrap(),
            };
            budget.take(now, &room, identity, bytes)
        };
        assert!(take(now, "math", "anna", PER_USER));
        assert!(!take(now, "math", "anna", 0));
        assert!(take(now, "math", "", PER_ROOM - PER_USER));
        assert!(!take(now, "math", "ben", 0));
        assert!(take(now, "art", "", PER_EDGE - PER_ROOM));
        assert!(!take(now + PERIOD / 2, "music", "carl", 0));
        assert!(take(now + PERIOD, "math", "anna", PER_USER));
    }
}
