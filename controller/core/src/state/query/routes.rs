//! Links, paths, overrides and tariffs.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{self as api, Explained, LinkMetrics};
use longspan_proto::ids::{Net, NodeId, Region, RoomName, Stream};
use longspan_routing::{Overrides as RouterOverrides, PinRefused, Router};
use longspan_topology::routes::{Path, Version};

use super::policies::stream_class;
use crate::state::{
    OverrideAction, OverrideRequest, State,
    delivery::tables::format_version,
    key::{Scope, Target},
    overrides::tariffs::Tariff,
    resource::{self, OverrideKind},
};

/// The paths of each node in the default policy class. Of derived ones, those that the edge was sent.
pub fn view_paths(state: &State) -> impl Iterator<Item = (&NodeId, &BTreeMap<NodeId, Vec<Path>>)> {
    let (nodes, delivery) = (&state.nodes, &state.delivery);
    let derived = nodes.iter().filter(|(_, it)| delivery.gets_subsets(it));
    let derived = derived.filter_map(|(id, _)| {
        let table = &delivery.recipients().get(id)?.table;
        Some((id, &table.routes.as_ref()?.paths))
    });
    derived.chain(state.router.tables().map(|(id, table)| (id, &table.paths)))
}

/// All links with their overrides.
pub fn view_links(state: &State) -> Vec<api::Link> {
    let links = state.router.links().into_iter();
    let view = |link: LinkMetrics| api::Link {
        overrides: link_overrides(state, &link).map(Into::into).collect(),
        since_ms: state.cx.unix_ms_of(link.since),
        link,
    };
    links.map(view).collect()
}

fn link_overrides<'a>(
    state: &'a State,
    link: &LinkMetrics,
) -> impl Iterator<Item = &'a resource::Override> {
    state
        .overrides
        .iter()
        .filter_map(move |(target, set)| match target {
            Target::Cordon(to) | Target::Cost(to) | Target::Price(to) => {
                state.nodes.covers(to, link).then_some(set)
            }
            Target::Node(_) | Target::Region(_) | Target::Pin(..) => None,
        })
}

/// The version of the newest route tables, `era.election.n`.
pub fn view_table_version(state: &State) -> String {
    format_version(state.delivery.version(&state.store))
}

/// Why the streams of a room take their paths to `from`. `None`: the room does not exist.
pub fn view_explained(
    state: &State,
    name: &RoomName,
    from: &NodeId,
) -> Option<Vec<(Stream, Explained)>> {
    let room = state.rooms.get(name)?;
    let explained = room.streams.iter().map(|(stream, published)| {
        let origin = &published.resource.origin;
        let class = stream_class(state, name, &published.resource);
        let attached = state.nodes.attached(&state.router, origin);
        let why = state.router.explain_in(class, from, origin, &attached);
        (stream.clone(), why)
    });
    Some(explained.collect())
}

/// Whether a computation runs on another thread. Explanations and previews of routes must wait for it.
pub fn is_computing(state: &State) -> bool {
    state.router.is_computing()
}

/// Links and paths.
pub fn router(state: &State) -> &Router {
    &state.router
}

/// All overrides in force.
pub fn overrides(state: &State) -> impl Iterator<Item = (&Target, &resource::Override)> {
    state.overrides.iter()
}

/// Those that name a node or a region.
pub fn overrides_naming(state: &State, scope: &Scope) -> BTreeSet<Target> {
    let named = state.overrides.named().filter(|(_, it)| it == scope);
    named.map(|(target, _)| target.clone()).collect()
}

/// All overrides, as the router takes them.
pub fn router_overrides(state: &State) -> RouterOverrides {
    state.overrides.for_router()
}

/// Whether the request names known nodes, but would fail for a link that their next reports may contain.
pub fn lacks_link(state: &State, request: &OverrideRequest) -> bool {
    let is_known = |end: &Scope| state.nodes.check_scope(end).is_ok();
    match (&request.target, &request.action) {
        (Target::Pin(from, _), OverrideAction::Set(OverrideKind::Pin { nodes })) => {
            nodes.iter().chain([from]).all(is_known)
                && matches!(
                    state.router.check_pin(from, nodes),
                    Err(PinRefused::NoLink { .. })
                )
        }
        (_, OverrideAction::Set(_)) => {
            (request.targets().iter().filter_map(Target::link)).any(|link| {
                is_known(&link.from)
                    && is_known(&link.to)
                    && !state.nodes.is_reported(&state.router, link)
            })
        }
        _ => false,
    }
}

/// What an operator means by one end of a link or a part of a path: the node of that name, or else the region.
pub fn resolve(state: &State, scope: Scope) -> Scope {
    let regions = state.nodes.node_regions();
    match &scope {
        Scope::Node(id) if !regions.contains_key(id) => {
            let mut known = regions.into_values().chain(state.overrides.named_regions());
            let region = known.find(|region| region.as_str() == id.as_str());
            region.map_or(scope, Scope::Region)
        }
        _ => scope,
    }
}

/// All tariffs.
pub fn tariffs(state: &State) -> BTreeMap<Net, Tariff> {
    state.overrides.tariffs().clone()
}

/// The regions that each net links, from the sender's to the receiver's.
pub fn linked_regions(state: &State) -> BTreeMap<Net, BTreeSet<(Region, Region)>> {
    let nodes = &state.nodes;
    let (regions, mut linked) = (nodes.node_regions(), BTreeMap::<_, BTreeSet<_>>::new());
    for link in state.router.links() {
        let ends = regions
            .get(&link.from)
            .cloned()
            .zip(regions.get(&link.to).cloned());
        linked.entry(link.net).or_default().extend(ends);
    }
    linked
}

/// The version of the newest route tables.
pub fn version(state: &State) -> Version {
    state.delivery.version(&state.store)
}
