//! What recording costs an edge. Each stream has a room of its own, and is published at one edge and recorded there
//! and at another. That other edge does nothing else, and is the one measured. The relays that forward the same
//! streams are its peer.

use std::{path::PathBuf, time::Duration};

use longspan_command::{Failure, Outcome, Role};
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    loopback::{Config, Loopback},
    report,
    rtmp_publisher::Publisher,
};

/// Until the caches are full: they keep 10 s.
const WARM_UP: Duration = Duration::from_secs(12);
/// Time limit for the recordings to become ready.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of streams
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=200))]
    streams: u32,
    /// Bitrate of each stream, in kbit/s
    #[arg(long, default_value_t = 2_500, value_parser = clap::value_parser!(u32).range(500..=50_000))]
    kbps: u32,
    /// Duration of the measurement, in seconds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Directory for the spools and the recordings (default: a temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    let config = Config {
        edges: 2,
        dir: args.dir.as_deref(),
        ..Config::default()
    };
    let backbone = Loopback::start(config).await?;
    let figures = measure(args, &backbone).await;
    backbone.nodes.stop().await?;
    Ok(report::report(0, figures?))
}

async fn measure(args: &Args, backbone: &Loopback) -> Outcome<Value> {
    let idle = backbone.node_usage("edge-2")?;
    let rooms = || (0..args.streams).map(|n| format!("class-{n}"));
    let mut publishers = JoinSet::new();
    for room in rooms() {
        let mut publisher = Publisher::start(&backbone.rtmp[0], &format!("{room}/teacher")).await?;
        publisher.pad_to(f64::from(args.kbps) * 1e3)?;
        publishers.spawn(async move { publisher.publish(|| {}).await });
        let path = format!("/rooms/{room}/recordings/start");
        backbone.call(&path, Some(json!({}))).await?;
    }
    sleep(WARM_UP).await;
    let usage = || Ok::<_, Failure>((backbone.node_usage("edge-2")?, backbone.usage(Role::Relay)?));
    let (before, began) = (usage()?, Instant::now());
    sleep(Duration::from_secs(args.seconds)).await;
    let (after, elapsed_us) = (usage()?, began.elapsed().as_micros() as f64);
    if let Some(Ok(Err(why))) = publishers.try_join_next() {
        return Err(why);
    }
    for room in rooms() {
        let path = format!("/rooms/{room}/recordings/stop");
        backbone.call(&path, Some(json!({}))).await?;
    }
    let stopped = Instant::now();
    drop(publishers);
    let recordings = loop {
        let mut page = backbone.call("/recordings?limit=1000", None).await?;
        let all: Vec<Value> = serde_json::from_value(page["recordings"].take()).unwrap_or_default();
        match all.iter().find(|it| it["state"] != "ready") {
            None => break all,
            Some(late) if stopped.elapsed() > TIMEOUT => {
                return Err(Failure::failed(format!("a recording is not ready: {late}")));
            }
            Some(_) => sleep(Duration::from_millis(100)).await,
        }
    };
    let sum = |of: fn(&Value) -> Option<u64>| recordings.iter().filter_map(of).sum::<u64>();
    let cores = |before: u64, after: u64| (after - before).max(1) as f64 / elapsed_us;
    let recorder = cores(before.0.cpu_us, after.0.cpu_us);
    let (relays, streams) = (
        cores(before.1.cpu_us, after.1.cpu_us),
        f64::from(args.streams),
    );
    let grown = after.0.rss_bytes.saturating_sub(idle.rss_bytes) as f64;
    Ok(json!({
        "streams": args.streams,
        "kbps": args.kbps,
        "recorder_cores": report::round(recorder, 3),
        "streams_per_core": report::round(streams / recorder, 0),
        "times_relay_cpu": report::round(recorder / relays, 2),
        "mb_per_stream": report::round(grown / streams / 1e6, 1),
        "all_ready_after_ms": stopped.elapsed().as_millis() as u64,
        "copies": sum(|it| Some(it["recorders"].as_array()?.len() as u64)),
        "gaps": sum(|it| it["gaps"].as_u64()),
    }))
}
