//! The default policies of tenants. They apply where a room's own policy has no value.

use longspan_proto::ids::{Generation, RoomName, Tenant};
use longspan_routing::Router;

use super::{
    Policies,
    lock::{is_within, new_lock},
    requests::{check_residency, merge, new_path_policy},
};
use crate::state::{
    DefaultPolicyRequest, RequestError, context::Context, nodes::Nodes, overrides::Overrides,
    plan::Plan, resource::Policy, store::Store,
};

impl Policies {
    pub fn default_policy(&self, tenant: &Tenant) -> Option<&Policy> {
        self.tenants.get(tenant)?.policy.as_ref()
    }

    /// A room's own policy, completed by its tenant's. Paths from before the tenant's lock apply only if they are within it.
    pub fn policy_of(&self, room: &RoomName) -> Option<Policy> {
        combine(self.by_room.get(room), self.default_policy(&room.tenant))
    }

    /// The policy that a request results in, and what has to be stored with it.
    pub fn plan_default_policy(
        &self,
        cx: &Context,
        store: &Store,
        nodes: &Nodes,
        overrides: &Overrides,
        router: &Router,
        request: &DefaultPolicyRequest,
    ) -> Result<(Policy, Plan), RequestError> {
        check_residency(nodes, &request.paths, request.force)?;
        let before = self
            .default_policy(&request.tenant)
            .filter(|_| !request.reset);
        let paths = before.and_then(|it| it.paths.clone());
        let paths = new_path_policy(
            nodes,
            overrides,
            router,
            &request.paths,
            paths,
            request.force,
        )?;
        let policy = Policy {
            is_locked: new_lock(request.paths.lock, before, paths.as_ref())?,
            expiry: None,
            // Above the versions of all rooms' own policies, which were committed since theirs were chosen.
            version: Generation(store.wire_revision()),
            retention: merge(
                request.retention,
                before.map(|it| it.retention).unwrap_or_default(),
            ),
            paths,
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            since_ms: cx.now.unix_ms,
            is_orphaned: false,
            is_with_room: false,
        };
        let class = self.plan_class(store, router, &policy);
        Ok((policy, class))
    }
}

/// A room's own policy, completed by its tenant's.
pub(crate) fn combine(own: Option<&Policy>, default: Option<&Policy>) -> Option<Policy> {
    match (own, default) {
        (Some(own), Some(default)) => Some(Policy {
            version: own.version.max(default.version),
            retention: merge(own.retention, default.retention),
            paths: match default.locked().filter(|_| !own.is_locked) {
                Some(locked) if !is_within(own.paths.as_ref(), locked) => Some(locked.clone()),
                _ => own.paths.clone().or_else(|| default.paths.clone()),
            },
            is_locked: own.is_locked || default.is_locked,
            ..own.clone()
        }),
        (own, default) => own.or(default).cloned(),
    }
}
