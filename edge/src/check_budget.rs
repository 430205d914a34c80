//! Bounds the traffic of checks before class, or of players' bandwidth probes. Pure: time is an argument.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use longspan_proto::{
    control::{LimitUse, Tenancy},
    ids::RoomName,
    share::Tally,
};

/// The budgets are renewed this often.
const PERIOD: Duration = Duration::from_secs(60);

/// Bytes in a period. A check takes about 7 MB, so a user can make 4. The edge's budget is 133 Mbit/s.
// limit: bytes of checks, and of probes, per user and minute | room | `too_many_checks`
const PER_USER: u64 = 32_000_000;
// limit: bytes of checks, and of probes, per room and minute | room | `too_many_checks`
const PER_ROOM: u64 = 500_000_000;
// limit: bytes of probes | node: share | `too_many_checks` for the rest of the minute
// limit: bytes of checks | node: share | `too_many_checks` for the rest of the minute
const PER_EDGE: u64 = 1_000_000_000;

/// What any request counts as at least. This also bounds the table.
const MIN_COST: u64 = 100_000;

/// The bytes that were used in the current period.
#[derive(Debug, Default)]
pub(crate) struct CheckBudget {
    renewed: Option<Instant>,
    edge: Tally,
    used: HashMap<Scope, u64>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Scope {
    Room(RoomName),
    User(RoomName, String),
}

impl CheckBudget {
    /// Takes `bytes` from all budgets, or returns `false`. Anonymous users share only those of the room and the edge.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        tenancy: &Tenancy,
        room: &RoomName,
        identity: &str,
        bytes: u64,
    ) -> bool {
        self.renew(now);
        let cost = bytes.max(MIN_COST);
        let mut budgets = vec![(Scope::Room(room.clone()), PER_ROOM)];
        if !identity.is_empty() {
            budgets.push((Scope::User(room.clone(), identity.to_owned()), PER_USER));
        }
        let used = |scope| self.used.get(scope).copied().unwrap_or(0);
        let fits = cost <= PER_EDGE - self.edge.total() as u64
            && self.edge.admits(PER_EDGE as usize, &room.tenant, tenancy)
            && budgets
                .iter()
                .all(|(scope, limit)| cost <= limit - used(scope));
        if fits {
            self.edge.add(&room.tenant, cost as usize);
            for (scope, _) in budgets {
                *self.used.entry(scope).or_default() += cost;
            }
        }
        fits
    }

    /// The use of the edge's budget, under this name.
    pub(crate) fn report(&mut self, now: Instant, name: &str) -> LimitUse {
        self.renew(now);
        self.edge.report(name, PER_EDGE as usize)
    }

    fn renew(&mut self, now: Instant) {
        if self.renewed.is_none_or(|renewed| now >= renewed + PERIOD) {
            *self = CheckBudget::default();
            self.renewed = Some(now);
        }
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
            budget.take(now, &Tenancy::default(), &room, identity, bytes)
        };
        assert!(take(now, "math", "anna", PER_USER));
        assert!(!take(now, "math", "anna", 0));
        assert!(take(now, "math", "", PER_ROOM - PER_USER));
        assert!(!take(now, "math", "ben", 0));
        assert!(take(now, "art", "", PER_EDGE - PER_ROOM));
        assert!(!take(now + PERIOD / 2, "music", "carl", 0));
        assert!(take(now + PERIOD, "math", "anna", PER_USER));
    }

    // greedy: bytes of checks
    // greedy: bytes of probes
    #[test]
    fn a_tenant_with_many_rooms_leaves_bytes_to_another() {
        let (mut budget, now) = (CheckBudget::default(), Instant::now());
        let tenancy = Tenancy {
            tenants: vec!["greedy".into(), "modest".into()],
            ..Tenancy::default()
        };
        let mut check = |tenant: &str, room: u32| {
            let room = RoomName {
                tenant: tenant.parse().unwrap(),
                room: room.to_string().parse().unwrap(),
            };
            budget.take(now, &tenancy, &room, "anna", PER_EDGE / 100)
        };
        assert_eq!((0..).take_while(|room| check("greedy", *room)).count(), 80);
        assert!(check("modest", 0));
        assert_eq!(budget.report(now, "").largest_tenant, "greedy");
        assert_eq!(budget.report(now + PERIOD, "").used, 0);
    }
}
