//! Which other edges users are sent to, and which edges a new user chooses from. Pure.

use std::collections::HashSet;

use longspan_proto::{ids::NodeId, wire::Role};
use longspan_relay::node::{Directory, NodeInfo};

/// Edges that are named to a user, the nearest first.
pub const MAX_ALTERNATIVES: usize = 4;

/// URLs of other edges for users of the edge `me`: those in its region first, then by distance;
/// cordoned ones and then `full` ones last. Edges that are drained or have no such URL are left out.
pub fn urls(
    directory: &Directory,
    me: &NodeId,
    full: &HashSet<String>,
    url: fn(&NodeInfo) -> &String,
) -> Vec<String> {
    let mine = directory.get(me);
    let mut edges: Vec<&NodeInfo> = all(directory)
        .filter(|edge| edge.id != *me && !edge.draining && !url(edge).is_empty())
        .filter(|edge| mine.is_none_or(|mine| keeps_tls(url(mine), url(edge))))
        .collect();
    edges.sort_by(|a, b| {
        let distance = |node: &NodeInfo| mine.map_or(0.0, |mine| mine.distance_km(node));
        let elsewhere = |node: &NodeInfo| mine.is_some_and(|mine| mine.region != node.region);
        let rank = |node: &NodeInfo| (full.contains(node.id.as_str()), node.cordoned);
        rank(a)
            .cmp(&rank(b))
            .then(elsewhere(a).cmp(&elsewhere(b)))
            .then(distance(a).total_cmp(&distance(b)))
            .then(a.id.cmp(&b.id))
    });
    let named = edges.into_iter().take(MAX_ALTERNATIVES);
    named.map(|edge| url(edge).clone()).collect()
}

/// The edges that a new user chooses from, by name. Cordoned and drained ones, and one that is `leaving`, are listed only if
/// there are no others: a refusal says more than an empty list.
pub fn selectable<'a>(directory: &'a Directory, leaving: Option<&NodeId>) -> Vec<&'a NodeInfo> {
    let reachable = || all(directory).filter(|edge| !edge.http_url.is_empty());
    let rank = |edge: &NodeInfo| (edge.draining || leaving == Some(&edge.id), edge.cordoned);
    let best = reachable().map(rank).min();
    reachable()
        .filter(|edge| Some(rank(edge)) == best)
        .collect()
}

/// An edge with TLS sends nobody to a URL without, because the user would present her token there unencrypted.
pub(crate) fn keeps_tls(from: &str, to: &str) -> bool {
    let has_tls = |url: &str| url.starts_with("https://") || url.starts_with("rtmps://");
    has_tls(to) || !has_tls(from)
}

fn all(directory: &Directory) -> impl Iterator<Item = &NodeInfo> {
    let nodes = directory.nodes.values();
    nodes.filter(|node| node.role == Role::Edge)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use longspan_proto::ids::{BootId, Region, Zone};

    use super::*;

    pub(crate) fn edge(name: &str, region: &str, lon: f64) -> NodeInfo {
        NodeInfo {
            id: NodeId::new(name).unwrap(),
            role: Role::Edge,
            boot: BootId(0),
            region: Region::new(region).unwrap(),
            zone: Zone::new(region).unwrap(),
            country: String::new(),
            city: String::new(),
            lat: 0.0,
            lon,
            quic: Vec::new(),
            nets: Vec::new(),
            http_url: format!("http://{name}"),
            rtmp_url: String::new(),
            admin_url: String::new(),
            version: String::new(),
            attached: Vec::new(),
            draining: false,
            cordoned: false,
            drain_left: Duration::ZERO,
        }
    }

    fn directory(nodes: Vec<NodeInfo>) -> Directory {
        let nodes = nodes.into_iter().map(|node| (node.id.clone(), node));
        Directory {
            nodes: nodes.collect(),
            ..Directory::default()
        }
    }

    fn named(nodes: Vec<NodeInfo>) -> Vec<String> {
        let me = NodeId::new("me").unwrap();
        urls(&directory(nodes), &me, &["full".into()].into(), |edge| {
            &edge.http_url
        })
    }

    #[test]
    fn an_edge_that_is_full_or_leaves_too_comes_last() {
        let nodes = vec![
            edge("me", "hk", 0.0),
            edge("full", "hk", 0.0),
            edge("other", "sg", 9.0),
        ];
        assert_eq!(named(nodes), ["http://other", "http://full"]);
    }

    #[test]
    fn edges_of_the_region_come_first_and_cordoned_ones_last() {
        let mut drains = edge("drains", "here", 0.0);
        drains.draining = true;
        let mut silent = edge("silent", "here", 0.0);
        silent.http_url.clear();
        let mut cordoned = edge("cordoned", "here", 0.0);
        cordoned.cordoned = true;
        let mut relay = edge("relay", "here", 0.0);
        relay.role = Role::Relay;
        let mut nodes = vec![
            edge("me", "here", 0.0),
            edge("far", "there", 90.0),
            edge("beside", "here", 3.0),
            edge("near", "there", 2.0),
            relay,
            drains,
            silent,
            cordoned,
        ];
        let urls = ["beside", "near", "far", "cordoned"].map(|name| format!("http://{name}"));
        assert_eq!(named(nodes.clone()), urls);
        nodes.push(edge("farthest", "there", 170.0));
        assert_eq!(named(nodes)[3], "http://farthest");
        assert!(named(vec![edge("me", "here", 0.0)]).is_empty());
    }

    #[test]
    fn drained_edges_are_selectable_only_if_there_are_no_others() {
        let names = |nodes: &[NodeInfo]| -> String {
            let directory = directory(nodes.to_vec());
            let leaving = NodeId::new("leaving").unwrap();
            let selectable = selectable(&directory, Some(&leaving)).into_iter();
            selectable
                .map(|edge| edge.id.to_string())
                .collect::<Vec<_>>()
                .join(" ")
        };
        let mut nodes = ["a", "b", "c"].map(|name| edge(name, "here", 0.0));
        assert_eq!(names(&nodes), "a b c");
        nodes[0].draining = true;
        nodes[1].cordoned = true;
        assert_eq!(names(&nodes), "c");
        assert_eq!(names(&nodes[..2]), "b");
        assert_eq!(names(&nodes[..1]), "a");
        assert_eq!(names(&[]), "");
        nodes[0] = edge("leaving", "here", 0.0);
        assert_eq!(names(&nodes[..2]), "b");
        assert_eq!(names(&nodes[..1]), "leaving");
    }
}
