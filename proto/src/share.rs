//! A tenant's and a user's share of a limit that they have in common with others (docs/operator/limits.md).
//!
//! On a backbone with several tenants, a tenant gets no more once it holds [`FACTOR`] times what is still free. So one
//! tenant can take 80 %, the next one 80 % of the rest, and many small ones nearly everything. No capacity is set aside
//! for tenants that do not use it, and nobody has to know how many there are. Switches divide their buffers in this way
//! ("dynamic thresholds").

use std::collections::BTreeMap;

use crate::control::{LimitUse, Tenancy};

/// See the [module](self).
pub const FACTOR: usize = 4;

/// Stands for the tenant of what is in use before its tenant is known.
pub const UNKNOWN: &str = "";

/// Whether a tenant gets more of `limit`, of which `total` is in use. `own` counts its part, and is called only if that
/// matters. `has_others`: the backbone has other tenants.
pub fn admits(limit: usize, total: usize, has_others: bool, own: impl FnOnce() -> usize) -> bool {
    let share = limit.saturating_sub(total).saturating_mul(FACTOR);
    total < limit && (total < share || !has_others || own() < share)
}

/// What one user gets of any limit, as long as something is free.
const USER_MINIMUM: usize = 8;

/// Whether a user who holds `own` gets more of `limit`, of which `total` is in use. It gets no more once it holds half as
/// much as is still free, so at most a third. That is far more than a person needs, because some applications give one token to
/// a whole audience.
pub fn admits_user(limit: usize, total: usize, own: usize) -> bool {
    total < limit && own < USER_MINIMUM.max((limit - total) / 2)
}

/// Keeps `limit` items, of which every tenant gets equally many or all of its own. Each tenant's first ones are kept.
pub fn truncate<T>(items: &mut Vec<T>, limit: usize, tenant: impl Fn(&T) -> &str) {
    if items.len() > limit {
        let mut seen = Tally::default();
        let rank = |item: T| (seen.add(tenant(&item), 1), item);
        let mut ranked: Vec<_> = items.drain(..).map(rank).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        items.extend(ranked.into_iter().take(limit).map(|(_, item)| item));
    }
}

impl Tenancy {
    /// Whether the backbone has a tenant other than this one.
    pub fn has_others(&self, tenant: &str) -> bool {
        self.tenants.iter().any(|other| other != tenant)
    }
}

/// How much of something each tenant holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    total: usize,
    by_tenant: BTreeMap<String, usize>,
}

impl Tally {
    /// Counts more for a tenant, and returns what it holds then.
    pub fn add(&mut self, tenant: &str, amount: usize) -> usize {
        self.total += amount;
        match self.by_tenant.get_mut(tenant) {
            Some(own) => *own += amount,
            None if amount > 0 => drop(self.by_tenant.insert(tenant.to_owned(), amount)),
            None => {}
        }
        self.of(tenant)
    }

    /// Counts less for a tenant, at most what it holds.
    pub fn remove(&mut self, tenant: &str, amount: usize) {
        if let Some(own) = self.by_tenant.get_mut(tenant) {
            self.total -= amount.min(*own);
            *own = own.saturating_sub(amount);
            if *own == 0 {
                self.by_tenant.remove(tenant);
            }
        }
    }

    /// What all tenants hold.
    pub fn total(&self) -> usize {
        self.total
    }

    /// What one tenant holds.
    pub fn of(&self, tenant: &str) -> usize {
        self.by_tenant.get(tenant).copied().unwrap_or(0)
    }

    /// The tenant that holds the most.
    pub fn largest(&self) -> Option<&str> {
        let known = self.by_tenant.iter().filter(|(name, _)| *name != UNKNOWN);
        Some(known.max_by_key(|(_, own)| **own)?.0)
    }

    /// Whether a tenant has to leave something to others: the backbone has some, or some hold a part.
    pub fn has_others(&self, tenant: &str, tenancy: &Tenancy) -> bool {
        tenancy.has_others(tenant) || self.of(tenant) + self.of(UNKNOWN) < self.total
    }

    /// Whether a tenant gets more of `limit`.
    pub fn admits(&self, limit: usize, tenant: &str, tenancy: &Tenancy) -> bool {
        let has_others = tenant != UNKNOWN && self.has_others(tenant, tenancy);
        admits(limit, self.total, has_others, || self.of(tenant))
    }

    /// The use of the limit of this name.
    pub fn report(&self, name: &str, limit: usize) -> LimitUse {
        LimitUse {
            name: name.to_owned(),
            used: self.total as u64,
            limit: limit as u64,
            largest_tenant: self.largest().unwrap_or_default().to_owned(),
        }
    }
}

impl<'a> FromIterator<(&'a str, usize)> for Tally {
    fn from_iter<I: IntoIterator<Item = (&'a str, usize)>>(amounts: I) -> Tally {
        let mut tally = Tally::default();
        for (tenant, amount) in amounts {
            tally.add(tenant, amount);
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenancy(tenants: &[&str]) -> Tenancy {
        Tenancy {
            tenants: tenants.iter().map(|&name| name.to_owned()).collect(),
            ..Tenancy::default()
        }
    }

    fn take_all(tally: &mut Tally, tenant: &str, tenancy: &Tenancy) -> usize {
        while tally.admits(1_000, tenant, tenancy) {
            tally.add(tenant, 1);
        }
        tally.of(tenant)
    }

    #[test]
    fn an_only_tenant_gets_everything() {
        for tenancy in [tenancy(&[]), tenancy(&["a"])] {
            let mut tally = Tally::from_iter([(UNKNOWN, 10)]);
            assert_eq!(take_all(&mut tally, "a", &tenancy), 990);
        }
    }

    #[test]
    fn each_greedy_tenant_leaves_a_fifth_of_what_it_found() {
        let (mut tally, tenancy) = (Tally::default(), tenancy(&["a", "b"]));
        let taken = ["a", "b", "c"].map(|tenant| take_all(&mut tally, tenant, &tenancy));
        assert_eq!(taken, [800, 160, 32]);
        assert_eq!(tally.largest(), Some("a"));
        tally.remove("a", 900);
        assert_eq!((tally.total(), tally.largest()), (192, Some("b")));
    }

    #[test]
    fn each_greedy_user_leaves_two_thirds_of_what_it_found() {
        let taken = |limit, before| (0..).find(|own| !admits_user(limit, before + own, *own));
        let all = [(1_000, 0), (1_000, 333), (1_000, 990), (5, 0)];
        assert_eq!(
            all.map(|(limit, before)| taken(limit, before).unwrap()),
            [333, 222, 8, 5]
        );
    }

    #[test]
    fn many_small_tenants_use_nearly_everything() {
        let (mut tally, tenancy) = (Tally::default(), tenancy(&["a", "b"]));
        for tenant in (0..2_000).map(|n| (n % 200).to_string()) {
            if tally.admits(1_000, &tenant, &tenancy) {
                tally.add(&tenant, 1);
            }
        }
        assert!((995..=1_000).contains(&tally.total()), "{}", tally.total());
    }

    #[test]
    fn truncation_takes_from_the_largest_tenants() {
        let mut items = vec!["a1", "a2", "a3", "a4", "b1", "c1", "c2", "c3"];
        truncate(&mut items, 5, |item| &item[..1]);
        assert_eq!(items, ["a1", "b1", "c1", "a2", "c2"]);
    }
}
