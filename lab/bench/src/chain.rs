//! Latency and CPU time that each additional relay adds: compares a row of `hops` relays with a single one.

use std::time::Duration;

use longspan_command::Outcome;
use longspan_proto::ids::Region;
use serde_json::{Value, json};

use super::{
    fanout,
    load::{self, Load, Received, Source},
    relay_chain::{ORIGIN, RelayChain},
    report,
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of relays in the chain, each in its own process; at most the maximum path length
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(2..=5))]
    hops: u32,
    /// Number of subscribers at the last relay, each with its own connection
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    subscribers: u32,
    #[command(flatten)]
    load: Load,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    let (short, short_cpu_us) = measure(1, args).await?;
    let (long, long_cpu_us) = measure(args.hops, args).await?;
    let additional_hops = f64::from(args.hops - 1);
    let frames = long.sent.max(1) as f64;
    let (short_latency, long_latency) = (short.latency.json(), long.latency.json());
    let added = |key: &str| {
        let of = |json: &Value| json[key].as_f64().unwrap_or_default();
        report::round(
            (of(&long_latency) - of(&short_latency)) / additional_hops,
            3,
        )
    };
    Ok(report::report(
        0,
        json!({
            // The difference between both runs, divided by the number of additional relays.
            "added_ms_per_hop": {
                "p50": added("p50"),
                "p99": added("p99"),
                "p999": added("p999"),
                "max": added("max"),
                "n": long_latency["n"],
            },
            // A relay in the middle forwards each frame once.
            "cpu_us_per_hop": report::round((long_cpu_us as f64 - short_cpu_us as f64) / additional_hops / frames, 2),
            "latency_ms_one": short_latency,
            "latency_ms_all": long_latency,
            "lost": short.lost + long.lost,
            "repeated": short.repeated + long.repeated,
        }),
    ))
}

/// Runs a row of relays. Returns what the subscribers received, and the CPU time of the relays in µs.
async fn measure(hops: u32, args: &Args) -> Outcome<(Received, u64)> {
    let regions: Vec<Region> = (1..=hops)
        .map(|i| Region::new(&format!("region-{i}")).expect("a name"))
        .collect();
    let relays = RelayChain::start(&regions, None)?;
    let origin = relays.edge(ORIGIN, 0).await?;
    let edges = fanout::receivers(&relays, regions.len() - 1, args.subscribers).await?;
    let track = load::track("chain");
    let source = Source::start(
        origin.handle.publish(track.clone()),
        args.load.frame_sizes(),
    );
    let subscriptions = edges
        .iter()
        .map(|edge| load::subscribe(&edge.handle, track.clone()));
    eprintln!(
        "{hops} relays in a chain: measuring for {:?}",
        Duration::from_secs(args.load.seconds)
    );
    let mut cpu_us = Vec::new();
    let received = load::measure(&source, &args.load, subscriptions.collect(), || {
        cpu_us.push(relays.cpu_us()?);
        Ok(())
    })
    .await?;
    let cpu_time = cpu_us
        .last()
        .zip(cpu_us.first())
        .map_or(0, |(after, before)| after - before);
    Ok((received, cpu_time))
}
