//! Paths between the regions of the bundled round-trip matrix (`lab/data`).

use super::world::World;
use crate::{cost::HOP_US, policy::Media};

struct Regions {
    names: Vec<String>,
    rtt_ms: Vec<Vec<u64>>,
}

impl Regions {
    fn read() -> Regions {
        let text = include_str!("../../../../lab/data/rtt_internet_ms.csv");
        let mut lines = text.lines();
        let names = lines.next().unwrap().split(',').skip(1);
        let row = |line: &str| {
            line.split(',')
                .skip(1)
                .map(|ms| ms.parse().unwrap())
                .collect()
        };
        Regions {
            names: names.map(str::to_owned).collect(),
            rtt_ms: lines.map(row).collect(),
        }
    }

    fn world(&self) -> World {
        let mut text = String::new();
        for (a, from) in self.names.iter().enumerate() {
            for (b, to) in self.names.iter().enumerate().skip(a + 1) {
                let ms = self.rtt_ms[a][b] as f64 / 2.0;
                text += &format!("{from}>{to} {ms}/{ms}\n{to}>{from} {ms}/{ms}\n");
            }
        }
        World::parse(&text)
    }

    /// The lowest round trip over all paths of at most `links` links, in ms. Each link adds the
    /// cost of two hops.
    fn least(&self, at: usize, to: usize, links: usize, crossed: &mut Vec<usize>) -> f64 {
        let hops = 2.0 * HOP_US as f64 / 1_000.0;
        let mut least = self.rtt_ms[at][to] as f64 + hops;
        if links == 1 {
            return least;
        }
        for next in (0..self.names.len()).filter(|next| *next != to) {
            if !crossed.contains(&next) {
                crossed.push(next);
                let rest = self.least(next, to, links - 1, crossed);
                least = least.min(self.rtt_ms[at][next] as f64 + hops + rest);
                crossed.pop();
            }
        }
        least
    }
}

#[test]
fn known_detours_are_found() {
    let (regions, world) = (Regions::read(), Regions::read().world());
    let at = |name: &str| {
        regions
            .names
            .iter()
            .position(|known| known == name)
            .unwrap()
    };
    // The direct round trip, that of the best path, and the relays it crosses.
    for (from, to, direct, best, over) in [
        ("cn-guangzhou", "sg", 310, 102, vec!["cn-shanghai", "hk"]),
        ("cn-shanghai", "au-sydney", 361, 165, vec!["hk", "sg"]),
        ("kr-seoul", "au-sydney", 307, 147, vec!["jp-tokyo"]),
        ("cn-guangzhou", "hk", 217, 69, vec!["cn-shanghai"]),
        ("cn-shanghai", "sg", 205, 71, vec!["hk"]),
    ] {
        assert_eq!(regions.rtt_ms[at(from)][at(to)], direct, "{from} > {to}");
        for (from, to, over) in [
            (from, to, over.clone()),
            (to, from, over.iter().rev().copied().collect()),
        ] {
            let nodes = &world.paths(from, to)[0];
            assert_eq!(nodes[1..nodes.len() - 1], over, "{from} > {to}");
            let rtts = nodes
                .windows(2)
                .map(|pair| regions.rtt_ms[at(&pair[0])][at(&pair[1])]);
            assert_eq!(rtts.sum::<u64>(), best, "{from} > {to}");
        }
    }
}

#[test]
fn every_pair_has_the_lowest_round_trip_over_at_most_three_relays() {
    let (regions, world) = (Regions::read(), Regions::read().world());
    let graph = world.graph();
    let paths = super::Paths::new(&graph, &world.class, Media::Video);
    for (a, from) in regions.names.iter().enumerate() {
        for (b, to) in regions.names.iter().enumerate().filter(|(b, _)| *b != a) {
            let (x, y) = (world.number(from), world.number(to));
            let pair = paths.pair(x, y);
            let table_ms = pair.table_cost_us(&pair.best) as f64 / 1_000.0 * 2.0;
            let least = regions.least(a, b, 4, &mut vec![a]);
            assert!(
                (table_ms - least).abs() < 0.01,
                "{from} > {to}: {table_ms}, {least}"
            );
            assert!(pair.backup.is_some() && pair.best.shared(&pair.backup, x, y) == (0, 0));
        }
    }
}
