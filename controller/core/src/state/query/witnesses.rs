//! The edges that may serve a room without the controller's knowledge.

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::{
    ids::{NodeId, RoomName},
    wire::Role,
};

use super::{edges_of, nodes::heard_nodes};
use crate::state::{State, resource::KnownNode};

/// An edge has named its rooms this long after it has joined.
const NAMING: Duration = Duration::from_secs(2);

/// The known edges that the room's tenant and residency permit.
fn admitting<'a>(state: &'a State, name: &'a RoomName) -> impl Iterator<Item = &'a KnownNode> {
    let paths = state.policies.path_policy_of(name);
    let residency = paths.map(|it| it.class.residency).unwrap_or_default();
    let known = state.nodes.membership().known().map(|(_, known)| known);
    known.filter(move |KnownNode { info: edge, .. }| {
        edge.role == Role::Edge
            && (edge.tenant_edge.as_ref()).is_none_or(|it| it.tenant == *name.tenant)
            && (residency.is_empty() || residency.contains(&edge.country))
    })
}

fn is_out_of_contact(state: &State, known: &KnownNode) -> bool {
    !state.nodes.is_connected(&known.info.id) && state.nodes.is_away(&state.cx, known)
}

/// Whether an edge has missed its heartbeats, although its connection has not been closed.
fn is_silent(state: &State, known: &KnownNode) -> bool {
    state.nodes.get(&known.info.id).is_some_and(|edge| {
        let patience = edge.lease_ttl(state.cx.limits.lease_ttl) / 2;
        edge.conn.is_some() && edge.last_seen + patience < state.cx.now.time
    })
}

/// The edges that serve a room, and those that have only just returned and may be about to say so.
pub fn serving(state: &State, name: &RoomName) -> Vec<NodeId> {
    let (cx, nodes) = (&state.cx, &state.nodes);
    let is_returning = |id: &NodeId| {
        nodes
            .get(id)
            .is_some_and(|it| it.conn.is_some() && cx.now.time < it.joined + NAMING)
            && (state.grace.is_running() || nodes.is_just_back(cx, id))
    };
    let returning = admitting(state, name)
        .map(|it| &it.info.id)
        .filter(|id| is_returning(id));
    Vec::from_iter(BTreeSet::from_iter(
        returning.cloned().chain(edges_of(state, name)),
    ))
}

/// Whether this leader is new, and an edge that could serve the room has yet to reach it.
pub fn awaits_edges(state: &State, name: &RoomName) -> bool {
    let is_due = |it: &KnownNode| it.down_ms.is_none() && is_out_of_contact(state, it);
    state.grace.is_running() && admitting(state, name).any(is_due)
}

/// The edges that may not enforce a change although the room's edges have confirmed it, each with the reason. `relays`: for a
/// removal, those that have it in their snapshots.
pub fn edges_in_doubt(
    state: &State,
    name: &RoomName,
    relays: Option<&[NodeId]>,
) -> Vec<(NodeId, &'static str)> {
    // No edge admits by a snapshot while a loss of the store is not accepted.
    let has_snapshots =
        !state.cx.limits.snapshot_max_age.is_zero() && !state.store.store_state().is_unaccepted;
    let lacks_it = |it: &&KnownNode| {
        it.info.role == Role::Relay
            && it.down_ms.is_none()
            && has_snapshots
            && relays.is_some_and(|relays| !relays.contains(&it.info.id))
    };
    let known = state.nodes.membership().known().map(|(_, known)| known);
    let behind = BTreeSet::from_iter(known.filter(lacks_it).map(|it| &it.info.country));
    let created_ms = state.policies.control(name).map_or(0, |it| it.created_ms);
    let doubt = |edge: &KnownNode| {
        let is_away = is_out_of_contact(state, edge);
        if (is_away || is_silent(state, edge)) && relays.is_some() {
            Some("it is out of contact, and may admit users meanwhile")
        } else if is_away
            && edge.down_ms.is_none_or(|ms| ms > created_ms)
            && state.nodes.had_users(&state.cx, name, &edge.info.id)
        {
            Some("it is out of contact, and may still have users of this class")
        } else if behind.contains(&edge.info.country) {
            // Also one that has confirmed: it forgets the room when the last user has left.
            Some(
                "a relay of its country has not confirmed the change, so it may admit users meanwhile",
            )
        } else {
            None
        }
    };
    let doubts =
        admitting(state, name).filter_map(|edge| Some((edge.info.id.clone(), doubt(edge)?)));
    doubts.collect()
}

/// The edges that may have events of a room that its journal lacks. `reported`: those in the events of its class, with whom others
/// of their countries may have held it behind a closed border. So may those of a country that has been back since `started_ms`.
/// `is_late`: it has ended without a controller, so any edge may have.
pub fn witnesses(
    state: &State,
    name: &RoomName,
    reported: &[String],
    started_ms: u64,
    is_late: bool,
) -> Vec<NodeId> {
    let (cx, nodes) = (&state.cx, &state.nodes);
    let known = nodes.membership().known().filter(|(id, _)| {
        reported.iter().any(|it| **it == ***id) || nodes.has_returned_since(id, started_ms)
    });
    let countries = BTreeSet::from_iter(known.map(|(_, it)| &it.info.country));
    // One that is silent beside a working relay has failed.
    let is_cut_off = |it: &KnownNode| {
        nodes.is_connected(&it.info.id)
            || nodes
                .relays_in(&it.info.region)
                .all(|relay| relay.conn.is_none())
    };
    // Media may cross a border that has just opened, or that is closed only to the controller.
    let heard = heard_nodes(state);
    let open = nodes
        .membership()
        .known()
        .filter(|(id, it)| match nodes.is_connected(id) {
            true => it.info.role == Role::Relay && nodes.is_just_back(cx, id),
            false => heard.contains(id),
        });
    let open = BTreeSet::from_iter(open.map(|(_, it)| &it.info.country));
    let is_unknown = |it: &&KnownNode| {
        nodes.is_away(cx, it)
            && (is_late
                || open.contains(&it.info.country)
                || state.grace.is_running()
                || (countries.contains(&it.info.country) && is_cut_off(it)))
    };
    let unknown = admitting(state, name)
        .filter(is_unknown)
        .map(|it| &it.info.id);
    let others = unknown.chain(state.nodes.unheard_edges(&state.cx, name));
    others.cloned().chain(serving(state, name)).collect()
}
