//! The best path and a backup between every node and every relay, for one policy class.
//!
//! A path leads from the node that wants a track towards the relay that the track comes from.
//! Frames travel in the opposite direction, so a step from `a` to `b` has the cost of the link from
//! `b` to `a` (see [`graph`](crate::graph)).
//!
//! The *best* path is the one with the lowest latency. If links have prices, it is the one with the best
//! [`Grade`]: the cheapest that is within the class's latency budget and delivers enough frames on time.
//! The *backup* is the best path that shares no relay and no link with the best one; if there is
//! none, the one that shares the fewest relays, then the fewest links. Avoiding draining nodes and
//! full links comes first. Cordoned and forbidden nodes and links are never used. Ties are broken
//! by length and then by node numbers, so the result is unique, and an update after a few changes
//! gives the same result as a new computation.
//!
//! Costs are differences of clocks and may be negative. After a clock step a cycle may seem to have
//! a negative cost for a moment. Paths are still simple, because halves that share a node are never
//! joined.

mod backups;
mod grade;
mod indexed_path;
mod jitter;
mod matrix;
mod refinement;
mod relaxed;
mod search;

use crate::{
    graph::{Graph, Quote, Weight},
    policy::{Class, Media, Traffic},
    routes::{Hop, Path},
};
pub use backups::Backups;
use grade::Demand;
pub use grade::Grade;
pub use indexed_path::{IndexedPath, MAX_INTERMEDIATES};
use indexed_path::{MAX_COST, PENALTY};
use jitter::PathJitter;
use matrix::{Matrix, least_sum};
use refinement::Refinement;
pub use relaxed::{Relaxed, fastest};
use search::{Criteria, SearchTo};

/// The paths between two nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Pair {
    /// The best path.
    pub best: IndexedPath,
    /// The path to use when the best one fails.
    pub backup: IndexedPath,
    /// Cost of the path with the lowest latency, by the clock offsets of this computation, in µs.
    fastest_us: i32,
    /// Cost of the same path by round trips, as it stands in route tables, in µs.
    fastest_table_us: i64,
    /// A changed link can only affect this pair if a path over it costs at most this.
    threshold: i32,
    /// With prices: these are only the fastest paths, as the search has not got to this pair yet.
    is_provisional: bool,
}

impl Pair {
    const NONE: Pair = Pair {
        best: IndexedPath::NONE,
        backup: IndexedPath::NONE,
        fastest_us: 0,
        fastest_table_us: 0,
        threshold: MAX_COST,
        is_provisional: false,
    };

    /// The cost of a path of this pair as it stands in route tables, in µs: the cost of the fastest
    /// path by round trips, plus the difference of the two paths' raw delays. So tables order paths
    /// as the search did.
    pub fn table_cost_us(&self, path: &IndexedPath) -> u64 {
        let difference = i64::from(path.cost_us()) - i64::from(self.fastest_us);
        (self.fastest_table_us + difference).max(0) as u64
    }
}

/// All paths of a policy class.
#[derive(Debug, Clone)]
pub struct Paths {
    class: Class,
    matrix: Matrix,
    /// Some link has a price.
    is_priced: bool,
    /// The estimate of the clock offsets that the costs are based on.
    clock_epoch: u64,
    /// At `from * relay_count + to`.
    pairs: Vec<Pair>,
    refinement: Refinement,
}

impl Paths {
    /// Computes all paths for these tracks. Call [`Graph::update_clocks`] before.
    pub fn new(graph: &Graph, class: &Class, media: Media) -> Paths {
        let relay_count = graph.relay_count();
        let allowed = (0..relay_count).map(|relay| class.allows(graph.node(relay)));
        let node_count = graph.names().len();
        let mut paths = Paths {
            class: class.clone(),
            matrix: Matrix::new(graph, allowed.collect(), media.of(class.mode)),
            is_priced: false,
            clock_epoch: graph.clock_epoch(),
            pairs: vec![Pair::NONE; node_count * relay_count],
            refinement: Refinement::default(),
        };
        let pairs = (0..node_count).flat_map(|from| (0..relay_count).map(move |to| (from, to)));
        paths.is_priced = pairs.clone().any(|(from, to)| is_priced(graph, from, to));
        match paths.is_priced {
            true => paths.refine(graph, vec![true; paths.pairs.len()], true),
            false => paths.solve(graph, pairs),
        }
        paths
    }

    /// Updates the paths after changes of the links of these steps (from, to). The result is that
    /// of [`Paths::new`]. Only if the jitters of many alternatives differ, a path may be better
    /// than that by less than a link's jitter. With prices, repeat it until [`Paths::is_settled`].
    pub fn update(&mut self, graph: &Graph, changed: &[(usize, usize)]) {
        // Each changed link is compared with every pair, which is only faster for a few links.
        let is_many = changed.len() > 16.max(graph.relay_count() / 2);
        let relay_count = self.matrix.relay_count;
        let has_prices = match self.is_priced {
            true => {
                (0..self.pairs.len()).any(|at| is_priced(graph, at / relay_count, at % relay_count))
            }
            false => changed.iter().any(|&(from, to)| is_priced(graph, from, to)),
        };
        if self.clock_epoch != graph.clock_epoch()
            || has_prices != self.is_priced
            || is_many && !has_prices
        {
            *self = Paths::new(graph, &self.class, self.traffic().media);
            return;
        }
        if has_prices {
            self.matrix.update(graph, changed);
            return self.refine(graph, self.pairs_using(changed), !changed.is_empty());
        }
        let cost = |matrix: &Matrix, (a, b)| (matrix.link(a, b).0, matrix.jitter(a, b));
        let before: Vec<(i32, i32)> = changed.iter().map(|at| cost(&self.matrix, *at)).collect();
        self.matrix.update(graph, changed);
        let mut is_affected = self.pairs_using(changed);
        for (&(from, to), before) in changed.iter().zip(before) {
            let now = cost(&self.matrix, (from, to));
            let without_jitter = |(bound, jitter)| bound - jitter::bound(jitter);
            if without_jitter(now) < without_jitter(before) || now.1 < before.1 {
                self.mark_improvable(from, to, &mut is_affected);
            }
        }
        let affected = is_affected.iter().enumerate().filter(|(_, is)| **is);
        let affected: Vec<_> = affected
            .map(|(pair, _)| (pair / relay_count, pair % relay_count))
            .collect();
        self.solve(graph, affected.into_iter());
    }

    /// The policy class.
    pub fn class(&self) -> &Class {
        &self.class
    }

    /// The tracks that these paths are for.
    pub fn traffic(&self) -> Traffic {
        self.matrix.traffic
    }

    /// The grade of a path of a pair, as if it were slower by `margin_us`.
    pub fn grade(&self, pair: &Pair, path: &IndexedPath, margin_us: i32) -> Grade {
        let (demand, cost_us) = (self.demand(pair), path.cost_us() + margin_us);
        demand.map_or(Grade::UNPRICED, |it| it.grade(cost_us, path.quote))
    }

    /// Whether prices count: some link has one.
    pub fn is_priced(&self) -> bool {
        self.is_priced
    }

    /// The paths between a node and a relay.
    pub fn pair(&self, from: usize, to: usize) -> &Pair {
        &self.pairs[from * self.matrix.relay_count + to]
    }

    /// The path over these relays with its present cost, using the cheapest link between each two
    /// nodes. `None` if it is unusable. It may cross draining nodes and full links.
    pub fn over(
        &self,
        graph: &Graph,
        from: usize,
        to: usize,
        relays: &[u16],
    ) -> Option<IndexedPath> {
        if relays.len() > MAX_INTERMEDIATES {
            return None;
        }
        let path = self
            .matrix
            .with_nets(IndexedPath::over(0, relays), from, to);
        self.refreshed(graph, from, to, path)
    }

    /// A path over the same links with its present cost and quote. `None` if it is unusable.
    pub fn refreshed(
        &self,
        graph: &Graph,
        from: usize,
        to: usize,
        mut path: IndexedPath,
    ) -> Option<IndexedPath> {
        let matrix = &self.matrix;
        let penalties = path
            .relays()
            .iter()
            .map(|relay| matrix.penalty(usize::from(*relay)));
        let (mut bound, mut jitters) = (
            penalties.fold(0, i32::saturating_add),
            PathJitter::default(),
        );
        for (a, b, net) in path.links(from, to) {
            let is_usable = |weight: &&Weight| !weight.cordoned && matrix.link(a, b).0 <= MAX_COST;
            let weight = graph.weights(a, b).get(net).filter(is_usable)?;
            let (cost, jitter) = graph.cost(a, b, weight);
            let penalty = if matrix.is_full(weight) { PENALTY } else { 0 };
            bound = bound.saturating_add(cost + jitter::bound(jitter) + penalty);
            jitters = jitters.with(jitter);
        }
        path.cost = bound.saturating_add(jitters.excess_us());
        path.is_some().then(|| self.quoted(graph, path, from, to))
    }

    /// The jitter of a path, in µs.
    pub fn jitter_us(&self, path: &IndexedPath, from: usize, to: usize) -> u32 {
        self.matrix.path_jitter(path, from, to).total_us()
    }

    /// Computes these pairs without prices.
    fn solve(&mut self, graph: &Graph, pairs: impl Iterator<Item = (usize, usize)>) {
        let relay_count = self.matrix.relay_count;
        let mut sums = Vec::new();
        let mut to_search: Vec<(usize, usize)> = Vec::new();
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            let pair = self.scan_pair(graph, from, to, &mut sums);
            let needs_search =
                pair.best.is_some() && (!pair.backup.is_some() || pair.backup.penalties() > 0);
            if needs_search {
                to_search.push((to, from));
            }
            self.pairs[from * relay_count + to] = pair;
        }
        to_search.sort_unstable();
        for group in to_search.chunk_by(|a, b| a.0 == b.0) {
            let search = SearchTo::new(&self.matrix, group[0].0, None);
            for &(to, from) in group {
                let pair = self.pairs[from * relay_count + to];
                self.pairs[from * relay_count + to] =
                    self.search_pair(graph, &search, from, to, pair);
            }
        }
    }

    /// The path with the lowest latency, and the fastest one that is disjoint from it.
    fn scan_pair(&self, graph: &Graph, from: usize, to: usize, sums: &mut Vec<i32>) -> Pair {
        let matrix = &self.matrix;
        let best = matrix.best(from, to, &[], true, sums);
        if !best.is_some() {
            return Pair::NONE;
        }
        let best = self.quoted(graph, matrix.with_nets(best, from, to), from, to);
        let backup = self.best_disjoint(graph, &best, from, to, sums);
        let (mut by_round_trips, mut jitter_squares) = (0, 0);
        for (a, b, net) in best.links(from, to) {
            let weight = &graph.weights(a, b)[net];
            by_round_trips += weight.cost_us - weight.offset_us;
            jitter_squares += u64::from(weight.jitter_us).pow(2);
        }
        Pair {
            best,
            backup,
            fastest_us: best.cost_us(),
            fastest_table_us: by_round_trips + jitter_squares.isqrt() as i64,
            threshold: backup.cost.min(MAX_COST),
            is_provisional: false,
        }
    }

    /// Completes a pair for which [`scan_pair`](Paths::scan_pair) is not enough.
    fn search_pair(
        &self,
        graph: &Graph,
        search: &SearchTo<'_>,
        from: usize,
        to: usize,
        mut pair: Pair,
    ) -> Pair {
        let demand = self.demand(&pair);
        let fastest = pair.best;
        if !fastest.is_final(demand) {
            let criteria = Criteria {
                disjoint_from: None,
                demand,
            };
            pair.best = search.best(from, criteria, fastest);
        }
        if !pair.best.same_nodes(&fastest) {
            pair.backup = self.best_disjoint(graph, &pair.best, from, to, &mut Vec::new());
        }
        if !pair.backup.is_final_backup(demand) {
            let criteria = Criteria {
                disjoint_from: Some(&pair.best),
                demand,
            };
            pair.backup = search.best(from, criteria, pair.backup);
        }
        // A slower path may still be the new backup, if it shares less.
        pair.threshold = MAX_COST;
        pair
    }

    /// The fastest path that shares no relay and no link with another one of the same pair.
    fn best_disjoint(
        &self,
        graph: &Graph,
        other: &IndexedPath,
        from: usize,
        to: usize,
        sums: &mut Vec<i32>,
    ) -> IndexedPath {
        let matrix = &self.matrix;
        let path = matrix.best(from, to, other.relays(), other.len > 0, sums);
        self.quoted(graph, matrix.with_nets(path, from, to), from, to)
    }

    /// What the paths of a pair must meet. `None`: prices do not count.
    fn demand(&self, pair: &Pair) -> Option<Demand> {
        self.is_priced.then(|| {
            let budget = self.class.mode.budget().as_micros() as i64 - pair.fastest_table_us;
            let limit = i64::from(PENALTY);
            Demand {
                cost_us: (budget + i64::from(pair.fastest_us)).clamp(-limit, limit) as i32,
                late_ppm: (self.traffic().allowed_late() * 1e6) as u32,
            }
        })
    }

    /// The path with what its links offer together.
    pub fn quoted(
        &self,
        graph: &Graph,
        mut path: IndexedPath,
        from: usize,
        to: usize,
    ) -> IndexedPath {
        if path.is_some() && self.is_priced {
            let links = path.links(from, to);
            let quotes = links.map(|(a, b, net)| graph.weights(a, b)[net].quote(self.traffic()));
            path.quote = quotes.fold(Quote::default(), Quote::then);
        }
        path
    }

    /// For each pair whether its paths use one of these links.
    fn pairs_using(&self, links: &[(usize, usize)]) -> Vec<bool> {
        let relay_count = self.matrix.relay_count;
        let mut is_changed = vec![false; self.pairs.len()];
        for (from, to) in links {
            is_changed[from * relay_count + to] = true;
        }
        let uses = |(at, pair): (usize, &Pair)| {
            let (from, to) = (at / relay_count, at % relay_count);
            let paths = [&pair.best, &pair.backup];
            let paths = paths.into_iter().filter(|path| path.is_some());
            let mut links = paths.flat_map(|path| path.links(from, to));
            links.any(|(a, b, _)| is_changed[a * relay_count + b])
        };
        self.pairs.iter().enumerate().map(uses).collect()
    }

    /// Marks the pairs for which a path over the link from `a` to `b` may be better than one they
    /// have.
    fn mark_improvable(&self, a: usize, b: usize, is_affected: &mut [bool]) {
        let matrix = &self.matrix;
        let (relay_count, node_count) = (matrix.relay_count, matrix.node_count);
        let link = matrix.link(a, b).0;
        // Bounds from each node to `a`, and from `b` to each relay, over at most one and two links.
        let (mut one_to_a, mut two_to_a) = (vec![MAX_COST; node_count], vec![MAX_COST; node_count]);
        if a < relay_count {
            for from in 0..node_count {
                let crossing_a = |cost: i32| cost.saturating_add(matrix.penalty(a)).min(MAX_COST);
                one_to_a[from] = crossing_a(matrix.link(from, a).0);
                two_to_a[from] = crossing_a(matrix.two_links(from)[a]);
            }
        }
        (one_to_a[a], two_to_a[a]) = (0, 0);
        let crossing_b = |cost: i32| cost.saturating_add(matrix.penalty(b)).min(MAX_COST);
        let one_from_b = (0..relay_count).map(|to| crossing_b(matrix.link(b, to).0));
        let mut one_from_b: Vec<i32> = one_from_b.collect();
        let two_from_b = (0..relay_count).map(|to| crossing_b(matrix.two_links(b)[to]));
        let mut two_from_b: Vec<i32> = two_from_b.collect();
        (one_from_b[b], two_from_b[b]) = (0, 0);
        for from in 0..node_count {
            let pairs = &self.pairs[from * relay_count..][..relay_count];
            let is_affected = &mut is_affected[from * relay_count..][..relay_count];
            for to in 0..relay_count {
                let others = (two_to_a[from] + one_from_b[to]).min(one_to_a[from] + two_from_b[to]);
                is_affected[to] |= link + others <= pairs[to].threshold;
            }
        }
        // Paths with three links before the changed one, or after it.
        if a < relay_count {
            for from in 0..node_count {
                let three_to_a = least_sum(matrix.two_links(from), matrix.direct_to(a));
                let cost = three_to_a.saturating_add(matrix.penalty(a));
                let at = from * relay_count + b;
                is_affected[at] |= cost.saturating_add(link) <= self.pairs[at].threshold;
            }
        }
        for to in 0..relay_count {
            let three_from_b = least_sum(matrix.direct(b), matrix.two_links_to(to));
            let cost = three_from_b.saturating_add(matrix.penalty(b));
            let at = a * relay_count + to;
            is_affected[at] |= cost.saturating_add(link) <= self.pairs[at].threshold;
        }
    }
}

impl IndexedPath {
    /// Whether no other grade can beat this path, the fastest of all: nothing speaks against it, and it is free or above
    /// the latency budget.
    fn is_final(&self, demand: Option<Demand>) -> bool {
        demand.is_none_or(|demand| {
            demand.admits(self.quote) && (self.quote.price == 0 || self.cost_us() > demand.cost_us)
        })
    }

    /// Whether this path, the fastest disjoint one, is certainly the best backup.
    fn is_final_backup(&self, demand: Option<Demand>) -> bool {
        self.is_some() && self.penalties() == 0 && self.is_final(demand)
    }

    /// How many relays, and how many links, two paths of the same pair share.
    pub fn shared(&self, other: &IndexedPath, from: usize, to: usize) -> (usize, usize) {
        let relays = self.relays().iter();
        let relays = relays.filter(|relay| other.relays().contains(relay));
        let links = self.links(from, to).filter(|(a, b, _)| {
            let mut others = other.links(from, to);
            others.any(|(x, y, _)| (x, y) == (*a, *b))
        });
        (relays.count(), links.count())
    }

    /// The path as it stands in a route table.
    pub fn to_route(&self, graph: &Graph, from: usize, to: usize, cost_us: u64) -> Path {
        let hops = self.links(from, to).filter_map(|(a, b, net)| {
            let weight = graph.weights(a, b).get(net)?;
            Some(Hop {
                node: graph.names()[b].clone(),
                net: weight.net.clone(),
            })
        });
        Path {
            hops: hops.collect(),
            cost_us,
        }
    }
}

fn is_priced(graph: &Graph, from: usize, to: usize) -> bool {
    graph
        .weights(from, to)
        .iter()
        .any(|weight| weight.quotes.is_some())
}

#[cfg(test)]
mod tests;
