//! Plans drawn from seeds: the invariants hold, whatever happens.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use longspan_sim::{Action, Op, Outcome, Plan, Size, TRACE, Traffic, run, shrink};

use crate::share::share;

/// Small worlds with static tables.
const FORWARDING_SEEDS: u64 = 200;
/// The same with lossy links.
const LOSSY_SEEDS: u64 = 100;
/// 24 relays, 40 rooms, three minutes, 20 faults.
const BACKBONE_SEEDS: u64 = 50;
/// 10 relays, 5 rooms with messages, two minutes, 8 faults and 8 changes of residency.
const RESIDENCY_SEEDS: u64 = 8;
/// 4 to 8 relays in three countries, 6 classes, three episodes of faults.
const BORDER_SEEDS: u64 = 16;
/// The same backbone, 8 rooms whose classes come and go, three outages.
const SCHOOL_SEEDS: u64 = 12;
/// The same with 4 rooms of moderated classes.
const MODERATION_SEEDS: u64 = 20;
/// Runs to shorten a failing plan.
const SHRINKING: usize = 60;

fn asked(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is no number")),
    )
}

/// Runs a [`share`] of the first `count` seeds on all cores; or of `SIM_SEEDS` seeds from `SIM_FIRST`; or only `SIM_SEED`.
/// No further seed begins after `SIM_FOR_S` seconds.
fn seeds(size: Size, count: u64) {
    if let Some(seed) = asked("SIM_SEED") {
        one(seed, size);
        return;
    }
    let first = asked("SIM_FIRST").unwrap_or(0);
    let seeds = share(first..first + asked("SIM_SEEDS").unwrap_or(count));
    let end = asked("SIM_FOR_S").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let next = AtomicUsize::new(0);
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let failed = thread::scope(|scope| {
        let worker = || {
            loop {
                if end.is_some_and(|end| end <= Instant::now()) {
                    return None;
                }
                let seed = *seeds.get(next.fetch_add(1, Ordering::Relaxed))?;
                let plan = Plan::draw(seed, size);
                if let Err(failure) = run(&plan) {
                    next.store(seeds.len(), Ordering::Relaxed);
                    return Some((plan, failure));
                }
            }
        };
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(worker)).collect();
        let ended = workers.into_iter().map(|w| w.join().expect("a worker"));
        ended.flatten().next()
    });
    if let Some((plan, failure)) = failed {
        fail(&plan, failure);
    }
    println!("{} seeds from {first}", next.into_inner().min(seeds.len()));
}

fn fail(plan: &Plan, failure: longspan_sim::Failure) -> ! {
    // `SIM_SHRINK=0` only tells whether it fails.
    let runs = asked("SIM_SHRINK").map_or(SHRINKING, |runs| runs as usize);
    let (plan, failure) = shrink(plan, &failure, runs);
    panic!(
        "seed {}: after {:?} the invariant is broken: {}: {}\nagain: {plan}",
        plan.seed, failure.at, failure.invariant, failure.why
    );
}

/// Plays one seed, with the operations in `SIM_OPS` instead of its own. `SIM_TRACE` logs the events.
fn one(seed: u64, size: Size) -> Outcome {
    TRACE.store(std::env::var_os("SIM_TRACE").is_some(), Ordering::Relaxed);
    let mut plan = Plan::draw(seed, size);
    if let Ok(ops) = std::env::var("SIM_OPS") {
        let ops = ops.split(';').filter(|op| !op.trim().is_empty());
        let ops: Result<Vec<Op>, _> = ops.map(str::parse).collect();
        plan.ops = ops.unwrap_or_else(|why| panic!("SIM_OPS: {why}"));
    }
    let began = Instant::now();
    match run(&plan) {
        Ok(outcome) => {
            println!("{outcome:?} in {:?}", began.elapsed());
            outcome
        }
        Err(failure) => fail(&plan, failure),
    }
}

#[test]
fn forwarding_keeps_the_invariants() {
    seeds(Size::Forwarding, FORWARDING_SEEDS);
}

#[test]
fn lossy_links_keep_the_invariants() {
    seeds(Size::Lossy, LOSSY_SEEDS);
    let outcome = |seed| run(&Plan::draw(seed, Size::Lossy)).expect("no invariant is broken");
    let fragments = Vec::from_iter((0..8).map(|seed| outcome(seed).fragments));
    assert!(fragments.iter().sum::<u64>() > 8 * 100, "{fragments:?}");
}

#[test]
fn the_backbone_keeps_the_invariants() {
    seeds(Size::SMALL, BACKBONE_SEEDS);
}

#[test]
fn residency_holds_for_media_and_messages() {
    seeds(Size::Residency, RESIDENCY_SEEDS);
    let outcome = run(&Plan::draw(0, Size::Residency)).expect("no invariant is broken");
    assert!(outcome.confined_messages > 100, "{outcome:?}");
}

#[test]
fn classes_outlast_a_bad_day_at_the_border() {
    seeds(Size::Border, BORDER_SEEDS);
}

#[test]
fn classes_start_without_a_controller() {
    seeds(Size::School, SCHOOL_SEEDS);
}

#[test]
fn bans_hold_and_complete_attendance_is_true() {
    seeds(Size::Moderation, MODERATION_SEEDS);
    let outcome = run(&Plan::draw(0, Size::Moderation)).expect("no invariant is broken");
    let (complete, all) = outcome.classes;
    assert!(outcome.bans > 5 && 2 * complete > all, "{outcome:?}");
}

/// Edges that know different relays (161), claims that cross (166, 281), a store that fails during a claim (286, 372) or
/// before an edge dies (893), a stream abroad that outlasts a later one (306) or only seems to (258), an edge that is
/// listed before its relays (274), a viewer abroad whose leader has no store (904), an edge that asks abroad while its
/// country restarts (906), one that restarts under a new leader (979), and one that changes its registries when the border
/// opens (1020, 1024).
#[test]
fn classes_continue_through_rare_orders_of_faults() {
    for seed in share([
        161, 166, 258, 274, 281, 286, 306, 372, 893, 904, 906, 979, 1020, 1024, 1218, 1376,
    ]) {
        one(seed, Size::School);
    }
}

/// The leases behind the border have expired by then, so the directory abroad lacks those nodes.
#[test]
fn classes_cross_a_border_that_reopens_without_a_controller() {
    let ops = "15000+45000 close-border 0 0;
        50000+70000 kill-controller 0 0; 50000+70000 kill-controller 1 0;
        10000+100000 teach 0 0; 10000+100000 view 3 0;
        70000+40000 teach 1 1; 70000+40000 view 2 1; 70000+40000 view 3 1;
        70000+40000 teach 2 3; 70000+40000 view 0 2; 70000+40000 view 2 2";
    for seed in share(0..asked("SIM_SEEDS").unwrap_or(4)) {
        let mut plan = Plan::draw(seed, Size::School);
        plan.ops = Vec::from_iter(ops.split(';').map(|op| op.parse().unwrap()));
        plan.ops.sort_by_key(|op| op.at);
        if let Err(failure) = run(&plan) {
            fail(&plan, failure);
        }
    }
}

#[test]
fn admissions_stop_when_a_partition_outlasts_the_snapshot() {
    let max_age = Duration::from_secs(asked("SIM_PARTITION_S").unwrap_or(240));
    let outcome = one(asked("SIM_SEED").unwrap_or(0), Size::LongPartition(max_age));
    assert!(outcome.autonomous_starts > 0, "{outcome:?}");
}

/// A confined class loses its link while the route table lacks its policy.
#[test]
fn a_class_is_rerouted_within_a_residency_that_the_store_has_lost() {
    let plan = Plan::draw(1_183, Size::Border);
    if let Err(failure) = run(&plan) {
        fail(&plan, failure);
    }
}

/// Relays near the last link have tracks over detours, which are too long for the relays behind them. When those were
/// refused, some viewer got nothing in each of these worlds.
#[test]
fn a_single_link_between_two_halves_serves_all_viewers() {
    for seed in share([20, 41, 58, 61, 78, 89]) {
        let plan = Plan::halves(seed);
        if let Err(failure) = run(&plan) {
            fail(&plan, failure);
        }
    }
}

/// A plan without controllers and store for ten minutes, from the fourth second on, with the other faults.
fn without_control(seed: u64) -> Plan {
    const MINUTES: Duration = Duration::from_secs(600);
    let size = Size::Backbone {
        relays: 12,
        edges: 8,
        rooms: 20,
        traffic: Traffic::Usual,
        seconds: 600,
        faults: 40,
    };
    let mut plan = Plan::draw(seed, size);
    let control = [
        Action::KillController,
        Action::StopController,
        Action::LoseStore,
        // A new publisher needs a controller for its generation.
        Action::Publish,
    ];
    plan.ops.retain(|op| !control.contains(&op.action));
    let gone = [
        (Action::LoseStore, 0),
        (Action::KillController, 0),
        (Action::KillController, 1),
    ];
    plan.ops.extend(gone.map(|(action, a)| Op {
        at: Duration::from_secs(4),
        for_: MINUTES,
        action,
        a,
        b: 0,
    }));
    plan.ops.sort_by_key(|op| op.at);
    plan
}

#[test]
fn rooms_survive_faults_for_ten_minutes_without_controllers_and_store() {
    for seed in share(0..3) {
        let plan = without_control(seed);
        match run(&plan) {
            Ok(outcome) => assert!(outcome.frames > 10_000, "{outcome:?}"),
            Err(failure) => panic!(
                "seed {seed}: after {:?} the invariant is broken: {}: {}\n{plan:?}",
                failure.at, failure.invariant, failure.why
            ),
        }
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    let backbone = Size::Backbone {
        relays: 8,
        edges: 6,
        rooms: 10,
        traffic: Traffic::Usual,
        seconds: 60,
        faults: 10,
    };
    for size in [Size::Forwarding, Size::Lossy, Size::School, backbone] {
        let plan = Plan::draw(7, size);
        let runs = [run(&plan), run(&plan)].map(|run| run.expect("no invariant is broken"));
        assert_eq!(runs[0], runs[1]);
        let other = run(&Plan::draw(8, size)).expect("no invariant is broken");
        assert_ne!(runs[0].hash, other.hash);
    }
}
