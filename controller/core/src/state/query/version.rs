//! The backbone's version: what holds it back, and when it rises (docs/operator/upgrades.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::{self as api, BackboneVersion, OlderNode};
use longspan_proto::{
    ids::Tenant,
    time::Time,
    version::{CURRENT, Version},
    wire::Role,
};

use crate::state::{
    State,
    version::{KEY, Record},
};

/// The version rises when nothing has held it back for this long. A leader of release 0.9.0 accepts no hold, so an operator
/// needs this time after the last controller's upgrade.
pub const RISE_DELAY: Duration = Duration::from_secs(60);

/// The version that everything must suit which is stored or sent.
pub fn backbone_version(state: &State) -> Version {
    state.versions.record().version
}

/// Whether the backbone was created by release 0.10.0 or a later one.
pub fn is_new_backbone(state: &State) -> bool {
    state.versions.record().created_at.is_some()
}

/// The record in force.
pub fn version_record(state: &State) -> Record {
    state.versions.record().clone()
}

/// Whether the store lacks the record in force, because the backbone is new or the store has lost it.
pub fn is_version_unstored(state: &State) -> bool {
    state.store.decoded::<Record>(&KEY).unwrap_or_default() != *state.versions.record()
}

/// The version, as the operator API shows it.
pub fn view_version(state: &State) -> BackboneVersion {
    let record = state.versions.record();
    BackboneVersion {
        version: record.version.to_string(),
        target: CURRENT.to_string(),
        hold: record.hold.clone(),
        behind: behind(state),
        unbound_keys: unbound_keys(state).unwrap_or_default(),
    }
}

/// Whether only a hold keeps the version from rising. A store that has lost changes may have lost older nodes too.
pub fn can_version_rise(state: &State) -> bool {
    backbone_version(state) < CURRENT
        && state.store.is_up()
        && !state.store.store_state().is_unaccepted
        && !state.grace.is_running()
        && behind(state).is_empty()
        && unbound_keys(state).is_some_and(|keys| keys.is_empty())
}

/// Whether an edge has reported a key of this ID in its own key file.
pub fn is_own_key_of_edge(state: &State, id: &str) -> bool {
    own_keys_of_edges(state).any(|own| own == id)
}

fn own_keys_of_edges(state: &State) -> impl Iterator<Item = &String> {
    let statuses = state.nodes.values().filter_map(|node| node.status.as_ref());
    statuses.flat_map(|status| &status.own_keys)
}

/// The keys that the rise would confine to `default`, although they may sign for other tenants as in `release_0_9`. None
/// while the keys have not been read.
fn unbound_keys(state: &State) -> Option<Vec<String>> {
    let default = Tenant::default_tenant();
    // Such a key can also open the rooms of a tenant that nobody has created.
    let of_rooms = state.rooms.keys().map(|room| &room.tenant);
    let mut tenants = state.policies.tenants().keys().chain(of_rooms);
    if backbone_version(state) >= CURRENT || tenants.all(|tenant| *tenant == default) {
        return Some(Vec::new());
    }
    let keys = state.delivery.user_keys()?;
    let of_controllers = keys.unbound.iter().map(|key| &key.id);
    let mut ids = BTreeSet::from_iter(of_controllers.chain(own_keys_of_edges(state)));
    for decided in keys.keyring.superseded.iter().chain(&keys.chosen) {
        ids.remove(decided);
    }
    Some(ids.into_iter().cloned().collect())
}

/// Counts the [`RISE_DELAY`].
#[derive(Debug, Clone, Copy, Default)]
pub struct RiseTimer {
    ready_since: Option<Time>,
}

impl RiseTimer {
    /// Returns whether the version is to rise now. The leader calls it every second.
    pub fn is_due(&mut self, state: &State) -> bool {
        let now = state.cx.now.time;
        let is_ready = state.versions.record().hold.is_none() && can_version_rise(state);
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(now));
        self.ready_since
            .is_some_and(|since| since + RISE_DELAY <= now)
    }
}

/// The controllers and nodes that announced an older release last, unless they are revoked.
fn behind(state: &State) -> Vec<OlderNode> {
    let (nodes, membership) = (&state.nodes, state.nodes.membership());
    let controllers = membership
        .recent_controllers(state.cx.now.unix_ms)
        .map(|(id, controller)| (id, (api::Role::Controller, controller.release())));
    let known = membership.known().map(|(_, known)| &known.info);
    let admitted = known
        .chain(nodes.values().map(|node| &node.info))
        .map(|node| (&node.id, (kind(node.role), node.version.as_str())));
    let refused = state
        .versions
        .refused(state.cx.now.time)
        .filter(|(id, ..)| !nodes.is_connected(id))
        .map(|(id, role, release)| (id, (kind(role), release)));
    // Of the entries for one name, the last is the most recent.
    let mut latest = BTreeMap::new();
    latest.extend(controllers.chain(admitted).chain(refused));
    latest.retain(|id, (_, release)| !CURRENT.is_reached_by(release) && !membership.is_revoked(id));
    let older = latest.into_iter().map(|(id, (kind, release))| OlderNode {
        name: id.to_string(),
        is_up: (kind != api::Role::Controller).then(|| nodes.is_connected(id)),
        kind,
        release: release.to_owned(),
    });
    older.collect()
}

fn kind(role: Role) -> api::Role {
    match role {
        Role::Relay => api::Role::Relay,
        Role::Edge => api::Role::Edge,
    }
}
