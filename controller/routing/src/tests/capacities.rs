//! Configured capacities in route tables.

use super::{overrides::LinkOverride, *};

/// Relays a and b and an edge at b, with these rules.
fn world(rules: &[&str]) -> World {
    let mut world = World::new("a b e-1");
    let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
    let capacities = Capacities::read(Some(300.0), &rules).expect("rules");
    world.router.set_capacities(capacities);
    world.report("a: b 10").report("b: a 10, e-1 1");
    world.report("e-1: b 1");
    world.compute();
    world
}

impl World {
    /// The capacities in a node's table in Mbit/s, as `b 20, c 5`.
    fn capacities(&self, from: &str) -> String {
        let table = self.router.table(&node(from)).expect("a table");
        let carries = table.capacities.iter();
        let carries = carries.map(|((to, _), bps)| format!("{to} {}", *bps as f64 / 1e6));
        carries.collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn the_sender_gets_only_configured_capacities() {
    let world = world(&[
        "link a b = 20",
        "link b e-1 = 5",
        "link e-1 b over internet = 2.5",
    ]);
    assert_eq!(world.capacities("a"), "b 20");
    assert_eq!(
        world.capacities("b"),
        "e-1 5",
        "the default is the node's own"
    );
    assert_eq!(world.capacities("e-1"), "b 2.5");
    let everywhere = self::world(&["region somewhere = 40"]);
    assert_eq!(everywhere.capacities("b"), "a 40, e-1 40");
}

#[test]
fn a_changed_capacity_is_sent_to_the_sender_only() {
    let mut world = world(&["link a b = 20"]);
    let key = (node("a"), node("b"), None);
    let asked = LinkOverride {
        capacity_bps: Some(7_000_000),
        ..LinkOverride::default()
    };
    let routed = world.set(|o| _ = o.links.insert(key, asked));
    assert_eq!(routed.push, [node("a")]);
    assert_eq!(world.capacities("a"), "b 7");
    // A link that is down keeps its capacity; a removed node does not.
    world.report("b: e-1 1").compute();
    assert_eq!(world.capacities("a"), "b 7");
    world.nodes.retain(|member| member.id != node("b"));
    world.router.forget(&node("b"));
    world.compute();
    assert_eq!(world.capacities("a"), "");
}
