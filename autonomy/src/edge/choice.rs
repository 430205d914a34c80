//! Which relays an edge calls, over which paths, and with which of them it registers a room.
//!
//! Relays are ranked by a hash with the room's name, so edges that reach the same relays choose the same ones.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    hash::{FNV_OFFSET, fnv1a, mix64},
    ids::{NodeId, RoomName},
    wire::{Role, ticket::Terms},
};
use longspan_topology::{graph, routes::Routes};

use crate::context::Context;

/// The registries of a room. One may fail without a gap.
const COPIES: usize = 2;
/// The relays of one country that edges call.
const MAX_DOMESTIC: usize = 16;
/// The same for the whole backbone, of which [`COPIES`] are in one country.
const MAX_WIDE: usize = 16;
/// Paths over a third relay that are tried after the route table's.
const MAX_DETOURS: usize = 4;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Candidates {
    /// In the edge's country, or failing that in the country of its nearest relay.
    domestic: Vec<NodeId>,
    /// Used if none of those answers.
    attached: Vec<NodeId>,
    wide: Vec<NodeId>,
}

impl Candidates {
    pub fn new(cx: &Context, is_wide: bool) -> Candidates {
        let Some(me) = cx
            .directory
            .get(&cx.me)
            .filter(|me| me.role == Role::Edge && cx.snapshot.is_on())
        else {
            return Candidates::default();
        };
        let mut relays = cx.directory.relays_near(&me.region, me.lat, me.lon);
        let home = relays
            .iter()
            .find(|relay| relay.country == me.country)
            .or(relays.first())
            .map(|relay| &relay.country);
        relays.sort_by_cached_key(|relay| rank("", &relay.id));
        let domestic = relays.iter().filter(|relay| Some(&relay.country) == home);
        let mut counts = BTreeMap::<&str, usize>::new();
        let wide = relays.iter().filter(|relay| {
            is_wide
                && *counts
                    .entry(&relay.country)
                    .and_modify(|n| *n += 1)
                    .or_default()
                    < COPIES
        });
        Candidates {
            domestic: domestic
                .take(MAX_DOMESTIC)
                .map(|relay| relay.id.clone())
                .collect(),
            attached: cx.attached.clone(),
            wide: wide.take(MAX_WIDE).map(|relay| relay.id.clone()).collect(),
        }
    }

    pub fn all(&self) -> BTreeSet<NodeId> {
        [&self.domestic, &self.attached, &self.wide]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    /// The registries that are asked for a room's settings, or for the entry with this key.
    pub fn near(&self, name: &str, reached: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let of = |relays: &[NodeId]| {
            Vec::from_iter(
                relays
                    .iter()
                    .filter(|relay| reached.contains(*relay))
                    .cloned(),
            )
        };
        let mut relays = Some(of(&self.domestic))
            .filter(|relays| !relays.is_empty())
            .unwrap_or_else(|| of(&self.attached));
        relays.sort_by_cached_key(|relay| rank(name, relay));
        relays.truncate(COPIES);
        relays
    }

    /// The registries at which a room's edges in all countries meet. They are in different countries, because one of the edges
    /// may not know or reach the first.
    pub fn wide(
        &self,
        cx: &Context,
        room: &RoomName,
        terms: &Terms,
        reached: &BTreeSet<NodeId>,
    ) -> Vec<NodeId> {
        let relays = self
            .wide
            .iter()
            .filter(|relay| reached.contains(*relay) && is_allowed(cx, terms, relay));
        let (mut relays, mut countries) = (Vec::from_iter(relays), BTreeSet::new());
        relays.sort_by_cached_key(|relay| rank(&room.to_string(), relay));
        relays.retain(|relay| countries.insert(cx.country(relay)));
        relays.into_iter().take(COPIES).cloned().collect()
    }

    /// The paths of the call to a registry. It carries rooms of every residency, so it crosses no third country.
    pub fn paths(&self, cx: &Context, routes: &Routes, to: &NodeId) -> Vec<Vec<NodeId>> {
        let mut all = routes.paths_within(&Terms::default(), &cx.me, to);
        for via in [to]
            .into_iter()
            .chain(self.domestic.iter().take(MAX_DETOURS))
        {
            for first in &cx.attached {
                let mut path = vec![first.clone(), via.clone(), to.clone()];
                path.dedup();
                if (first != to || via == to) && !all.contains(&path) {
                    all.push(path);
                }
            }
        }
        let home = self.domestic.first().unwrap_or(to);
        all.retain(|path| {
            path.iter().all(|node| {
                [home, to]
                    .iter()
                    .any(|end| cx.country(end) == cx.country(node))
            })
        });
        all
    }
}

/// Whether a room's residency lets a node have more than its media.
pub(super) fn is_allowed(cx: &Context, terms: &Terms, node: &NodeId) -> bool {
    terms.admit(Role::Edge, cx.country(node).and_then(graph::country))
}

fn rank(name: &str, relay: &NodeId) -> u64 {
    mix64(fnv1a(
        FNV_OFFSET,
        name.bytes().chain([0]).chain(relay.bytes()),
    ))
}
