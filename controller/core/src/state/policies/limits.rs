//! What keeps one tenant, or a year of classes, from using up policies and policy classes (docs/operator/limits.md).

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::LimitUsage;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_routing::Router;
use longspan_store::MAX_OVER;
use longspan_topology::policy::MAX_CLASSES;

use super::{
    Policies,
    expiry::{ALWAYS_KEPT, MIN_AGE_MS},
};
use crate::state::{
    PoliciesMut, RequestError,
    context::Context,
    resource::{PathPolicy, Policy, Retention},
    rooms::of_tenant,
};

/// Once half of the classes are taken, a tenant with this many gets no new one.
const CLASS_SHARE: usize = 4;

impl Policies {
    /// Refuses a further policy of a tenant that is at its limit.
    pub(super) fn check_policy_count(
        &self,
        cx: &Context,
        tenant: &Tenant,
    ) -> Result<(), RequestError> {
        let (all, limit) = (&self.by_room, cx.limits.policies);
        if all.len() < limit || of_tenant(all, tenant).count() < limit {
            return Ok(());
        }
        let (over, live): (Vec<_>, Vec<_>) =
            of_tenant(all, tenant).partition(|(name, policy)| self.is_over(cx, name, policy));
        let why = if live.len() >= limit {
            format!(
                "the limit of {limit} room policies per tenant is reached; reset a policy that is no longer needed"
            )
        } else if over.len() >= MAX_OVER {
            format!(
                "the limit of {MAX_OVER} room policies of ended classes per tenant is reached; reset some"
            )
        } else {
            return Ok(());
        };
        Err(RequestError::Refused(why))
    }

    /// Whether it came with a class that is over, and so uses up no part of its tenant's limit.
    fn is_over(&self, cx: &Context, name: &RoomName, policy: &Policy) -> bool {
        policy.is_with_room
            && (policy.expiry.is_some_and(|expiry| expiry.gone_ms.is_some())
                || match self.control(name) {
                    Some(control) => !control.is_created(),
                    None => policy.since_ms + MIN_AGE_MS < cx.now.unix_ms,
                })
    }

    /// Refuses a new class that other tenants may need. Those without countries are few, and of use to all.
    pub(super) fn check_class_share(
        &self,
        router: &Router,
        tenant: &Tenant,
        paths: &PathPolicy,
    ) -> Result<(), RequestError> {
        let classes = router.classes();
        if classes.get(paths.number).is_some()
            || paths.class.residency.is_empty()
            || classes.iter().count() < MAX_CLASSES / 2
            || !self.has_other_tenants(tenant)
        {
            return Ok(());
        }
        let used = of_tenant(&self.by_room, tenant)
            .filter_map(|(_, policy)| Some(policy.paths.as_ref()?.number));
        let added = self
            .class_authors
            .iter()
            .filter(|(_, author)| *author == tenant);
        let own = BTreeSet::from_iter(used.chain(added.map(|(number, _)| *number))).len();
        if own < CLASS_SHARE {
            return Ok(());
        }
        Err(RequestError::Refused(format!(
            "tenant {tenant} has {own} combinations of mode and countries, and the remaining ones are reserved for \
             tenants with fewer than {CLASS_SHARE}; use the mode and countries of another policy"
        )))
    }

    /// The use of the limits on policies and classes.
    pub fn policy_limits(&self, cx: &Context, router: &Router) -> Vec<LimitUsage> {
        let mut counts = BTreeMap::<&str, usize>::new();
        let policies = self.by_room.iter();
        for (name, _) in policies.filter(|(name, policy)| !self.is_over(cx, name, policy)) {
            *counts.entry(&name.tenant).or_default() += 1;
        }
        let own = |(tenant, used)| {
            LimitUsage::new("room policies", Some(tenant), used, cx.limits.policies)
        };
        let classes = router.classes().iter().count();
        let shared = [LimitUsage::new(
            "policy classes",
            None,
            classes,
            MAX_CLASSES,
        )];
        counts.into_iter().map(own).chain(shared).collect()
    }
}

impl PoliciesMut<'_> {
    /// Whether its room is over, and deleting it would widen no residency and extend no retention.
    pub(super) fn is_obsolete(&self, name: &RoomName, policy: &Policy) -> bool {
        let residency = |policy: &Policy| {
            let paths = policy
                .paths
                .as_ref()
                .filter(|paths| !paths.class.residency.is_empty());
            paths.map(|paths| (paths.class.residency.clone(), paths.scope))
        };
        policy.is_with_room
            && !policy.is_locked
            && self.policies.by_room.len() > ALWAYS_KEPT
            && policy.since_ms + MIN_AGE_MS < self.cx.now.unix_ms
            && self.policies.control(name).is_none()
            && !self.rooms.contains_key(name)
            && policy.retention == Retention::default()
            && residency(policy)
                == self
                    .policies
                    .default_policy(&name.tenant)
                    .and_then(residency)
    }
}
