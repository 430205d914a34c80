//! What a computation knows of the backbone, and the route tables that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{Net, NodeId};
use longspan_topology::{
    graph::Graph,
    routes::{Extra, Path},
};

use super::{Table, branches, selection::Selection, table};

/// The backbone at the start of a computation.
#[derive(Clone, Default)]
pub(super) struct Mesh {
    pub graph: Graph,
    /// Some link may have a price.
    pub is_priced: bool,
    /// The neighbours of each relay, by number; empty for a full mesh.
    pub neighbours: Vec<Vec<usize>>,
    /// Pairs (sender, receiver) whose usable nets are all full.
    pub full: BTreeSet<(NodeId, NodeId)>,
    /// Configured capacities in bit/s, by sender, then by receiver and net.
    pub configured_bps: BTreeMap<NodeId, BTreeMap<(NodeId, Net), u64>>,
    /// Cordoned links by receiver, then by sender and net.
    pub cordoned: BTreeMap<NodeId, BTreeSet<(NodeId, Net)>>,
}

impl Mesh {
    /// Removes what is known of the links of some nodes, except in the graph.
    pub fn forget(&mut self, is_gone: impl Fn(&NodeId) -> bool) {
        self.full.retain(|(a, b)| !is_gone(a) && !is_gone(b));
        self.configured_bps.retain(|from, links| {
            links.retain(|(to, _), _| !is_gone(to));
            !is_gone(from)
        });
        self.cordoned.retain(|to, links| {
            links.retain(|(from, _)| !is_gone(from));
            !is_gone(to)
        });
    }

    /// The neighbours in a node's table.
    fn neighbours_of(&self, node: usize) -> Vec<NodeId> {
        let names = self.graph.names();
        let relays = self.graph.relay_count();
        // An edge chooses its relays itself, from the directory and by which of them respond.
        if node >= relays {
            return Vec::new();
        }
        match self.neighbours.get(node) {
            Some(set) => set.iter().map(|other| names[*other].clone()).collect(),
            None => {
                let others = (0..relays).filter(|other| *other != node);
                others.map(|other| names[other].clone()).collect()
            }
        }
    }

    /// Whether paths may have a step from a node to a relay. Edges choose their relays themselves.
    pub fn are_neighbours(&self, node: usize, relay: usize) -> bool {
        let set = self.neighbours.get(node);
        set.is_none_or(|set| set.binary_search(&relay).is_ok())
    }

    /// A node's table with the paths of all classes.
    pub fn table(&self, node: usize, selections: &BTreeMap<u8, Selection>) -> Table {
        let of_class = |selection| {
            let all = (0..self.graph.relay_count()).map(|to| self.paths(selection, node, to));
            all.filter(|(_, paths)| !paths.is_empty()).collect()
        };
        let classes = selections
            .iter()
            .map(|(number, it)| (*number, of_class(it)));
        self.complete(node, classes.collect(), Some(selections))
    }

    /// The same from its last table, in which only the paths that are due are replaced.
    pub fn updated_table(
        &self,
        node: usize,
        selections: &BTreeMap<u8, Selection>,
        last: &Table,
        has_due_branches: bool,
    ) -> Table {
        let mut classes = last.classes.clone();
        classes.insert(0, last.paths.clone());
        for (number, selection) in selections {
            let known = classes.entry(*number).or_default();
            for to in selection.due(&self.graph, node) {
                match self.paths(selection, node, to) {
                    (relay, paths) if paths.is_empty() => known.remove(&relay),
                    (relay, paths) => known.insert(relay, paths),
                };
            }
        }
        self.complete(node, classes, has_due_branches.then_some(selections))
    }

    /// The table for these paths, with new branches if there are `selections`.
    fn complete(
        &self,
        node: usize,
        mut classes: BTreeMap<u8, table::Paths>,
        selections: Option<&BTreeMap<u8, Selection>>,
    ) -> Table {
        let selections = selections.filter(|_| self.is_priced && node < self.graph.relay_count());
        for selection in selections.into_iter().flat_map(BTreeMap::values) {
            let number = Extra::branches(selection.paths.traffic().media).of(selection.class);
            match branches::of(&self.graph, node, selection) {
                branches if branches.is_empty() => classes.remove(&number),
                branches => classes.insert(number, branches),
            };
        }
        Table {
            neighbours: self.neighbours_of(node),
            ..self.table_with(&self.graph.names()[node], classes)
        }
    }

    /// A relay, and a node's paths to it.
    fn paths(&self, selection: &Selection, from: usize, to: usize) -> (NodeId, Vec<Path>) {
        let paths = selection
            .entry(&self.graph, from, to)
            .paths
            .iter()
            .flatten();
        let paths = paths.map(|(path, cost_us)| path.to_route(&self.graph, from, to, *cost_us));
        (self.graph.names()[to].clone(), paths.collect())
    }

    /// The table of a node without neighbours, for the paths of all classes.
    pub fn table_with(&self, me: &NodeId, mut classes: BTreeMap<u8, table::Paths>) -> Table {
        let mut table = Table {
            neighbours: Vec::new(),
            paths: classes.remove(&0).unwrap_or_default(),
            classes,
            full: BTreeSet::new(),
            capacities: self.configured_bps.get(me).cloned().unwrap_or_default(),
            cordoned: self.cordoned.get(me).cloned().unwrap_or_default(),
        };
        table.full = self.full_among(me, &table);
        table
    }

    /// The full links (sender, receiver) on the paths of a node's table.
    fn full_among(&self, me: &NodeId, table: &Table) -> BTreeSet<(NodeId, NodeId)> {
        let mut found = BTreeSet::new();
        if self.full.is_empty() {
            return found;
        }
        let classes = std::iter::once(&table.paths).chain(table.classes.values());
        for path in classes.flat_map(|paths| paths.values().flatten()) {
            let receivers = std::iter::once(me).chain(path.hops.iter().map(|hop| &hop.node));
            for (receiver, hop) in receivers.zip(path.hops.iter()) {
                let link = (hop.node.clone(), receiver.clone());
                if self.full.contains(&link) {
                    found.insert(link);
                }
            }
        }
        found
    }
}
