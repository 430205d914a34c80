//! One publisher, one relay or edge, and many receivers: CPU time and latency of a delivered frame.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_command::Outcome;
use longspan_proto::ids::Region;
use serde_json::{Value, json};

use super::{
    load::{self, Load, Received, Source},
    relay_chain::{Edge, ORIGIN, RelayChain},
    report,
    viewer_fanout::{self, Protocol},
    webrtc::{self, ServerKind},
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of subscribers, each with its own endpoint and connection
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    subscribers: u32,
    /// Server and protocol that deliver to the subscribers
    #[arg(long, value_enum, default_value_t)]
    via: Via,
    /// Number of Janus threads shared by all viewers
    #[arg(long, hide = true)]
    threads: Option<u32>,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    viewers: viewer_fanout::Args,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
enum Via {
    /// A relay, to other nodes
    #[default]
    Relay,
    /// An edge, to RTMP players
    Rtmp,
    /// An edge, to HTTP-FLV players
    Flv,
    /// An edge, to players of low-latency HLS
    Hls,
    /// An edge, to browsers over WebRTC (H.264 video and Opus audio)
    Whep,
    /// The `janus` binary, to browsers
    #[value(hide = true)]
    Janus,
}

/// Receivers that connect at the same time.
const MAX_CONNECTING: usize = 16;

pub async fn run(args: &Args) -> Outcome<Value> {
    let players = |via| viewer_fanout::run(via, args.subscribers, args.load.seconds, &args.viewers);
    match args.via {
        Via::Rtmp => players(Protocol::Rtmp).await,
        Via::Flv => players(Protocol::Flv).await,
        Via::Hls => players(Protocol::Hls).await,
        Via::Relay => via_relay(args).await,
        Via::Whep => {
            let binary = args.viewers.binary.clone();
            webrtc::run(ServerKind::Edge { binary }, args.subscribers, &args.load).await
        }
        #[cfg(not(feature = "peers"))]
        Via::Janus => Err(crate::missing_feature("--via janus", "peers")),
        #[cfg(feature = "peers")]
        Via::Janus => {
            let threads = args.threads;
            webrtc::run(ServerKind::Janus { threads }, args.subscribers, &args.load).await
        }
    }
}

async fn via_relay(args: &Args) -> Outcome<Value> {
    let relays = RelayChain::start(&[Region::new("bench").expect("a name")], None)?;
    let origin = relays.edge(ORIGIN, 0).await?;
    let empty = relays.usage(0)?.rss_bytes;
    eprintln!("connecting {} subscribers", args.subscribers);
    let edges = receivers(&relays, 0, args.subscribers).await?;
    let track = load::track("fanout");
    let source = Source::start(
        origin.handle.publish(track.clone()),
        args.load.frame_sizes(),
    );
    let subscriptions = edges
        .iter()
        .map(|edge| load::subscribe(&edge.handle, track.clone()));
    eprintln!("measuring for {:?}", Duration::from_secs(args.load.seconds));
    let mut usage = Vec::new();
    let mut own_usage = Vec::new();
    let received = load::measure(&source, &args.load, subscriptions.collect(), || {
        usage.push(relays.usage(0)?);
        own_usage.extend(super::usage::Usage::of(std::process::id()));
        Ok(())
    })
    .await?;
    let [before, after] = usage[..] else {
        unreachable!("measured at the beginning and the end")
    };
    let cpu_us = after.cpu_us - before.cpu_us;
    let per_frame =
        |cpu_us: u64| report::round(cpu_us as f64 / received.delivered.max(1) as f64, 2);
    let own_us = own_usage
        .last()
        .zip(own_usage.first())
        .map_or(0, |(after, before)| after.cpu_us - before.cpu_us);
    Ok(report::report(
        0,
        json!({
            "delivered_per_s": report::round(delivered_per_s(&received), 1),
            "cpu_us_per_frame": per_frame(cpu_us),
            "cpu_s_per_gbit": report::cpu_s_per_gbit(cpu_us, received.delivered, args.load.size),
            "latency_ms": received.latency.json(),
            "rss_bytes_per_receiver": after.rss_bytes.saturating_sub(empty) / u64::from(args.subscribers),
            "rss_bytes": after.rss_bytes,
            "lost": received.lost,
            "repeated": received.repeated,
            // The load uses CPU time that the relay cannot have.
            "generator_cpu_us_per_frame": per_frame(own_us),
        }),
    ))
}

fn delivered_per_s(received: &Received) -> f64 {
    received.delivered as f64 / received.took.as_secs_f64()
}

/// Starts `n` edges that are attached to the relay with index `at`.
pub async fn receivers(relays: &RelayChain, at: usize, n: u32) -> Outcome<Vec<Edge>> {
    let names = (1..=n).map(|i| format!("receiver-{i}"));
    stream::iter(names)
        .map(|name| async move { relays.edge(&name, at).await })
        .buffer_unordered(MAX_CONNECTING)
        .try_collect()
        .await
}
