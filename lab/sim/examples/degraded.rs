//! Plays lessons over degraded links, and prints how much of their audio and video was on time.
//!
//! ```text
//! cargo run --release -p longspan-sim --example degraded -- 504       # seeds 0 to 503
//! cargo run --release -p longspan-sim --example degraded -- 10 3 9    # ten seeds from 3 on, every ninth: one kind
//! cargo run -p longspan-sim --example degraded -- 18 small            # a few lessons instead of 20
//! ```
//!
//! Each seed that misses an aim is printed with its shares by the second. `SIM_TRACE` logs the events.

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::{Mutex, atomic::Ordering},
    thread,
    time::Instant,
};

use longspan_relay::quic::transport::Transport;
use longspan_sim::{
    TRACE,
    degraded::{AIMS, Kind, Outcome, Scenario, Share, play},
    quic::Quic,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    TRACE.store(std::env::var_os("SIM_TRACE").is_some(), Ordering::Relaxed);
    let mut words: Vec<String> = std::env::args().skip(1).collect();
    let draw = match words.pop_if(|word| word == "small") {
        Some(_) => |seed| Scenario::small(Kind::ALL[seed as usize % Kind::ALL.len()], seed),
        None => Scenario::draw,
    };
    let number = |at: usize, usual: u64| words.get(at).map_or(Ok(usual), |word| word.parse());
    let (Ok(count), Ok(first), Ok(step)) = (number(0, 9), number(1, 0), number(2, 1)) else {
        eprintln!("usage: degraded [COUNT [FIRST [STEP]]] [small]");
        return ExitCode::from(2);
    };
    let quic = Quic::new(Instant::now(), &Transport::default());
    let (seeds, results) = (Mutex::new(0..count), Mutex::new(BTreeMap::new()));
    let next = || Some(first + step * seeds.lock().ok()?.next()?);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let scenario = draw(seed);
                    let outcome = play(&scenario, &quic);
                    let mut results = results.lock().expect("no seed has failed");
                    results.insert((scenario.kind, seed), (scenario, outcome));
                }
            });
        }
    });
    let results = results.into_inner().expect("no seed has failed");
    let mut rows = BTreeMap::<String, ([Share; 2], [u64; 2])>::new();
    for (scenario, outcome) in results.values() {
        let meets_aims = (0..2).all(|media| outcome.shares[media].ratio() >= AIMS[media]);
        if !meets_aims {
            print_seed(scenario, outcome);
        }
        for name in [format!("{:?}", scenario.kind), "all".to_owned()] {
            let (shares, seeds) = rows.entry(name).or_default();
            (0..2).for_each(|media| shares[media] += outcome.shares[media]);
            *seeds = [seeds[0] + u64::from(meets_aims), seeds[1] + 1];
        }
    }
    println!(
        "{:14}{:>10}{:>10}  seeds within the aims",
        "kind", "audio, %", "video, %"
    );
    for (name, (shares, [within, all])) in rows {
        let [audio, video] = shares.map(|share| 100.0 * share.ratio());
        println!("{name:14}{audio:10.2}{video:10.2}  {within} of {all}");
    }
    ExitCode::SUCCESS
}

fn print_seed(scenario: &Scenario, outcome: &Outcome) {
    let Scenario {
        seed,
        rtt,
        detour,
        queue,
        loss,
        phases,
        ..
    } = scenario;
    let video: u64 = scenario.lessons.iter().sum();
    println!(
        "seed {seed}: video {video}, RTT {rtt:?}, detour {detour:?}, queue {queue:?}, loss {loss}: {:?}",
        &phases[1..]
    );
    for (media, name) in ["audio", "video"].into_iter().enumerate() {
        let seconds = outcome.seconds.iter();
        let seconds = String::from_iter(
            seconds.map(|shares| format!("{:4.0}", 100.0 * shares[media].ratio())),
        );
        println!(
            "  {name} {:6.2} %:{seconds}",
            100.0 * outcome.shares[media].ratio()
        );
    }
}
