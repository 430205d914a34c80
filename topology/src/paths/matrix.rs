//! Costs between all nodes over one and over two links, laid out for scanning.
//!
//! A path of at most four links consists of two halves of at most two links that meet in a relay.
//! The best halves between each two nodes are computed first; then the best path of a pair is found
//! by one scan over the relays where they can meet. Several halves are kept for each pair, so the
//! best path that avoids certain relays is found in the same way.
//!
//! The matrices hold *lower bounds* (see `jitter`): no path costs less than the sum of its links'
//! bounds, nor less than the sum of the closer bounds of its halves. A scan skips what cannot be
//! the best path, and the rest is compared by its real cost.

use super::{
    indexed_path::{IndexedPath, MAX_COST, NO_NODE, PENALTY, UNREACHABLE},
    jitter::{self, PathJitter},
};
use crate::{
    graph::{Graph, Quote, Transit, Weight},
    policy::{Media, Traffic},
};

/// Halves over one relay that are kept for each pair, the ones with the lowest bounds. Two halves
/// that avoid the three relays of another path, the far end of the other half and each other are
/// always among the best six if all links have similar jitter. Otherwise a path that is better by
/// less than half its jitter may be missed.
const HALVES: usize = 6;
/// Numbers that are compared at once. Rows are padded to a multiple of it, so that the compiler
/// uses vector instructions.
const LANES: usize = 16;

/// The `N` lowest costs and their relays, in ascending order; unused entries are [`UNREACHABLE`].
#[derive(Debug, Clone, Copy, PartialEq)]
struct Cheapest<const N: usize> {
    cost: [i32; N],
    node: [u16; N],
}

impl<const N: usize> Cheapest<N> {
    const NONE: Cheapest<N> = Cheapest {
        cost: [UNREACHABLE; N],
        node: [NO_NODE; N],
    };

    fn insert(&mut self, cost: i32, node: u16) {
        let mut place = N - 1;
        while place > 0 && self.cost[place - 1] > cost {
            self.cost[place] = self.cost[place - 1];
            self.node[place] = self.node[place - 1];
            place -= 1;
        }
        self.cost[place] = cost;
        self.node[place] = node;
    }

    /// The reachable ones.
    fn iter(&self) -> impl Iterator<Item = (i32, u16)> {
        let all = self.cost.into_iter().zip(self.node);
        all.take_while(|(cost, _)| *cost <= MAX_COST)
    }
}

/// The best halves between two nodes by their closer bounds: the direct link, which stands under
/// [`NO_NODE`], and those over one relay.
type Halves = Cheapest<{ HALVES + 1 }>;

/// A link that paths may use.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Link {
    pub to: u16,
    /// Its index among the links between the same two nodes.
    pub net: u8,
    pub bound: i32,
    pub jitter: i32,
    pub quote: Quote,
}

/// Costs between all nodes. Unless stated otherwise, entries are at (from, to): rows are nodes,
/// columns relays. The matrices whose names end in `_to` are transposed, and include the penalty of
/// the relay `from`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Matrix {
    pub traffic: Traffic,
    pub relay_count: usize,
    pub node_count: usize,
    /// Length of a row with its padding.
    stride: usize,
    /// Bound of the cheapest link.
    direct: Vec<i32>,
    direct_to: Vec<i32>,
    /// Index of the cheapest link among the links between the two nodes.
    net: Vec<u8>,
    /// Jitter of the cheapest link in µs.
    jitter: Vec<i32>,
    /// The links of each node, ordered by their ends and nets.
    links: Vec<Vec<Link>>,
    halves: Vec<Halves>,
    /// Least sum of bounds over at most two links.
    two_links: Vec<i32>,
    two_links_to: Vec<i32>,
    /// Closer bound of the best half.
    half: Vec<i32>,
    half_to: Vec<i32>,
    /// Penalty for crossing each relay; [`UNREACHABLE`] if no path may.
    penalty: Vec<i32>,
    /// Whether the policy class allows each relay.
    allowed: Vec<bool>,
}

impl Matrix {
    pub fn new(graph: &Graph, allowed: Vec<bool>, traffic: Traffic) -> Matrix {
        let (relay_count, node_count) = (graph.relay_count(), graph.names().len());
        let stride = relay_count.next_multiple_of(LANES);
        let penalty = (0..relay_count).map(|relay| match graph.node(relay).transit {
            Transit::Open => 0,
            Transit::Draining => PENALTY,
            Transit::Closed => UNREACHABLE,
        });
        let mut matrix = Matrix {
            traffic,
            relay_count,
            node_count,
            stride,
            direct: vec![UNREACHABLE; node_count * stride],
            direct_to: vec![UNREACHABLE; relay_count * stride],
            net: vec![0; node_count * stride],
            jitter: vec![0; node_count * stride],
            links: vec![Vec::new(); node_count],
            halves: vec![Halves::NONE; node_count * stride],
            two_links: vec![UNREACHABLE; node_count * stride],
            two_links_to: vec![UNREACHABLE; relay_count * stride],
            half: vec![UNREACHABLE; node_count * stride],
            half_to: vec![UNREACHABLE; relay_count * stride],
            penalty: penalty.collect(),
            allowed,
        };
        for from in 0..node_count {
            for to in 0..relay_count {
                matrix.set_link(graph, from, to);
            }
        }
        for from in 0..node_count {
            for to in 0..relay_count {
                matrix.set_halves(from, to);
            }
        }
        matrix
    }

    /// Applies changes of these links (from, to).
    pub fn update(&mut self, graph: &Graph, changed: &[(usize, usize)]) {
        for &(from, to) in changed {
            self.set_link(graph, from, to);
        }
        let (mut rows, mut columns): (Vec<_>, Vec<_>) = changed.iter().copied().unzip();
        for list in [&mut rows, &mut columns] {
            list.sort_unstable();
            list.dedup();
        }
        for &from in &rows {
            (0..self.relay_count).for_each(|to| self.set_halves(from, to));
        }
        for &to in &columns {
            (0..self.node_count).for_each(|from| self.set_halves(from, to));
        }
    }

    /// Whether paths avoid a link for its load. Nodes send audio first, so it fits where video does not.
    pub fn is_full(&self, weight: &Weight) -> bool {
        weight.full && self.traffic.media == Media::Video
    }

    fn set_link(&mut self, graph: &Graph, from: usize, to: usize) {
        let is_allowed = self.allowed[to] && self.allowed.get(from).is_none_or(|allowed| *allowed);
        let weights = graph.weights(from, to).iter().enumerate();
        let usable = weights.filter(|(_, w)| is_allowed && !w.cordoned);
        let mut links = std::mem::take(&mut self.links[from]);
        let start = links.partition_point(|it| usize::from(it.to) < to);
        let end = links.partition_point(|it| usize::from(it.to) <= to);
        let usable = usable.map(|(net, w)| {
            let (cost, jitter) = graph.cost(from, to, w);
            Link {
                to: to as u16,
                net: net as u8,
                bound: cost + jitter::bound(jitter) + if self.is_full(w) { PENALTY } else { 0 },
                jitter,
                quote: w.quote(self.traffic),
            }
        });
        links.splice(start..end, usable);
        // Of several nets the one that is the cheapest by itself.
        let nets = links[start..]
            .iter()
            .take_while(|it| usize::from(it.to) == to);
        let best = nets.min_by_key(|it| it.bound - jitter::bound(it.jitter) + it.jitter);
        let (cost, net, jitter) =
            best.map_or((UNREACHABLE, 0, 0), |it| (it.bound, it.net, it.jitter));
        self.links[from] = links;
        let at = from * self.stride + to;
        (self.direct[at], self.net[at], self.jitter[at]) = (cost, net, jitter);
        if from < self.relay_count {
            let with_penalty = UNREACHABLE.min(cost + self.penalty[from]);
            self.direct_to[to * self.stride + from] = with_penalty;
        }
    }

    fn set_halves(&mut self, from: usize, to: usize) {
        let at = from * self.stride + to;
        let mut over_one = Cheapest::<HALVES>::NONE;
        if from != to {
            let first = &self.direct[from * self.stride..][..self.stride];
            let second = self.direct_to(to);
            // Each lane's minimum belongs to another relay, so at least `HALVES` sums are within
            // this limit.
            let mut minima = lane_minima(first, second);
            minima.sort_unstable();
            let limit = minima[HALVES - 1].min(MAX_COST);
            scan_sums(first, second, limit, |node, cost| {
                over_one.insert(cost, node as u16);
                // Of equal costs the lower node number wins.
                (over_one.cost[HALVES - 1] - 1).min(limit)
            });
        }
        let two_links = self.direct[at].min(over_one.cost[0]);
        self.two_links[at] = two_links;
        let mut halves = Halves::NONE;
        if self.direct[at] <= MAX_COST {
            let jitter = PathJitter::default().with(self.jitter[at]);
            halves.insert(self.direct[at] + jitter.half_excess_us(), NO_NODE);
        }
        for (cost, node) in over_one.iter() {
            let relay = usize::from(node);
            let jitter = PathJitter::default().with(self.jitter(from, relay));
            let jitter = jitter.with(self.jitter(relay, to));
            halves.insert(cost + jitter.half_excess_us(), node);
        }
        self.halves[at] = halves;
        let half = halves.cost[0];
        self.half[at] = half;
        if from < self.relay_count {
            let transposed = to * self.stride + from;
            self.two_links_to[transposed] = UNREACHABLE.min(two_links + self.penalty[from]);
            self.half_to[transposed] = UNREACHABLE.min(half + self.penalty[from]);
        }
    }

    /// The bound of the cheapest link, and its index among the links between the two nodes.
    pub fn link(&self, from: usize, to: usize) -> (i32, u8) {
        let at = from * self.stride + to;
        (self.direct[at], self.net[at])
    }

    /// The links from a node.
    pub fn links(&self, from: usize) -> &[Link] {
        &self.links[from]
    }

    /// The links between two nodes.
    pub fn links_to(&self, from: usize, to: usize) -> &[Link] {
        if self.link(from, to).0 > MAX_COST {
            return &[];
        }
        let links = self.links(from);
        let links = &links[links.partition_point(|it| usize::from(it.to) < to)..];
        &links[..links
            .iter()
            .take_while(|it| usize::from(it.to) == to)
            .count()]
    }

    /// The jitter of the cheapest link, in µs.
    pub fn jitter(&self, from: usize, to: usize) -> i32 {
        self.jitter[from * self.stride + to]
    }

    /// The jitter of a path over the cheapest links.
    pub fn path_jitter(&self, path: &IndexedPath, from: usize, to: usize) -> PathJitter {
        path.links(from, to)
            .fold(PathJitter::default(), |sum, (a, b, _)| {
                sum.with(self.jitter(a, b))
            })
    }

    /// Bounds of the links from a node to all relays.
    pub fn direct(&self, from: usize) -> &[i32] {
        &self.direct[from * self.stride..][..self.stride]
    }

    /// Bounds from all relays to `to` over one link, with each relay's penalty.
    pub fn direct_to(&self, to: usize) -> &[i32] {
        &self.direct_to[to * self.stride..][..self.stride]
    }

    /// Bounds from a node to all relays over at most two links.
    pub fn two_links(&self, from: usize) -> &[i32] {
        &self.two_links[from * self.stride..][..self.stride]
    }

    /// Bounds from all relays to `to` over at most two links, with each relay's penalty.
    pub fn two_links_to(&self, to: usize) -> &[i32] {
        &self.two_links_to[to * self.stride..][..self.stride]
    }

    /// The penalty for crossing a relay; [`UNREACHABLE`] if no path may.
    pub fn penalty(&self, relay: usize) -> i32 {
        self.penalty[relay]
    }

    /// The path with the lowest cost that crosses none of `avoid`, without its nets. The direct
    /// link counts only if `allow_direct` is set. `sums` is scratch memory.
    pub fn best(
        &self,
        from: usize,
        to: usize,
        avoid: &[u16],
        allow_direct: bool,
        sums: &mut Vec<i32>,
    ) -> IndexedPath {
        let mut best = IndexedPath::NONE;
        if allow_direct && self.link(from, to).0 <= MAX_COST {
            best = IndexedPath::over(self.link(from, to).0, &[]);
            best.cost += self.path_jitter(&best, from, to).excess_us();
        }
        // The least cost of a path that crosses each relay.
        sums.clear();
        let heads = &self.half[from * self.stride..][..self.stride];
        let tails = &self.half_to[to * self.stride..][..self.stride];
        sums.extend(heads.iter().zip(tails).map(|(head, tail)| head + tail));
        for node in avoid {
            sums[usize::from(*node)] = i32::MAX;
        }
        let least = sums.iter().copied().min().unwrap_or(i32::MAX);
        // The relay with the lowest bound comes first: the path over it rules out nearly all
        // others.
        let mut first = None;
        scan(sums, least.min(best.cost).min(MAX_COST), |middle| {
            first = first.or(Some(middle));
            i32::MIN
        });
        let Some(first) = first else {
            return best;
        };
        self.join_halves(from, first, to, avoid, &mut best);
        scan(sums, best.cost.min(MAX_COST), |middle| {
            if middle != first {
                self.join_halves(from, middle, to, avoid, &mut best);
            }
            best.cost.min(MAX_COST)
        });
        best
    }

    /// Replaces `best` if there is a better path whose halves meet in `middle`.
    fn join_halves(
        &self,
        from: usize,
        middle: usize,
        to: usize,
        avoid: &[u16],
        best: &mut IndexedPath,
    ) {
        let penalty = self.penalty[middle];
        let heads = &self.halves[from * self.stride + middle];
        let tails = &self.halves[middle * self.stride + to];
        for (head, before) in heads.iter() {
            if head + tails.cost[0] + penalty > best.cost.min(MAX_COST) {
                return;
            }
            if usize::from(before) == to || avoid.contains(&before) {
                continue;
            }
            let (head_bound, head_jitter) = self.half_cost(from, before, middle);
            for (tail, after) in tails.iter() {
                if head + tail + penalty > best.cost.min(MAX_COST) {
                    break;
                }
                let is_loop = after == before && after != NO_NODE;
                if is_loop || usize::from(after) == from || avoid.contains(&after) {
                    continue;
                }
                let (tail_bound, tail_jitter) = self.half_cost(middle, after, to);
                let excess = (head_jitter + tail_jitter).excess_us();
                let cost = head_bound + tail_bound + penalty + excess;
                if cost <= best.cost {
                    let path = IndexedPath::over(cost, &[before, middle as u16, after]);
                    if path.is_better(best) {
                        *best = path;
                    }
                }
            }
        }
    }

    /// The sum of the bounds of a half's links, with the penalty of the relay it crosses, and its
    /// jitter.
    fn half_cost(&self, from: usize, over: u16, to: usize) -> (i32, PathJitter) {
        let none = PathJitter::default();
        if over == NO_NODE {
            let (bound, _) = self.link(from, to);
            return (bound, none.with(self.jitter(from, to)));
        }
        let over = usize::from(over);
        let bound = self.direct(from)[over] + self.direct_to(to)[over];
        let jitter = none.with(self.jitter(from, over));
        (bound, jitter.with(self.jitter(over, to)))
    }

    /// The same path over the cheapest of the links between each two nodes.
    pub fn with_nets(&self, mut path: IndexedPath, from: usize, to: usize) -> IndexedPath {
        let mut nets = path.nets;
        for (place, (from, to, _)) in path.links(from, to).enumerate() {
            nets[place] = self.link(from, to).1;
        }
        path.nets = nets;
        path
    }
}

/// Calls `found` with the index and value of each sum of two rows that is at most `limit`. `found`
/// returns the new limit.
fn scan_sums(a: &[i32], b: &[i32], mut limit: i32, mut found: impl FnMut(usize, i32) -> i32) {
    let (a, b) = (a.as_chunks::<LANES>().0, b.as_chunks::<LANES>().0);
    for (chunk, (a, b)) in a.iter().zip(b).enumerate() {
        let sums: [i32; LANES] = std::array::from_fn(|lane| a[lane] + b[lane]);
        limit = scan_chunk(&sums, limit, |lane| found(chunk * LANES + lane, sums[lane]));
    }
}

/// Calls `found` with the index of each number that is at most `limit`. `found` returns the new
/// limit.
fn scan(all: &[i32], mut limit: i32, mut found: impl FnMut(usize) -> i32) {
    for (chunk, numbers) in all.as_chunks::<LANES>().0.iter().enumerate() {
        limit = scan_chunk(numbers, limit, |lane| found(chunk * LANES + lane));
    }
}

fn scan_chunk(all: &[i32; LANES], mut limit: i32, mut found: impl FnMut(usize) -> i32) -> i32 {
    // Most chunks have no such number; this test has no branches.
    let any = all.iter().fold(false, |any, n| any | (*n <= limit));
    if any {
        for (lane, number) in all.iter().enumerate() {
            if *number <= limit {
                limit = found(lane);
            }
        }
    }
    limit
}

/// The least sum of two rows.
pub(super) fn least_sum(a: &[i32], b: &[i32]) -> i32 {
    let minima = lane_minima(a, b).into_iter();
    minima.min().unwrap_or(i32::MAX)
}

/// The least sum of two rows in each lane.
fn lane_minima(a: &[i32], b: &[i32]) -> [i32; LANES] {
    let (a, b) = (a.as_chunks::<LANES>().0, b.as_chunks::<LANES>().0);
    let mut least = [i32::MAX; LANES];
    for (a, b) in a.iter().zip(b) {
        for lane in 0..LANES {
            least[lane] = least[lane].min(a[lane] + b[lane]);
        }
    }
    least
}
