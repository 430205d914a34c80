//! The neighbours from which a relay should take a track if they receive it anyway, as their path is then paid for.
//!
//! Of two relays that could each join the other, only the one with the higher number may, so branches do not form loops.

use longspan_proto::ids::Net;
use longspan_topology::{
    graph::{Graph, Transit},
    paths::IndexedPath,
    routes::{Hop, Path},
};

use super::{selection::Selection, table};

/// The most neighbours that a track asks.
const MAX_BRANCHES: usize = 3;
/// The link from a neighbour costs at most this part of the relay's own path.
const PRICE_PART: u32 = 2;

/// A relay's branches by destination, the cheapest first.
pub(super) fn of(graph: &Graph, relay: usize, selection: &Selection) -> table::Paths {
    let relays = 0..graph.relay_count();
    let links = relays
        .clone()
        .filter_map(|other| Some((link(graph, selection, relay, other)?, other)));
    let mut neighbours: Vec<(IndexedPath, usize)> = links.collect();
    neighbours.sort_by_key(|(link, other)| (link.quote().price, *other));
    let branches = relays.filter_map(|to| {
        let price = selection.primary(graph, relay, to)?.quote().price;
        let cheap = neighbours
            .iter()
            .take_while(|(link, _)| link.quote().price < price / PRICE_PART);
        let joined = cheap.filter(|(_, other)| {
            may_join(graph, selection, relay, *other, to)
                && (*other < relay || !may_join(graph, selection, *other, relay, to))
        });
        let paths = joined.take(MAX_BRANCHES).map(|(link, other)| {
            let first = link.to_route(graph, relay, *other, 0);
            let last = Hop {
                node: graph.names()[to].clone(),
                net: Net::internet(),
            };
            Path {
                hops: first.hops.iter().cloned().chain([last]).collect(),
                cost_us: 0,
            }
        });
        let paths: Vec<Path> = paths.collect();
        (!paths.is_empty()).then(|| (graph.names()[to].clone(), paths))
    });
    branches.collect()
}

/// The path of a relay to a neighbour that may forward, if it is their direct link.
fn link(graph: &Graph, selection: &Selection, relay: usize, other: usize) -> Option<IndexedPath> {
    let path = selection.primary(graph, relay, other)?;
    (path.relays().is_empty() && graph.node(other).transit == Transit::Open).then_some(path)
}

/// Whether the neighbour's path and the link from it save money, and serve a relay as well as its own path.
fn may_join(graph: &Graph, selection: &Selection, relay: usize, other: usize, to: usize) -> bool {
    let joined = || {
        let (own, theirs) = (
            selection.primary(graph, relay, to)?,
            selection.primary(graph, other, to)?,
        );
        let link = link(graph, selection, relay, other)?;
        let crosses = |path: &IndexedPath, node: usize| path.relays().contains(&(node as u16));
        if crosses(&own, other)
            || crosses(&theirs, relay)
            || link.quote().price >= own.quote().price / PRICE_PART
        {
            return None;
        }
        let relays = theirs.relays().iter().map(|it| usize::from(*it));
        let path =
            IndexedPath::from_relays(&[other].into_iter().chain(relays).collect::<Vec<_>>())?;
        let links = link
            .links(relay, other)
            .chain(theirs.links(other, to))
            .enumerate();
        let path = links.fold(path, |path, (place, (.., net))| path.with_net(place, net));
        let paths = &selection.paths;
        let path = paths.refreshed(graph, relay, to, path)?;
        let [own, joined] = [own, path].map(|it| paths.grade(paths.pair(relay, to), &it, 0));
        // Where no path is within the latency budget, latency decides.
        Some(!joined.is_unqualified && joined.tier <= own.tier)
    };
    joined() == Some(true)
}
