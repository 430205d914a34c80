//! What a relay's drain would change, and leave without a replacement.

use std::collections::BTreeMap;

use longspan_api::RelayDrainPlan;
use longspan_proto::ids::{NodeId, Region};
use longspan_routing::NodeOverride;
use longspan_topology::routes::Path;

use super::{
    groups::group_memberships,
    impact::drain_impact,
    nodes::edges_at,
    path_changes::{Forecast, path_change, stream_changes},
};
use crate::{
    placement::{self, Loads, MEMBERS, MemberState, Requirements},
    state::{RequestError, State, groups::reconcile::backbone, key::Target},
};

/// Warnings for an operator who drains this relay.
fn drain_warnings(state: &State, relay: &NodeId) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut others = state.nodes.values().filter(|it| it.info.id != *relay);
    if !others
        .any(|it| it.is_relay() && it.conn.is_some() && !state.overrides.is_draining(&it.info.id))
    {
        warnings.push(format!(
            "no other relay is in service: edges cannot attach to another one, and need {relay} to exchange \
             streams"
        ));
    }
    for (replicas, groups) in groups_without_replacement(state, relay) {
        let consequence = match replicas {
            0 => "their rooms accept no messages once it is stopped".to_owned(),
            _ => format!("their messages are left with {replicas} of {MEMBERS} replicas"),
        };
        warnings.push(format!(
            "no other relay can replace {relay} in {groups} of its placement groups: {consequence}; add a relay \
             to avoid that"
        ));
    }
    warnings
}

/// A warning for an operator who drains all relays of a region.
pub(super) fn region_drain_warning(state: &State, region: &Region) -> Option<String> {
    let others = state.nodes.values().filter(|it| {
        let is_in_service = it.conn.is_some() && state.overrides.node(&it.info.id).is_none();
        it.is_relay() && is_in_service && it.info.region != *region
    });
    let count = others.count();
    (count < MEMBERS && state.nodes.in_region(region).any(|it| it.is_relay())).then(|| {
        format!("message logs need {MEMBERS} relays, but the number in service outside region {region} is {count}")
    })
}

/// The number of the relay's groups that have no spare relay, by the number of replicas that they would keep.
fn groups_without_replacement(state: &State, relay: &NodeId) -> BTreeMap<usize, usize> {
    let (nodes, overrides) = (&state.nodes, &state.overrides);
    let (backbone, loads) = (backbone(nodes, overrides, &state.router), Loads::new());
    let mut groups = BTreeMap::new();
    for (_, group) in state.groups.resources() {
        let members: Vec<NodeId> = group.members.iter().map(|it| it.node.clone()).collect();
        let requirements = Requirements {
            region: &group.region,
            residency: &group.countries(),
        };
        if !members.contains(relay)
            || placement::choose(&backbone, requirements, &members, &[], &loads).is_some()
        {
            continue;
        }
        let staying = group.members.iter().filter(|it| {
            it.node != *relay
                && state
                    .groups
                    .member_state(&state.cx, nodes, overrides, it, state.cx.now.time)
                    == MemberState::Present
        });
        *groups.entry(staying.count()).or_default() += 1;
    }
    groups
}

/// What draining a relay would change.
pub fn view_drain(state: &State, relay: &NodeId) -> Result<RelayDrainPlan, RequestError> {
    let nodes = &state.nodes;
    let node = nodes.get(relay).ok_or_else(|| nodes.no_node(relay))?;
    if !node.is_relay() {
        let why = format!("{relay} is an edge: no path crosses it");
        return Err(RequestError::Refused(why));
    }
    let mut overrides = state.router.overrides().clone();
    (overrides.nodes).insert(relay.clone(), NodeOverride::Draining);
    let forecast = Forecast::new(state, overrides);
    let mut plan = RelayDrainPlan {
        impact: drain_impact(state, &Target::Node(relay.clone())),
        node: relay.to_string(),
        status: node.status.clone(),
        paths: Vec::new(),
        stay: Vec::new(),
        edges: edges_at(state, relay).cloned().collect(),
        groups: group_memberships(state).remove(relay).unwrap_or_default(),
        warnings: drain_warnings(state, relay),
        streams: stream_changes(state, &forecast),
    };
    for (from, table) in state.router.tables() {
        for (to, paths) in &table.paths {
            let Some(before) = paths.first().filter(|path| crosses(path, relay)) else {
                continue;
            };
            let then = forecast.router.table_to(from, std::slice::from_ref(to));
            let after = then.as_ref().and_then(|it| it.paths.get(to)?.first());
            let after = after.filter(|after| !crosses(after, relay));
            let list = match after {
                Some(_) => &mut plan.paths,
                None => &mut plan.stay,
            };
            list.push(path_change(from, to, before, after));
        }
    }
    Ok(plan)
}

/// Whether a path crosses a node that is not its end.
fn crosses(path: &Path, node: &NodeId) -> bool {
    let inner = path.hops.split_last().map_or(&[][..], |(_, inner)| inner);
    inner.iter().any(|hop| hop.node == *node)
}
