//! The paths from a node to a stream's origin as nodes choose them, and the path that a track takes as a result.

use longspan_proto::ids::NodeId;
use longspan_topology::{cost::attachment_us, paths::MAX_INTERMEDIATES, routes::Path};

use super::Router;

/// The nodes of a track's path beyond which a relay does not lengthen it (docs/decisions/path-length.md).
const MAX_NODES: usize = MAX_INTERMEDIATES + 4;

/// One way from a node to an origin.
pub(super) struct Way {
    /// Without the first, the origin last.
    pub nodes: Vec<NodeId>,
    /// The origin's relay on it, and what that costs for being a standby.
    pub relay: NodeId,
    pub attachment_us: u64,
    /// None: the node is that relay, or the origin.
    pub path: Option<Path>,
}

/// The relays at which a path to the origin may end.
pub(super) fn targets<'a>(origin: &'a NodeId, attached: &'a [NodeId]) -> &'a [NodeId] {
    match attached {
        [] => std::slice::from_ref(origin),
        attached => attached,
    }
}

/// The best first, by the costs of the node's table. Those are renewed only after clear changes.
pub(super) fn ways(
    router: &Router,
    class: u8,
    at: &NodeId,
    origin: &NodeId,
    attached: &[NodeId],
) -> Vec<Way> {
    let table = router.table_to(at, targets(origin, attached));
    let paths_to = |relay| table.as_ref()?.paths_of_class(class)?.get(relay);
    let best = attached
        .first()
        .and_then(paths_to)
        .and_then(|it| it.first());
    let priced_us = best
        .filter(|_| router.network.is_priced)
        .map_or(0, |it| it.cost_us);
    let way = |relay: &NodeId, attachment_us, path: Option<&Path>| {
        let hops = path
            .iter()
            .flat_map(|it| it.hops.iter())
            .map(|hop| &hop.node);
        let last = (relay != origin || path.is_none()).then_some(origin);
        Way {
            nodes: hops.chain(last).cloned().collect(),
            relay: relay.clone(),
            attachment_us,
            path: path.cloned(),
        }
    };
    let mut ways = Vec::from_iter((at == origin).then(|| way(origin, 0, None)));
    for (rank, relay) in targets(origin, attached).iter().enumerate() {
        let attachment_us = attachment_us(rank, priced_us);
        ways.extend((relay == at && at != origin).then(|| way(relay, attachment_us, None)));
        ways.extend(
            paths_to(relay)
                .into_iter()
                .flatten()
                .map(|path| way(relay, attachment_us, Some(path))),
        );
    }
    ways.sort_by_key(|it| {
        (it.path.as_ref().map_or(0, |path| path.cost_us)).saturating_add(it.attachment_us)
    });
    ways
}

impl Router {
    /// The best path from `at` to a stream's origin in that node's table, as nodes without `at`; `None` if there is no path.
    pub fn path(
        &self,
        class: u8,
        at: &NodeId,
        origin: &NodeId,
        attached: &[NodeId],
    ) -> Option<Vec<NodeId>> {
        Some(
            ways(self, class, at, origin, attached)
                .into_iter()
                .next()?
                .nodes,
        )
    }

    /// The path that a track comes to take, from an edge to the origin. It `begins` with these nodes. Each further node
    /// follows its own table, unless that makes the whole too long.
    pub fn followed_path(
        &self,
        class: u8,
        begins: &[NodeId],
        origin: &NodeId,
        attached: &[NodeId],
    ) -> Option<Vec<NodeId>> {
        let (mut path, mut requested) = (begins.to_vec(), Vec::new());
        while let Some(at) = path.last().filter(|at| *at != origin) {
            let fits = |it: &Way| {
                (requested.is_empty() || path.len() + it.nodes.len() <= MAX_NODES)
                    && !it.nodes.iter().any(|node| path.contains(node))
            };
            let own = ways(self, class, at, origin, attached)
                .into_iter()
                .find(fits);
            requested = own.map_or(requested, |it| it.nodes);
            path.push(requested.first()?.clone());
            requested.remove(0);
        }
        Some(path)
    }
}
