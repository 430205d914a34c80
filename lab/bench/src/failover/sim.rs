//! The same faults in the simulated backbone (`longspan-sim`): all pure cores in virtual time.

use std::{
    cmp::Reverse,
    iter, thread,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::wan::Profile;
use longspan_sim::{
    failover::{self, Found, Series, Verdicts, verdicts},
    stability,
};
use longspan_topology::link::LinkUse;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{Args, Fault};
use crate::report;

/// Faults in one simulated world. Then the next world is drawn.
const TRIALS_PER_WORLD: u32 = 20;
/// The report lists this many of the slowest trials.
const LISTED_TRIALS: usize = 5;
/// Length of the brownout in which path changes are counted.
const LONG_BROWNOUT: Duration = Duration::from_secs(3_600);
/// Links that are watched for false failure verdicts: one for each trial, up to this number.
const WATCHED_LINKS: u32 = 8;
const WATCHED_HOURS: f64 = 13.0;
/// Worlds without faults: one for each world with faults, up to this number. And how long each is watched.
const QUIET_WORLDS: u32 = 8;
const QUIET_FOR: Duration = Duration::from_secs(1_200);
/// Lessons start at this age of the backbone: idle links have been measured well enough by then.
const QUIET_WARM_UP: Duration = Duration::from_secs(60);
/// One-way delay of a watched link: half of Beijing – Singapore.
const WATCHED_ONE_WAY: Duration = Duration::from_millis(119);

/// Runs the simulations on all cores.
pub fn run(args: &Args) -> Outcome<Value> {
    let profile = Profile::named(&args.profile).map_err(Failure::usage)?;
    if args.profile == "china-inbound" {
        let why = "profile china-inbound affects only one direction of some links; with --sim, use internet or clean";
        return Err(Failure::usage(why));
    }
    let faults: Option<Vec<Fault>> = args.fault.iter().map(|option| option.fault()).collect();
    let Some(faults) = faults else {
        return Err(Failure::usage(
            "--sim does not support drain, which requires real processes",
        ));
    };
    let began = Instant::now();
    let mut figures = serde_json::Map::new();
    for (option, fault) in args.fault.iter().zip(faults) {
        let mut result = summary(fault, &trials(args, fault, &profile));
        if fault == Fault::Brownout {
            let (moves, returns) = path_changes_in_brownout(args, fault, &profile)?;
            result["moves_per_hour"] = json!(moves);
            result["returns_per_hour"] = json!(returns);
        }
        figures.insert(option.name(), result);
    }
    let mut report = json!({
        "sim": true,
        "profile": args.profile,
        "regions": args.regions,
        "without_controller": args.without_controller,
        "faults": figures,
    });
    report["false_downs"] = false_downs(args);
    report["moves_without_fault"] = moves_without_fault(args, &profile);
    report["wall_s"] = json!(report::round(began.elapsed().as_secs_f64(), 1));
    Ok(report::report(args.seed, report))
}

fn trials(args: &Args, fault: Fault, profile: &Profile) -> Vec<Found> {
    let worlds = on_all_cores(args.trials.div_ceil(TRIALS_PER_WORLD), |world| {
        let trials = TRIALS_PER_WORLD.min(args.trials - world * TRIALS_PER_WORLD);
        let mut series = begin(args, fault, profile, u64::from(world));
        // This world may have no path that is long enough. Another one may.
        Vec::from_iter((0..trials).map_while(|_| series.trial()))
    });
    worlds.into_iter().flatten().collect()
}

fn begin(args: &Args, fault: Fault, profile: &Profile, world: u64) -> Series {
    let fault = match fault {
        Fault::Blackhole => failover::Fault::Blackhole,
        Fault::Oneway => failover::Fault::OneWay,
        Fault::Kill => failover::Fault::Kill,
        Fault::Stop => failover::Fault::Stop,
        Fault::Brownout => failover::Fault::Brownout,
    };
    let mut series = Series::new(
        world_seed(args.seed, world),
        args.regions as usize,
        profile,
        fault,
    );
    if args.without_controller {
        series.without_control();
    }
    series
}

fn summary(fault: Fault, found: &[Found]) -> Value {
    let distribution = |of: &dyn Fn(&Found) -> Option<Duration>| {
        let mut all = report::Distribution::new();
        for time in found.iter().filter_map(of) {
            all.record(time);
        }
        all.json()
    };
    // Each distribution as it is, and less the unavoidable round trip.
    let gaps = |of: fn(&Found) -> Duration| {
        let beyond = |trial: &Found| Some(of(trial).saturating_sub(trial.backup_rtt));
        [
            distribution(&|trial| Some(of(trial))),
            distribution(&beyond),
        ]
    };
    let [gap, gap_beyond] = gaps(|trial| trial.gap);
    let [outage, outage_beyond] = gaps(|trial| trial.outage);
    let [before, before_beyond] = gaps(|trial| trial.gap_before);
    let mut slowest: Vec<&Found> = found.iter().collect();
    // A brownout makes no gap: it counts how soon the path changes.
    slowest.sort_by_key(|trial| match fault {
        Fault::Brownout => Reverse(trial.moved.unwrap_or(Duration::MAX)),
        _ => Reverse(trial.outage.saturating_sub(trial.backup_rtt)),
    });
    let bytes = |n: usize| found.iter().map(|trial| trial.bytes[n]).sum::<u64>() as f64;
    let moves: Vec<u64> = found.iter().map(|trial| trial.moves).collect();
    json!({
        "trials": found.len(),
        "gap_ms": gap,
        "gap_minus_backup_rtt_ms": gap_beyond,
        "outage_ms": outage,
        "outage_minus_backup_rtt_ms": outage_beyond,
        "before_the_fault": { "gap_ms": before, "gap_minus_backup_rtt_ms": before_beyond },
        "moved_ms": distribution(&|trial| trial.moved),
        "latest_frame_beyond_way_ms": distribution(&|trial| Some(trial.longest_delay)),
        "not_moved": found.iter().filter(|trial| trial.moved.is_none()).count(),
        "moves_max": moves.iter().max(),
        "frames_lost": found.iter().map(|trial| trial.frames_lost).sum::<u64>(),
        "trials_with_loss": found.iter().filter(|trial| trial.frames_lost > 0).count(),
        "bytes_over_single_path": report::round(bytes(0) / bytes(1), 3),
        "slowest": slowest.iter().take(LISTED_TRIALS).map(story).collect::<Vec<_>>(),
    })
}

/// Explains a long gap.
fn story(trial: &&Found) -> Value {
    json!({
        "place": trial.place,
        "way": trial.paths,
        "gap_ms": trial.gap.as_millis() as u64,
        "outage_ms": trial.outage.as_millis() as u64,
        "outage_began_ms": trial.outage_began_ms,
        "way_back_ms": trial.backup_rtt.as_millis() as u64,
        "moved_ms": trial.moved.map(|moved| moved.as_millis() as u64),
        "story": trial.timeline,
    })
}

/// Path changes per hour of a brownout, and how many of them return to the degraded link.
fn path_changes_in_brownout(args: &Args, fault: Fault, profile: &Profile) -> Outcome<(u64, u64)> {
    // Not every world has a path on which the fault can happen.
    let mut worlds = 0..20;
    let moves =
        worlds.find_map(|world| begin(args, fault, profile, world).moves_within(LONG_BROWNOUT));
    moves.ok_or_else(|| {
        Failure::failed("no generated world has a path of two relays: increase --regions")
    })
}

/// Failure verdicts on links that never fail.
fn false_downs(args: &Args) -> Value {
    let links = WATCHED_LINKS.min(args.trials);
    let internet = [Profile::internet(), Profile::internet()];
    let inbound = [Profile::china_inbound(), Profile::internet()];
    let cases = [
        ("internet", &internet, LinkUse::Idle),
        ("internet_carrying", &internet, LinkUse::Active),
        ("china_inbound", &inbound, LinkUse::Idle),
        ("china_inbound_carrying", &inbound, LinkUse::Active),
    ];
    let found = on_all_cores(cases.len() as u32 * links, |job| {
        let (case, link) = ((job / links) as usize, job % links);
        let (_, profiles, need) = cases[case];
        let seed = args.seed.wrapping_mul(31).wrapping_add(link.into());
        let seen = verdicts(seed, WATCHED_ONE_WAY, profiles.clone(), need, WATCHED_HOURS);
        (case, seen)
    });
    let sum = |case: usize| {
        let mut all = Verdicts::default();
        for (_, seen) in found.iter().filter(|(of, _)| *of == case) {
            all.end_hours += seen.end_hours;
            all.suspected += seen.suspected;
            all.down += seen.down;
        }
        let hours = all.end_hours / 2.0;
        json!({
            "link_hours": hours,
            "per_link_hour": report::round(all.down as f64 / hours, 4),
            "suspicions_per_link_hour": report::round(all.suspected as f64 / hours, 2),
        })
    };
    let named = cases.iter().enumerate();
    Value::Object(
        named
            .map(|(at, (name, ..))| ((*name).to_owned(), sum(at)))
            .collect(),
    )
}

/// Path changes without faults.
fn moves_without_fault(args: &Args, profile: &Profile) -> Value {
    let worlds = args.trials.div_ceil(TRIALS_PER_WORLD).min(QUIET_WORLDS);
    let found = on_all_cores(worlds, |world| {
        let (seed, regions) = (world_seed(args.seed, world.into()), args.regions as usize);
        stability(seed, regions, profile, QUIET_WARM_UP, QUIET_FOR)
    });
    let pair_hours: f64 = found.iter().map(|seen| seen.pair_hours).sum();
    let moves: f64 = found.iter().map(|seen| seen.moves as f64).sum();
    json!({
        "pair_hours": report::round(pair_hours, 1),
        "per_pair_hour": report::round(moves / pair_hours, 3),
    })
}

fn world_seed(seed: u64, world: u64) -> u64 {
    seed.wrapping_mul(1_000_003).wrapping_add(world)
}

/// The results of `work` for each number below `count`, in any order.
fn on_all_cores<T: Send>(count: u32, work: impl Fn(u32) -> T + Sync) -> Vec<T> {
    let (numbers, results) = (Mutex::new(0..count), Mutex::new(Vec::new()));
    let worker = || {
        for number in iter::from_fn(|| numbers.lock().next()) {
            let result = work(number);
            results.lock().push(result);
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(worker);
        }
    });
    results.into_inner()
}
