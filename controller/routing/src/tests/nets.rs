//! Several nets between two nodes, estimated capacities and overloaded links.

use longspan_api::{LinkState, Transport};
use longspan_topology::delivery::Loss;

use super::{overrides::LinkOverride, *};

impl World {
    /// Reports the links that end at a node and computes the tables. A link is `b/line 10`, its
    /// one-way delay in ms, followed by any of `rate=MBPS`, `estimate=MBPS`, `sent_loss=SHARE`, `overloaded` and `tcp`.
    pub(super) fn measure(&mut self, to: &str, links: &str) -> Routed {
        let report = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let (from, net) = words[0].split_once('/').unwrap_or((words[0], "internet"));
            let us = words[1].parse::<u64>().unwrap() * 1_000;
            let bps = |key| {
                let mbps = words.iter().find_map(|word| word.strip_prefix(key))?;
                Some(mbps.parse::<u64>().unwrap() * 1_000_000)
            };
            Report {
                from: node(from),
                link: Link {
                    net: Net::new(net).unwrap(),
                    up: true,
                    metrics: Metrics {
                        raw_delay_us: us as i64,
                        rtt_us: us * 2,
                        jitter_p95_us: 0,
                        loss: 0.0,
                    },
                },
                rate_bps: bps("rate=").unwrap_or(0),
                sends: None,
                condition: Condition {
                    estimated_bps: bps("estimate="),
                    overloaded: words.contains(&"overloaded"),
                    state: Some(LinkState::Ok),
                    recent_loss: Some(0.25),
                    transport: words.contains(&"tcp").then_some(Transport::Tcp),
                    sent_loss: words
                        .iter()
                        .find_map(|it| it.strip_prefix("sent_loss="))
                        .map(|it| Loss {
                            share: it.parse().unwrap(),
                            burst: 4.0,
                        }),
                },
            }
        };
        let reports: Vec<Report> = links.split(", ").map(report).collect();
        let time = self.now().time;
        self.router.report(time, &node(to), &reports);
        match self.router.due() {
            Some(_) => self.compute(),
            None => Routed::default(),
        }
    }

    /// Relays a and b, 20 ms apart on the internet and 10 ms on a line.
    fn two_nets() -> World {
        let mut world = World::new("a b");
        world.measure("b", "a 20, a/line 10");
        world.measure("a", "b 20, b/line 10");
        world
    }

    fn table_of_a(&self) -> &Table {
        &self.router.tables.computed[&node("a")]
    }

    /// The net over which a receives from b.
    fn net(&self) -> &str {
        &self.table_of_a().paths[&node("b")][0].hops[0].net
    }

    fn net_after(&mut self, ms: u64, links: &str) -> &str {
        self.wait(ms).measure("a", links);
        self.net()
    }

    fn set_line(&mut self, settings: LinkOverride) -> Routed {
        let line = (node("b"), node("a"), Net::new("line").ok());
        self.set(|o| _ = o.links.insert(line, settings))
    }
}

#[test]
fn the_net_changes_only_for_large_gains_and_after_the_hold_time() {
    let mut world = World::two_nets();
    assert_eq!(world.net(), "line");
    let nets = world.router.path_nets(0, &node("a"), &node("b"), &[]);
    assert_eq!(nets, [("b".into(), "line".into())].into());
    assert_eq!(world.net_after(0, "b 8, b/line 10"), "line");
    assert_eq!(world.measure("a", "b 7, b/line 10").push, [node("a")]);
    assert_eq!(world.net(), "internet");
    assert_eq!(world.net_after(4_999, "b 20, b/line 10"), "internet");
    assert_eq!(world.net_after(5_000, "b 20, b/line 10"), "line");
}

#[test]
fn a_net_that_fails_is_left_at_once() {
    let mut world = World::two_nets();
    assert_eq!(world.net_after(0, "b 10"), "internet");
    // The only net is replaced by another one with the same cost.
    assert_eq!(world.net_after(0, "b/line 10 tcp"), "line");
}

#[test]
fn overrides_of_one_net_choose_another() {
    let none = LinkOverride::default();
    let cost = Some(CostOverride::Added(50_000));
    for settings in [
        LinkOverride {
            cordoned: true,
            ..none
        },
        LinkOverride {
            price: Some(5),
            ..none
        },
        LinkOverride { cost, ..none },
    ] {
        let mut world = World::two_nets();
        // The first price adds the paths of audio to all tables.
        let concerned = &[node("a"), node("b")][..1 + usize::from(settings.price.is_some())];
        assert_eq!(world.set_line(settings).push, concerned);
        assert_eq!(world.net(), "internet", "{settings:?}");
        assert_eq!(world.net_after(0, "b 20, b/line 10 tcp"), "internet");
    }
}

#[test]
fn the_receiver_gets_its_cordoned_links() {
    let mut world = World::new("a e-1");
    world.measure("a", "e-1 1, e-1/line 1");
    let cordon = LinkOverride {
        cordoned: true,
        ..LinkOverride::default()
    };
    let line = Net::new("line").unwrap();
    let key = (node("e-1"), node("a"), Some(line.clone()));
    assert_eq!(
        world.set(|o| _ = o.links.insert(key, cordon)).push,
        [node("a")]
    );
    assert_eq!(world.table_of_a().cordoned, [(node("e-1"), line)].into());
    assert_eq!(world.set(|o| o.links.clear()).push, [node("a")]);
    assert!(world.table_of_a().cordoned.is_empty());
}

#[test]
fn a_cheap_net_at_the_latency_budget_is_taken_again_after_the_hold_time() {
    let mut world = World::two_nets();
    world.set_line(LinkOverride {
        price: Some(5),
        ..LinkOverride::default()
    });
    assert_eq!(world.net_after(10_000, "b 151, b/line 10"), "line");
    assert_eq!(world.net_after(4_999, "b 148, b/line 10"), "line");
    assert_eq!(world.net_after(1, "b 146, b/line 10"), "internet");
}

#[test]
fn a_pair_is_full_only_if_all_its_nets_are() {
    let mut world = World::two_nets();
    assert_eq!(
        world.net_after(0, "b 20, b/line 10 rate=8 estimate=10"),
        "line"
    );
    assert_eq!(
        world.net_after(0, "b 20, b/line 10 rate=9 estimate=10"),
        "internet"
    );
    assert!(world.table_of_a().full.is_empty());
    // The load has moved, and would fill the line again.
    assert_eq!(
        world.net_after(9_000, "b 20 rate=9, b/line 10 estimate=10"),
        "internet"
    );
    assert_eq!(
        world.net_after(9_000, "b 20 rate=7, b/line 10 estimate=10"),
        "line"
    );
    // An estimate does not raise the configured 200 Mbit/s.
    let both = "b 20 rate=170 estimate=900, b/line 10 overloaded";
    assert_eq!(world.net_after(0, both), "internet");
    assert_eq!(world.table_of_a().full, [(node("b"), node("a"))].into());
}

#[test]
fn an_overloaded_link_is_left_at_once_and_avoided() {
    for detour in ["c 15", "c 15 rate=190"] {
        let mut world = World::new("a b c");
        world.report("b: a 10, c 15").report("c: a 15, b 15");
        world.measure("a", "b 90, c 15");
        world.wait(10_000).measure("a", "b 10, c 15");
        assert_eq!(world.paths("a", "b"), "b | c b");
        let routed = world.measure("a", &format!("b 10 overloaded, {detour}"));
        assert_eq!(
            routed.switches[0].reason,
            "a link on the old path is overloaded"
        );
        assert_eq!(world.paths("a", "b"), "c b | b");
        world
            .wait(60_000)
            .measure("a", &format!("b 5 overloaded, {detour}"));
        assert_eq!(world.paths("a", "b"), "c b | b");
        world.measure("a", &format!("b 5, {detour}"));
        assert_eq!(world.paths("a", "b"), "b | c b");
    }
}

#[test]
fn an_overloaded_link_stays_in_use_without_another_path() {
    let mut world = World::two_nets();
    assert_eq!(
        world.net_after(0, "b 20 overloaded estimate=1 tcp"),
        "internet"
    );
    let links = world.router.links();
    let link = links.iter().find(|link| link.to == node("a")).unwrap();
    assert!(link.overloaded && link.full);
    assert_eq!((link.loss, link.estimated_mbps), (Some(0.25), Some(1.0)));
    assert_eq!(
        (link.transport.clone(), link.repair_ms),
        (Some(Transport::Tcp), Some(0.0))
    );
}
