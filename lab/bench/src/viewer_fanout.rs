//! `fanout --via rtmp|flv|hls`: lessons and their viewers at one edge, at two with relays between them, or at another
//! RTMP server.

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome, open_files};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    cost::Meter,
    frames,
    loopback::{Config, Loopback},
    peer_server::{Peer, PeerServer},
    report::{self, Distribution},
    rtmp_publisher::{LESSON, Publisher},
    usage::Usage,
    viewers::{self, Arrival, Protocol, Server},
};

/// Viewers that wait for their first frame at the same time.
const MAX_CONNECTING: u32 = 400;
/// Time limit for a viewer's first frame.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(60);
/// Until the server knows a new stream.
const SETTLE: Duration = Duration::from_secs(1);
/// MediaMTX refuses viewers while it analyzes a new stream.
const MEDIAMTX_ANALYSIS: Duration = Duration::from_secs(2);
/// An edge prefers the relay of its own region.
const REGIONS: [&str; 2] = ["cn-beijing", "sg"];

/// The options for viewers of an edge.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "viewers")]
pub struct Args {
    /// Bitrate of each stream, audio included, in kbit/s (rtmp, flv, hls)
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(100..=50_000))]
    kbps: u32,
    /// Number of streams, each in its own room; subscribers are spread over them (rtmp, flv, hls)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=500))]
    streams: u32,
    /// Connect the subscribers with TLS (rtmp, flv, hls; the other protocols are always encrypted)
    #[arg(long)]
    tls: bool,
    /// Latency mode of the rooms (rtmp, flv, hls)
    #[arg(long, default_value = "interactive", value_parser = ["interactive", "lecture", "broadcast"])]
    mode: String,
    /// Publish at a second edge, behind this many relays in a row, and report each node (rtmp, flv, hls)
    #[arg(long, conflicts_with = "peer", value_parser = clap::value_parser!(u32).range(1..=2))]
    relays: Option<u32>,
    /// FLV file with H.264 and AAC to publish instead of the sample lesson; padded to --kbps (rtmp, flv, hls)
    #[arg(long, value_name = "FILE")]
    clip: Option<PathBuf>,
    /// Subscribers read at this interval, in ms, instead of when data arrives (rtmp)
    #[arg(long, value_name = "MS", conflicts_with = "tls", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    read_every: Option<u64>,
    /// Time from the last subscriber's first frame to the measurement, in seconds; caches are full after 10 (rtmp, flv, hls)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=600))]
    settle: u64,
    /// Another RTMP server in place of the edge
    #[arg(long, hide = true, value_enum)]
    peer: Option<PeerName>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum PeerName {
    Nginx,
    Mediamtx,
}

/// What all viewers have received.
#[derive(Default)]
struct Received {
    frames: u64,
    bytes: u64,
    /// Video frames.
    lost: u64,
    repeated: u64,
    /// From the publisher's write to the arrival of a video frame's last byte.
    latency: Distribution,
}

impl Received {
    /// `next` is the number of the video frame that this viewer expects.
    fn add(&mut self, arrival: Arrival, next: &mut Option<u64>) {
        self.frames += 1;
        self.bytes += arrival.bytes as u64;
        if let Some(stamp) = arrival.stamp {
            let expected = next.replace(stamp.number + 1).unwrap_or(stamp.number);
            self.lost += stamp.number.saturating_sub(expected);
            self.repeated += u64::from(stamp.number < expected);
            let latency = unix_micros().saturating_sub(stamp.sent_us);
            self.latency.record_us(latency);
        }
    }
}

/// Measures what `viewers` viewers cost their server.
pub async fn run(protocol: Protocol, viewers: u32, seconds: u64, args: &Args) -> Outcome<Value> {
    if args.read_every.is_some() && protocol != Protocol::Rtmp {
        return Err(Failure::usage("--read-every needs --via rtmp"));
    }
    let clip = args.clip.as_ref().map(|path| {
        fs::read(path).map_err(|why| Failure::failed(format!("{}: {why}", path.display())))
    });
    let clip = clip.transpose()?;
    open_files::raise();
    let (host, ingest, server) = Host::start(protocol, args).await?;
    let mut tasks = JoinSet::new();
    let stream = |n: u32| format!("class-{}/teacher", n % args.streams);
    for n in 0..args.streams {
        // A stream keeps the mode that its room had when it began.
        host.set_mode(&format!("class-{n}"), &args.mode).await?;
        let mut publisher = Publisher::start(&ingest, &stream(n)).await?;
        publisher.pad_clip_to(
            clip.as_deref().unwrap_or(LESSON),
            f64::from(args.kbps) * 1e3,
        )?;
        tasks.spawn(publisher.publish_on_thread(frames::offset(n.into())));
    }
    let last_start = (0..args.streams.into()).map(frames::offset).max();
    sleep(last_start.unwrap_or_default()).await;
    sleep(match args.peer {
        Some(PeerName::Mediamtx) => MEDIAMTX_ANALYSIS + SETTLE,
        _ => SETTLE,
    })
    .await;
    let empty = host.usage()?[0].1;

    eprintln!("connecting {viewers} viewers");
    let received = Arc::new(Mutex::new(Received::default()));
    let connecting = Arc::new(Semaphore::new(MAX_CONNECTING as usize));
    let turn = async |permits| {
        let acquired = connecting.clone().acquire_many_owned(permits);
        let acquired = timeout(FIRST_FRAME_TIMEOUT, acquired).await;
        let acquired = acquired.ok().and_then(Result::ok);
        acquired.ok_or_else(|| Failure::failed("some viewers received no video"))
    };
    for n in 0..viewers {
        let mut turn = Some(unless_ended(&mut tasks, turn(1)).await??);
        let (server, stream, received) = (server.clone(), stream(n), received.clone());
        let mut next = None;
        let arrived = move |arrival: Arrival| {
            turn.take_if(|_| arrival.stamp.is_some());
            received.lock().add(arrival, &mut next);
        };
        let read_every = args.read_every.map(Duration::from_millis);
        tasks.spawn(async move {
            match read_every {
                Some(every) => viewers::rtmp_polling(&server, &stream, every, arrived).await,
                None => protocol.play(&server, &stream, arrived).await,
            }
        });
    }
    drop(unless_ended(&mut tasks, turn(MAX_CONNECTING)).await??);
    sleep(Duration::from_secs(args.settle)).await;

    let duration = Duration::from_secs(seconds);
    eprintln!("measuring for {duration:?}");
    let (before, began) = (host.usage()?, Instant::now());
    let meter = Meter::start(empty, before[0].1);
    *received.lock() = Received::default();
    // Figures per frame need a frame, however busy the machine is.
    while began.elapsed() < duration || received.lock().latency.count() == 0 {
        if began.elapsed() > duration + FIRST_FRAME_TIMEOUT {
            return Err(Failure::failed("no video arrived during the measurement"));
        }
        unless_ended(&mut tasks, sleep(Duration::from_secs(1))).await?;
    }
    let received = std::mem::take(&mut *received.lock());
    let (after, took) = (host.usage()?, began.elapsed().as_secs_f64());
    let cost = meter.stop(after[0].1);
    let cost = cost.json(viewers, "frame", received.frames, received.bytes);
    let nodes = before
        .iter()
        .zip(&after)
        .map(|((role, before), (_, after))| {
            let cpu = report::cpu_s_per_gbit(after.cpu_us - before.cpu_us, received.bytes, 1);
            let figures = json!({ "cpu_s_per_gbit": cpu, "rss_bytes": after.rss_bytes });
            ((*role).to_owned(), figures)
        });
    let figures = json!({
        "delivered_per_s": report::round(received.frames as f64 / took, 1),
        "bytes_per_s": report::round(received.bytes as f64 / took, 0),
        "latency_ms": received.latency.json(),
        "nodes": Value::Object(nodes.collect()),
        "lost": received.lost,
        "repeated": received.repeated,
    });
    Ok(report::report(0, report::merge(figures, cost)))
}

/// Waits for `work`, and fails if a publisher or a viewer ends before.
async fn unless_ended<T>(
    tasks: &mut JoinSet<Outcome>,
    work: impl Future<Output = T>,
) -> Outcome<T> {
    tokio::select! {
        biased;
        Some(ended) = tasks.join_next() => {
            ended.map_err(Failure::failed)??;
            Err(Failure::failed("a client ended during the run"))
        }
        done = work => Ok(done),
    }
}

/// The measured processes.
enum Host {
    /// With the number of relays between publishers and viewers.
    Edge(Box<Loopback>, usize),
    Peer(Box<PeerServer>),
}

impl Host {
    /// Also returns the address for publishers, and the listener for viewers.
    async fn start(protocol: Protocol, args: &Args) -> Outcome<(Host, String, Server)> {
        if let Some(peer) = args.peer {
            return match protocol {
                Protocol::Rtmp => Host::start_peer(peer, args.tls).await,
                _ => Err(Failure::usage("--peer needs --via rtmp")),
            };
        }
        let mut config = Config {
            edge_tls: args.tls,
            ..Config::default()
        };
        let relays = args.relays.unwrap_or(0) as usize;
        if relays > 0 {
            (config.regions, config.relays, config.edges) = (&REGIONS, relays, 2);
        }
        let backbone = Loopback::start(config).await?;
        let server = match (protocol, &backbone.tls) {
            (Protocol::Rtmp, Some(tls)) => tls.rtmp.clone(),
            (Protocol::Rtmp, None) => Server::plain(&backbone.rtmp[0]),
            (_, Some(tls)) => tls.http.clone(),
            (_, None) => Server::plain(&backbone.edges[0]),
        };
        let ingest = backbone.rtmp[backbone.rtmp.len() - 1].clone();
        Ok((Host::Edge(Box::new(backbone), relays), ingest, server))
    }

    async fn start_peer(name: PeerName, tls: bool) -> Outcome<(Host, String, Server)> {
        let peer = match name {
            PeerName::Nginx => PeerServer::start(Peer::Nginx).await?,
            PeerName::Mediamtx => PeerServer::start(Peer::MediaMtx).await?,
        };
        let server = match tls {
            true => peer.rtmps.clone(),
            false => Some(Server::plain(&peer.rtmp)),
        };
        let server = server.ok_or_else(|| Failure::usage("nginx-rtmp does not support TLS"))?;
        let ingest = peer.rtmp.clone();
        Ok((Host::Peer(Box::new(peer)), ingest, server))
    }

    async fn set_mode(&self, room: &str, mode: &str) -> Outcome {
        match self {
            Host::Edge(backbone, _) => backbone.set_mode(room, mode).await,
            Host::Peer(_) => Ok(()),
        }
    }

    /// Each process on the path with its role, from the viewers to the publishers.
    fn usage(&self) -> Outcome<Vec<(&'static str, Usage)>> {
        match self {
            Host::Edge(backbone, relays) => {
                let mut path = vec![("viewer_edge", backbone.node_usage("edge-1")?)];
                for (role, id) in [("relay_1", "relay-1"), ("relay_2", "relay-2")]
                    .into_iter()
                    .take(*relays)
                {
                    path.push((role, backbone.node_usage(id)?));
                }
                if *relays > 0 {
                    path.push(("publisher_edge", backbone.node_usage("edge-2")?));
                }
                Ok(path)
            }
            Host::Peer(peer) => Ok(vec![("peer", peer.usage()?)]),
        }
    }
}
