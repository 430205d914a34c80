//! Spreads the search for priced paths over several updates.
//!
//! Any change can give any pair a better path, and in a large backbone the search for all takes seconds. So a pair whose links
//! have changed gets its fastest paths at once, and is searched first. The others keep their paths and are searched in turn.

use super::{Pair, Paths, search::SearchTo};
use crate::graph::Graph;

/// The links that one update tries for pairs that have only their fastest paths, in about 100 ms, and for the others. The
/// latter is all of a backbone of 20 relays.
const WORK: [usize; 2] = [4_000_000, 150_000];

/// The pairs that are still to be searched.
#[derive(Debug, Clone, Default)]
pub(super) struct Refinement {
    /// By pair; empty without prices.
    is_outdated: Vec<bool>,
    /// The next destination, for provisional pairs and for all.
    next: [usize; 2],
}

impl Paths {
    /// Whether all paths are the best. Otherwise [`Paths::update`] has more to do, even without a change.
    pub fn is_settled(&self) -> bool {
        !self.refinement.is_outdated.contains(&true)
    }

    /// `is_invalid`: for each pair whether its paths use a link that has changed.
    pub(super) fn refine(&mut self, graph: &Graph, is_invalid: Vec<bool>, has_changed: bool) {
        let (relay_count, mut sums) = (self.matrix.relay_count, Vec::new());
        if has_changed {
            for (at, is_invalid) in is_invalid.into_iter().enumerate() {
                let (from, to) = (at / relay_count, at % relay_count);
                if from != to && (is_invalid || !self.pairs[at].best.is_some()) {
                    let pair = self.scan_pair(graph, from, to, &mut sums);
                    self.pairs[at] = Pair {
                        is_provisional: pair.best.is_some(),
                        ..pair
                    };
                }
            }
            self.refinement.is_outdated = self.pairs.iter().map(|it| it.best.is_some()).collect();
        }
        for (turn, only_provisional) in [true, false].into_iter().enumerate() {
            let mut work = 0;
            for _ in 0..relay_count {
                let to = self.refinement.next[turn];
                work += self.search_to(graph, to, only_provisional);
                self.refinement.next[turn] = (to + 1) % relay_count;
                if work > WORK[turn] {
                    break;
                }
            }
        }
    }

    /// Searches the outdated pairs of one destination, and returns the work that it took.
    fn search_to(&mut self, graph: &Graph, to: usize, only_provisional: bool) -> usize {
        let (relay_count, mut sums) = (self.matrix.relay_count, Vec::new());
        let is_due = |at: &usize| {
            self.refinement.is_outdated[*at]
                && (self.pairs[*at].is_provisional || !only_provisional)
        };
        let due: Vec<usize> = (to..self.pairs.len())
            .step_by(relay_count)
            .filter(is_due)
            .collect();
        if due.is_empty() {
            return 0;
        }
        let search = SearchTo::new(&self.matrix, to, self.demand(&Pair::NONE));
        for at in due {
            let fastest = self.scan_pair(graph, at / relay_count, to, &mut sums);
            self.pairs[at] = match fastest.best.is_some() {
                true => self.search_pair(graph, &search, at / relay_count, to, fastest),
                false => fastest,
            };
            self.refinement.is_outdated[at] = false;
        }
        search.work()
    }
}
