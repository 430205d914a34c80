//! What happens while nothing fails: nearly nothing.

use std::time::Duration;

use longspan_lab::wan::Profile;
use longspan_sim::{Plan, Size, Traffic, run, stability};

use crate::share::share;

/// Some pairs find a better path as their links are measured better. When noise was taken for a change each pair moved
/// ten times an hour.
const MOVES_PER_PAIR_HOUR: f64 = 2.0;
/// On twelve young backbones of eight lessons each. When active links were measured sooner than idle ones, nodes left
/// their links 37 times.
const MAX_FLED: usize = 10;

/// Each scenario has fixed seeds, and bounds that hold only for the whole of it, so they take turns.
#[test]
fn paths_are_stable_without_faults() {
    let scenarios: [fn(); 3] = [
        paths_of_nearly_the_same_cost_do_not_alternate,
        a_link_does_not_seem_worse_when_it_becomes_active,
        tracks_stay_where_they_are_in_a_large_mesh_without_faults,
    ];
    for scenario in share(scenarios) {
        scenario();
    }
}

fn paths_of_nearly_the_same_cost_do_not_alternate() {
    let (age, time) = (Duration::from_secs(60), Duration::from_secs(300));
    let seen = stability(8, 15, &Profile::internet(), age, time);
    let moves = seen.moves as f64 / seen.pair_hours;
    assert!(moves < MOVES_PER_PAIR_HOUR, "{moves} an hour: {seen:?}");
}

fn a_link_does_not_seem_worse_when_it_becomes_active() {
    let (age, time) = (Duration::from_secs(10), Duration::from_secs(60));
    let young = |seed| stability(seed, 8, &Profile::internet(), age, time).fled;
    let fled: usize = (0..12).map(young).sum();
    assert!(fled <= MAX_FLED, "{fled} times");
}

/// A table has the best paths of its own node only. When each node on a track's path followed its own table, tracks became
/// too long, moved to another path, and moved back by the table: a tenth of them every second.
fn tracks_stay_where_they_are_in_a_large_mesh_without_faults() {
    const ROOMS: usize = 150;
    const SECONDS: u64 = 60;
    let size = Size::Backbone {
        relays: 80,
        edges: 30,
        rooms: ROOMS,
        traffic: Traffic::Sparse,
        seconds: SECONDS,
        faults: 1,
    };
    let mut plan = Plan::draw(1, size);
    plan.ops.retain(|op| !op.action.is_fault());
    let outcome = run(&plan).expect("no invariant is broken");
    // A few hundred move once while links are first measured. It was ten times as many.
    assert!(outcome.moves < 1_000, "{outcome:?}");
}
