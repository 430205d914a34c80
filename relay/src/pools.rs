//! The limits of a node that tenants and users share ([`longspan_proto::share`]), and their use for the node's status.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, LazyLock},
};

use longspan_proto::{
    control::{LimitUse, Tenancy},
    ids::RoomName,
    share::{Tally, admits_user},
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
    /// Locked after `tally`. It has no user without a slot.
    by_user: Mutex<HashMap<User, usize>>,
    tenancy: Arc<Mutex<Tenancy>>,
}

/// Counts in its pool until it is dropped.
#[derive(Debug)]
pub struct Slot {
    pool: Pool,
    holder: Mutex<(String, Option<User>)>,
}

/// Somebody who has a share of each pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct User(u64);

impl User {
    /// An identity in a room. Users without a token cannot be told apart, and have no share.
    pub fn new(room: &RoomName, identity: &str) -> Option<User> {
        (!identity.is_empty()).then(|| User::named((room, identity)))
    }

    /// A client that has shown no token yet. An IPv6 host can use all addresses of its /64.
    pub fn at(address: IpAddr) -> User {
        match address.to_canonical() {
            IpAddr::V6(address) => User::named(address & Ipv6Addr::from_bits(u128::MAX << 64)),
            address => User::named(address),
        }
    }

    fn named(name: impl Hash) -> User {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        User(HASHER.hash_one(name))
    }
}

impl Pools {
    /// A new pool, under its name in docs/reference/limits.md.
    pub fn add(&self, name: &'static str, limit: usize) -> Pool {
        let pool = Pool(Arc::new(Counted {
            name,
            limit,
            tally: watch::Sender::default(),
            by_user: Mutex::default(),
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
    pub fn admits(&self, tenant: &str, user: Option<User>) -> bool {
        self.fits(&self.0.tally.borrow(), tenant, user)
    }

    /// A slot, unless the tenant or the user has its share, or none is free.
    pub fn take(&self, tenant: &str, user: Option<User>) -> Option<Slot> {
        let take = |tally: &mut Tally| {
            let fits = self.fits(tally, tenant, user);
            if fits {
                self.add(tally, tenant, user);
            }
            fits
        };
        self.0.tally.send_if_modified(take).then(|| Slot {
            pool: self.clone(),
            holder: Mutex::new((tenant.to_owned(), user)),
        })
    }

    /// Reports each slot that is taken or freed.
    pub fn changes(&self) -> watch::Receiver<Tally> {
        self.0.tally.subscribe()
    }

    fn fits(&self, tally: &Tally, tenant: &str, user: Option<User>) -> bool {
        let own = |user| self.0.by_user.lock().get(&user).copied().unwrap_or(0);
        tally.admits(self.0.limit, tenant, &self.0.tenancy.lock())
            && user.is_none_or(|user| admits_user(self.0.limit, tally.total(), own(user)))
    }

    fn add(&self, tally: &mut Tally, tenant: &str, user: Option<User>) {
        tally.add(tenant, 1);
        if let Some(user) = user {
            *self.0.by_user.lock().entry(user).or_default() += 1;
        }
    }

    fn remove(&self, tally: &mut Tally, tenant: &str, user: Option<User>) {
        tally.remove(tenant, 1);
        let Some(user) = user else { return };
        let mut by_user = self.0.by_user.lock();
        match by_user.get_mut(&user) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(by_user.remove(&user)),
        }
    }
}

impl Slot {
    /// Its pool.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Counts it for this tenant and user from now on, unless one of them has its share. Returns whether it does.
    pub fn assign(&self, tenant: &str, user: Option<User>) -> bool {
        let (pool, mut holder) = (&self.pool, self.holder.lock());
        (&*holder.0, holder.1) == (tenant, user)
            || pool.0.tally.send_if_modified(|tally| {
                pool.remove(tally, &holder.0, holder.1);
                let fits = pool.fits(tally, tenant, user);
                if fits {
                    *holder = (tenant.to_owned(), user);
                }
                pool.add(tally, &holder.0, holder.1);
                fits
            })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let (tenant, user) = self.holder.get_mut();
        (self.pool.0.tally).send_modify(|tally| self.pool.remove(tally, tenant, *user));
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::share::UNKNOWN;

    use super::*;

    #[test]
    fn a_client_has_a_share_by_its_address_and_then_by_its_identity() {
        let pool = Pools::default().add("connections", 90);
        let connect = |address: &str| pool.take(UNKNOWN, Some(User::at(address.parse().unwrap())));
        let greedy = Vec::from_iter((1..).map_while(|n| connect(&format!("2001:db8::{n}"))));
        assert_eq!(greedy.len(), 30);
        let room = RoomName {
            tenant: "a".parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        let [anna, ben] = ["anna", "ben"].map(|identity| User::new(&room, identity));
        assert!(greedy.iter().all(|slot| slot.assign("a", anna)));
        let further = connect("2001:db8::1").unwrap();
        assert!(!further.assign("a", anna) && further.assign("a", ben));
        drop((greedy, further));
        assert!(pool.0.by_user.lock().is_empty());
    }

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
        let greedy: Vec<_> = std::iter::from_fn(|| pool.take("a", None)).collect();
        let late = pool.take(UNKNOWN, None).unwrap();
        assert_eq!((greedy.len(), late.assign("a", None)), (8, false));
        assert!(late.assign("b", None) && greedy[0].assign("a", None));
        let usage = pools.report().remove(0);
        assert_eq!((usage.used, &*usage.largest_tenant), (9, "a"));
        drop((greedy, late));
        assert_eq!(pools.report(), []);
    }
}
