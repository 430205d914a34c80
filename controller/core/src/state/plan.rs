//! Changes of overrides and policies. The state plans them, the platform writes them through the store's collections, and
//! the state learns the result from its watch.

use longspan_proto::ids::RoomName;
use longspan_store::{Collection, Error, Id, Leader, ROOT, Resource, Revision, Transaction};

use super::{
    Event,
    key::{Key, Target},
    resource::{Override, Policy, PolicyClass},
    store::Store,
};

/// What one transaction changes.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    pub(super) overrides: Vec<Edit<Override>>,
    pub(super) policies: Vec<Edit<Policy>>,
    /// A policy class that is new, or unused and about to be deleted.
    pub(super) class: Option<Edit<PolicyClass>>,
    /// The actor and the event of its audit record.
    pub(super) record: Option<(String, Event)>,
}

/// The new value of a resource; none deletes it.
#[derive(Debug, Clone)]
pub(super) struct Edit<R: Resource<Id: std::fmt::Debug>> {
    pub id: R::Id,
    /// It applies only to this revision; none: only if the resource does not exist.
    pub revision: Option<Revision>,
    pub value: Option<R>,
}

impl Plan {
    /// The rooms whose policies it changes.
    pub fn rooms(&self) -> impl Iterator<Item = &RoomName> {
        self.policies.iter().map(|edit| &edit.id)
    }
}

impl<R: Resource<Id: std::fmt::Debug>> Edit<R> {
    /// An edit of the resource as the state knows it.
    pub fn new(store: &Store, id: R::Id, value: Option<R>) -> Edit<R> {
        let stored = Key::parse(&R::key(&id)).and_then(|key| store.mirror().get(&key));
        Edit {
            id,
            revision: stored.map(|stored| stored.revision),
            value,
        }
    }

    fn write(&self, tx: &mut Transaction, all: &Collection<R>) -> Result<(), Error> {
        all.expect(tx, &self.id, self.revision);
        match &self.value {
            Some(value) => all.put(tx, &self.id, value),
            None => all.delete(tx, &self.id).map(drop),
        }
    }
}

/// The collections that plans change. They are not cached, because the state has their resources.
#[derive(Clone)]
pub struct Collections {
    overrides: Collection<Override>,
    policies: Collection<Policy>,
    classes: Collection<PolicyClass>,
}

impl Collections {
    /// Those of a leader.
    pub fn new(leader: &Leader) -> Collections {
        Collections {
            overrides: leader.collection(),
            policies: leader.collection(),
            classes: leader.collection(),
        }
    }

    /// For transactions that are committed without a leader, as in the simulation.
    pub fn detached() -> Collections {
        Collections {
            overrides: Collection::detached(&[]),
            policies: Collection::detached(&[]),
            classes: Collection::detached(&[]),
        }
    }

    /// Adds a plan to a transaction.
    pub fn write(&self, tx: &mut Transaction, plan: &Plan) -> Result<(), Error> {
        if let Some((actor, event)) = plan.record.clone() {
            tx.audit_event(actor, event);
        }
        plan.overrides
            .iter()
            .try_for_each(|edit| edit.write(tx, &self.overrides))?;
        plan.policies
            .iter()
            .try_for_each(|edit| edit.write(tx, &self.policies))?;
        plan.class
            .iter()
            .try_for_each(|edit| edit.write(tx, &self.classes))
    }
}

impl Resource for Override {
    const KIND: &str = "override";
    const KEYS: &[&str] = &["overrides/{}"];
    const IS_CACHED: bool = false;
    type Id = Target;
}

impl Resource for Policy {
    const KIND: &str = "room policy";
    const KEYS: &[&str] = &["tenants/{}/rooms/{}/policy"];
    const IS_CACHED: bool = false;
    type Id = RoomName;
}

impl Resource for PolicyClass {
    const KIND: &str = "policy class";
    const KEYS: &[&str] = &["classes/{}"];
    const IS_CACHED: bool = false;
    type Id = u8;
}

impl Id for Target {
    fn parts(&self) -> Vec<String> {
        let mut key = Key::Override(self.clone()).to_string();
        vec![key.split_off(Override::prefix().len())]
    }

    fn parse(parts: &[&str]) -> Option<Target> {
        match Key::parse(&format!("{ROOT}overrides/{}", parts.first()?))? {
            Key::Override(target) => Some(target),
            _ => None,
        }
    }
}
