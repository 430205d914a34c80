//! Edges whose paths derive from those of their relays.

use longspan_topology::policy::Class;

use super::{overrides::LinkOverride, *};

/// The square, and an edge with the best relay a and the standby c.
fn with_edge() -> World {
    let mut world = World::square();
    world.nodes.push(Member {
        is_derived: true,
        best: Some(node("a")),
        ..World::new("e-1").nodes.remove(0)
    });
    world
        .report("a: b 10, c 15, d 50, e-1 1")
        .report("c: a 15, d 15, e-1 2");
    world.report("e-1: a 1, c 2").compute();
    world
}

#[test]
fn paths_lead_over_the_best_relay_and_backups_over_the_standby() {
    let world = with_edge();
    assert_eq!(world.paths("e-1", "d"), "a b d | c d");
    assert_eq!(world.paths("e-1", "a"), "a | c a");
    assert!(world.router.tables().all(|(id, _)| id.as_str() != "e-1"));
    let table = world.router.derived_table(&node("e-1"), &[node("d")]);
    let costs = Vec::from_iter(
        table
            .unwrap()
            .paths
            .into_values()
            .flatten()
            .map(|it| it.cost_us),
    );
    assert_eq!(costs, [22_500, 38_000]);
    let why = world.router.explain(&node("e-1"), &node("d"), &[]);
    assert_eq!(why.candidates[0].nodes, ["a", "b", "d"].map(node));
}

#[test]
fn tables_share_their_hops_for_as_long_as_one_has_them() {
    use std::sync::Arc;

    let mut world = with_edge();
    let hops = |world: &World| {
        let table = world.router.derived_table(&node("e-1"), &[node("d")]);
        table.unwrap().paths[&node("d")][0].hops.clone()
    };
    let held = hops(&world);
    world.wait(10_000).report("e-1: a 1, c 2 down").compute();
    assert!(Arc::ptr_eq(&held, &hops(&world)));
    let dropped = Arc::downgrade(&held);
    drop(held);
    world.wait(10_000).report("e-1: a 1 down, c 2").compute();
    assert!(dropped.upgrade().is_none());
}

#[test]
fn an_edge_is_due_when_the_table_or_the_link_of_one_of_its_relays_changes() {
    let mut world = with_edge();
    assert!(!world.wait(1_000).report("c: a 15, d 15, e-1 2").is_due());
    let mut is_due = |report| {
        world
            .wait(10_000)
            .report(report)
            .compute()
            .push
            .contains(&node("e-1"))
    };
    assert!(!is_due("e-1: a 2.5, c 2"));
    assert!(is_due("b: a 10, d 10 down"));
    assert!(is_due("e-1: a 1 down, c 2"));
    assert_eq!(world.paths("e-1", "d"), "c d | c a d");
}

#[test]
fn operators_settings_apply() {
    let with = |edit: &dyn Fn(&mut Overrides)| {
        let mut world = with_edge();
        assert!(world.wait(10_000).set(edit).push.contains(&node("e-1")));
        [world.paths("e-1", "d"), world.paths("e-1", "a")]
    };
    let [crossing, ending] = with(&|o| _ = o.nodes.insert(node("a"), NodeOverride::Cordoned));
    assert_eq!([crossing, ending], ["c d", "a | c a"]);
    let [crossing, _] = with(&|o| _ = o.nodes.insert(node("a"), NodeOverride::Draining));
    assert_eq!(crossing, "c d | a b d");
    let cordoned = LinkOverride {
        cordoned: true,
        ..LinkOverride::default()
    };
    let [_, ending] = with(&|o| _ = o.links.insert((node("a"), node("e-1"), None), cordoned));
    assert_eq!(ending, "c a | c d b a");
    let pin = ["a", "d"].map(node).to_vec();
    let [pinned, _] = with(&|o| o.pins = pinned("e-1", &pin));
    assert_eq!(pinned, "a d | c d");
}

#[test]
fn a_residency_excludes_a_relay_of_the_edge() {
    let mut world = with_edge();
    for member in world.nodes.iter_mut().filter(|it| it.id != node("a")) {
        member.country = Some(*b"DE");
    }
    let class = Class {
        residency: [*b"DE"].into(),
        ..Class::default()
    };
    let number = world.router.class(Time::ZERO, &class).unwrap();
    world.compute();
    assert_eq!(world.paths_of(number, "e-1", "d"), "c d");
    assert_eq!(world.paths_of(number, "e-1", "a"), "");
}

#[test]
fn no_path_names_a_removed_relay_even_before_the_next_computation() {
    let mut world = with_edge();
    let running = world.router.begin(world.now(), &world.nodes);
    world.router.forget(&node("b"));
    assert_eq!(world.paths("e-1", "d"), "a c d | c d");
    let mut computation = running.unwrap();
    computation.run();
    world.router.finish(computation);
    assert_eq!(world.paths("e-1", "d"), "a c d | c d");
}
