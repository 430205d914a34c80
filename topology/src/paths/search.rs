//! Depth-first search for the paths that a scan of the [`Matrix`] cannot find: a backup where no
//! path is disjoint from the primary one, and the cheapest path that qualifies. Lower
//! bounds of the remaining cost limit the search.

use std::cell::Cell;

use super::{
    MAX_INTERMEDIATES,
    grade::{Demand, Grade},
    indexed_path::{IndexedPath, MAX_COST, PENALTY, penalties},
    jitter::PathJitter,
    matrix::{Link, Matrix, least_sum},
};
use crate::graph::{Quote, Tier};

/// What paths are compared by, in this order; less is better. The last three make the order total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Draining nodes and full links.
    penalties: i32,
    /// Relays, then links, shared with the primary path.
    shared: (u8, u8),
    /// The parts of its [`Grade`].
    service: (Tier, bool),
    price: u32,
    cost: i32,
    len: u8,
    relays: [u16; MAX_INTERMEDIATES],
}

/// The quote where there is no link.
const NO_LINK: Quote = Quote {
    price: u32::MAX,
    late_ppm: u32::MAX,
    tier: Tier::Failing,
};

/// What to search for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Criteria<'a> {
    /// The path shares as little as possible with this one, and is another one.
    pub disjoint_from: Option<&'a IndexedPath>,
    /// The cheapest path that meets this wins. `None`: prices do not count.
    pub demand: Option<Demand>,
}

/// The search for paths to one relay, with lower bounds of what remains from any node.
pub(super) struct SearchTo<'a> {
    matrix: &'a Matrix,
    to: usize,
    /// Bounds from each relay over at most three links, with the relay's penalty.
    three_links: Vec<i32>,
    /// The best of each part of a quote from each relay, over at most one, two and three links. Prices are those of
    /// links that [`Demand::admits`].
    quotes: Option<[Vec<Quote>; 3]>,
    /// The links that it has tried.
    work: Cell<usize>,
}

impl<'a> SearchTo<'a> {
    pub fn new(matrix: &'a Matrix, to: usize, demand: Option<Demand>) -> SearchTo<'a> {
        let two_links = matrix.two_links_to(to);
        let three_links = (0..matrix.relay_count).map(|at| {
            let over_another = least_sum(matrix.direct(at), two_links);
            two_links[at].min(over_another.saturating_add(matrix.penalty(at)))
        });
        let mut search = SearchTo {
            matrix,
            to,
            three_links: three_links.collect(),
            quotes: None,
            work: Cell::new(0),
        };
        search.quotes = demand.map(|demand| search.best_quotes(demand));
        search
    }

    /// The number of links that it has tried.
    pub fn work(&self) -> usize {
        self.work.get()
    }

    fn best_quotes(&self, demand: Demand) -> [Vec<Quote>; 3] {
        let relays = 0..self.matrix.relay_count;
        let quote = |link: &Link| Quote {
            price: match demand.admits(link.quote) {
                true => link.quote.price.min(NO_LINK.price - 1),
                false => NO_LINK.price,
            },
            ..link.quote
        };
        let direct = |at| self.matrix.links_to(at, self.to).iter().map(quote);
        let one: Vec<Quote> = relays
            .clone()
            .map(|at| direct(at).fold(NO_LINK, best_parts))
            .collect();
        let with_one_more = |shorter: &[Quote]| -> Vec<Quote> {
            let best = |at: usize| {
                let links = self.matrix.links(at);
                self.work.update(|it| it + links.len());
                let quotes = links
                    .iter()
                    .map(|link| quote(link).then(shorter[usize::from(link.to)]));
                quotes.fold(shorter[at], best_parts)
            };
            relays.clone().map(best).collect()
        };
        let two = with_one_more(&one);
        let three = with_one_more(&two);
        [one, two, three]
    }

    /// The best path from a node by these criteria. `known` is a path to begin with, if it exists.
    pub fn best(&self, from: usize, criteria: Criteria<'_>, known: IndexedPath) -> IndexedPath {
        let mut search = Search {
            target: self,
            from,
            criteria,
            best: IndexedPath::NONE,
            rank: None,
        };
        if known.is_some() {
            let shared = criteria
                .disjoint_from
                .map_or((0, 0), |primary| known.shared(primary, from, self.to));
            let shared = (shared.0 as u8, shared.1 as u8);
            search.rank = Some(search.rank(known.cost, known.quote, shared, &known));
            search.best = known;
        }
        search.visit(
            from,
            Partial {
                path: IndexedPath::over(0, &[]),
                jitter: PathJitter::default(),
                shared: (0, 0),
            },
        );
        search.best
    }
}

fn best_parts(a: Quote, b: Quote) -> Quote {
    Quote {
        price: a.price.min(b.price),
        late_ppm: a.late_ppm.min(b.late_ppm),
        tier: a.tier.min(b.tier),
    }
}

impl Criteria<'_> {
    fn shares_node(&self, node: usize) -> bool {
        let mut relays = self.disjoint_from.into_iter().flat_map(IndexedPath::relays);
        relays.any(|relay| usize::from(*relay) == node)
    }

    fn shares_link(&self, from: usize, to: usize, a: usize, b: usize) -> bool {
        let links = self
            .disjoint_from
            .into_iter()
            .flat_map(|path| path.links(from, to));
        links.into_iter().any(|(x, y, _)| (x, y) == (a, b))
    }
}

/// The beginning of a path. Its cost is the sum of its links' bounds.
#[derive(Debug, Clone, Copy)]
struct Partial {
    path: IndexedPath,
    jitter: PathJitter,
    /// Relays, then links, shared with the primary path.
    shared: (u8, u8),
}

impl Partial {
    /// With one more link.
    fn with(mut self, link: &Link) -> Partial {
        self.path.cost += link.bound;
        self.path.quote = self.path.quote.then(link.quote);
        self.path.nets[usize::from(self.path.len)] = link.net;
        self.jitter = self.jitter.with(link.jitter);
        self
    }
}

struct Search<'a> {
    target: &'a SearchTo<'a>,
    from: usize,
    criteria: Criteria<'a>,
    best: IndexedPath,
    /// The rank of `best`.
    rank: Option<Rank>,
}

impl Search<'_> {
    fn rank(&self, cost: i32, quote: Quote, shared: (u8, u8), path: &IndexedPath) -> Rank {
        let (penalties, demand) = (penalties(cost), self.criteria.demand);
        let grade = demand.map_or(Grade::UNPRICED, |it| {
            it.grade(cost - penalties * PENALTY, quote)
        });
        Rank {
            penalties,
            shared,
            service: grade.service(),
            price: grade.price,
            cost: cost + grade.lateness_us,
            len: path.len,
            relays: path.relays,
        }
    }

    /// The best possible rank of a path that begins like this and continues from `at` over at most
    /// `left` more links. `None` if it cannot be better than the best path so far.
    fn bound(&self, at: usize, left: usize, partial: &Partial) -> Option<Rank> {
        let (target, path) = (self.target, &partial.path);
        let remaining = match left {
            1 => target.matrix.direct_to(target.to)[at],
            2 => target.matrix.two_links_to(target.to)[at],
            _ => target.three_links[at],
        };
        let cost = path.cost.saturating_add(remaining);
        if cost > MAX_COST {
            return None;
        }
        let mut rest = (target.quotes.as_ref()).map_or_else(Quote::default, |it| it[left - 1][at]);
        if path.quote.then(rest).tier != Tier::Open {
            // The lowest price is that of other links.
            rest.price = 0;
        }
        let mut bound = self.rank(cost, path.quote.then(rest), partial.shared, path);
        // Length and relays are only known for complete paths.
        (bound.len, bound.relays) = (0, [0; MAX_INTERMEDIATES]);
        self.rank.is_none_or(|best| bound <= best).then_some(bound)
    }

    /// Tries all continuations of a partial path that ends in `at`, the most promising first.
    fn visit(&mut self, at: usize, partial: Partial) {
        self.complete(at, partial);
        let path = partial.path;
        let crossed = usize::from(path.len);
        if crossed == MAX_INTERMEDIATES {
            return;
        }
        let left = MAX_INTERMEDIATES - crossed;
        let mut continuations = Vec::new();
        let matrix = self.target.matrix;
        self.target.work.update(|it| it + matrix.links(at).len());
        for link in matrix.links(at) {
            let next = usize::from(link.to);
            let is_end = next == self.from || next == self.target.to;
            if is_end || path.relays().contains(&link.to) || !self.counts(at, link) {
                continue;
            }
            let mut longer = partial.with(link);
            if self.criteria.shares_node(next) {
                longer.shared.0 += 1;
                longer.shared.1 +=
                    u8::from(
                        self.criteria
                            .shares_link(self.from, self.target.to, at, next),
                    );
            }
            longer.path.relays[crossed] = link.to;
            longer.path.len += 1;
            if let Some(bound) = self.bound(next, left, &longer) {
                // The relay's penalty is part of the remaining cost up to here, and of the
                // path's own cost from here on.
                longer.path.cost += matrix.penalty(next);
                continuations.push((bound, longer));
            }
        }
        continuations
            .sort_unstable_by_key(|(bound, longer)| (*bound, longer.path.relays, longer.path.nets));
        for (bound, longer) in continuations {
            if self.rank.is_some_and(|best| bound > best) {
                break;
            }
            self.visit(usize::from(longer.path.relays[crossed]), longer);
        }
    }

    /// Completes a partial path with the link from `at` to the destination, and keeps it if it is
    /// the best.
    fn complete(&mut self, at: usize, partial: Partial) {
        let to = self.target.to;
        let mut shared = partial.shared;
        shared.1 += u8::from(self.criteria.shares_link(self.from, to, at, to));
        if self
            .criteria
            .disjoint_from
            .is_some_and(|primary| partial.path.relays() == primary.relays())
        {
            return;
        }
        for link in self.target.matrix.links_to(at, to) {
            let Partial {
                mut path, jitter, ..
            } = partial.with(link);
            if path.cost > MAX_COST || !self.counts(at, link) {
                continue;
            }
            path.cost += jitter.excess_us();
            let rank = self.rank(path.cost, path.quote, shared, &path);
            if self.rank.is_none_or(|best| rank < best) {
                (self.rank, self.best) = (Some(rank), path);
            }
        }
    }

    /// If prices do not count, of several links between two nodes only the cheapest one by cost does.
    fn counts(&self, from: usize, link: &Link) -> bool {
        self.criteria.demand.is_some()
            || self.target.matrix.link(from, link.to.into()).1 == link.net
    }
}
