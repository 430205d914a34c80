//! CPU time of routing in a controller: all paths of a full mesh, the change of one link, and the route tables.
//! And how much longer paths become if relays keep only a set of neighbours. Runs on one core, without any
//! process or socket.

use std::time::{Duration, Instant};

use longspan_lab::matrix::{Matrix, Place};
use longspan_proto::{
    ids::{Net, NodeId, Region},
    time::Time,
    wire::Role,
};
use longspan_routing::{Member, Now, Overrides, Report, Router, Tariff};
use longspan_topology::{
    graph::{Graph, Link, Metrics, Node, Weight},
    neighbours::{self, Site},
    paths::Paths,
    policy::{Class, MAX_CLASSES, Media, Mode},
};
use serde_json::{Value, json};

use super::report::{self, Distribution};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of relays, spread over the bundled regions
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(2..=1_024))]
    relays: u32,
    /// Number of policy classes: the default class, plus others that each exclude one country
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=MAX_CLASSES as i64))]
    class_count: u32,
    /// Number of full computations
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Number of single-link changes
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    changes: u32,
    /// Compute the route tables with a price on all links between regions
    #[arg(long)]
    prices: bool,
    /// Random seed for the links
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub fn run(args: &Args) -> Value {
    let relays = Relays::new(args.relays as usize, args.seed);
    let classes = relays.classes(args.class_count as usize);
    let mesh = relays.graph(|_, _| true);
    let (full, change) = measure(&relays, &mesh, &classes, args);
    let sets = neighbours::choose(&relays.sites, []);
    let sparse = relays.graph(|a, b| sets[a].binary_search(&b).is_ok());
    let (sparse_full, sparse_change) = measure(&relays, &sparse, &classes, args);
    let degrees = sets.iter().map(Vec::len);
    let (tables_full, tables_change, tables_rounds, settled) = tables(&relays, &classes, args);
    let links = |graph: &Graph| -> usize {
        let pairs = (0..relays.len()).flat_map(|a| (0..relays.len()).map(move |b| (a, b)));
        pairs.map(|(a, b)| graph.weights(a, b).len()).sum()
    };
    report::report(
        args.seed,
        json!({
            "relays": args.relays,
            "classes": args.class_count,
            "links": links(&mesh),
            // The best path and the backup path of each pair, for all classes.
            "full_ms": full.json(),
            "change_ms": change.json(),
            // The same with the neighbour sets that relays keep if there are more than 64.
            "neighbours": {
                "links": links(&sparse),
                "degree_max": degrees.clone().max(),
                "degree_min": degrees.min(),
                "full_ms": sparse_full.json(),
                "change_ms": sparse_change.json(),
            },
            // Delay of the best path between neighbours, divided by that in the full mesh.
            "stretch": stretch(&mesh, &sparse),
            // From link reports to route tables, with hysteresis, as in a controller.
            "tables_full_ms": tables_full.json(),
            // With prices, the computations until all paths are the best. Each counts as a change.
            "tables_rounds": tables_rounds,
            "tables_settled_s": report::round(settled.as_secs_f64(), 2),
            "tables_change_ms": tables_change.json(),
        }),
    )
}

/// Time of a full computation, and of an update after the change of one link.
fn measure(
    relays: &Relays,
    graph: &Graph,
    classes: &[Class],
    args: &Args,
) -> (Distribution, Distribution) {
    let (mut full, mut change) = (Distribution::new(), Distribution::new());
    let mut paths = Vec::new();
    for _ in 0..args.rounds {
        let start = Instant::now();
        paths = classes
            .iter()
            .map(|class| Paths::new(graph, class, Media::Video))
            .collect::<Vec<_>>();
        full.record(start.elapsed());
    }
    let mut graph = graph.clone();
    let mut rng = SplitMix(args.seed ^ 0x5eed);
    for _ in 0..args.changes {
        let (from, to) = relays.link(&graph, &mut rng);
        let weights = relays.changed_weights(from, to, &mut rng);
        let start = Instant::now();
        graph.set_link(from, to, weights);
        graph.update_clocks();
        for paths in &mut paths {
            paths.update(&graph, &[(to, from)]);
        }
        change.record(start.elapsed());
    }
    (full, change)
}

/// The same with the router of the controller, including route tables.
fn tables(
    relays: &Relays,
    classes: &[Class],
    args: &Args,
) -> (Distribution, Distribution, u32, Duration) {
    let (mut full, mut change) = (Distribution::new(), Distribution::new());
    let mut rng = SplitMix(args.seed ^ 0x7ab1e);
    let mut at_ms = 0;
    let mut now = || {
        at_ms += 10_000;
        Now {
            time: Time::from_micros(at_ms * 1_000),
            unix_ms: at_ms,
        }
    };
    let mut router = Router::new(0, Duration::ZERO);
    let mut began = Instant::now();
    for _ in 0..args.rounds.min(3) {
        router = Router::new(0, Duration::ZERO);
        if args.prices {
            let tariff = Tariff {
                price: Some(150_000),
                ..Tariff::default()
            };
            let regions = relays
                .sites
                .iter()
                .map(|it| (it.id.clone(), it.region.clone()));
            let overrides = Overrides {
                tariffs: [(Net::internet(), tariff)].into(),
                regions: regions.collect(),
                ..Overrides::default()
            };
            router.set_overrides(Time::ZERO, overrides);
        }
        for class in classes {
            let _ = router.class(Time::ZERO, class);
        }
        for to in 0..relays.len() {
            router.report(Time::ZERO, &relays.sites[to].id, &relays.reports(to, None));
        }
        began = Instant::now();
        router.recompute(now(), &relays.members());
        full.record(began.elapsed());
    }
    let (members, mut rounds) = (relays.members(), 1);
    while router.due().is_some() {
        let start = Instant::now();
        router.recompute(now(), &members);
        change.record(start.elapsed());
        rounds += 1;
    }
    let settled = began.elapsed();
    for _ in 0..args.changes {
        let (from, to) = (rng.below(relays.len()), rng.below(relays.len()));
        let weights = relays.changed_link(from, to, &mut rng);
        let reports = relays.reports(to, Some((from, weights)));
        let start = Instant::now();
        router.report(Time::ZERO, &relays.sites[to].id, &reports);
        router.recompute(now(), &members);
        change.record(start.elapsed());
    }
    (full, change, rounds, settled)
}

fn stretch(mesh: &Graph, sparse: &Graph) -> Value {
    let class = Class::default();
    let (all, some) = (
        Paths::new(mesh, &class, Media::Video),
        Paths::new(sparse, &class, Media::Video),
    );
    let mut ratios = Vec::new();
    for from in 0..mesh.relay_count() {
        for to in (0..mesh.relay_count()).filter(|to| *to != from) {
            let (all, some) = (all.pair(from, to), some.pair(from, to));
            let latency =
                |pair: &longspan_topology::paths::Pair| pair.table_cost_us(&pair.best) as f64;
            ratios.push(match some.best.is_some() {
                true => latency(some) / latency(all).max(1.0),
                false => f64::INFINITY,
            });
        }
    }
    let at = |share| report::round(report::quantile(&ratios, share), 3);
    json!({ "p50": at(0.5), "p99": at(0.99), "p999": at(0.999), "max": at(1.0), "n": ratios.len() })
}

/// Relays and the measurements between them.
struct Relays {
    sites: Vec<Site>,
    countries: Vec<[u8; 2]>,
    /// Indexed by `from * len + to`.
    metrics: Vec<Metrics>,
}

impl Relays {
    fn new(relays: usize, seed: u64) -> Relays {
        let matrix = Matrix::bundled();
        let places: Vec<(&Region, &Place)> = matrix.places().iter().collect();
        let mut rng = SplitMix(seed);
        let mut drawn: Vec<(Site, [u8; 2])> = (0..relays)
            .map(|n| {
                let (region, place) = places[n % places.len()];
                let id = NodeId::new(&format!("{region}-relay-{}", n / places.len() + 1));
                let site = Site {
                    id: id.expect("a region's name and a number are a name"),
                    region: region.clone(),
                    lat: place.lat,
                    lon: place.lon,
                };
                (site, place.country.as_bytes().try_into().unwrap_or(*b"XX"))
            })
            .collect();
        // In the order of the graph.
        drawn.sort_by(|(a, _), (b, _)| a.id.cmp(&b.id));
        let (sites, countries): (Vec<Site>, Vec<[u8; 2]>) = drawn.into_iter().unzip();
        let ahead_us: Vec<i64> = (0..relays)
            .map(|_| rng.below(2_000_000_000) as i64 - 1_000_000_000)
            .collect();
        let mut metrics = Vec::with_capacity(relays * relays);
        let mut factors = vec![0; relays * relays];
        for from in 0..relays {
            for to in 0..relays {
                // The delay of each pair is up to 30 % longer than the mean of its regions.
                let known = factors[to * relays + from];
                let factor = if known > 0 {
                    known
                } else {
                    1_000 + rng.below(300) as u64
                };
                factors[from * relays + to] = factor;
                let mean = matrix.rtt(&sites[from].region, &sites[to].region);
                let rtt_us = mean.map_or(0, |rtt| rtt.as_micros() as u64) * factor / 1_000 + 600;
                let skew = rng.below(100) as i64 - 50;
                metrics.push(Metrics {
                    raw_delay_us: rtt_us as i64 / 2 * (1_000 + skew) / 1_000 + ahead_us[to]
                        - ahead_us[from],
                    rtt_us,
                    jitter_p95_us: rtt_us / 50 + rng.below(2_000) as u64,
                    loss: rng.below(1_000) as f64 / 100_000.0,
                });
            }
        }
        Relays {
            sites,
            countries,
            metrics,
        }
    }

    fn len(&self) -> usize {
        self.sites.len()
    }

    fn classes(&self, count: usize) -> Vec<Class> {
        let mut all = self.countries.clone();
        all.sort_unstable();
        all.dedup();
        let class = |n: usize| {
            let forbidden = n % all.len();
            let allowed = all.iter().enumerate().filter(|(at, _)| *at != forbidden);
            Class {
                mode: [Mode::Interactive, Mode::Lecture, Mode::Broadcast][n / all.len() % 3],
                residency: allowed.map(|(_, country)| *country).collect(),
            }
        };
        let more = (0..count.saturating_sub(1)).map(class);
        std::iter::once(Class::default()).chain(more).collect()
    }

    fn graph(&self, is_linked: impl Fn(usize, usize) -> bool) -> Graph {
        let nodes = self
            .sites
            .iter()
            .zip(&self.countries)
            .map(|(site, country)| {
                let country = Some(*country);
                (
                    site.id.clone(),
                    Node {
                        country,
                        ..Node::new(Role::Relay)
                    },
                )
            });
        let mut graph = Graph::new(nodes);
        for from in 0..self.len() {
            for to in (0..self.len()).filter(|to| *to != from && is_linked(from, *to)) {
                let metrics = &self.metrics[from * self.len() + to];
                graph.set_link(from, to, vec![Weight::new(Net::internet(), metrics)]);
            }
        }
        graph.update_clocks();
        graph
    }

    /// A random link of the graph.
    fn link(&self, graph: &Graph, rng: &mut SplitMix) -> (usize, usize) {
        loop {
            let (from, to) = (rng.below(self.len()), rng.below(self.len()));
            // Links that were cut may come back, but no new ones appear.
            if from != to
                && (!graph.weights(from, to).is_empty() || !graph.weights(to, from).is_empty())
            {
                return (from, to);
            }
        }
    }

    /// A random change of a link: one in ten is cut, half get up to 80 ms slower, the others are as at the start.
    fn changed_weights(&self, from: usize, to: usize, rng: &mut SplitMix) -> Vec<Weight> {
        let link = self.changed_link(from, to, rng);
        let weight = link
            .up
            .then(|| Weight::new(link.net.clone(), &link.metrics));
        weight.into_iter().collect()
    }

    fn changed_link(&self, from: usize, to: usize, rng: &mut SplitMix) -> Link {
        let mut metrics = self.metrics[from * self.len() + to];
        let case = rng.below(10);
        if case > 4 {
            metrics.raw_delay_us += rng.below(80_000) as i64;
        }
        Link {
            net: Net::internet(),
            up: case > 0,
            metrics,
        }
    }

    /// The link reports of one relay, with one changed link.
    fn reports(&self, to: usize, changed_weights: Option<(usize, Link)>) -> Vec<Report> {
        let others = (0..self.len()).filter(|from| *from != to);
        let report = |from: usize| Report {
            from: self.sites[from].id.clone(),
            link: match &changed_weights {
                Some((at, link)) if *at == from => link.clone(),
                _ => Link {
                    net: Net::internet(),
                    up: true,
                    metrics: self.metrics[from * self.len() + to],
                },
            },
            rate_bps: 0,
            sends: None,
            condition: Default::default(),
        };
        others.map(report).collect()
    }

    fn members(&self) -> Vec<Member> {
        let members = self.sites.iter().zip(&self.countries);
        let member = |(site, country): (&Site, &[u8; 2])| Member {
            best: None,
            is_derived: false,
            id: site.id.clone(),
            role: Role::Relay,
            has_session: true,
            country: Some(*country),
            region: site.region.clone(),
            lat: site.lat,
            lon: site.lon,
        };
        members.map(member).collect()
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014), to draw links from a seed.
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % limit as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_mesh_has_all_figures() {
        let figures = run(&Args {
            prices: false,
            relays: 20,
            class_count: 3,
            rounds: 1,
            changes: 5,
            seed: 7,
        });
        assert_eq!(figures["links"], 380);
        assert_eq!(figures["change_ms"]["n"], 5);
        assert_eq!(figures["tables_change_ms"]["n"], 5);
        assert_eq!(figures["stretch"]["n"], 380);
        assert_eq!(figures["stretch"]["max"], 1.0, "20 relays are a full mesh");
    }
}
