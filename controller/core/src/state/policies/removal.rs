//! What the removal of a tenant does to its rooms' policies (docs/decisions/resources.md).

use std::collections::BTreeSet;

use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::{BULK, Txn, Write, encode};

use super::super::{
    State,
    key::Key,
    resource::{Policy, Retention, Scope},
};

impl State {
    /// The next transaction that removes a tenant's room policies, and its rooms. None: they are removed.
    pub fn plan_policy_removal(&self, tenant: &Tenant) -> Option<(Txn, Vec<RoomName>)> {
        let own = self.policies.by_room.keys();
        let own = own.filter(|name| name.tenant == *tenant);
        let rooms = self.rooms_of(tenant).map(|(name, _)| name);
        let names: BTreeSet<&RoomName> = own.chain(rooms).collect();
        let removals = names
            .into_iter()
            .filter_map(|name| Some((name, self.policy_removal(name)?)));
        let (mut txn, mut changed) = (Txn::default(), Vec::new());
        for (name, write) in removals.take(BULK) {
            let key = Key::Policy(name.clone());
            txn.compares.push(self.unchanged(&key));
            txn.writes.push(write);
            changed.push(name.clone());
        }
        (!changed.is_empty()).then_some((txn, changed))
    }

    /// Relays keep the settings of a policy that only disappears, so that of a room with a log is reset first. A
    /// residency that binds the log stays, also if it is the tenant's default.
    fn policy_removal(&self, name: &RoomName) -> Option<Write> {
        let key = Key::Policy(name.clone()).to_string();
        let own = self.policies.by_room.get(name);
        if self.rooms.get(name).is_none_or(|room| room.group.is_none()) {
            return own.map(|_| Write::Delete(key));
        }
        let paths = self
            .path_policy_of(name)
            .filter(|paths| paths.scope == Scope::All);
        let is_removed = match paths {
            Some(_) => own.is_some_and(|own| own.is_orphaned),
            None => own.is_none_or(Policy::is_reset),
        };
        let rest = Policy {
            version: self.next_policy_version(name),
            retention: Retention::default(),
            is_orphaned: paths.is_some(),
            is_with_room: false,
            expiry: None,
            is_locked: false,
            paths,
            reason: "its tenant was removed".to_owned(),
            owner: String::new(),
            since_ms: self.now.unix_ms,
        };
        (!is_removed).then(|| Write::put(key, encode(&rest)))
    }

    /// A room of a removed tenant whose log is still bound by its residency.
    pub fn orphaned_room(&self, tenant: &Tenant) -> Option<RoomName> {
        let mut policies = self.policies.by_room.iter();
        let orphaned = policies.find(|(name, policy)| policy.is_orphaned && name.tenant == *tenant);
        orphaned.map(|(name, _)| name.clone())
    }
}
