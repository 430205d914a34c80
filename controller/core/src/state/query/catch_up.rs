//! Whether events of a room may still be on their way after an outage.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{ids::RoomName, wire::Role};

use crate::state::{State, key::GroupId, rooms::reach::Reach};

pub(super) fn reach(state: &State) -> Reach<'_> {
    Reach::new(
        &state.cx,
        &state.nodes,
        &state.rooms,
        &state.groups,
        &state.policies,
    )
}

/// Those of these rooms that may have users whom the controller cannot see.
pub fn with_unseen_users(state: &State, mut rooms: Vec<RoomName>) -> Vec<RoomName> {
    let reach = reach(state);
    rooms.retain(|room| state.nodes.is_unheard(&state.cx, room) || reach.may_have_users(room));
    rooms
}

/// Whether this controller or a group's leader has only just come back, so that other nodes are still reconnecting.
pub fn is_just_back(state: &State, group: GroupId) -> bool {
    let leader = state.groups.leader(&state.nodes, group);
    state.grace.is_running()
        || leader.is_some_and(|(leader, _)| state.nodes.is_just_back(&state.cx, leader))
}

/// Whether an edge may have events that it cannot deliver yet.
pub fn is_any_edge_away(state: &State) -> bool {
    let mut known = state.nodes.membership().known();
    known.any(|(_, known)| known.info.role == Role::Edge && state.nodes.is_away(&state.cx, known))
}

/// The backbone's nodes, also those that are down, and whether each has a session that has not only just begun again.
pub fn presence(state: &State) -> BTreeMap<String, bool> {
    let nodes = &state.nodes;
    let all = nodes.membership().known().map(|(id, _)| id);
    let all = all.chain(nodes.keys());
    let is_present = |id| nodes.is_connected(id) && !nodes.is_just_back(&state.cx, id);
    all.filter(|id| !nodes.membership().is_revoked(id))
        .map(|id| (id.to_string(), is_present(id)))
        .collect()
}

/// The edges that have stopped with nothing that only they know.
pub fn handed_over(state: &State) -> BTreeSet<String> {
    let all = state.nodes.membership().known().map(|(id, _)| id);
    let all = all.filter(|id| state.nodes.has_handed_over(id));
    all.map(ToString::to_string).collect()
}
