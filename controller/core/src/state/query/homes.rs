//! Home regions of tenants and rooms.

use std::collections::BTreeSet;

use longspan_proto::{
    ids::{Region, RoomName, Tenant},
    wire::Role,
};

use super::policies::{new_policy, plan_default_policy};
use crate::state::{
    DefaultPolicyRequest, PolicyRequest, RequestError, State, policies::defaults::combine,
    resource::Policy,
};

/// A room's home region: its own, or its tenant's.
pub fn home_of(state: &State, name: &RoomName) -> Option<Region> {
    state.policies.home_of(name).cloned()
}

/// Whether a room has no group yet, although a relay at its home is connected.
pub fn awaits_home(state: &State, name: &RoomName) -> bool {
    let home = state.policies.home_of(name);
    let allowed = state.policies.allowed_countries(name);
    let mut relays = home
        .into_iter()
        .flat_map(|home| state.nodes.relays_in(home));
    state
        .rooms
        .get(name)
        .is_none_or(|room| room.group.is_none())
        && relays.any(|relay| {
            relay.conn.is_some()
                && state.overrides.usable_disk(relay).is_some()
                && allowed
                    .as_ref()
                    .is_none_or(|allowed| allowed.contains(&relay.info.country))
        })
}

/// Fails unless a room can have this home, with the policy that it is about to get.
pub fn check_room_home(
    state: &State,
    name: &RoomName,
    home: &Region,
    request: Option<&PolicyRequest>,
) -> Result<(), RequestError> {
    let policy = match request {
        Some(request) => combine(
            Some(&new_policy(state, request)?),
            state.policies.default_policy(&name.tenant),
        ),
        None => state.policies.policy_of(name),
    };
    check_home(state, home, policy)
}

/// The same for a tenant.
pub fn check_tenant_home(
    state: &State,
    tenant: &Tenant,
    home: &Region,
    request: Option<&DefaultPolicyRequest>,
) -> Result<(), RequestError> {
    let policy = match request {
        Some(request) => Some(plan_default_policy(state, request)?.0),
        None => state.policies.default_policy(tenant).cloned(),
    };
    check_home(state, home, policy)
}

/// Relays that are down count, so that rooms can be created while their home is cut off.
fn check_home(state: &State, home: &Region, policy: Option<Policy>) -> Result<(), RequestError> {
    let known = state
        .nodes
        .membership()
        .known()
        .map(|(_, known)| &known.info);
    let nodes = known.chain(state.nodes.values().map(|node| &node.info));
    let (there, others): (Vec<_>, Vec<_>) = nodes
        .filter(|node| node.role == Role::Relay)
        .partition(|relay| relay.region == *home);
    let residency = policy
        .and_then(|policy| policy.paths)
        .map(|paths| paths.class.residency)
        .unwrap_or_default();
    let why = if there.is_empty() {
        let regions = BTreeSet::from_iter(others.iter().map(|relay| relay.region.as_str()));
        match Vec::from_iter(regions).join(", ") {
            regions if regions.is_empty() => "has no relay".to_owned(),
            regions => format!("has no relay; relays are in {regions}"),
        }
    } else if residency.is_empty() || there.iter().any(|relay| residency.contains(&relay.country)) {
        return Ok(());
    } else {
        format!(
            "is outside the residency {}",
            Vec::from_iter(residency).join(", ")
        )
    };
    Err(RequestError::Refused(format!(
        "the home region {home} {why}"
    )))
}
