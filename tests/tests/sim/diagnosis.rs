//! `longspan room why` names the fault that was injected, and blames nobody without one.

use longspan_api::Cause;
use longspan_sim::diagnosis::trial;

/// Seeds of each kind. `dev/soak why` runs more.
fn seeds() -> u64 {
    std::env::var("LONGSPAN_TEST_WHY_SEEDS").map_or(2, |it| it.parse().expect("a number"))
}

/// How many diagnoses are wrong. It prints them.
fn wrong(first_seed: u64, cause: &Cause) -> u64 {
    let is_wrong = |seed: &u64| {
        let trial = trial(*seed, cause);
        let why = &trial.diagnosis;
        let is_right = why.cause == *cause
            && why
                .culprit
                .as_deref()
                .unwrap_or_default()
                .contains(&trial.culprit);
        if !is_right {
            println!("seed {seed}: {}\n  {}", trial.fault, why.summary);
            why.evidence
                .iter()
                .for_each(|it| println!("    {} {}: {}", it.to_ms, it.node, it.text));
        }
        !is_right
    };
    let wrong = (first_seed..first_seed + seeds()).filter(is_wrong).count() as u64;
    println!("{cause}: {wrong} of {} wrong", seeds());
    wrong
}

#[test]
fn the_injected_fault_is_named() {
    let causes = [
        Cause::Publisher,
        Cause::Link,
        Cause::Failover,
        Cause::Overload,
        Cause::Viewer,
    ];
    let wrong: u64 = (1..)
        .zip(&causes)
        .map(|(n, cause)| wrong(n * 1_000_000, cause))
        .sum();
    assert!(
        wrong <= (5 * seeds()).div_ceil(20),
        "{wrong} of {} are wrong",
        5 * seeds()
    );
}

#[test]
fn nobody_is_blamed_without_a_fault() {
    assert_eq!(wrong(0, &Cause::None), 0);
}
