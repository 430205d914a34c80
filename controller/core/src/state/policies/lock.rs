//! Residencies that an operator has locked (docs/operator/residency.md).
//!
//! A tenant's lock binds all its rooms but those with a lock of their own, which only an operator can set.

use std::collections::BTreeSet;

use longspan_proto::ids::Tenant;

use super::Policies;
use crate::state::{
    PolicyRequest, RequestError,
    resource::{PathPolicy, Policy, Scope},
};

static ANYWHERE: BTreeSet<String> = BTreeSet::new();

impl Policy {
    /// Its paths, if their residency is locked.
    pub(crate) fn locked(&self) -> Option<&PathPolicy> {
        self.paths.as_ref().filter(|_| self.is_locked)
    }
}

impl Policies {
    /// Refuses a request that would widen a locked residency to `paths`. Returns whether the new policy is locked.
    pub(super) fn check_room_lock(
        &self,
        request: &PolicyRequest,
        before: Option<&Policy>,
        paths: Option<&PathPolicy>,
    ) -> Result<bool, RequestError> {
        let own = before.and_then(Policy::locked);
        if let Some(own) = own.filter(|own| request.is_from_app && !is_within(paths, own)) {
            let room = format!("room {}", request.room.room);
            return Err(refusal(
                &room,
                own,
                "only an operator can widen or reset it",
            ));
        }
        let is_reset = request.retention.is_none();
        let is_locked = !is_reset && new_lock(request.paths.lock, before, paths)?;
        let change = &request.paths;
        let is_changed = change.residency.is_some() || change.scope.is_some();
        match self.locked_default(&request.room.tenant) {
            Some(default) if is_changed && !is_locked && !is_within(paths, default) => {
                let advice = "a room can only narrow it, unless an operator locks the room's own";
                Err(refusal(
                    &format!("tenant {}", request.room.tenant),
                    default,
                    advice,
                ))
            }
            _ => Ok(is_locked),
        }
    }

    fn locked_default(&self, tenant: &Tenant) -> Option<&PathPolicy> {
        self.default_policy(tenant)?.locked()
    }
}

/// Whether a policy that gets these paths is locked. `requested`: none keeps the lock that it had `before`.
pub(super) fn new_lock(
    requested: Option<bool>,
    before: Option<&Policy>,
    paths: Option<&PathPolicy>,
) -> Result<bool, RequestError> {
    let is_locked = requested.unwrap_or(before.is_some_and(|before| before.is_locked));
    if is_locked && bounds(paths).0.is_empty() {
        let why = "a lock requires a residency; set countries, or unlock it";
        return Err(RequestError::Refused(why.into()));
    }
    Ok(is_locked)
}

/// The countries of a path policy, and what they apply to. Empty: all.
pub(super) fn bounds(paths: Option<&PathPolicy>) -> (&BTreeSet<String>, Scope) {
    paths.map_or((&ANYWHERE, Scope::Media), |paths| {
        (&paths.class.residency, paths.scope)
    })
}

/// Whether `paths` allows no country and no kind of data that `locked` confines.
pub(super) fn is_within(paths: Option<&PathPolicy>, locked: &PathPolicy) -> bool {
    let (countries, scope) = bounds(paths);
    !countries.is_empty()
        && countries.is_subset(&locked.class.residency)
        && (scope == Scope::All || locked.scope == Scope::Media)
}

fn refusal(owner: &str, locked: &PathPolicy, advice: &str) -> RequestError {
    let countries = Vec::from_iter(locked.class.residency.iter().map(String::as_str)).join(", ");
    let scope = match locked.scope {
        Scope::Media => "media",
        Scope::All => "all",
    };
    RequestError::Refused(format!(
        "the residency of {owner} is locked to {countries} with the scope {scope}; {advice}"
    ))
}
