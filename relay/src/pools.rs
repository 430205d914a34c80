//! The limits of a node that tenants share ([`longspan_proto::share`]), and their use for the node's status.

use std::sync::Arc;

use longspan_proto::{
    control::{LimitUse, Tenancy},
    share::Tally,
};
use parking_lot::Mutex;
use tokio::sync::watch;

/// All shared limits of a node.
#[derive(Debug, Default)]
pub struct Pools {
    tenancy: Arc<Mutex<Tenancy>>,
    pools: Mutex<Vec<Pool>>,
    /// The limits that their owners count themselves.
    measured: Mutex<Vec<LimitUse>>,
}

/// A number of slots that tenants share. Clones are the same pool.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Counted>);

#[derive(Debug)]
struct Counted {
    name: &'static str,
    limit: usize,
    tally: watch::Sender<Tally>,
    tenancy: Arc<Mutex<Tenancy>>,
}

/// Counts in its pool until it is dropped.
#[derive(Debug)]
pub struct Slot {
    pool: Pool,
    tenant: Mutex<String>,
}

impl Pools {
    /// A new pool, under its name in docs/reference/limits.md.
    pub fn add(&self, name: &'static str, limit: usize) -> Pool {
        let pool = Pool(Arc::new(Counted {
            name,
            limit,
            tally: watch::Sender::default(),
            tenancy: self.tenancy.clone(),
        }));
        self.pools.lock().push(pool.clone());
        pool
    }

    /// Replaces the use of all limits that are not pools. Of several with one name, the highest is kept.
    pub fn set_uses(&self, uses: impl IntoIterator<Item = LimitUse>) {
        let mut uses = Vec::from_iter(uses);
        uses.sort_by(|a, b| a.name.cmp(&b.name).then(b.used.cmp(&a.used)));
        uses.dedup_by(|a, b| a.name == b.name);
        *self.measured.lock() = uses;
    }

    /// What the controller has last said of the backbone's tenants.
    pub fn tenancy(&self) -> Tenancy {
        self.tenancy.lock().clone()
    }

    /// Takes the controller's message.
    pub fn set_tenancy(&self, tenancy: Tenancy) {
        *self.tenancy.lock() = tenancy;
    }

    /// The limits that are in use.
    pub(crate) fn report(&self) -> Vec<LimitUse> {
        let of_pool = |Pool(pool): &Pool| pool.tally.borrow().report(pool.name, pool.limit);
        let mut all = Vec::from_iter(self.pools.lock().iter().map(of_pool));
        all.extend(self.measured.lock().iter().cloned());
        all.retain(|usage| usage.used > 0);
        all
    }
}

impl Pool {
    /// The number of its slots.
    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// The number of those that are taken.
    pub fn used(&self) -> usize {
        self.0.tally.borrow().total()
    }

    /// Whether [`take`](Pool::take) would succeed.
    pub fn admits(&self, tenant: &str) -> bool {
        self.fits(&self.0.tally.borrow(), tenant)
    }

    /// A slot, unless the tenant has its share or none is free.
    pub fn take(&self, tenant: &str) -> Option<Slot> {
        let take = |tally: &mut Tally| self.fits(tally, tenant) && tally.add(tenant, 1) > 0;
        self.0.tally.send_if_modified(take).then(|| Slot {
            pool: self.clone(),
            tenant: Mutex::new(tenant.to_owned()),
        })
    }

    /// Reports each slot that is taken or freed.
    pub fn changes(&self) -> watch::Receiver<Tally> {
        self.0.tally.subscribe()
    }

    fn fits(&self, tally: &Tally, tenant: &str) -> bool {
        tally.admits(self.0.limit, tenant, &self.0.tenancy.lock())
    }
}

impl Slot {
    /// Its pool.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Counts it for this tenant from now on, unless that has its share. Returns whether it does.
    pub fn assign(&self, tenant: &str) -> bool {
        let mut holder = self.tenant.lock();
        *holder == tenant
            || self.pool.0.tally.send_if_modified(|tally| {
                tally.remove(&holder, 1);
                let fits = self.pool.fits(tally, tenant);
                if fits {
                    tenant.clone_into(&mut holder);
                }
                tally.add(&holder, 1);
                fits
            })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let tenant = self.tenant.get_mut();
        (self.pool.0.tally).send_modify(|tally| tally.remove(tenant, 1));
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::share::UNKNOWN;

    use super::*;

    // greedy: room calls
    // greedy: group queries
    #[test]
    fn slots_count_for_their_tenant_until_they_are_dropped() {
        let pools = Pools::default();
        let (pool, tenants) = (pools.add("seats", 10), vec!["a".into(), "b".into()]);
        pools.set_tenancy(Tenancy {
            tenants,
            ..Tenancy::default()
        });
        let greedy: Vec<_> = std::iter::from_fn(|| pool.take("a")).collect();
        let late = pool.take(UNKNOWN).unwrap();
        assert_eq!((greedy.len(), late.assign("a")), (8, false));
        assert!(late.assign("b") && greedy[0].assign("a"));
        let usage = pools.report().remove(0);
        assert_eq!((usage.used, &*usage.largest_tenant), (9, "a"));
        drop((greedy, late));
        assert_eq!(pools.report(), []);
    }
}
