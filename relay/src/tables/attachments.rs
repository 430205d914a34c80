//! Paths to edges that are attached to several relays.

use std::collections::{BTreeMap, HashMap};

use longspan_proto::ids::{Net, NodeId};
use longspan_topology::{
    cost::attachment_us,
    routes::{Hop, Path, Routes},
};

/// Gives every edge with a standby relay explicit paths from `me`, in every policy class: over its best relay first.
pub(super) fn best_first(routes: &mut Routes, me: &NodeId) {
    let is_priced = routes.is_priced();
    let Routes {
        attached,
        paths,
        classes,
        ..
    } = routes;
    let has_standby = |(edge, relays): &(&NodeId, &Vec<NodeId>)| relays.len() > 1 && *edge != me;
    let attached: HashMap<_, _> = attached.iter().filter(has_standby).collect();
    for known in std::iter::once(paths).chain(classes.values_mut()) {
        for (edge, relays) in &attached {
            let to_edge = paths_to_edge(known, me, edge, relays, is_priced);
            if !to_edge.is_empty() {
                known.insert((*edge).clone(), to_edge);
            }
        }
    }
}

/// The paths of one class to an edge over its relays, best first.
fn paths_to_edge(
    known: &BTreeMap<NodeId, Vec<Path>>,
    me: &NodeId,
    edge: &NodeId,
    relays: &[NodeId],
    is_priced: bool,
) -> Vec<Path> {
    let best = relays.first().and_then(|relay| known.get(relay)?.first());
    let priced_us = best.filter(|_| is_priced).map_or(0, |path| path.cost_us);
    let mut paths = Vec::new();
    for (rank, relay) in relays.iter().enumerate() {
        let last_us = attachment_us(rank, priced_us);
        let last = Hop {
            node: edge.clone(),
            net: Net::internet(),
        };
        if relay == me {
            paths.push(Path {
                hops: [last].into(),
                cost_us: last_us,
            });
            continue;
        }
        for path in known.get(relay).into_iter().flatten() {
            paths.push(Path {
                hops: path.hops.iter().chain([&last]).cloned().collect(),
                cost_us: path.cost_us.saturating_add(last_us),
            });
        }
    }
    paths.sort_by_key(|path| path.cost_us);
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn path(nodes: &[&str], cost_us: u64) -> Path {
        let hops = nodes.iter().map(|node| Hop {
            node: id(node),
            net: Net::internet(),
        });
        Path {
            hops: hops.collect(),
            cost_us,
        }
    }

    fn paths(me: &str) -> Vec<Vec<String>> {
        ways_of(0, me)
    }

    /// Class 7 has paths over `other` only.
    fn ways_of(class: u8, me: &str) -> Vec<Vec<String>> {
        let mut routes = Routes::default();
        let over_other = path(&["other", "best"], 60_000);
        let to_best = vec![path(&["best"], 40_000), over_other.clone()];
        routes.paths.insert(id("best"), to_best);
        let within = [(id("best"), vec![over_other])].into();
        routes.classes.insert(7, within);
        let attached = vec![id("best"), id("standby")];
        routes.attached.insert(id("edge"), attached);
        best_first(&mut routes, &id(me));
        let paths = routes
            .paths_of_class(class, &id(me), &id("edge"))
            .into_iter();
        paths
            .map(|path| path.iter().map(ToString::to_string).collect())
            .collect()
    }

    #[test]
    fn a_standby_is_used_where_nothing_else_is_left() {
        assert_eq!(
            paths("standby"),
            [
                vec!["best", "edge"],
                vec!["other", "best", "edge"],
                vec!["edge"]
            ]
        );
        assert_eq!(paths("best")[0], ["edge"]);
    }

    #[test]
    fn every_policy_class_takes_the_best_attachment_first_over_its_own_paths() {
        assert_eq!(
            ways_of(7, "standby"),
            [vec!["other", "best", "edge"], vec!["edge"]]
        );
        assert!(ways_of(8, "standby").is_empty(), "no class, no paths");
    }
}
