//! Route tables for reported links. Reports and paths are written as text.

mod capacities;
mod classes;
mod derived;
mod economy;
mod nets;
mod operators;
mod scale;

use std::collections::BTreeMap;

use longspan_proto::{
    ids::{Net, NodeId, Region},
    wire::Role,
};
use longspan_topology::{
    graph::{Link, Metrics},
    policy::Media,
};

use super::*;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// A router and its clock.
struct World {
    router: Router,
    at_ms: u64,
    nodes: Vec<Member>,
}

impl World {
    /// The nodes with these names. Those that begin with `e-` are edges, the others relays.
    fn new(names: &str) -> World {
        let role = |name: &str| match name.starts_with("e-") {
            true => Role::Edge,
            false => Role::Relay,
        };
        World {
            router: Router::new(4, Duration::from_millis(250)),
            at_ms: 0,
            nodes: names
                .split(' ')
                .map(|name| Member {
                    best: None,
                    is_derived: false,
                    id: node(name),
                    role: role(name),
                    has_session: true,
                    country: None,
                    region: Region::new("somewhere").unwrap(),
                    lat: 0.0,
                    lon: 0.0,
                })
                .collect(),
        }
    }

    fn now(&self) -> Now {
        Now {
            time: Time::from_micros(self.at_ms * 1_000),
            unix_ms: self.at_ms,
        }
    }

    fn wait(&mut self, ms: u64) -> &mut Self {
        self.at_ms += ms;
        self
    }

    /// Reports the links that end at a node, as `b: a 40, c 20 down` with one-way delays in ms.
    fn report(&mut self, text: &str) -> &mut Self {
        let (to, links) = text.split_once(": ").unwrap_or((text, ""));
        let links = links.split(", ").filter(|l| !l.is_empty()).map(|link| {
            let words: Vec<&str> = link.split(' ').collect();
            let us = (words[1].parse::<f64>().unwrap() * 1_000.0) as i64;
            Report {
                from: node(words[0]),
                link: Link {
                    net: Net::internet(),
                    up: words.get(2) != Some(&"down"),
                    metrics: Metrics {
                        raw_delay_us: us,
                        rtt_us: us as u64 * 2,
                        jitter_p95_us: 0,
                        loss: 0.0,
                    },
                },
                rate_bps: 0,
                sends: None,
                condition: Default::default(),
            }
        });
        let links: Vec<Report> = links.collect();
        let time = self.now().time;
        self.router
            .report(time, &node(to.trim_end_matches(':')), &links);
        self
    }

    /// Changes the operators' settings and computes the tables.
    fn set(&mut self, edit: impl FnOnce(&mut Overrides)) -> Routed {
        let mut overrides = self.router.overrides().clone();
        edit(&mut overrides);
        let time = self.now().time;
        self.router.set_overrides(time, overrides);
        assert!(self.router.due().is_some());
        self.compute()
    }

    fn compute(&mut self) -> Routed {
        let now = self.now();
        self.router.recompute(now, &self.nodes)
    }

    fn is_due(&self) -> bool {
        self.router.due().is_some_and(|due| due <= self.now().time)
    }

    /// The primary path and the backup, as `b c | c`.
    fn paths(&self, from: &str, to: &str) -> String {
        self.paths_of(0, from, to)
    }

    /// The same for any policy class.
    fn paths_of(&self, class: u8, from: &str, to: &str) -> String {
        let table = self.router.table(&node(from));
        let paths = table
            .as_ref()
            .and_then(|t| t.paths_of_class(class)?.get(&node(to)));
        let shown = paths.into_iter().flatten().map(|path| {
            let nodes: Vec<&str> = path.hops.iter().map(|h| h.node.as_str()).collect();
            nodes.join(" ")
        });
        shown.collect::<Vec<_>>().join(" | ")
    }

    /// a to d over b in 20 ms, over c in 30 ms, directly in 50 ms.
    fn square() -> World {
        let mut world = World::new("a b c d");
        world.report("a: b 10, c 15, d 50").report("b: a 10, d 10");
        world.report("c: a 15, d 15").report("d: a 50, b 10, c 15");
        world.compute();
        world
    }

    /// The direct link from a to c is slow, the path over b is fast.
    fn triangle() -> World {
        let mut world = World::new("a b c");
        world.report("a: b 40, c 119").report("b: a 40, c 20");
        world.report("c: a 119, b 20");
        world.compute();
        world
    }
}

#[test]
fn the_fastest_path_is_first_and_its_backup_is_disjoint() {
    let world = World::triangle();
    assert_eq!(world.paths("a", "c"), "b c | c");
    assert_eq!(world.paths("a", "b"), "b | c b");
    let table = world.router.table(&node("a")).unwrap();
    assert_eq!(table.neighbours, [node("b"), node("c")], "a full mesh");
}

#[test]
fn paths_move_only_for_large_gains_and_after_the_hold_time() {
    let mut world = World::triangle();
    // The direct path becomes better by 2.9 ms: too little to move.
    world.wait(10_000).report("a: b 40, c 57.6");
    assert_eq!(world.compute().switches, []);
    assert_eq!(world.paths("a", "c"), "b c | c");
    // It becomes better by far more.
    world.wait(10_000).report("a: b 40, c 40");
    let routed = world.compute();
    assert_eq!(routed.switches.len(), 1);
    assert!(routed.switches[0].reason.contains("20.5 ms faster"));
    assert_eq!(world.paths("a", "c"), "c | b c");
    // The old path is better again, but the hold time has not passed.
    world.wait(4_999).report("a: b 40, c 119");
    assert_eq!(world.compute().switches, []);
    assert_eq!(world.paths("a", "c"), "c | b c");
    world.wait(1);
    assert_eq!(world.compute().switches.len(), 1);
    assert_eq!(world.paths("a", "c"), "b c | c");
}

#[test]
fn the_backup_is_disjoint_from_a_path_that_hysteresis_keeps() {
    let mut world = World::new("a d x y z");
    world
        .report("a: x 10, y 10, d 60")
        .report("x: a 10, z 10, d 30")
        .report("y: a 10, z 12")
        .report("z: x 10, y 12, d 10")
        .report("d: a 60, x 30, z 10");
    world.compute();
    assert_eq!(world.paths("a", "d"), "x z d | d");
    // The path over y is better now, but by too little to move. Its own backup would cross x.
    world.wait(10_000).report("y: a 10, z 8").compute();
    assert_eq!(world.paths("a", "d"), "x z d | d");
}

#[test]
fn nets_missing_in_reports_are_removed_above_the_limit() {
    let mut world = World::triangle();
    let report = |net: usize| Report {
        from: node("b"),
        link: Link {
            net: Net::new(&format!("net-{net}")).unwrap(),
            up: true,
            metrics: Metrics {
                raw_delay_us: 40_000,
                rtt_us: 80_000,
                jitter_p95_us: 0,
                loss: 0.0,
            },
        },
        rate_bps: 0,
        sends: None,
        condition: Default::default(),
    };
    let time = world.now().time;
    for net in 0..100 {
        world.router.report(time, &node("a"), &[report(net)]);
        world.compute();
        let links = world.router.links().into_iter();
        let links = links.filter(|link| (&link.from, &link.to) == (&node("b"), &node("a")));
        let up: Vec<bool> = links.map(|link| link.up).collect();
        assert!(up.len() <= 16, "{}", up.len());
        assert_eq!(up.iter().filter(|up| **up).count(), 1);
    }
    world.report("a: b 40, c 119").compute();
    assert_eq!(world.paths("a", "b"), "b | c b");
}

#[test]
fn a_path_that_hysteresis_keeps_is_first_in_the_table() {
    let mut world = World::triangle();
    world.wait(10_000).report("a: b 40, c 58");
    world.compute();
    let table = world.router.table(&node("a")).unwrap();
    let costs: Vec<u64> = table.paths[&node("c")].iter().map(|p| p.cost_us).collect();
    assert!(costs.is_sorted(), "nodes order by cost: {costs:?}");
}

#[test]
fn an_edge_uses_its_standby_relay_only_for_a_large_gain() {
    let mut world = World::new("near far origin e-1");
    world
        .report("near: e-1 0.25, far 20")
        .report("far: e-1 20, near 20, origin 30")
        .report("origin: far 30")
        .report("e-1: near 0.25, far 20");
    world.nodes[3].best = Some(node("near"));
    world.compute();
    // The direct link to the standby saves a hop, but all edges of a region share the best relay.
    assert_eq!(world.paths("e-1", "origin"), "near far origin | far origin");
    // The other relay becomes the best one.
    world.nodes[3].best = Some(node("far"));
    world.wait(10_000);
    let time = world.now().time;
    world.router.changed(time);
    world.compute();
    assert_eq!(world.paths("e-1", "origin"), "far origin | near far origin");
    // The path over the best relay becomes slow.
    world.nodes[3].best = Some(node("near"));
    world.wait(10_000).report("near: e-1 0.25, far 90");
    world.compute();
    assert_eq!(world.paths("e-1", "origin"), "far origin | near far origin");
}

/// A standby relay of the origin's edge is only used if there is no other path, even if it is near.
#[test]
fn paths_end_at_the_best_relay_of_the_origin() {
    let mut world = World::new("best standby e-1");
    world
        .report("best: standby 15")
        .report("standby: best 15, e-1 0.25")
        .report("e-1: standby 0.25");
    world.compute();
    let (edge, origin) = (node("e-1"), node("e-2"));
    let path = |attached: &[&str]| {
        let attached: Vec<NodeId> = attached.iter().map(|relay| node(relay)).collect();
        let path = world.router.path(0, &edge, &origin, &attached);
        path.map(|nodes| {
            nodes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        })
    };
    assert_eq!(
        path(&["best", "standby"]).as_deref(),
        Some("standby best e-2")
    );
    assert_eq!(path(&["standby", "best"]).as_deref(), Some("standby e-2"));
    assert_eq!(path(&["gone", "standby"]).as_deref(), Some("standby e-2"));
    let attached = [node("best"), node("standby")];
    let why = world.router.explain(&edge, &origin, &attached);
    let costs: Vec<f64> = why.candidates.iter().map(|it| it.cost_ms.round()).collect();
    assert_eq!(costs.len(), 2);
    assert!(costs[0] < 30.0 && costs[1] >= 100.0, "{costs:?}");
}

/// Frames travel from the origin to the subscriber, so the links in that direction count.
#[test]
fn each_direction_uses_the_path_with_the_lowest_delay_for_frames() {
    let mut world = World::new("a b c d");
    // Frames are fast from a over b to d, and from d over c to a.
    world.report("b: a 10, d 60").report("d: a 90, b 10, c 60");
    world.report("c: a 60, d 10").report("a: b 60, c 10, d 90");
    world.compute();
    assert_eq!(world.paths("d", "a"), "b a | a");
    assert_eq!(world.paths("a", "d"), "c d | d");
    let why = world.router.explain(&node("a"), &node("d"), &[]);
    let raw = |at: usize| {
        let links = why.candidates[at].links.iter();
        links
            .map(|link| (link.node.as_str(), link.raw_delay_ms))
            .collect::<Vec<_>>()
    };
    assert_eq!(raw(0), [("c", 10.0), ("d", 10.0)]);
    assert_eq!(raw(1), [("d", 90.0)]);
}

/// Subscriptions and acknowledgements take the other direction, so a link needs both.
#[test]
fn a_link_that_fails_one_way_is_not_used_in_either_direction() {
    for dead in [
        "b: a 40 down, c 20",
        "b: c 20",
        "a: b 40 down, c 119",
        "a: c 119",
    ] {
        let mut world = World::triangle();
        assert_eq!(world.paths("a", "c"), "b c | c");
        world.report(dead).compute();
        assert_eq!(world.paths("a", "c"), "c", "{dead}");
        assert_eq!(world.paths("c", "a"), "a", "{dead}");
        assert_eq!(world.paths("a", "b"), "c b", "{dead}");
        assert_eq!(world.paths("b", "a"), "c a", "{dead}");
        // One end loses its controller and no longer reports; the other one still does.
        let at = usize::from(!dead.starts_with("a"));
        world.nodes[1 - at].has_session = false;
        world.compute();
        assert_eq!(world.paths("a", "b"), "c b", "{dead}");
    }
}

#[test]
fn explanations_add_jitter_in_quadrature() {
    let mut world = World::new("a b c");
    let report = |from: &str, ms: u64, jitter_ms: u64| Report {
        from: node(from),
        link: Link {
            net: Net::internet(),
            up: true,
            metrics: Metrics {
                raw_delay_us: ms as i64 * 1_000,
                rtt_us: ms * 2_000,
                jitter_p95_us: jitter_ms * 1_000,
                loss: 0.0,
            },
        },
        rate_bps: 0,
        sends: None,
        condition: Default::default(),
    };
    for (to, links) in [
        ("a", [report("b", 10, 3), report("c", 25, 1)]),
        ("b", [report("a", 10, 3), report("c", 10, 4)]),
        ("c", [report("a", 25, 1), report("b", 10, 4)]),
    ] {
        world.router.report(Time::ZERO, &node(to), &links);
    }
    world.compute();
    // 20 ms, two hops and 5 ms of jitter. Added linearly it would be 28 ms.
    assert_eq!(world.paths("a", "c"), "b c | c");
    let why = world.router.explain(&node("a"), &node("c"), &[]);
    let told = why.candidates.iter().map(|c| (c.cost_ms, c.jitter_ms));
    assert_eq!(told.collect::<Vec<_>>(), [(26.0, 5.0), (26.5, 1.0)]);
    for way in &why.candidates {
        let links = way.links.iter().map(|link| link.repair_ms + link.hop_ms);
        let parts = way.delay_ms + way.jitter_ms + way.operator_ms + way.standby_ms;
        assert_eq!(way.cost_ms, parts + links.sum::<f64>(), "{way:?}");
    }
}

#[test]
fn a_broken_path_is_left_at_once() {
    let mut world = World::triangle();
    world.report("c: a 119, b 20 down");
    let routed = world.compute();
    assert_eq!(world.paths("a", "c"), "c");
    let moved = routed
        .switches
        .iter()
        .find(|s| s.from == node("a"))
        .unwrap();
    assert_eq!(moved.reason, "a link on the old path is down");
    assert_eq!(moved.after, [node("c")]);
    // A link that is missing in the report is down, too.
    world.report("c:");
    let routed = world.compute();
    assert_eq!(world.paths("a", "c"), "");
    assert!(routed.switches.iter().any(|s| s.after.is_empty()));
    assert!(routed.push.contains(&node("a")), "it is told");
}

#[test]
fn small_changes_are_not_sent() {
    let mut world = World::triangle();
    assert!(!world.is_due());
    // A change below 1 ms triggers no computation.
    world.wait(1_000).report("b: a 40.9, c 20.9");
    assert!(!world.is_due());
    // A larger one does, but the paths stay the same and their costs are similar, so nothing is
    // sent.
    world.report("b: a 42, c 20");
    assert!(world.is_due());
    assert_eq!(world.compute().push, []);
    // A change of 3 ms is sent to the nodes whose frames from a take that link.
    world.wait(1_000).report("b: a 44, c 20");
    assert_eq!(world.compute().push, [node("b"), node("c")]);
}

#[test]
fn computations_wait_for_the_interval() {
    let mut world = World::triangle();
    world.wait(100).report("b: a 90, c 20");
    assert!(!world.is_due(), "computed 100 ms ago");
    assert!(world.wait(149).router.due().is_some());
    assert!(!world.is_due());
    assert!(world.wait(1).is_due());
}

#[test]
fn links_of_a_node_without_a_session_depend_on_its_peers_reports() {
    let mut world = World::triangle();
    // b loses only its controller: nothing changes.
    world.nodes[1].has_session = false;
    world.compute();
    assert_eq!(world.paths("a", "c"), "b c | c");
    // b fails: a and c receive nothing from it. No path crosses it or leads to it.
    world.report("a: c 119").report("c: a 119");
    world.compute();
    assert_eq!(world.paths("a", "c"), "c");
    assert_eq!(world.paths("a", "b"), "");
    // All nodes lose the controller: nothing changes.
    let mut world = World::triangle();
    for node in &mut world.nodes {
        node.has_session = false;
    }
    world.compute();
    assert_eq!(world.paths("a", "c"), "b c | c");
}

#[test]
fn no_path_crosses_an_edge_and_remembered_changes_are_limited() {
    let mut world = World::new("a b e-1");
    world.report("a: e-1 1, b 50").report("b: e-1 1, a 50");
    world.report("e-1: a 1, b 1");
    world.compute();
    assert_eq!(world.paths("a", "b"), "b", "not over the edge");
    assert_eq!(world.paths("e-1", "a"), "a | b a");
    let edge = world.router.table(&node("e-1")).unwrap();
    assert!(edge.neighbours.is_empty());
    for n in 0..10 {
        world.wait(6_000);
        let direct = if n % 2 == 0 { 90 } else { 1 };
        world.report(&format!("e-1: a 1, b {direct}"));
        world.compute();
    }
    assert_eq!(world.router.switches().count(), 4);
}

#[test]
fn clock_offsets_do_not_matter() {
    let mut plain = World::new("a b c");
    plain.report("a: b 40, c 119").report("b: a 40, c 20");
    plain.report("c: a 119, b 20");
    plain.compute();
    let mut skewed = World::new("a b c");
    let offset = |name: &str| match name {
        "a" => 5_000_000_i64,
        "b" => -90_000_000,
        _ => 777,
    };
    for (to, links) in [
        ("a", [("b", 40), ("c", 119)]),
        ("b", [("a", 40), ("c", 20)]),
        ("c", [("a", 119), ("b", 20)]),
    ] {
        let reports = links.map(|(from, ms): (&str, i64)| Report {
            from: node(from),
            link: Link {
                net: Net::internet(),
                up: true,
                metrics: Metrics {
                    raw_delay_us: ms * 1_000 + offset(to) - offset(from),
                    rtt_us: ms as u64 * 2_000,
                    jitter_p95_us: 0,
                    loss: 0.0,
                },
            },
            rate_bps: 0,
            sends: None,
            condition: Default::default(),
        });
        skewed.router.report(Time::ZERO, &node(to), &reports);
    }
    skewed.compute();
    for from in ["a", "b", "c"] {
        assert_eq!(
            plain.router.table(&node(from)),
            skewed.router.table(&node(from))
        );
    }
    let shown: Vec<_> = skewed.router.links().iter().map(|l| l.delay_ms).collect();
    assert_eq!(shown[0], Some(40.0), "the offset is not shown as delay");
}

fn scopes(nodes: &[NodeId]) -> Vec<Scope> {
    nodes.iter().cloned().map(Scope::Node).collect()
}

fn pinned(from: &str, nodes: &[NodeId]) -> BTreeMap<(Scope, Scope), Vec<Scope>> {
    let ends = (node(from).into(), nodes[nodes.len() - 1].clone().into());
    [(ends, scopes(nodes))].into()
}
