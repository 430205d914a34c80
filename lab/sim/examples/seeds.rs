//! Plays seeds of the simulation, and prints what they took.
//!
//! ```text
//! cargo run --release -p longspan-sim --example seeds -- big 1        # 200 relays, 1,000 rooms, an hour
//! cargo run -p longspan-sim --example seeds -- backbone 50            # seeds 0 to 49
//! cargo run --release -p longspan-sim --example seeds -- mesh 20      # 80 relays, 5 minutes
//! cargo run --release -p longspan-sim --example seeds -- halves 200   # a single link holds them together
//! cargo run -p longspan-sim --example seeds -- forwarding 200 1000    # seeds 1000 to 1199
//! ```
//!
//! `SIM_TRACE` logs the events of each seed from that second on. Exits with 1 if an invariant is broken, with 2 on wrong usage.

use std::{
    cell::Cell,
    process::ExitCode,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use longspan_sim::{Plan, Size, TRACE, run_watched};

/// Worlds of thousands of small vectors: a seventh less processor time than with libc's, a quarter in the largest.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often a long run reports its progress on stderr.
const REPORT_EVERY: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let trace = std::env::var("SIM_TRACE").ok();
    let trace = trace.map(|from| Duration::from_secs(from.parse().unwrap_or(0)));
    let words: Vec<String> = std::env::args().skip(1).collect();
    let draw: fn(u64) -> Plan = match words.first().map(String::as_str) {
        Some("forwarding") => |seed| Plan::draw(seed, Size::Forwarding),
        Some("lossy") => |seed| Plan::draw(seed, Size::Lossy),
        Some("residency") => |seed| Plan::draw(seed, Size::Residency),
        Some("border") => |seed| Plan::draw(seed, Size::Border),
        Some("school") => |seed| Plan::draw(seed, Size::School),
        Some("moderation") => |seed| Plan::draw(seed, Size::Moderation),
        Some("day") => |seed| Plan::draw(seed, Size::LongPartition(Duration::from_hours(24))),
        Some("backbone") => |seed| Plan::draw(seed, Size::SMALL),
        Some("mesh") => |seed| Plan::draw(seed, Size::MESH),
        Some("big") => |seed| Plan::draw(seed, Size::BIG),
        Some("halves") => Plan::halves,
        _ => return wrong(),
    };
    let number = |at: usize, usual: u64| words.get(at).map_or(Ok(usual), |word| word.parse());
    let (Ok(count), Ok(first)) = (number(1, 1), number(2, 0)) else {
        return wrong();
    };
    let began = Instant::now();
    for seed in first..first + count {
        let plan = draw(seed);
        let began = Instant::now();
        let reported = Cell::new(began);
        let trace_at = |passed: Duration| {
            let tells = trace.is_some_and(|from| passed >= from);
            TRACE.store(tells, Ordering::Relaxed);
        };
        // Second 0 includes the time in which the world settles.
        trace_at(Duration::ZERO);
        let watch = |passed: Duration| {
            trace_at(passed);
            if reported.get().elapsed() >= REPORT_EVERY {
                reported.set(Instant::now());
                let took = began.elapsed().as_secs_f64();
                eprintln!("seed {seed}: {} s played in {took:.0} s", passed.as_secs());
            }
        };
        match run_watched(&plan, &watch) {
            Ok(outcome) => println!(
                "seed {seed}: {} events, {} frames seen, {} false downs, {} paths and {} tracks moved, {} bans, {} of {} classes complete, {:.1} s, digest {:016x}",
                outcome.events,
                outcome.frames,
                outcome.false_downs,
                outcome.switches,
                outcome.moves,
                outcome.bans,
                outcome.classes.0,
                outcome.classes.1,
                began.elapsed().as_secs_f64(),
                outcome.hash
            ),
            Err(failure) => {
                println!(
                    "seed {seed}: {}: after {:?}: {}",
                    failure.invariant, failure.at, failure.why
                );
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{count} seeds in {:.1} s", began.elapsed().as_secs_f64());
    ExitCode::SUCCESS
}

fn wrong() -> ExitCode {
    eprintln!(
        "usage: seeds forwarding|lossy|residency|border|school|moderation|day|backbone|mesh|big|halves [COUNT [FIRST]]"
    );
    ExitCode::from(2)
}
