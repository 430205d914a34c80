//! One publisher, one relay or edge, and many receivers: CPU time and latency of a delivered frame.

use longspan_command::Outcome;
use serde_json::{Value, json};

use crate::{
    load::{self, Load},
    regions, report, viewer_fanout,
    viewers::Protocol,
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

pub async fn run(args: &Args) -> Outcome<Value> {
    let players = |via| viewer_fanout::run(via, args.subscribers, args.load.seconds, &args.viewers);
    match args.via {
        Via::Rtmp => players(Protocol::Rtmp).await,
        Via::Flv => players(Protocol::Flv).await,
        Via::Hls => players(Protocol::Hls).await,
        Via::Relay => via_relay(args).await,
        Via::Whep => webrtc::run(ServerKind::Edge, args.subscribers, &args.load).await,
        Via::Janus => {
            let threads = args.threads;
            webrtc::run(ServerKind::Janus { threads }, args.subscribers, &args.load).await
        }
    }
}

async fn via_relay(args: &Args) -> Outcome<Value> {
    let received = load::measure(&regions(&["bench"]), args.subscribers, &args.load).await?;
    let frames = received.delivered;
    let bytes = frames * u64::from(args.load.size);
    let cost = received.cost.json(args.subscribers, "frame", frames, bytes);
    let figures = json!({
        "delivered_per_s": report::round(frames as f64 / received.took.as_secs_f64(), 1),
        "latency_ms": received.latency.json(),
        "lost": received.lost,
        "repeated": received.repeated,
    });
    Ok(report::report(0, report::merge(figures, cost)))
}
