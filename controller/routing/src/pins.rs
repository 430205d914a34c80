//! Paths pinned by operators.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::NodeId;
use longspan_topology::{
    graph::Graph,
    paths::{IndexedPath, MAX_INTERMEDIATES, Paths},
};

use super::{NodeOverride, network::Network};

/// Why a path cannot be pinned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PinRefused {
    /// It has no destination.
    #[error("the pinned path from {from} has no destination")]
    Empty {
        /// Its beginning.
        from: NodeId,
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
        return Err(PinRefused::Empty { from: from.clone() });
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

/// The pinned paths that are usable by the present reports: the relays between their ends, by the numbers of those.
pub(super) type Pins = BTreeMap<(usize, usize), Vec<u16>>;

pub(super) fn usable(network: &Network) -> Pins {
    let graph = &network.mesh.graph;
    let pins = network.overrides.pins.iter();
    let usable = pins.filter_map(|((from, to), nodes)| {
        let ends = (graph.number(from)?, graph.number(to)?);
        check(network, from, nodes).ok()?;
        let (last, crossed) = nodes.split_last()?;
        let relays = crossed
            .iter()
            .map(|node| u16::try_from(graph.number(node)?).ok());
        (last == to).then_some((ends, relays.collect::<Option<_>>()?))
    });
    usable.collect()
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
