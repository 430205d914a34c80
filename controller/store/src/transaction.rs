//! A change that is being planned. Nothing is written until [`Leader::commit`](crate::Leader::commit).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_api::Event;
use longspan_proto::ids::Tenant;

use crate::{Author, Compare, Revision, Txn, Write, cache::Feed};

/// Changes of resources and their audit records, which are committed together or not at all. The commit fails if
/// another controller has been elected, or if a resource has changed since the transaction read it.
#[derive(Default)]
pub struct Transaction {
    /// The revision of each key that was read.
    pub(crate) reads: BTreeMap<String, Option<Revision>>,
    pub(crate) writes: BTreeMap<String, Write>,
    included: Txn,
    /// Each with its actor in the audit log; none: it is not audited.
    pub(crate) events: Vec<(Option<String>, Event)>,
    /// The owners of the resources that it changes. If there is one, its audit records name it.
    pub(crate) tenants: BTreeSet<Tenant>,
    /// New resources count against their limits until this is dropped.
    pub(crate) reservations: Vec<Arc<()>>,
    /// The part of the cache that was needed, and is still being read.
    pub(crate) awaited: Option<Arc<Feed>>,
}

impl Transaction {
    /// Adds an audit record: the `kind` `name` was `action`.
    pub fn audit(&mut self, author: &Author, kind: &str, name: impl ToString, action: &str) {
        let event = Event::Changed {
            kind: kind.to_owned(),
            name: name.to_string(),
            action: action.to_owned(),
            reason: author.reason.clone(),
            owner: author.owner.clone(),
        };
        self.audit_event(author.actor(), event);
    }

    /// Adds an audit record with an event of its own.
    pub fn audit_event(&mut self, actor: String, event: Event) {
        self.events.push((Some(actor), event));
    }

    /// Names the tenant in its audit records. A change of a tenant's resource does so by itself.
    pub fn concerns(&mut self, tenant: &Tenant) {
        self.tenants.insert(tenant.clone());
    }

    /// Adds an event for the log and the event stream, but not for the audit log.
    pub fn report(&mut self, event: Event) {
        self.events.push((None, event));
    }

    /// Adds conditions and writes on the keys of the controller's pure state, which keeps its own copy of them.
    pub fn include(&mut self, txn: Txn) {
        self.included.compares.extend(txn.compares);
        self.included.writes.extend(txn.writes);
    }

    /// Takes its conditions and writes.
    pub fn take(&mut self) -> Txn {
        let mut txn = std::mem::take(&mut self.included);
        let reads = std::mem::take(&mut self.reads).into_iter();
        (txn.compares).extend(reads.map(|(key, revision)| Compare::unchanged(key, revision)));
        (txn.writes).extend(std::mem::take(&mut self.writes).into_values());
        txn
    }
}
