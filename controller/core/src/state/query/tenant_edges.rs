//! What the state knows for edges that are confined to a tenant. `grpc::confinement` filters their sessions.

use longspan_proto::{control::UserKey, features::TENANT_EDGES, ids::NodeId};

use super::nodes::view_nodes;
use crate::state::State;

/// Names a relay or controller that would not confine a tenant's edge.
pub fn lacks_tenant_edges(state: &State) -> Option<String> {
    let cx = &state.cx;
    let controllers = state.nodes.membership().recent_controllers(cx.now.unix_ms);
    let controllers = controllers.map(|(id, it)| ("controller", id, it.features));
    let relays = state.nodes.relays();
    let relays = relays.map(|it| ("relay", &it.info.id, it.info.features));
    let (role, id, _) = controllers
        .chain(relays)
        .find(|it| !TENANT_EDGES.is_in(it.2))?;
    Some(format!(
        "{role} {id} does not support tenants' edges; upgrade or remove it"
    ))
}

/// Whether the machine with this public key has a session under this name. A revoked one has none.
pub fn has_session(state: &State, id: &NodeId, key: [u8; 32]) -> bool {
    let node = state.nodes.get(id);
    node.is_some_and(|node| node.conn.is_some() && node.caller.key == Some(key))
}

/// The keys that sign for a tenant: its own, and those of no tenant. None until they have been read.
pub fn keys_for(state: &State, tenant: &str) -> Option<Vec<UserKey>> {
    let keys = state.delivery.user_keys()?;
    let own = keys.keyring.keys.iter().filter(|it| it.tenant == tenant);
    Some(own.chain(&keys.unbound).cloned().collect())
}

/// A tenant's edges that are not revoked, also those that are down.
pub fn edges_of_tenant(state: &State, tenant: &str) -> Vec<String> {
    let nodes = view_nodes(state).into_iter();
    nodes
        .filter(|it| (it.info.tenant_edge.as_ref()).is_some_and(|it| it.tenant == tenant))
        .filter(|it| !state.nodes.membership().is_revoked(&it.info.id))
        .map(|it| it.info.id.to_string())
        .collect()
}
