//! The paths in use for one policy class.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use longspan_api::{HopNets, hop_nets};
use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::{
    graph::{Graph, Tier, Transit},
    hysteresis::{self, PathCost, Verdict},
    paths::{Backups, Grade, IndexedPath, Pair, Paths},
    policy::{Class, Media},
};

use super::table;

/// A path is kept for at least this long unless it fails, so that a link with a varying delay does
/// not move a lesson back and forth.
pub const HOLD: Duration = Duration::from_secs(5);
/// A path is left for one that is cheaper by more than this part of its price.
const SAVING_PART: u32 = 20;
/// A cheaper path must be so far within the latency budget, in µs.
const BUDGET_MARGIN_US: i32 = 3_000;
/// A backup that is more expensive than its primary path, or of a worse tier, counts as so much slower, in µs, so that nodes take it only for a
/// link that is failing.
pub(super) const DEARER_BACKUP_US: u64 = 50_000;

/// The entry of a route table for one pair of nodes: the primary path and its backup, each with its
/// cost in µs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct TableEntry {
    pub paths: [Option<(IndexedPath, u64)>; 2],
}

/// Steps whose nets have changed, each with the new place of those that it had.
pub(super) type Renumbered = BTreeMap<(usize, usize), Vec<Option<usize>>>;

/// The primary path of a pair, and when it last moved.
#[derive(Debug, Clone, Copy, Default)]
struct Primary {
    path: Option<IndexedPath>,
    moved: Option<Time>,
}

/// A change of a pair's primary path.
pub(super) struct PathMove {
    pub from: usize,
    pub to: usize,
    pub before: IndexedPath,
    pub after: Option<IndexedPath>,
    pub verdict: Verdict,
}

/// A primary path that crossed a node which has left the backbone. Numbers are those of the old
/// graph.
pub(super) struct LostPath {
    pub from: usize,
    pub to: usize,
    pub before: IndexedPath,
    /// The pair's numbers in the new graph; `None` if the destination has left, too.
    pub now: Option<(usize, usize)>,
}

/// The paths in use for one policy class and kind of tracks. Pairs have the index `from * relay_count + to`, as in the
/// graph.
#[derive(Clone)]
pub(super) struct Selection {
    /// The number of the policy class.
    pub class: u8,
    pub paths: Paths,
    primaries: Vec<Primary>,
    entries: Vec<TableEntry>,
    /// The entries in the nodes' present tables.
    published: Vec<TableEntry>,
}

impl Selection {
    pub fn new(graph: &Graph, number: u8, class: &Class, media: Media) -> Selection {
        let pairs = graph.names().len() * graph.relay_count();
        Selection {
            class: number,
            paths: Paths::new(graph, class, media),
            primaries: vec![Primary::default(); pairs],
            entries: vec![TableEntry::default(); pairs],
            published: vec![TableEntry::default(); pairs],
        }
    }

    /// The selection for a graph with other nodes. Paths stay in use if all their nodes still
    /// exist; the others are returned.
    pub fn for_graph(&self, old: &Graph, new: &Graph) -> (Selection, Vec<LostPath>) {
        let mut selection = Selection::new(
            new,
            self.class,
            self.paths.class(),
            self.paths.traffic().media,
        );
        let numbers: Vec<Option<usize>> = old.names().iter().map(|name| new.number(name)).collect();
        let mut all_lost = Vec::new();
        for (at, primary) in self.primaries.iter().enumerate() {
            let (from, to) = (at / old.relay_count(), at % old.relay_count());
            let Some(start) = numbers[from] else {
                continue;
            };
            let path = primary.path;
            let path = path.and_then(|path| path.renumbered(|node| numbers[node]));
            let end = numbers[to].filter(|to| *to < new.relay_count());
            if let Some(end) = end {
                let moved = primary.moved;
                selection.primaries[start * new.relay_count() + end] = Primary { path, moved };
            }
            if let Some(before) = primary.path.filter(|_| end.is_none() || path.is_none()) {
                let now = end.map(|end| (start, end));
                all_lost.push(LostPath {
                    from,
                    to,
                    before,
                    now,
                });
            }
        }
        (selection, all_lost)
    }

    /// Takes over the primary paths of a node's table that another controller computed, as if they
    /// had moved now. Paths over unknown nodes are ignored.
    pub fn adopt(&mut self, now: Time, graph: &Graph, from: usize, paths: &table::Paths) {
        for (to, paths) in paths {
            let end = graph
                .number(to)
                .filter(|to| *to < graph.relay_count() && *to != from);
            let (Some(end), Some(path)) = (end, paths.first()) else {
                continue;
            };
            let crossed = path
                .hops
                .split_last()
                .map_or(&[][..], |(_, crossed)| crossed);
            let numbers = crossed.iter().map(|hop| graph.number(&hop.node));
            let Some(numbers) = numbers.collect::<Option<Vec<usize>>>() else {
                continue;
            };
            let primary = &mut self.primaries[from * graph.relay_count() + end];
            if primary.path.is_none() {
                primary.path = IndexedPath::from_relays(&numbers).map(|indexed| {
                    let hops = indexed.links(from, end).zip(path.hops.iter()).enumerate();
                    hops.fold(indexed, |indexed, (place, ((a, b, _), hop))| {
                        let net = graph.weights(a, b).iter().position(|it| it.net == hop.net);
                        indexed.with_net(place, net.unwrap_or(usize::MAX))
                    })
                });
                primary.moved = Some(now);
            }
        }
    }

    /// Updates the computed paths after changes of these steps.
    pub fn update(&mut self, graph: &Graph, changed: &[(usize, usize)], renumbered: &Renumbered) {
        self.paths.update(graph, changed);
        if renumbered.is_empty() || !self.paths.is_priced() {
            return;
        }
        let relay_count = graph.relay_count();
        for (at, primary) in self.primaries.iter_mut().enumerate() {
            let Some(path) = &mut primary.path else {
                continue;
            };
            for (place, (a, b, net)) in path.links(at / relay_count, at % relay_count).enumerate() {
                if let Some(places) = renumbered.get(&(a, b)) {
                    *path = path.with_net(
                        place,
                        places.get(net).copied().flatten().unwrap_or(usize::MAX),
                    );
                }
            }
        }
    }

    /// Selects the paths of all pairs, and calls `moves` for each changed primary path. `pinned`
    /// returns the path that an operator pinned. Returns whether a move waits for the hold time.
    pub fn select(
        &mut self,
        now: Time,
        graph: &Graph,
        pinned: impl Fn(usize, usize) -> Option<IndexedPath>,
        mut moves: impl FnMut(PathMove),
    ) -> bool {
        let (is_priced, mut is_held) = (self.paths.is_priced(), false);
        let relay_count = graph.relay_count();
        let mut backups = self.paths.backups(graph);
        for at in 0..self.primaries.len() {
            let (from, to) = (at / relay_count, at % relay_count);
            if from == to {
                continue;
            }
            let pair = self.paths.pair(from, to);
            let primary = &mut self.primaries[at];
            let (path, verdict) = match pinned(from, to) {
                Some(pin) if pin.is_some() => (Some(pin), Verdict::Pinned),
                _ => select_primary(&self.paths, graph, (from, to), pair, primary, now),
            };
            let is_same = |a: &IndexedPath, b: &IndexedPath| {
                if is_priced {
                    a.same_links(b)
                } else {
                    a.same_nodes(b)
                }
            };
            is_held |= verdict == Verdict::Held && path.is_some_and(|it| !is_same(&it, &pair.best));
            if let Some(before) = primary.path
                && path.is_none_or(|path| !is_same(&path, &before))
            {
                primary.moved = Some(now);
                let after = path;
                moves(PathMove {
                    from,
                    to,
                    before,
                    after,
                    verdict,
                });
            }
            primary.path = path;
            self.entries[at] = table_entry(pair, path, verdict, (from, to), &mut backups);
        }
        is_held
    }

    /// The primary path of a pair.
    pub fn primary(&self, graph: &Graph, from: usize, to: usize) -> Option<IndexedPath> {
        self.entry(graph, from, to).paths[0].map(|(path, _)| path)
    }

    /// The destinations for which a node's table is out of date: its paths differ, or their costs differ clearly.
    pub fn due(&self, graph: &Graph, from: usize) -> impl Iterator<Item = usize> {
        let row = from * graph.relay_count()..(from + 1) * graph.relay_count();
        let pairs = self.entries[row.clone()].iter().zip(&self.published[row]);
        (pairs.enumerate())
            .filter_map(|(to, (now, published))| now.differs(published).then_some(to))
    }

    /// Records that a node's table has the present entries: all, or those that were [`due`](Selection::due).
    pub fn set_published(&mut self, graph: &Graph, from: usize, is_whole: bool) {
        for at in from * graph.relay_count()..(from + 1) * graph.relay_count() {
            if is_whole || self.entries[at].differs(&self.published[at]) {
                self.published[at] = self.entries[at];
            }
        }
    }

    /// The present entry of a pair.
    pub fn entry(&self, graph: &Graph, from: usize, to: usize) -> &TableEntry {
        &self.entries[from * graph.relay_count() + to]
    }

    /// The steps of all primary paths.
    pub fn used_steps(&self, relay_count: usize) -> impl Iterator<Item = (usize, usize)> {
        let primaries = self.primaries.iter().enumerate();
        primaries.flat_map(move |(at, primary)| {
            let (from, to) = (at / relay_count, at % relay_count);
            let links = primary
                .path
                .into_iter()
                .flat_map(move |path| path.links(from, to));
            links.map(|(a, b, _)| (a, b))
        })
    }
}

/// The primary path to use, and why.
fn select_primary(
    paths: &Paths,
    graph: &Graph,
    (from, to): (usize, usize),
    pair: &Pair,
    primary: &Primary,
    now: Time,
) -> (Option<IndexedPath>, Verdict) {
    if !pair.best.is_some() {
        return (None, Verdict::Failed);
    }
    let overloaded = |path: &IndexedPath| {
        let links = path.links(from, to);
        links
            .filter(|(a, b, net)| graph.weights(*a, *b)[*net].overloaded)
            .count()
    };
    // The search does not tell overloaded links from those that are only full.
    let best = match overloaded(&pair.best) {
        count @ 1.. if pair.backup.is_some() && overloaded(&pair.backup) < count => pair.backup,
        _ => pair.best,
    };
    let Some(before) = primary.path else {
        return (Some(best), Verdict::Failed);
    };
    let present = match paths.is_priced() {
        true => paths.refreshed(graph, from, to, before),
        // `net_choice` chooses the nets.
        false if before.same_nodes(&best) => Some(best),
        false => paths.over(graph, from, to, before.relays()),
    };
    let Some(present) = present else {
        return (Some(best), Verdict::Failed);
    };
    if present.same_links(&best) {
        return (Some(best), Verdict::SmallGain { gain_us: 0 });
    }
    let [of_present, of_best] = [present, best].map(|path| paths.grade(pair, &path, 0));
    let is_draining = |relay: &u16| graph.node(usize::from(*relay)).transit == Transit::Draining;
    let is_drained = |path: &IndexedPath| path.relays().iter().any(is_draining);
    let must_drain = is_drained(&present) && !is_drained(&best);
    let kept = Verdict::SmallGain { gain_us: 0 };
    let verdict = match (
        of_present.service().cmp(&of_best.service()),
        overloaded(&present).cmp(&overloaded(&best)),
    ) {
        // Nodes move what a full or overloaded link cannot carry. The rest is better off where it is.
        (Ordering::Less, _) if !must_drain => kept,
        (_, Ordering::Greater) => Verdict::Overloaded,
        (_, Ordering::Less) => kept,
        _ if must_drain => Verdict::Drained,
        (Ordering::Greater, _) => match (of_present.tier, of_present.tier > of_best.tier) {
            (Tier::OverBudget, true) => Verdict::OverBudget,
            (Tier::Standby, true) => Verdict::Standby,
            _ => Verdict::Unqualified,
        },
        _ if of_best.price
            > of_present
                .price
                .saturating_add(of_present.price / SAVING_PART) =>
        {
            kept
        }
        _ => {
            let is_cheaper = of_best.price < of_present.price - of_present.price / SAVING_PART;
            if is_cheaper && paths.grade(pair, &best, BUDGET_MARGIN_US).is_unqualified {
                return (Some(present), kept);
            }
            let cost = |path: IndexedPath, grade: Grade| PathCost {
                cost_us: pair.table_cost_us(&path) + grade.lateness_us as u64,
                jitter_us: paths.jitter_us(&path, from, to),
                price: if is_cheaper { grade.price } else { 0 },
            };
            let (present, best) = (cost(present, of_present), cost(best, of_best));
            hysteresis::judge_with_price(Some(present), best, now, primary.moved, HOLD)
        }
    };
    (Some(if verdict.moves() { best } else { present }), verdict)
}

fn table_entry(
    pair: &Pair,
    primary: Option<IndexedPath>,
    verdict: Verdict,
    (from, to): (usize, usize),
    backups: &mut Backups<'_>,
) -> TableEntry {
    let Some(primary) = primary else {
        return TableEntry::default();
    };
    let backup = backups.of(&primary, from, to);
    // With its own cost, a long pinned path would lose to one that ends at the origin's standby relay.
    let counts_as_best = verdict == Verdict::Pinned && pair.best.is_some();
    let cost = pair.table_cost_us(if counts_as_best { &pair.best } else { &primary });
    // Nodes order paths by cost. A primary path that hysteresis keeps or an operator pinned may be
    // slower than its backup, so the backup gets at least the same cost.
    let backup = backup.map(|path| {
        let [backup, primary] = [path, primary].map(|it| (it.quote().tier, it.quote().price));
        let is_dearer = backup > primary;
        let least = cost + if is_dearer { DEARER_BACKUP_US } else { 0 };
        (path, pair.table_cost_us(&path).max(least))
    });
    TableEntry {
        paths: [Some((primary, cost)), backup],
    }
}

impl TableEntry {
    fn differs(&self, other: &TableEntry) -> bool {
        let is_same = |a: &Option<(IndexedPath, u64)>, b: &Option<(IndexedPath, u64)>| match (a, b)
        {
            (Some((a, cost_a)), Some((b, cost_b))) => {
                a.same_links(b) && !table::is_clearly_different(*cost_a, *cost_b)
            }
            (None, None) => true,
            _ => false,
        };
        !self
            .paths
            .iter()
            .zip(&other.paths)
            .all(|(a, b)| is_same(a, b))
    }
}

/// The names of a path's nodes after its beginning.
pub(super) fn nodes(graph: &Graph, path: &IndexedPath, from: usize, to: usize) -> Vec<NodeId> {
    let links = path.links(from, to);
    links
        .map(|(_, node, _)| graph.names()[node].clone())
        .collect()
}

/// The nets of a path's links that still exist.
pub(super) fn nets(graph: &Graph, path: &IndexedPath, from: usize, to: usize) -> HopNets {
    let route = path.to_route(graph, from, to, 0);
    hop_nets(route.hops.iter().map(|hop| (&*hop.node, &*hop.net)))
}
