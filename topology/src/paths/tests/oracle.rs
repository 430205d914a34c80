//! Compares the computed paths with an exhaustive search over all paths of at most four links.

use longspan_proto::wire::Role;
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::world::{Link, World};
use super::*;
use crate::graph::{Node, Tier, Transit};

/// The order of paths: penalties, shared relays and links, tier, unqualified, price, cost, length,
/// relays.
type Rank = (
    u32,
    (usize, usize),
    (Tier, bool),
    u32,
    i64,
    usize,
    Vec<usize>,
);

#[derive(Debug, Clone)]
struct Found<'a> {
    relays: Vec<usize>,
    /// In the order of the path; each link has the direction of frames.
    links: Vec<&'a Link>,
    cost_us: i64,
    table_cost_us: i64,
    quote: Quote,
    penalties: u32,
}

impl Found<'_> {
    fn nets(&self) -> Vec<&str> {
        self.links.iter().map(|link| link.net.as_str()).collect()
    }

    /// Paths over the same relays and different nets can tie in this, although their latencies differ.
    fn graded_cost_us(&self) -> i64 {
        self.cost_us + lateness_us(self.quote)
    }
}

fn lateness_us(quote: Quote) -> i64 {
    (50_000.0 * (f64::from(quote.late_ppm) / 1_000.0).max(1.0).log2()) as i64
}

/// All simple paths over all nets.
fn all(world: &World, from: usize, to: usize) -> Vec<Found<'_>> {
    let allowed =
        |n: usize| world.nodes[n].1.role == Role::Edge || world.class.allows(&world.nodes[n].1);
    let mut found = Vec::new();
    let start = Found {
        relays: Vec::new(),
        links: Vec::new(),
        cost_us: 0,
        table_cost_us: 0,
        quote: Quote::default(),
        penalties: 0,
    };
    let mut open = vec![start];
    while let Some(path) = open.pop() {
        let at = path.relays.last().copied().unwrap_or(from);
        for link in world
            .links
            .iter()
            .filter(|link| link.to == at && !link.cordoned)
        {
            let next = link.from;
            if next == from || path.relays.contains(&next) || !allowed(next) || !allowed(at) {
                continue;
            }
            let mut longer = path.clone();
            longer.links.push(link);
            let by_round_trip = longer
                .links
                .iter()
                .map(|link| link.rtt_us as i64 / 2 - link.raw_us);
            longer.cost_us = world.cost_us(longer.links.iter().copied());
            longer.table_cost_us = longer.cost_us + by_round_trip.sum::<i64>();
            longer.quote = longer.quote.then(link.quote);
            longer.penalties += u32::from(link.full);
            if next == to {
                found.push(longer);
                continue;
            }
            let node = &world.nodes[next].1;
            if node.role == Role::Edge || node.transit == Transit::Closed || path.relays.len() == 3
            {
                continue;
            }
            longer.penalties += u32::from(node.transit == Transit::Draining);
            longer.relays.push(next);
            open.push(longer);
        }
    }
    found
}

fn links(from: usize, to: usize, relays: &[usize]) -> Vec<(usize, usize)> {
    let nodes: Vec<usize> = [from]
        .into_iter()
        .chain(relays.iter().copied())
        .chain([to])
        .collect();
    nodes.windows(2).map(|pair| (pair[0], pair[1])).collect()
}

/// The best path and its backup.
fn best(world: &World, from: usize, to: usize) -> Option<(Found<'_>, Option<Found<'_>>)> {
    best_with_backup(world, from, to, None)
}

/// A primary path and its backup. The primary is the path over the relays `kept`, or the best path.
fn best_with_backup<'a>(
    world: &'a World,
    from: usize,
    to: usize,
    kept: Option<&[usize]>,
) -> Option<(Found<'a>, Option<Found<'a>>)> {
    let all = all(world, from, to);
    let is_priced = world
        .links
        .iter()
        .any(|link| link.quote != Quote::default());
    // Of two nets with the same cost the first by name: its round trips count for the latency.
    let fastest = all.iter().min_by_key(|f| {
        (
            f.penalties,
            f.cost_us,
            f.relays.len(),
            f.relays.clone(),
            f.nets(),
        )
    })?;
    let budget = world.class.mode.budget().as_micros() as i64;
    let rank = |f: &Found<'_>, primary: Option<&Found<'_>>| -> Rank {
        let shared = primary.map_or((0, 0), |p| {
            let theirs = links(from, to, &p.relays);
            let relays = f
                .relays
                .iter()
                .filter(|relay| p.relays.contains(relay))
                .count();
            (
                relays,
                links(from, to, &f.relays)
                    .iter()
                    .filter(|l| theirs.contains(l))
                    .count(),
            )
        });
        let is_slow = is_priced && f.cost_us - fastest.cost_us + fastest.table_cost_us > budget;
        let is_unqualified = is_slow || lateness_us(f.quote) > 0;
        (
            f.penalties,
            shared,
            (f.quote.tier, is_unqualified),
            if is_unqualified { 0 } else { f.quote.price },
            f.graded_cost_us(),
            f.relays.len(),
            f.relays.clone(),
        )
    };
    let primaries = all
        .iter()
        .filter(|f| kept.is_none_or(|kept| f.relays == kept));
    let primary = primaries.min_by_key(|f| rank(f, None))?;
    let others = all.iter().filter(|f| f.relays != primary.relays);
    let backup = others.min_by_key(|f| rank(f, Some(primary)));
    Some((primary.clone(), backup.cloned()))
}

fn check(world: &World) -> Result<(), TestCaseError> {
    let graph = world.graph();
    let paths = Paths::new(&graph, &world.class, Media::Video);
    for from in 0..world.nodes.len() {
        for to in (0..graph.relay_count()).filter(|to| *to != from) {
            let pair = paths.pair(from, to);
            let found = [pair.best, pair.backup]
                .into_iter()
                .filter(IndexedPath::is_some);
            let found: Vec<(Vec<usize>, i64, u32)> = found
                .map(|path| {
                    let relays = path.relays().iter().map(|relay| usize::from(*relay));
                    (
                        relays.collect(),
                        path_cost(world, &graph, &path, from, to),
                        path.penalties() as u32,
                    )
                })
                .collect();
            let wanted = best(world, from, to).into_iter();
            let wanted = wanted.flat_map(|(primary, backup)| [Some(primary), backup]);
            let wanted: Vec<_> = wanted
                .flatten()
                .map(|f| (f.relays.clone(), f.graded_cost_us(), f.penalties))
                .collect();
            prop_assert_eq!(
                found,
                wanted,
                "{} > {}",
                &world.nodes[from].0,
                &world.nodes[to].0
            );
        }
    }
    Ok(())
}

/// The cost of the path's links without clock offsets, with its lateness.
fn path_cost(world: &World, graph: &Graph, path: &IndexedPath, from: usize, to: usize) -> i64 {
    let links = path.links(from, to).map(|(a, b, net)| {
        let net = graph.weights(a, b)[net].net.as_str();
        let mut links = world.links.iter();
        let link = links.find(|l| (l.to, l.from, l.net.as_str()) == (a, b, net));
        link.unwrap()
    });
    let links: Vec<&Link> = links.collect();
    let quote = (links.iter()).fold(Quote::default(), |quote, link| quote.then(link.quote));
    world.cost_us(links.into_iter()) + lateness_us(quote)
}

/// A random link: delay and jitter in ms and µs, price, full, cordoned, and sometimes a second net
/// with the same jitter.
type Drawn = Option<((i64, u64), Quote, bool, bool, Option<(i64, Quote)>)>;

fn links_of(prices: Vec<u32>) -> impl Strategy<Value = Drawn> {
    let rare = || prop::bool::weighted(0.1);
    // Few different values, so that ties occur.
    let ms = || prop_oneof![1i64..8, 1i64..200];
    let (late_ppm, tiers) = match prices.len() {
        1 => (vec![0], vec![Tier::Open]),
        _ => (
            vec![0, 0, 0, 0, 400, 700, 30_000],
            [vec![Tier::Open; 8], vec![Tier::OverBudget, Tier::Failing]].concat(),
        ),
    };
    let price = (select(prices), select(late_ppm), select(tiers));
    let price = price.prop_map(|(price, late_ppm, tier)| Quote {
        price,
        late_ppm,
        tier,
    });
    let second = option::weighted(0.15, (ms(), price.clone()));
    let jitter = prop_oneof![Just(0u64), 0u64..4_000, 0u64..80_000];
    option::weighted(0.6, ((ms(), jitter), price, rare(), rare(), second))
}

fn worlds(prices: Vec<u32>) -> impl Strategy<Value = World> {
    (2usize..=6, 0usize..=1).prop_flat_map(move |(relays, edges)| {
        let nodes = relays + edges;
        let transit = prop_oneof![
            8 => Just(Transit::Open), 1 => Just(Transit::Draining), 1 => Just(Transit::Closed)
        ];
        let country = select(vec![None, Some(*b"CN"), Some(*b"CN"), Some(*b"SG")]);
        let residency = prop_oneof![
            3 => Just(vec![]), 1 => Just(vec![*b"CN"]), 1 => Just(vec![*b"CN", *b"SG"])
        ];
        let mode = select(vec![Mode::Interactive, Mode::Lecture, Mode::Broadcast]);
        (
            vec(links_of(prices.clone()), nodes * relays),
            vec(-10_000_000i64..10_000_000, nodes),
            vec((transit, country), nodes),
            (mode, residency),
        )
            .prop_map(move |(drawn, ahead_us, kinds, (mode, residency))| {
                world(
                    relays,
                    drawn,
                    ahead_us,
                    kinds,
                    Class {
                        mode,
                        residency: residency.into_iter().collect(),
                    },
                )
            })
    })
}

fn world(
    relays: usize,
    drawn: Vec<Drawn>,
    ahead_us: Vec<i64>,
    kinds: Vec<(Transit, Option<[u8; 2]>)>,
    class: Class,
) -> World {
    let mut world = World {
        ahead_us,
        class,
        ..World::default()
    };
    for (at, (transit, country)) in kinds.into_iter().enumerate() {
        let role = if at < relays { Role::Relay } else { Role::Edge };
        world.nodes.push((
            format!("n{at:02}"),
            Node {
                role,
                country,
                transit,
            },
        ));
    }
    let drawn_ms = drawn.clone();
    for (at, link) in drawn.into_iter().enumerate() {
        // Links lead from relays to any node.
        let (to, from) = (at / relays, at % relays);
        let (Some(((ms, jitter_us), price, full, cordoned, second)), true) = (link, from != to)
        else {
            continue;
        };
        // A round trip is the sum of both directions, if there is a link back.
        let back = if to < relays {
            drawn_ms[from * relays + to]
        } else {
            None
        };
        let link = Link {
            from,
            to,
            net: "internet".into(),
            raw_us: ms * 1_000,
            rtt_us: (ms + back.map_or(ms, |b| b.0.0)) as u64 * 1_000,
            jitter_us,
            loss: 0.0,
            quote: price,
            full,
            cordoned,
        };
        if let Some((ms, price)) = second {
            let (net, raw_us) = ("lease".to_owned(), ms * 1_000);
            let rtt_us = ms as u64 * 2_000;
            world.links.push(Link {
                net,
                raw_us,
                rtt_us,
                quote: price,
                full: false,
                cordoned: false,
                ..link.clone()
            });
        }
        world.links.push(link);
    }
    world
}

use crate::policy::Mode;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn paths_match_the_exhaustive_search(world in worlds(vec![0])) {
        check(&world)?;
    }

    #[test]
    fn paths_with_prices_match_the_exhaustive_search(world in worlds(vec![0, 0, 1, 1, 2, 5])) {
        check(&world)?;
    }

    /// Hysteresis or a pin may keep any path in use.
    #[test]
    fn backups_of_other_paths_match_the_exhaustive_search(
        world in prop_oneof![worlds(vec![0]), worlds(vec![0, 0, 1, 1, 2, 5])],
        drawn in any::<prop::sample::Index>(),
    ) {
        let graph = world.graph();
        let paths = Paths::new(&graph, &world.class, Media::Video);
        let mut backups = paths.backups(&graph);
        for from in 0..world.nodes.len() {
            for to in (0..graph.relay_count()).filter(|to| *to != from) {
                let all = all(&world, from, to);
                if all.is_empty() {
                    continue;
                }
                let relays = &drawn.get(&all).relays;
                let numbers: Vec<u16> = relays.iter().map(|relay| *relay as u16).collect();
                let kept = paths.over(&graph, from, to, &numbers).unwrap();
                let found = backups.of(&kept, from, to).map(|path| {
                    let relays: Vec<usize> = path.relays().iter().map(|relay| usize::from(*relay)).collect();
                    (relays, path_cost(&world, &graph, &path, from, to), path.penalties() as u32)
                });
                let (_, wanted) = best_with_backup(&world, from, to, Some(relays)).unwrap();
                let wanted = wanted.map(|f| (f.relays.clone(), f.graded_cost_us(), f.penalties));
                prop_assert_eq!(found, wanted, "{} > {} beside {:?}", from, to, relays);
            }
        }
    }

    /// After any clock steps, paths are simple, short, and avoid what is forbidden.
    #[test]
    fn clock_steps_cause_no_loops(world in worlds(vec![0, 0, 1]), steps in vec(-4_000i64..4_000, 64)) {
        let mut world = world;
        for (link, ms) in world.links.iter_mut().zip(steps) {
            link.raw_us += ms * 1_000;
        }
        let graph = world.graph();
        let paths = Paths::new(&graph, &world.class, Media::Video);
        for from in 0..world.nodes.len() {
            for to in (0..graph.relay_count()).filter(|to| *to != from) {
                let pair = paths.pair(from, to);
                for path in [pair.best, pair.backup].iter().filter(|path| path.is_some()) {
                    let mut nodes: Vec<usize> = path.links(from, to).map(|l| l.1).collect();
                    prop_assert!(nodes.len() <= 4);
                    nodes.push(from);
                    for node in &nodes {
                        let node = &world.nodes[*node].1;
                        prop_assert!(node.role == Role::Edge || world.class.allows(node));
                    }
                    nodes.sort_unstable();
                    nodes.dedup();
                    prop_assert_eq!(nodes.len(), usize::from(path.len) + 2, "{:?}", path);
                    for (a, b, net) in path.links(from, to) {
                        prop_assert!(!graph.weights(a, b)[net].cordoned);
                    }
                }
                if from < graph.relay_count() && pair.backup.is_some() {
                    prop_assert!(!pair.best.same_nodes(&pair.backup));
                }
            }
        }
    }

    /// An update gives the same result as a new computation.
    #[test]
    fn updates_match_a_new_computation(
        (mut world, changes) in worlds(vec![0]).prop_flat_map(|world| {
            let links = world.nodes.len() * world.nodes.len();
            (Just(world), vec(vec((0..links, links_of(vec![0])), 1..4), 1..12))
        }),
    ) {
        let mut graph = world.graph();
        let mut paths = Paths::new(&graph, &world.class, Media::Video);
        for step in changes {
            let mut changed = Vec::new();
            for (at, drawn) in step {
                let (from, to) = (at / world.nodes.len(), at % world.nodes.len());
                if from == to || from >= graph.relay_count() {
                    continue;
                }
                world.change(from, to, drawn);
                if graph.set_link(from, to, world.weights(from, to)) {
                    changed.push((to, from));
                }
            }
            graph.update_clocks();
            paths.update(&graph, &changed);
            let fresh_graph = world.graph();
            let fresh = Paths::new(&fresh_graph, &world.class, Media::Video);
            for from in 0..world.nodes.len() {
                for to in (0..graph.relay_count()).filter(|to| *to != from) {
                    let routes = |paths: &Paths, graph: &Graph| {
                        let pair = paths.pair(from, to);
                        let paths = [pair.best, pair.backup].into_iter().filter(IndexedPath::is_some);
                        let path = |path: IndexedPath| path.to_route(graph, from, to, pair.table_cost_us(&path));
                        paths.map(path).collect::<Vec<_>>()
                    };
                    prop_assert_eq!(routes(&paths, &graph), routes(&fresh, &fresh_graph), "{} > {}", from, to);
                }
            }
        }
    }
}

impl World {
    /// Replaces all links from one node to another.
    fn change(&mut self, from: usize, to: usize, drawn: Drawn) {
        self.links.retain(|link| (link.from, link.to) != (from, to));
        if let Some(((ms, jitter_us), _, full, cordoned, _)) = drawn {
            self.links.push(Link {
                from,
                to,
                net: "internet".into(),
                raw_us: ms * 1_000,
                rtt_us: ms as u64 * 2_000,
                jitter_us,
                loss: 0.0,
                quote: Quote::default(),
                full,
                cordoned,
            });
        }
    }
}

/// A random mesh with more relays than halves are kept for each pair.
struct Mesh {
    state: u64,
    relays: usize,
    max_jitter_us: u64,
}

impl Mesh {
    fn below(&mut self, limit: u64) -> u64 {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.state >> 33) % limit
    }

    fn link(&mut self) -> Drawn {
        let is_there = self.below(8) > 0;
        let ms = 1 + self.below(90) as i64;
        let jitter_us = self.below(self.max_jitter_us + 1);
        is_there.then(|| {
            (
                (ms, jitter_us),
                Quote::default(),
                self.below(30) == 0,
                false,
                None,
            )
        })
    }

    fn world(&mut self) -> World {
        let relays = self.relays;
        let links = (0..relays * relays).map(|_| self.link()).collect();
        let transit = |at| match at {
            3 => Transit::Draining,
            _ => Transit::Open,
        };
        let kinds = (0..relays).map(|at| (transit(at), None)).collect();
        world(relays, links, vec![0; relays], kinds, Class::default())
    }
}

fn compare_updates_in_a_mesh(mut mesh: Mesh, check: impl Fn(&Pair, &Pair, String)) {
    let mut world = mesh.world();
    let relays = mesh.relays;
    let mut graph = world.graph();
    let mut paths = Paths::new(&graph, &world.class, Media::Video);
    for step in 0..40 {
        let mut node = || mesh.below(relays as u64) as usize;
        let (from, to) = (node(), node());
        if from == to {
            continue;
        }
        world.change(from, to, mesh.link());
        graph.set_link(from, to, world.weights(from, to));
        graph.update_clocks();
        paths.update(&graph, &[(to, from)]);
        let fresh = Paths::new(&graph, &world.class, Media::Video);
        for from in 0..relays {
            for to in (0..relays).filter(|to| *to != from) {
                let place = format!("step {step}: {from} > {to}");
                check(paths.pair(from, to), fresh.pair(from, to), place);
            }
        }
    }
}

/// The mesh has more relays than one vector has lanes.
#[test]
fn updates_in_a_large_mesh_match_a_new_computation() {
    let mesh = Mesh {
        state: 7,
        relays: 20,
        max_jitter_us: 0,
    };
    compare_updates_in_a_mesh(mesh, |now, fresh, place| assert_eq!(now, fresh, "{place}"));
}

/// Largest jitter of the meshes below in µs. If jitters differ, the best path may consist of halves
/// that were not kept.
const MAX_JITTER_US: u64 = 20_000;

#[test]
fn with_jitter_updates_differ_by_less_than_one_jitter() {
    let mesh = Mesh {
        state: 8,
        relays: 20,
        max_jitter_us: MAX_JITTER_US,
    };
    compare_updates_in_a_mesh(mesh, |now, fresh, place| {
        assert_eq!(now.best.is_some(), fresh.best.is_some(), "{place}");
        assert_eq!(now.best.penalties(), fresh.best.penalties(), "{place}");
        let off = now.best.cost_us().abs_diff(fresh.best.cost_us());
        assert!(off < MAX_JITTER_US as u32, "{place}: {off} µs");
    });
}

/// With different jitters the computed path may exceed the best one by less than a jitter, and does
/// so for less than 1 % of the pairs.
#[test]
fn nearly_all_paths_of_a_large_mesh_match_the_exhaustive_search() {
    let mut mesh = Mesh {
        state: 9,
        relays: 12,
        max_jitter_us: MAX_JITTER_US,
    };
    let (mut pairs, mut off) = (0, 0);
    for _ in 0..4 {
        let world = mesh.world();
        let graph = world.graph();
        let paths = Paths::new(&graph, &world.class, Media::Video);
        for from in 0..mesh.relays {
            for to in (0..mesh.relays).filter(|to| *to != from) {
                let least = all(&world, from, to).into_iter();
                let least = least
                    .min_by_key(|found| (found.penalties, found.cost_us))
                    .unwrap();
                let best = paths.pair(from, to).best;
                assert_eq!(best.penalties() as u32, least.penalties);
                let excess = path_cost(&world, &graph, &best, from, to) - least.cost_us;
                assert!(
                    (0..MAX_JITTER_US as i64).contains(&excess),
                    "{from} > {to}: {excess} µs"
                );
                pairs += 1;
                off += usize::from(excess > 0);
            }
        }
    }
    assert!(off * 100 < pairs, "{off} of {pairs}");
}
