//! A node's route table: the paths from it to every relay, and the relays that edges are attached
//! to.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use longspan_proto::{
    ids::{Net, NodeId},
    wire::ticket::Terms,
};

use crate::{
    graph::Country,
    policy::{MAX_CLASSES, Media},
};

/// Version of a route table, compared field by field in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The store's era.
    pub era: u32,
    /// The store revision at which the controller that computed the table was elected.
    pub election: u64,
    /// Counts the tables of one election.
    pub n: u64,
}

/// One link of a path and the node it leads to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Hop {
    /// The node at the far end.
    pub node: NodeId,
    /// The net that the link uses.
    pub net: Net,
}

/// A path from the table's owner to a destination. Frames travel in the opposite direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    /// The hops after the owner, the destination last; never empty. Shared, because tables of
    /// thousands of paths are cloned.
    pub hops: Arc<[Hop]>,
    /// Expected latency of frames from the destination, in µs.
    pub cost_us: u64,
}

/// What a table holds of a policy class besides its own paths, while links have prices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extra {
    /// The paths of audio and messages. The class's own are then those of video.
    Audio = 1,
    /// Neighbours from which video is much cheaper than over its path, if they receive it anyway: each as a path of that
    /// neighbour and the destination.
    VideoBranches = 2,
    /// The same for audio and messages.
    AudioBranches = 3,
}

impl Extra {
    /// The number of these paths of a class, which is above those of classes.
    pub fn of(self, class: u8) -> u8 {
        class | (self as u8 * MAX_CLASSES as u8)
    }

    /// Whether a number is one of [`Extra::of`].
    pub fn has_number(number: u8) -> bool {
        usize::from(number) >= MAX_CLASSES
    }

    /// The branches for these tracks.
    pub fn branches(media: Media) -> Extra {
        match media {
            Media::Video => Extra::VideoBranches,
            Media::Audio => Extra::AudioBranches,
        }
    }
}

/// The route table of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routes {
    /// The table's version.
    pub version: Version,
    /// The nodes to be connected to.
    pub neighbours: Vec<NodeId>,
    /// The paths to each relay for the default policy class, best first.
    pub paths: BTreeMap<NodeId, Vec<Path>>,
    /// The same for every other policy class, by class number, and [`Extra`] paths by theirs.
    pub classes: BTreeMap<u8, BTreeMap<NodeId, Vec<Path>>>,
    /// Full links (sender, receiver) on these paths. A new track takes one only if there is no
    /// other path.
    pub full: BTreeSet<(NodeId, NodeId)>,
    /// Capacity of the owner's outgoing links in bit/s, by receiver and net. Where it is missing,
    /// the owner's own configuration applies.
    pub capacities: BTreeMap<(NodeId, Net), u64>,
    /// Cordoned links to the owner, by sender and net. The owner avoids them when it fails over
    /// between nets.
    pub cordoned: BTreeSet<(NodeId, Net)>,
    /// The relays that each edge is attached to, best first.
    pub attached: HashMap<NodeId, Vec<NodeId>>,
    /// The country of each node that has one. Like `attached`, it comes from the directory.
    pub countries: HashMap<NodeId, Country>,
}

impl Routes {
    /// The paths from the table's owner `me` to `origin` in the default policy class, best first.
    /// Each is a list of nodes without `me`, `origin` last. A path to an edge leads over a relay
    /// that the edge is attached to.
    pub fn paths_to(&self, me: &NodeId, origin: &NodeId) -> Vec<Vec<NodeId>> {
        self.paths_of_class(0, me, origin)
    }

    /// [`paths_to`](Routes::paths_to) for any policy class. A class that the table does not have
    /// has no paths: those of another class might cross a country that it forbids.
    pub fn paths_of_class(&self, class: u8, me: &NodeId, origin: &NodeId) -> Vec<Vec<NodeId>> {
        let paths = self.paths_with_costs(class, me, origin).into_iter();
        paths.map(|(_, path)| path).collect()
    }

    /// The number of the paths that these tracks of a policy class take.
    pub fn class_for(&self, class: u8, media: Media) -> u8 {
        let audio = Extra::Audio.of(class);
        match media == Media::Audio && self.classes.contains_key(&audio) {
            true => audio,
            false => class,
        }
    }

    /// Whether links have prices.
    pub fn is_priced(&self) -> bool {
        self.class_for(0, Media::Audio) != 0
    }

    /// The neighbours to ask whether they receive a track from `origin` anyway, the best first.
    pub fn branches(
        &self,
        class: u8,
        media: Media,
        origin: &NodeId,
    ) -> impl Iterator<Item = &NodeId> {
        let paths = self
            .classes
            .get(&Extra::branches(media).of(class))
            .and_then(|by_destination| {
                let relay = self.attached.get(origin).and_then(|relays| relays.first());
                by_destination.get(relay.unwrap_or(origin))
            });
        let hops = paths
            .into_iter()
            .flatten()
            .filter_map(|path| path.hops.first());
        hops.map(|hop| &hop.node)
    }

    /// The paths for a call with these terms, best first. A node of unknown country is outside of
    /// every residency.
    pub fn paths_within(&self, terms: &Terms, me: &NodeId, to: &NodeId) -> Vec<Vec<NodeId>> {
        let of_class = |class| self.paths_of_class(self.class_for(class, Media::Audio), me, to);
        let mut paths = of_class(terms.policy);
        // Only the default class has the paths of last resort.
        if terms.policy != 0 {
            let mut others = of_class(0);
            others.retain(|path| !paths.contains(path));
            paths.extend(others);
        }
        paths.retain(|path| path.iter().all(|node| terms.allow(self.country(node))));
        paths
    }

    /// A node's country.
    pub fn country(&self, node: &NodeId) -> Option<Country> {
        self.countries.get(node).copied()
    }

    /// [`paths_of_class`](Routes::paths_of_class), each with its cost in µs. For an edge that is
    /// the cost to the relay it is attached to.
    pub fn paths_with_costs(
        &self,
        class: u8,
        me: &NodeId,
        origin: &NodeId,
    ) -> Vec<(u64, Vec<NodeId>)> {
        let by_destination = match class {
            0 => Some(&self.paths),
            class => self.classes.get(&class),
        };
        let Some(by_destination) = by_destination else {
            return Vec::new();
        };
        if let Some(paths) = by_destination.get(origin) {
            let mut paths: Vec<&Path> = paths.iter().collect();
            paths.sort_by_key(|path| path.cost_us);
            return paths.into_iter().map(|p| (p.cost_us, nodes(p))).collect();
        }
        let mut paths: Vec<(u64, Vec<NodeId>)> = Vec::new();
        for relay in self.attached.get(origin).into_iter().flatten() {
            if relay == me {
                paths.push((0, vec![origin.clone()]));
                continue;
            }
            for path in by_destination.get(relay).into_iter().flatten() {
                let mut nodes = nodes(path);
                nodes.push(origin.clone());
                paths.push((path.cost_us, nodes));
            }
        }
        paths.sort_by_key(|(cost, _)| *cost);
        paths
    }

    /// The net of the first link of the best path that begins with these nodes, or with as many of them as possible.
    pub fn first_net(&self, class: u8, nodes: &[NodeId]) -> Option<&Net> {
        let by_destination = match class {
            0 => &self.paths,
            class => self.classes.get(&class)?,
        };
        (1..=nodes.len()).rev().find_map(|len| {
            let mut paths = by_destination.get(&nodes[len - 1])?.iter();
            let path =
                paths.find(|path| path.hops.iter().map(|hop| &hop.node).eq(&nodes[..len]))?;
            Some(&path.hops.first()?.net)
        })
    }

    /// The relays that an edge is attached to and to which the default class has a path, best
    /// first.
    pub fn entries<'a>(&'a self, edge: &NodeId) -> impl Iterator<Item = &'a NodeId> {
        let attached = self.attached.get(edge).into_iter().flatten();
        attached.filter(|relay| self.paths.contains_key(*relay))
    }

    /// Whether a new track may take a path of [`paths_to`](Routes::paths_to): it has no full link.
    pub fn is_open(&self, me: &NodeId, path: &[NodeId]) -> bool {
        let receivers = std::iter::once(me).chain(path);
        let mut links = receivers
            .zip(path)
            .map(|(receiver, sender)| (sender.clone(), receiver.clone()));
        self.full.is_empty() || !links.any(|link| self.full.contains(&link))
    }
}

fn nodes(path: &Path) -> Vec<NodeId> {
    path.hops.iter().map(|hop| hop.node.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn paths(text: &[(&str, u64)]) -> Vec<Path> {
        let hop = |name: &str| Hop {
            node: node(name),
            net: Net::internet(),
        };
        let path = |(nodes, cost_us): &(&str, u64)| Path {
            hops: nodes.split(' ').map(hop).collect(),
            cost_us: *cost_us,
        };
        text.iter().map(path).collect()
    }

    #[test]
    fn each_class_has_only_its_own_paths() {
        let routes = Routes {
            paths: [(node("d"), paths(&[("b d", 20), ("c d", 30)]))].into(),
            classes: [(3, [(node("d"), paths(&[("c d", 30)]))].into())].into(),
            attached: [(node("e-1"), vec![node("d")])].into(),
            ..Routes::default()
        };
        let count = |class, to| routes.paths_of_class(class, &node("a"), &node(to)).len();
        assert_eq!([count(0, "d"), count(3, "d"), count(4, "d")], [2, 1, 0]);
        assert_eq!(
            [count(0, "e-1"), count(3, "e-1"), count(4, "e-1")],
            [2, 1, 0]
        );
        assert_eq!(
            routes.paths_to(&node("a"), &node("d")),
            [["b", "d"].map(node), ["c", "d"].map(node)]
        );
    }

    #[test]
    fn a_path_over_a_full_link_is_not_open() {
        let routes = Routes {
            full: [(node("d"), node("b"))].into(),
            ..Routes::default()
        };
        let is_open = |path: &[&str]| {
            let path: Vec<NodeId> = path.iter().map(|name| node(name)).collect();
            routes.is_open(&node("a"), &path)
        };
        assert!(!is_open(&["b", "d"]));
        assert!(is_open(&["d", "b"]) && is_open(&["b"]) && is_open(&[]));
    }
}
