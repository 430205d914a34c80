//! The default policies of tenants. They apply where a room's own policy has no value.

use longspan_proto::ids::{Generation, RoomName, Tenant};

use super::super::{
    DefaultPolicyRequest, Now, RequestError, State,
    resource::{Policy, Retention},
};
use super::lock::is_within;
use longspan_store::Compare;

/// The limits of `new`, and those of `old` where it has none.
pub(super) fn merge(new: Retention, old: Retention) -> Retention {
    Retention {
        messages: new.messages.or(old.messages),
        bytes: new.bytes.or(old.bytes),
        age_ms: new.age_ms.or(old.age_ms),
    }
}

impl State {
    pub(in crate::state) fn default_policy(&self, tenant: &Tenant) -> Option<&Policy> {
        self.controls.tenants.get(tenant)?.policy.as_ref()
    }

    /// A room's own policy, completed by its tenant's. Paths from before the tenant's lock apply only if they are within it.
    pub(super) fn policy_of(&self, room: &RoomName) -> Option<Policy> {
        State::combine(
            self.policies.by_room.get(room),
            self.default_policy(&room.tenant),
        )
    }

    pub(in crate::state) fn combine(
        own: Option<&Policy>,
        default: Option<&Policy>,
    ) -> Option<Policy> {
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

    /// The policy that a request results in, and the condition under which its class must be stored first, if it must.
    pub fn plan_default_policy(
        &self,
        request: &DefaultPolicyRequest,
    ) -> Result<(Policy, Option<Compare>), RequestError> {
        self.check_residency(&request.paths, request.force)?;
        let before = self
            .default_policy(&request.tenant)
            .filter(|_| !request.reset);
        let paths = before.and_then(|it| it.paths.clone());
        let paths = self.new_path_policy(&request.paths, paths, request.force)?;
        let condition = paths
            .as_ref()
            .and_then(|it| self.class_write_condition(it.number));
        let policy = Policy {
            is_locked: self.new_lock(request.paths.lock, before, paths.as_ref())?,
            expiry: None,
            // Above the versions of all rooms' own policies, which were committed since theirs were chosen.
            version: Generation(self.wire_revision()),
            retention: merge(
                request.retention,
                before.map(|it| it.retention).unwrap_or_default(),
            ),
            paths,
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            since_ms: self.now.unix_ms,
            is_orphaned: false,
            is_with_room: false,
        };
        Ok((policy, condition))
    }

    /// A room of this tenant has come into use.
    pub(in crate::state) fn default_policy_applies(&mut self, now: Now, tenant: &Tenant) {
        if self.default_policy(tenant).is_some() {
            self.push_policies_soon(now);
        }
    }

    pub(in crate::state) fn default_policy_stored(&mut self, now: Now) {
        self.policies.schedule(now.time);
    }
}
