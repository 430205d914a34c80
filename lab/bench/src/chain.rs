//! Latency and CPU time that each additional relay adds: compares a row of `hops` relays with a single one.

use longspan_command::Outcome;
use longspan_proto::ids::Region;
use serde_json::{Value, json};

use crate::{
    load::{self, Load, Received},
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
    let short = measure(1, args).await?;
    let long = measure(args.hops, args).await?;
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
            "cpu_us_per_hop": report::round((long.cost.cpu_us as f64 - short.cost.cpu_us as f64) / additional_hops / frames, 2),
            "latency_ms_one": short_latency,
            "latency_ms_all": long_latency,
            "lost": short.lost + long.lost,
            "repeated": short.repeated + long.repeated,
        }),
    ))
}

/// Runs a row of relays.
async fn measure(hops: u32, args: &Args) -> Outcome<Received> {
    let regions: Vec<Region> = (1..=hops)
        .map(|i| Region::new(&format!("region-{i}")).expect("a name"))
        .collect();
    eprintln!("{hops} relays in a chain");
    load::measure(&regions, args.subscribers, &args.load).await
}
