//! Route tables computed from the layout, for worlds without controllers.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::ids::Net;
use longspan_topology::{
    paths::MAX_INTERMEDIATES,
    routes::{Hop, Path, Routes, Version},
};

use crate::{Layout, World};

impl World {
    /// Gives every node a new table. `weight(node, link)` in percent distorts the delays in a node's table.
    pub fn set_tables(&mut self, weight: &dyn Fn(usize, usize) -> u64) {
        self.table_n += 1;
        for node in 0..self.nodes.len() {
            self.set_table_of(node, &|link| weight(node, link));
        }
    }

    /// Gives every node a new table in which the links from these senders to these receivers are full.
    pub fn set_tables_with_full(&mut self, full: &[(usize, usize)]) {
        let named = |node: usize| self.layout.name(node).clone();
        self.full_links = full.iter().map(|(a, b)| (named(*a), named(*b))).collect();
        self.set_tables(&|_, _| 100);
    }

    /// Gives one node a table.
    pub fn set_table_of(&mut self, node: usize, weight: &dyn Fn(usize) -> u64) {
        if !self.alive(node) {
            return;
        }
        let routes = Arc::new(routes(self, node, weight));
        self.table_received(node);
        self.set_routes(node, routes);
    }
}

/// The two best paths from a node to each relay, over links that work and nodes that run.
fn routes(world: &World, from: usize, weight: &dyn Fn(usize) -> u64) -> Routes {
    let layout = &world.layout;
    let mut found: BTreeMap<usize, Vec<(u64, Vec<usize>)>> = BTreeMap::new();
    let mut stack = vec![(0u64, Vec::<usize>::new())];
    while let Some((cost, path)) = stack.pop() {
        let last = path.last().copied().unwrap_or(from);
        for next in (0..layout.relays).filter(|n| world.alive(*n)) {
            if next == from || path.contains(&next) {
                continue;
            }
            let Some(link) = world.link_of(last, next).filter(|l| world.is_open(*l)) else {
                continue;
            };
            let side = usize::from(layout.links[link].a != last);
            let delay = layout.links[link].delay[side].as_micros() as u64;
            let mut longer = path.clone();
            longer.push(next);
            let cost = cost + delay * weight(link) / 100 + 500;
            found.entry(next).or_default().push((cost, longer.clone()));
            let between = longer.len() - usize::from(layout.is_edge(from));
            if between <= MAX_INTERMEDIATES {
                stack.push((cost, longer));
            }
        }
    }
    let mut paths = BTreeMap::new();
    for (to, mut candidates) in found {
        candidates.sort();
        let best = candidates[0].clone();
        // The backup begins with another node, if there is such a path.
        let backup = candidates
            .iter()
            .find(|(_, path)| path[0] != best.1[0])
            .cloned();
        let both = std::iter::once(best).chain(backup);
        let paths_to = both.map(|(cost_us, path)| Path {
            hops: path.into_iter().map(|node| hop(layout, node)).collect(),
            cost_us,
        });
        paths.insert(layout.name(to).clone(), paths_to.collect());
    }
    let attached = (layout.relays..layout.nodes.len()).map(|edge| {
        let links = world.links_of[edge].iter().filter(|l| world.is_open(**l));
        let relays = links.map(|l| layout.links[*l].a + layout.links[*l].b - edge);
        let relays = relays.filter(|r| world.alive(*r));
        (
            layout.name(edge).clone(),
            relays.map(|relay| layout.name(relay).clone()).collect(),
        )
    });
    Routes {
        version: Version {
            era: 0,
            election: 0,
            n: world.table_n,
        },
        neighbours: Vec::new(),
        paths,
        full: world.full_links.clone(),
        attached: attached.collect(),
        ..Routes::default()
    }
}

fn hop(layout: &Layout, node: usize) -> Hop {
    Hop {
        node: layout.name(node).clone(),
        net: Net::internet(),
    }
}
