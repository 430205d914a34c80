//! What the removal of a tenant does to its rooms' policies (docs/decisions/resources.md), and the expiry of residencies.

use std::collections::BTreeSet;

use longspan_proto::ids::{Room, RoomName, Tenant};
use longspan_store::BULK;

use super::groups::group_of_room;
pub use crate::state::policies::expiry::DueResidency;
use crate::state::{
    State,
    plan::{Edit, Plan},
    resource::{Expiry, Policy, Retention, Scope},
};

/// The next transaction that removes a tenant's room policies. None: they are removed.
pub fn plan_policy_removal(state: &State, tenant: &Tenant) -> Option<Plan> {
    let own = state.policies.by_room().keys();
    let own = own.filter(|name| name.tenant == *tenant);
    let rooms = state.rooms.of_tenant(tenant).map(|(name, _)| name);
    let names: BTreeSet<&RoomName> = own.chain(rooms).collect();
    let names = names.into_iter();
    plan_removals(
        state,
        names.filter_map(|name| Some((name, policy_removal(state, name)?))),
    )
}

/// The same for the policies that were set before `before_ms` for rooms whose logs have been erased, whatever their
/// residency. `room`: only for this one, which keeps a locked residency: its application must not lift that.
pub fn plan_policy_erasure(
    state: &State,
    tenant: &Tenant,
    room: Option<&Room>,
    before_ms: u64,
) -> Option<Plan> {
    let erased = state.policies.by_room().iter().filter(|(name, policy)| {
        name.tenant == *tenant
            && room.is_none_or(|room| name.room == *room && !policy.is_locked)
            && (policy.since_ms < before_ms || policy.is_orphaned)
            && !policy.is_reset()
    });
    plan_removals(
        state,
        erased.map(|(name, _)| {
            (
                name,
                group_of_room(state, name).map(|_| reset_policy(state, name, "it was erased")),
            )
        }),
    )
}

/// Each room has its new policy, or none.
fn plan_removals<'a>(
    state: &State,
    removals: impl Iterator<Item = (&'a RoomName, Option<Policy>)>,
) -> Option<Plan> {
    let edits = removals.map(|(name, policy)| Edit::new(&state.store, name.clone(), policy));
    let policies = Vec::from_iter(edits.take(BULK));
    (!policies.is_empty()).then(|| Plan {
        policies,
        ..Plan::default()
    })
}

/// Relays keep the settings of a policy that only disappears, so that of a room with a log is reset first. A
/// residency that binds the log stays, also if it is the tenant's default. Returns what is left, unless it is removed already.
fn policy_removal(state: &State, name: &RoomName) -> Option<Option<Policy>> {
    let (rooms, policies) = (&state.rooms, &state.policies);
    let own = policies.by_room().get(name);
    if rooms.get(name).is_none_or(|room| room.group.is_none()) {
        return own.map(|_| None);
    }
    let paths = policies
        .path_policy_of(name)
        .filter(|paths| paths.scope == Scope::All);
    let is_removed = match paths {
        Some(_) => own.is_some_and(|own| own.is_orphaned),
        None => own.is_none_or(Policy::is_reset),
    };
    let rest = Policy {
        is_orphaned: paths.is_some(),
        paths,
        ..reset_policy(state, name, "its tenant was removed")
    };
    (!is_removed).then_some(Some(rest))
}

fn reset_policy(state: &State, name: &RoomName, reason: &str) -> Policy {
    Policy {
        version: state.policies.next_policy_version(&state.store, name),
        retention: Retention::default(),
        is_orphaned: false,
        is_with_room: false,
        expiry: None,
        is_locked: false,
        paths: None,
        reason: reason.to_owned(),
        owner: String::new(),
        since_ms: state.cx.now.unix_ms,
    }
}

/// A room of a removed tenant whose log is still bound by its residency.
pub fn orphaned_room(state: &State, tenant: &Tenant) -> Option<RoomName> {
    let mut policies = state.policies.by_room().iter();
    let orphaned = policies.find(|(name, policy)| policy.is_orphaned && name.tenant == *tenant);
    orphaned.map(|(name, _)| name.clone())
}

/// The residencies of past classes that expire unless their rooms have data.
pub fn due_residencies(state: &State) -> Vec<DueResidency> {
    let all = state.policies.due_residencies().iter();
    all.filter(|due| still_due(state, due).is_some())
        .cloned()
        .collect()
}

/// Deletes these policies, but renews those whose rooms have data (`true`). At most [`BULK`].
pub fn plan_residency_expiry(state: &State, checked: &[(DueResidency, bool)]) -> Option<Plan> {
    let writes = checked.iter().filter_map(|(due, has_data)| {
        let renewed = Policy {
            expiry: Some(Expiry {
                gone_ms: Some(state.cx.now.unix_ms),
                ..due.expiry
            }),
            ..still_due(state, due)?.clone()
        };
        Some((&due.room, has_data.then_some(renewed)))
    });
    plan_removals(state, writes)
}

/// The policy, unless it has changed or its room has come back since the sweep.
fn still_due<'a>(state: &'a State, due: &DueResidency) -> Option<&'a Policy> {
    let (policies, name) = (&state.policies, &due.room);
    let is_gone = policies.control(name).is_none() && !state.rooms.contains_key(name);
    let policy = policies.by_room().get(name);
    policy.filter(|policy| is_gone && policy.expiry == Some(due.expiry))
}
