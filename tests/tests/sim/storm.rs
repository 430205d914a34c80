//! A reconnect storm of 10,000 nodes at a controller with one core.

use std::time::Duration;

use longspan_sim::storm::{self, Storm};

fn storm(seed: u64, is_paced: bool) -> storm::Outcome {
    let outcome = storm::run(Storm {
        seed,
        relays: 250,
        edges: 9_750,
        rooms_per_edge: 25,
        cpu_percent: 100,
        is_paced,
    });
    println!("seed {seed}, paced {is_paced}: {outcome:?}");
    outcome
}

#[test]
fn all_nodes_come_back_and_no_lease_expires() {
    for seed in 1..=3 {
        let outcome = storm(seed, true);
        let (relays, all) = (outcome.relays_back.unwrap(), outcome.all_back.unwrap());
        assert!(relays < Duration::from_secs(18) && all < Duration::from_secs(60));
        assert_eq!((outcome.timeouts, outcome.expired_leases), (0, 0));
        assert!(outcome.handshakes < 11_000);
    }
}

#[test]
fn without_admission_and_pace_the_storm_never_ends() {
    let outcome = storm(1, false);
    assert_eq!(outcome.all_back, None);
    assert!(outcome.timeouts > 100_000);
}
