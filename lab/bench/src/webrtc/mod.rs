//! One publisher and many viewers over WebRTC at one edge.
//!
//! Viewers are whole clients (str0m), each with a socket of its own: they decrypt, acknowledge, and ask for lost
//! packets as browsers do.
//!
//! * `media`: the published stream.
//! * `connection`: a client; `viewer`: what one receives.
//! * `janus`: another server beside ours.

mod connection;
#[cfg(feature = "peers")]
mod janus;
mod media;
mod viewer;

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use longspan_command::{Failure, Outcome, Role, open_files};
use serde_json::{Value, json};
use str0m::Event;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    connection::Connection,
    media::Packet,
    viewer::{Phase, Received, Viewer},
};
use crate::{
    load::Load,
    report,
    room_log::backbone::{LocalBackbone, Options},
    usage::Usage,
};

/// Viewers that connect at the same time.
const MAX_CONNECTING: usize = 16;
/// Time limit for the first packet of each viewer.
const FIRST_PACKET_TIMEOUT: Duration = Duration::from_secs(30);
/// Until a server has estimated what the viewers' links carry.
const SETTLE: Duration = Duration::from_secs(5);
/// How late packets may be. Then they count as lost.
const LATE: Duration = Duration::from_secs(2);
const PACKET_QUEUE: usize = 1_024;

/// Who serves the viewers.
#[derive(Debug, Clone)]
pub enum ServerKind {
    /// An edge of ours, from this binary or another.
    Edge { binary: Option<PathBuf> },
    /// Janus, with as many threads for all viewers, or one for each.
    #[cfg(feature = "peers")]
    Janus { threads: Option<u32> },
}

/// Measures what a stream costs its server with `viewers` viewers.
pub async fn run(kind: ServerKind, viewers: u32, load: &Load) -> Outcome<Value> {
    open_files::raise();
    str0m::crypto::from_feature_flags().install_process_default();
    let server = Server::start(kind).await?;
    let _publisher = server.publish(load).await?;
    // The stream is known before anybody asks for it.
    sleep(SETTLE).await;
    let empty = server.usage()?.rss_bytes;

    eprintln!("connecting {viewers} viewers");
    let (phase, phases) = watch::channel(Phase::Before);
    let (watching, mut count) = watch::channel(0u32);
    let watching = Arc::new(watching);
    let mut tasks = JoinSet::new();
    let connecting = stream::iter(0..viewers).map(|_| server.watch());
    let mut connected = connecting.buffer_unordered(MAX_CONNECTING);
    while let Some(connection) = connected.next().await {
        let viewer = Viewer::new(connection?, phases.clone());
        tasks.spawn(viewer.run(watching.clone()));
    }
    let all = timeout(FIRST_PACKET_TIMEOUT, count.wait_for(|n| *n == viewers));
    if all.await.is_err() {
        let count = *count.borrow();
        return Err(Failure::failed(format!(
            "{count} of {viewers} viewers received a packet within {FIRST_PACKET_TIMEOUT:?}"
        )));
    }
    sleep(SETTLE).await;

    let duration = Duration::from_secs(load.seconds);
    eprintln!("measuring for {duration:?}");
    let own_usage = || Usage::of(std::process::id()).map_or(0, |usage| usage.cpu_us);
    let (before, own_before) = (server.usage()?, own_usage());
    let began = Instant::now();
    phase.send_replace(Phase::Measured);
    sleep(duration).await;
    phase.send_replace(Phase::Late);
    let took = began.elapsed().as_secs_f64();
    let (after, own_after) = (server.usage()?, own_usage());
    sleep(LATE).await;
    phase.send_replace(Phase::After);
    let mut received = Received::default();
    let all = async {
        while let Some(of_viewer) = tasks.join_next().await {
            received.add(&of_viewer.map_err(Failure::failed)??);
        }
        Ok(())
    };
    let ended = timeout(FIRST_PACKET_TIMEOUT, all).await;
    ended.map_err(|_| Failure::failed("some viewers stopped receiving packets"))??;

    let per_packet = |cpu_us: u64| report::round(cpu_us as f64 / received.packets.max(1) as f64, 2);
    let cpu_us = after.cpu_us - before.cpu_us;
    let gbit = received.bytes as f64 * 8.0 / 1e9;
    Ok(report::report(
        0,
        json!({
            "delivered_per_s": report::round(received.packets as f64 / took, 1),
            "bytes_per_s": report::round(received.bytes as f64 / took, 0),
            "cpu_us_per_packet": per_packet(cpu_us),
            "cpu_s_per_gbit": report::round(cpu_us as f64 / 1e6 / gbit, 3),
            "latency_ms": received.latency.json(),
            "rss_bytes_per_receiver": after.rss_bytes.saturating_sub(empty) / u64::from(viewers),
            "rss_bytes": after.rss_bytes,
            "lost": received.lost,
            // The load uses CPU time that the server cannot have.
            "generator_cpu_us_per_packet": per_packet(own_after - own_before),
        }),
    ))
}

enum Server {
    Edge(Box<LocalBackbone>),
    #[cfg(feature = "peers")]
    Janus(Arc<janus::Janus>),
}

impl Server {
    async fn start(kind: ServerKind) -> Outcome<Server> {
        Ok(match kind {
            ServerKind::Edge { binary } => {
                let (dir, options) = (std::env::temp_dir(), Options { tls: false, binary });
                Server::Edge(Box::new(
                    LocalBackbone::start_with(1, &dir, &options).await?,
                ))
            }
            #[cfg(feature = "peers")]
            ServerKind::Janus { threads } => {
                Server::Janus(Arc::new(janus::Janus::start(threads).await?))
            }
        })
    }

    /// Publishes the stream until the result is dropped.
    async fn publish(&self, load: &Load) -> Outcome<JoinSet<()>> {
        let sizes = load.frame_sizes();
        let mut tasks = JoinSet::new();
        match self {
            Server::Edge(backbone) => {
                let url = format!("http://{}/whip/bench/lesson", backbone.edges[0]);
                let connection = Connection::publish(&url).await?;
                let (packets, queue) = mpsc::channel(PACKET_QUEUE);
                tasks.spawn(async {
                    if let Err(error) = publish(connection, queue).await {
                        eprintln!("the publisher stopped: {error}");
                    }
                });
                tasks.spawn(media::run(sizes, move |packet| {
                    // Full until it has connected.
                    let _ = packets.try_send(packet);
                }));
            }
            #[cfg(feature = "peers")]
            Server::Janus(janus) => {
                let janus = janus.clone();
                tasks.spawn(media::run(sizes, move |packet| janus.publish(&packet)));
            }
        }
        Ok(tasks)
    }

    async fn watch(&self) -> Outcome<Connection> {
        match self {
            Server::Edge(backbone) => {
                Connection::watch(&format!("http://{}/whep/bench/lesson", backbone.edges[0])).await
            }
            #[cfg(feature = "peers")]
            Server::Janus(janus) => janus.watch().await,
        }
    }

    fn usage(&self) -> Outcome<Usage> {
        match self {
            Server::Edge(backbone) => backbone.usage(Role::Edge),
            #[cfg(feature = "peers")]
            Server::Janus(janus) => janus.usage(),
        }
    }
}

async fn publish(mut connection: Connection, mut packets: mpsc::Receiver<Packet>) -> Outcome {
    while !matches!(connection.next().await?, Event::Connected) {}
    loop {
        tokio::select! {
            event = connection.next() => drop(event?),
            packet = packets.recv() => match packet {
                Some(packet) => connection.write(&packet),
                None => return Ok(()),
            }
        }
    }
}
