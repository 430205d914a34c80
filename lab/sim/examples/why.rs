//! Counts how often `room why` is right, wrong or silent about each kind of incident.
//!
//! ```text
//! cargo run --release -p longspan-sim --example why -- 20 partial   # 20 seeds of each partial fault
//! ```
//!
//! The kinds are `complete`, `partial` and `harmless`. Each seed that is not right is printed with its evidence. It exits with 1
//! if over a tenth of the faults are not right, or a harmless event is blamed.

use std::{process::ExitCode, time::Instant};

use longspan_relay::quic::transport::Transport;
use longspan_sim::{
    diagnosis::{Incident, Verdict, trial},
    quic::Quic,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let word = |at: usize| std::env::args().nth(at).unwrap_or_default();
    let (seeds, incidents) = match (word(1).parse::<u64>(), &*word(2)) {
        (Ok(seeds), "complete") => (seeds, Incident::COMPLETE),
        (Ok(seeds), "partial") => (seeds, Incident::PARTIAL),
        (Ok(seeds), "harmless") => (seeds, Incident::HARMLESS),
        _ => {
            eprintln!("usage: why SEEDS complete|partial|harmless");
            return ExitCode::from(2);
        }
    };
    let quic = Quic::new(Instant::now(), &Transport::default());
    let mut failed = 0;
    for incident in incidents {
        let mut counts = [0; 3];
        for seed in (0..seeds).map(|seed| 1_000 * incident as u64 + seed) {
            let trial = trial(seed, incident, &quic);
            counts[trial.verdict as usize] += 1;
            if trial.verdict != Verdict::Right {
                println!(
                    "  seed {seed}, {}: {}",
                    trial.incident, trial.diagnosis.summary
                );
                for seen in trial.diagnosis.evidence {
                    println!(
                        "    {}..{} {}: {}",
                        seen.from_ms, seen.to_ms, seen.node, seen.text
                    );
                }
            }
        }
        let [right, wrong, silent] = counts;
        println!("{incident:?}: {right} right, {wrong} wrong, {silent} silent");
        failed += wrong + silent;
    }
    let allowed = match incidents {
        Incident::HARMLESS => 0,
        _ => seeds * incidents.len() as u64 / 10,
    };
    ExitCode::from(u8::from(failed > allowed))
}
