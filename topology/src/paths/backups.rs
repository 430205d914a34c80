//! Backups for paths that are in use although they are not the best: hysteresis keeps them, or an
//! operator pinned them.

use std::collections::BTreeMap;

use super::{
    Paths,
    indexed_path::IndexedPath,
    search::{Criteria, SearchTo},
};
use crate::graph::Graph;

/// Finds backups for the paths of one computation.
pub struct Backups<'a> {
    paths: &'a Paths,
    graph: &'a Graph,
    /// Searches by destination, made when first needed.
    searches: BTreeMap<usize, SearchTo<'a>>,
    /// Scratch memory.
    sums: Vec<i32>,
}

impl Paths {
    /// Finds backups in the graph from which these paths were computed.
    pub fn backups<'a>(&'a self, graph: &'a Graph) -> Backups<'a> {
        Backups {
            paths: self,
            graph,
            searches: BTreeMap::new(),
            sums: Vec::new(),
        }
    }
}

impl Backups<'_> {
    /// The backup of a path between a node and a relay, by the same rules as the backup of the best
    /// path.
    pub fn of(&mut self, primary: &IndexedPath, from: usize, to: usize) -> Option<IndexedPath> {
        let (paths, graph) = (self.paths, self.graph);
        let pair = paths.pair(from, to);
        let backup = if primary.same_nodes(&pair.best) {
            pair.backup
        } else if primary.shared(&pair.best, from, to) == (0, 0) {
            // The best of all paths is disjoint from this one, so it is its best backup.
            pair.best
        } else {
            let demand = paths.demand(pair);
            let disjoint = paths.best_disjoint(graph, primary, from, to, &mut self.sums);
            if disjoint.is_final_backup(demand) || pair.is_provisional && disjoint.is_some() {
                disjoint
            } else {
                let search = self
                    .searches
                    .entry(to)
                    .or_insert_with(|| SearchTo::new(&paths.matrix, to, demand));
                let disjoint_from = Some(primary);
                let criteria = Criteria {
                    disjoint_from,
                    demand,
                };
                search.best(from, criteria, disjoint)
            }
        };
        Some(backup).filter(IndexedPath::is_some)
    }
}
