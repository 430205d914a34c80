//! Paths pinned by operators.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::Scope;
use longspan_proto::ids::{NodeId, Region};
use longspan_topology::{
    graph::Graph,
    paths::{IndexedPath, MAX_INTERMEDIATES, Paths},
};

use super::{NodeOverride, network::Network};

/// The combinations of relays that are tried in the regions that a pin crosses.
const MAX_TRIED: usize = 256;

/// Why a path cannot be pinned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PinRefused {
    /// It has no destination.
    #[error("the pinned path from {from} has no destination")]
    Empty {
        /// Its beginning.
        from: Scope,
    },
    /// It names a region without relays.
    #[error("region {region} has no relay")]
    NoRelay {
        /// That region.
        region: Region,
    },
    /// It crosses too many relays.
    #[error("the path crosses {crossed} relays; the limit is {limit}")]
    TooLong {
        /// Their number.
        crossed: usize,
        /// The limit.
        limit: usize,
    },
    /// It visits a node twice.
    #[error("the path visits {node} twice")]
    Loop {
        /// The node.
        node: NodeId,
    },
    /// It crosses or ends at an edge.
    #[error("{node} is an edge; a path can only cross and end at relays")]
    Edge {
        /// The node.
        node: NodeId,
    },
    /// A link is cordoned. It is named in the direction of frames, opposite to the path.
    #[error("the link from {from} to {to} is cordoned")]
    Cordoned {
        /// The sending end.
        from: NodeId,
        /// The receiving end.
        to: NodeId,
    },
    /// Two consecutive nodes have no link that is up. It is named in the direction of frames,
    /// opposite to the path.
    #[error("no link from {from} to {to} is up in both directions")]
    NoLink {
        /// The sending end.
        from: NodeId,
        /// The receiving end.
        to: NodeId,
    },
    /// It crosses a node that paths may not cross.
    #[error("{node} is {what}; no path may cross it")]
    Closed {
        /// The node.
        node: NodeId,
        /// `cordoned` or `draining`.
        what: &'static str,
    },
}

/// Checks whether a path is usable by the present reports, and so can be pinned.
pub(super) fn check(network: &Network, from: &NodeId, nodes: &[NodeId]) -> Result<(), PinRefused> {
    let Some((_, crossed)) = nodes.split_last() else {
        return Err(PinRefused::Empty {
            from: from.clone().into(),
        });
    };
    if crossed.len() > MAX_INTERMEDIATES {
        return Err(PinRefused::TooLong {
            crossed: crossed.len(),
            limit: MAX_INTERMEDIATES,
        });
    }
    let mut seen = BTreeSet::from([from]);
    if let Some(node) = nodes.iter().find(|node| !seen.insert(node)) {
        return Err(PinRefused::Loop { node: node.clone() });
    }
    if let Some(node) = nodes.iter().find(|node| network.is_edge(node)) {
        return Err(PinRefused::Edge { node: node.clone() });
    }
    for node in crossed {
        let what = match network.overrides.nodes.get(node) {
            None => continue,
            Some(NodeOverride::Cordoned) => "cordoned",
            Some(NodeOverride::Draining) => "draining",
        };
        let node = node.clone();
        return Err(PinRefused::Closed { node, what });
    }
    for (to, from) in [from].into_iter().chain(nodes).zip(nodes) {
        let mut nets = network.links.up(from, to).peekable();
        let is_up = nets.peek().is_some();
        let is_open = nets.any(|net| !network.overrides.link(from, to, net).cordoned);
        let (from, to) = (from.clone(), to.clone());
        if !is_up {
            return Err(PinRefused::NoLink { from, to });
        }
        if !is_open {
            return Err(PinRefused::Cordoned { from, to });
        }
    }
    Ok(())
}

/// A node, or the relays of a region.
fn members<'a>(network: &'a Network, scope: &'a Scope) -> Result<Vec<&'a NodeId>, PinRefused> {
    let region = match scope {
        Scope::Node(id) => return Ok(vec![id]),
        Scope::Region(region) => region,
    };
    let graph = &network.mesh.graph;
    let is_there = |id: &&NodeId| network.member(id).is_some_and(|it| it.region == *region);
    let relays = Vec::from_iter(graph.names()[..graph.relay_count()].iter().filter(is_there));
    match relays.is_empty() {
        true => Err(PinRefused::NoRelay {
            region: region.clone(),
        }),
        false => Ok(relays),
    }
}

/// Paths between single nodes by their ends, each as the nodes after the first.
type NodePaths = BTreeMap<(NodeId, NodeId), Vec<NodeId>>;

/// The paths that a pin stands for. Each crosses a region at a relay with which it is usable, if there is one.
fn expand(network: &Network, from: &Scope, nodes: &[Scope]) -> Result<NodePaths, PinRefused> {
    let Some((to, crossed)) = nodes.split_last() else {
        return Err(PinRefused::Empty { from: from.clone() });
    };
    let crossed = crossed.iter().map(|scope| members(network, scope));
    let (crossed, ends) = (
        crossed.collect::<Result<Vec<_>, _>>()?,
        members(network, to)?,
    );
    let combinations = crossed.iter().map(Vec::len).fold(1, usize::saturating_mul);
    let mut paths = NodePaths::new();
    // Each receiver begins with another combination, so that the relays of a region share the load.
    for (first, start) in members(network, from)?.into_iter().enumerate() {
        for &end in &ends {
            let path = |mut number: usize| {
                let relays = crossed.iter().map(|relays| {
                    let relay = relays[number % relays.len()];
                    number /= relays.len();
                    relay
                });
                Vec::from_iter(relays.chain([end]).cloned())
            };
            let mut tried = (first..first + combinations.min(MAX_TRIED)).map(path);
            let usable = tried.find(|path| check(network, start, path).is_ok());
            paths.insert(
                (start.clone(), end.clone()),
                usable.unwrap_or_else(|| path(first)),
            );
        }
    }
    Ok(paths)
}

/// Checks whether a pin stands for at least one usable path.
pub(super) fn check_any(
    network: &Network,
    from: &Scope,
    nodes: &[Scope],
) -> Result<(), PinRefused> {
    let paths = expand(network, from, nodes)?;
    let checked = paths
        .iter()
        .map(|((from, _), nodes)| check(network, from, nodes));
    checked.reduce(Result::or).unwrap_or(Ok(()))
}

/// The paths of all pins, usable or not. That of a node replaces that of its region.
pub(super) fn all(network: &Network) -> NodePaths {
    let pins = network.overrides.pins.iter();
    let expanded = pins.flat_map(|((from, _), nodes)| expand(network, from, nodes));
    expanded.flatten().collect()
}

/// The pinned paths that are usable by the present reports: the relays between their ends, by the numbers of those.
pub(super) type Pins = BTreeMap<(usize, usize), Vec<u16>>;

/// A relay has one upstream for each track. So each relay on a pinned path takes the rest of it, and so do their edges.
pub(super) fn usable(network: &Network) -> Pins {
    let graph = &network.mesh.graph;
    let mut paths = all(network);
    paths.retain(|(from, _), nodes| check(network, from, nodes).is_ok());
    for ((_, to), nodes) in paths.clone() {
        for (at, relay) in nodes.iter().enumerate().filter(|(_, it)| **it != to) {
            let rest = || nodes[at + 1..].to_vec();
            paths
                .entry((relay.clone(), to.clone()))
                .or_insert_with(rest);
        }
    }
    for ((relay, to), nodes) in paths.clone() {
        let best = |edge: &NodeId| network.member(edge)?.best.as_ref();
        let edges = graph.names()[graph.relay_count()..].iter();
        for edge in edges.filter(|edge| best(edge) == Some(&relay)) {
            let whole = Vec::from_iter([&relay].into_iter().chain(&nodes).cloned());
            if check(network, edge, &whole).is_ok() {
                paths.entry((edge.clone(), to.clone())).or_insert(whole);
            }
        }
    }
    let numbered = paths.iter().filter_map(|((from, to), nodes)| {
        let ends = (graph.number(from)?, graph.number(to)?);
        let crossed = nodes.split_last()?.1.iter();
        let relays = crossed.map(|node| u16::try_from(graph.number(node)?).ok());
        Some((ends, relays.collect::<Option<_>>()?))
    });
    numbered.collect()
}

/// Those whose relays a class allows.
pub(super) fn resolve(
    pins: &Pins,
    graph: &Graph,
    paths: &Paths,
) -> BTreeMap<(usize, usize), IndexedPath> {
    let path = |(&(from, to), relays): (&(usize, usize), &Vec<u16>)| {
        Some(((from, to), paths.over(graph, from, to, relays)?))
    };
    pins.iter().filter_map(path).collect()
}
