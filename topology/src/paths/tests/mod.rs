//! Paths in small networks: readable cases, an exhaustive search, and updates.

mod cases;
mod matrix;
mod oracle;
mod world;

use super::*;
use world::World;

/// Raw delays include clock offsets, which must not change the paths.
#[test]
fn clock_offsets_do_not_matter() {
    let text = "a-b 10\nb-d 10/12\na-c 15\nc-d 15\na-d 50\ne-1-a 1\ne-2-d 1";
    let plain = World::parse(text);
    for ahead in [
        [0, 5_000_000, -70_000_000, 900, 3, -4],
        [1 << 40, 7, 9, -(1 << 39), 0, 1],
    ] {
        let mut skewed = plain.clone();
        skewed.ahead_us = ahead.to_vec();
        for from in plain.names() {
            for to in ["a", "b", "c", "d"].into_iter().filter(|to| *to != from) {
                assert_eq!(
                    skewed.describe(&from, to),
                    plain.describe(&from, to),
                    "{from} > {to}"
                );
            }
        }
    }
}

#[test]
fn a_clock_step_causes_no_loop() {
    // b's clock stepped by 100 ms. Reports of the links to b show it already, those of the links
    // from b do not.
    let mut world = World::parse("a>b 10\nb>a 10\nb>c 10\nc>b 10\na-c 30\nc-d 10");
    for link in world.links.iter_mut().filter(|link| link.to == 1) {
        link.raw_us -= 100_000;
    }
    for (from, to) in [("a", "c"), ("a", "d"), ("c", "a"), ("d", "b")] {
        let paths = world.paths(from, to);
        assert!(!paths.is_empty(), "{from} > {to}");
        for mut nodes in paths {
            let len = nodes.len();
            nodes.sort();
            nodes.dedup();
            assert_eq!(nodes.len(), len, "{from} > {to}: {nodes:?}");
        }
    }
}

#[test]
fn invalid_reports_do_not_overflow() {
    let mut world = World::parse("b>a 1\nc>b 1\na>c 1");
    for (link, raw_us) in world.links.iter_mut().zip([i64::MIN, i64::MAX, 0]) {
        link.raw_us = raw_us;
        (link.rtt_us, link.jitter_us, link.loss) = (u64::MAX, u64::MAX, f64::NAN);
    }
    assert_eq!(world.paths("a", "c"), [["a", "b", "c"]]);
}

#[test]
fn an_empty_graph_has_no_paths() {
    let mut graph = Graph::new([]);
    graph.update_clocks();
    let mut paths = Paths::new(&graph, &Class::default(), Media::Video);
    paths.update(&graph, &[]);
}

/// Frames travel in the opposite direction of a path, so the links in their direction count.
#[test]
fn the_delay_of_frames_decides_not_that_of_requests() {
    let mut world = World::parse("a-d 10/90\na-b 20/30\nb-d 20/30\ne-1-a 5/1\ne-1-d 2/4");
    for ahead in [[0; 4], [900_000_000, -5, 7_000_000, 44]] {
        world.ahead_us = ahead.to_vec();
        // From d over b to a frames take 60 ms and two hops; directly they take 90 ms.
        assert_eq!(world.paths("a", "d"), [vec!["a", "b", "d"], vec!["a", "d"]]);
        // From a to d frames take 10 ms; over b they take 40 ms.
        assert_eq!(world.paths("d", "a"), [vec!["d", "a"], vec!["d", "b", "a"]]);
        // Frames reach the edge from a in 1 ms and from d in 4 ms. The other direction does not
        // count.
        assert_eq!(world.paths("e-1", "b")[0], ["e-1", "d", "b"]);
        world
            .links
            .iter_mut()
            .for_each(|link| link.cordoned = link.from == 2 && link.to == 3);
        assert_eq!(world.paths("e-1", "b")[0], ["e-1", "a", "b"]);
        world
            .links
            .iter_mut()
            .for_each(|link| link.cordoned = false);
    }
}

/// Costs in route tables order paths as the search did.
#[test]
fn table_costs_are_half_the_round_trips_and_the_other_terms() {
    let mut world = World::parse("a-b 30\nb-d 30\na-d 50");
    world.ahead_us = vec![0, 7_000_000, -900_000];
    // Frames from d to a take the link from d to a.
    for link in world.links.iter_mut().filter(|l| (l.from, l.to) == (2, 0)) {
        (link.jitter_us, link.loss) = (2_000, 0.2);
    }
    let lossy = 50.0 + 2.0 + 25.0 + 0.5;
    assert_eq!(world.describe("a", "d"), format!("a b d 61 | a d {lossy}"));
}
