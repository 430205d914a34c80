//! The numbers of policy classes, which route tables and tickets contain.
//!
//! A class that nothing has used for a while is deleted, and its number may then mean another class. A node that
//! missed this finds no paths or unsuitable ones, but never leaves its countries: tickets name them, too.

use std::{collections::BTreeSet, time::Duration};

use longspan_routing::Router;

use super::Policies;
use crate::state::{
    PoliciesMut, RequestError,
    calls::Initiator,
    key::Key,
    plan::{Edit, Plan},
    resource,
    store::Store,
};

/// How long a class stays after its last use: far longer than the commit of a policy that uses it again takes.
const KEPT_UNUSED: Duration = Duration::from_secs(120);

impl Policies {
    /// Writes the class that a policy is about to use, if that is needed. An unused class is written again, so that its
    /// deletion and its new use cannot both succeed.
    pub(super) fn plan_class(
        &self,
        store: &Store,
        router: &Router,
        policy: &resource::Policy,
    ) -> Plan {
        let class = policy.paths.as_ref().and_then(|paths| {
            let edit = Edit::new(store, paths.number, Some(paths.class.clone()));
            if router.classes().get(paths.number).is_none() {
                // Even a resource that this program cannot read keeps its number.
                return Some(Edit {
                    revision: None,
                    ..edit
                });
            }
            (self.unused_classes.contains_key(&paths.number) || edit.revision.is_none())
                .then_some(edit)
        });
        Plan {
            class,
            ..Plan::default()
        }
    }

    /// A policy class was written.
    pub fn class_stored(&mut self, number: u8) {
        self.unused_classes.remove(&number);
    }
}

impl PoliciesMut<'_> {
    /// Deletes the classes that have been unused for long enough.
    pub fn reclaim_classes(&mut self) {
        let used = self.classes_in_use();
        let known = self.router.classes().iter().map(|(number, _)| number);
        let since = |number| self.policies.unused_classes.get(&number).copied();
        let unused = known.filter(|number| !used.contains(number));
        let unused: Vec<_> = unused
            .map(|it| (it, since(it).unwrap_or(self.cx.now.time)))
            .collect();
        for (number, since) in &unused {
            if self.cx.now.time.saturating_since(*since) >= KEPT_UNUSED {
                self.store.commit_unaudited(
                    self.cx,
                    Initiator::UnusedClass,
                    vec![(Key::Class(*number), None)],
                );
            }
        }
        self.policies.unused_classes = unused.into_iter().collect();
    }

    /// The default class, and those of rooms' policies, tenants' policies and published streams.
    fn classes_in_use(&self) -> BTreeSet<u8> {
        let tenants = self
            .policies
            .tenants
            .values()
            .filter_map(|it| it.policy.as_ref());
        let policies = self.policies.by_room.values().chain(tenants);
        let streams = self.rooms.values().flat_map(|room| room.streams.values());
        let all = (policies.map(|it| &it.paths)).chain(streams.map(|it| &it.resource.paths));
        all.flatten().map(|paths| paths.number).chain([0]).collect()
    }

    /// A policy class was deleted. Returns whether it is unused: one that is in use keeps its paths.
    pub fn class_deleted(&mut self, number: u8) -> bool {
        let is_unused = !self.classes_in_use().contains(&number);
        if is_unused {
            self.policies.unused_classes.remove(&number);
            self.policies.class_authors.remove(&number);
        }
        is_unused
    }
}

/// The number of a class, or the one that it would get. The router learns a new class from the store.
pub(super) fn class_number(
    router: &Router,
    class: &resource::PolicyClass,
) -> Result<u8, RequestError> {
    let number = router.classes().clone().number(&class.policy());
    number.map_err(|why| {
        RequestError::Refused(format!(
            "{why}; use the mode and countries of another policy, or reset one and retry in 4 minutes"
        ))
    })
}
