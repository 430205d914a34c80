//! Policies and CDN settings.

use std::collections::BTreeSet;

use longspan_api::{self as api, RequestedPolicy, RoomPolicy};
use longspan_proto::ids::{NodeId, RoomName, Tenant};

use crate::state::{
    DefaultPolicyRequest, PolicyRequest, RequestError, State,
    key::GroupId,
    plan::Plan,
    policies::cdns::{Cdn, Scope},
    resource::{self, Expiry, Policy},
};

/// The expiry of a setting that is stored now. One that replaces a permanent setting is permanent.
pub fn cdn_expiry(state: &State, scope: &Scope) -> Option<Expiry> {
    let (tenant, room) = (scope.0.clone(), scope.1.clone()?);
    let control = state.policies.control(&RoomName { tenant, room });
    let before = state.policies.cdns().get(scope);
    let before = before.map_or(Some(Expiry::default()), |before| before.expiry)?;
    control?.is_created().then_some(Expiry {
        gone_ms: None,
        ..before
    })
}

/// The settings of one tenant, or of all.
pub fn cdns(state: &State, tenant: Option<&Tenant>) -> Vec<api::Cdn> {
    let all = state.policies.cdns().iter();
    let wanted = all.filter(|(scope, _)| tenant.is_none_or(|it| *it == scope.0));
    wanted
        .map(|(scope, it)| state.policies.cdn_view(scope, it))
        .collect()
}

/// A setting, with what the residency of its room, or its tenant's default, says about it.
pub fn cdn_view(state: &State, scope: &Scope, cdn: &Cdn) -> api::Cdn {
    state.policies.cdn_view(scope, cdn)
}

/// Whether a room's mode is `broadcast`, by its own policy or its tenant's.
pub fn is_broadcast(state: &State, name: &RoomName) -> bool {
    state.policies.is_broadcast(name)
}

/// The policy that a request results in, and what has to be stored with it.
pub fn plan_default_policy(
    state: &State,
    request: &DefaultPolicyRequest,
) -> Result<(Policy, Plan), RequestError> {
    let (cx, store, nodes) = (&state.cx, &state.store, &state.nodes);
    state
        .policies
        .plan_default_policy(cx, store, nodes, &state.overrides, &state.router, request)
}

/// The only countries in which a room's journal in a group may be; none: anywhere. It may outlast the room's policy.
pub fn journal_countries(
    state: &State,
    room: &RoomName,
    group: GroupId,
) -> Option<BTreeSet<String>> {
    let group = state
        .groups
        .resource(group)
        .filter(|group| !group.residency.is_empty() && !state.rooms.contains_key(room));
    let confined = group.map(|group| group.residency.clone());
    confined.or_else(|| state.policies.allowed_countries(room))
}

/// The relays that store a room's log now, or are receiving it.
pub fn log_replicas(state: &State, room: &RoomName) -> Vec<NodeId> {
    let members = state
        .groups
        .groups_of_log(&state.rooms, room)
        .flat_map(|group| group.all());
    members.map(|member| member.node.clone()).collect()
}

/// The number of the policy class whose paths a stream's tracks take.
pub(super) fn stream_class(state: &State, room: &RoomName, stream: &resource::Stream) -> u8 {
    (state.policies).stream_class(&state.store, &state.rooms, &state.groups, room, stream)
}

/// The policies of all rooms of a tenant, or of all tenants.
pub fn view_policies(state: &State, tenant: Option<&Tenant>) -> Vec<RoomPolicy> {
    let rooms = state.policies.by_room().keys();
    let of_tenant = rooms.filter(|room| tenant.is_none_or(|tenant| room.tenant == *tenant));
    of_tenant
        .filter_map(|room| view_policy(state, room).ok())
        .collect()
}

/// A room's own policy completed by its tenant's, whether or not the room exists.
pub fn requested_policy(state: &State, name: &RoomName) -> Option<RequestedPolicy> {
    let policies = &state.policies;
    policies.policy_of(name).as_ref().map(RequestedPolicy::from)
}

/// A room's policy, and what is in effect.
pub fn view_policy(state: &State, name: &RoomName) -> Result<RoomPolicy, RequestError> {
    let (nodes, rooms) = (&state.nodes, &state.rooms);
    state
        .policies
        .view(nodes, rooms, &state.groups, &state.overrides, name)
}

/// Changes a room's policy.
pub fn plan_policy(state: &State, request: &PolicyRequest) -> Result<Plan, RequestError> {
    let policy = new_policy(state, request)?;
    Ok(state
        .policies
        .plan_policy(&state.store, &state.router, &request.room, policy))
}

/// The policy that a request results in.
pub(super) fn new_policy(state: &State, request: &PolicyRequest) -> Result<Policy, RequestError> {
    let (cx, store, nodes) = (&state.cx, &state.store, &state.nodes);
    state
        .policies
        .new_policy(cx, store, nodes, &state.overrides, &state.router, request)
}
