//! What the state knows for edges that are confined to a tenant. `grpc::confinement` filters their sessions.

use longspan_proto::{control::UserKey, ids::NodeId, user_token::tenant_of_file_key};

use super::{backbone_version, nodes::view_nodes};
use crate::state::State;

/// Whether the machine with this public key has a session under this name. A revoked one has none.
pub fn has_session(state: &State, id: &NodeId, key: [u8; 32]) -> bool {
    let node = state.nodes.get(id);
    node.is_some_and(|node| node.conn.is_some() && node.caller.key == Some(key))
}

/// The keys that sign for a tenant: its own, and those from key files that may. None until they have been read.
pub fn keys_for(state: &State, tenant: &str) -> Option<Vec<UserKey>> {
    let keys = state.delivery.user_keys()?;
    let own = keys.keyring.keys.iter().filter(|it| it.tenant == tenant);
    let from_files = keys.unbound.iter().filter(|key| {
        tenant_of_file_key(&key.id, &keys.keyring.all_tenants, backbone_version(state))
            .is_none_or(|only| *only == *tenant)
    });
    Some(own.chain(from_files).cloned().collect())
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
