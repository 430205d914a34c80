//! What the list of problems is computed from.

use std::collections::BTreeMap;

use longspan_api::{GroupState, Link, ListedOverride};
use longspan_proto::ids::{NodeId, RoomName};

use super::{view_groups, view_links, view_members, view_store_loss};
use crate::{
    problems::{Classes, Facts},
    state::{State, key::parse_generation, rooms::Room},
};

/// Nodes find a new leader within this time, in ms.
const FINDING_MS: u64 = 20_000;

/// All overrides in force.
pub fn view_overrides(state: &State) -> Vec<ListedOverride> {
    let all = state.overrides.iter().map(|(target, set)| ListedOverride {
        target: target.to_string(),
        set: set.into(),
    });
    all.collect()
}

/// The backbone as it is now.
pub fn view_facts(state: &State) -> Facts {
    let now_ms = state.cx.now.unix_ms;
    // A leader's time begins with its term.
    let elected_ms = state.cx.unix_ms_of(Default::default());
    let is_new = state.grace.is_running() || now_ms < elected_ms + FINDING_MS;
    let groups = view_groups(state).into_iter().map(|group| {
        let id = parse_generation(&group.group)
            .filter(|_| group.state == GroupState::Stopped && group.rooms > 0);
        let rooms = id.iter().flat_map(|id| {
            state
                .rooms
                .iter()
                .filter(move |(_, room)| room.group == Some(*id))
        });
        let members = rooms.map(|(name, room)| {
            (
                name,
                room.edges.values().map(|it| u64::from(it.members)).sum(),
            )
        });
        let classes = members.filter(|(_, members)| *members > 0);
        let classes = classes
            .map(|(name, members)| (name.to_string(), members))
            .collect();
        (group, classes)
    });
    let mut nodes = view_members(state);
    for edge in &mut nodes {
        for stream in edge.status.iter_mut().flat_map(|it| &mut it.impaired) {
            // The edge counts each attempt of a viewer who reconnects.
            let name = stream.room.split_once('/').and_then(|(tenant, room)| {
                Some(RoomName {
                    tenant: tenant.parse().ok()?,
                    room: room.parse().ok()?,
                })
            });
            let room = name.and_then(|name| state.rooms.get(&name));
            let people = room.map_or(0, |room| people_at(room, &edge.info.id));
            stream.viewers = stream.viewers.min(people.max(1) as u32);
        }
    }
    let links = view_links(state);
    Facts {
        now_ms,
        // The two clocks are read at slightly different times.
        elected_ms: is_new.then_some(elected_ms.saturating_sub(1_000)),
        nodes,
        detours: detours(state, &links),
        links,
        groups: groups.collect(),
        overrides: view_overrides(state),
        lost_classes: lost_classes(state),
        store_loss: view_store_loss(state),
    }
}

fn detours(state: &State, links: &[Link]) -> Vec<Vec<NodeId>> {
    let is_relay = |id| {
        state
            .nodes
            .get(id)
            .is_some_and(|it| it.is_relay() && it.conn.is_some())
    };
    let cuts = links
        .iter()
        .map(|it| &it.link)
        .filter(|it| !it.up && it.neighbours && is_relay(&it.from) && is_relay(&it.to));
    let paths = cuts.filter_map(|it| {
        state
            .router
            .followed_path(0, std::slice::from_ref(&it.to), &it.from, &[])
    });
    paths.map(|path| path.into_iter().rev().collect()).collect()
}

/// The users of an edge are known while its lease lasts. After that, only the rooms of one that is cut off are.
fn lost_classes(state: &State) -> BTreeMap<String, Classes> {
    let mut all = BTreeMap::<String, Classes>::new();
    for (room, edge) in state.nodes.all_unheard(&state.cx) {
        all.entry(edge.to_string())
            .or_default()
            .insert(room.clone(), 0);
    }
    for edge in state
        .nodes
        .values()
        .filter(|it| !it.is_relay() && it.conn.is_none())
    {
        let id = &edge.info.id;
        let used =
            |name: &RoomName| Some((name.to_string(), people_at(state.rooms.get(name)?, id)));
        let classes = edge
            .rooms
            .iter()
            .filter_map(used)
            .filter(|(_, people)| *people > 0);
        all.entry(id.to_string()).or_default().extend(classes);
    }
    all
}

/// Most viewers are members too.
fn people_at(room: &Room, edge: &NodeId) -> u64 {
    let publishers = room
        .streams
        .values()
        .filter(|it| it.resource.origin == *edge)
        .count() as u64;
    let users = room
        .edges
        .get(edge)
        .map_or(0, |it| it.viewers.max(it.members));
    publishers.max(users.into())
}
