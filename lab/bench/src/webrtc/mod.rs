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

#[cfg(feature = "peers")]
use std::sync::Arc;
use std::{path::PathBuf, time::Duration};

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
    cost::Meter,
    load::{Load, Started},
    loopback::{Config, Loopback},
    report,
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
    let empty = server.usage()?;

    eprintln!("connecting {viewers} viewers");
    let (phase, phases) = watch::channel(Phase::Before);
    let watching = Started::default();
    let mut tasks = JoinSet::new();
    let connecting = stream::iter(0..viewers).map(|_| server.watch());
    let mut connected = connecting.buffer_unordered(MAX_CONNECTING);
    while let Some(connection) = connected.next().await {
        let viewer = Viewer::new(connection?, phases.clone());
        tasks.spawn(viewer.run(watching.clone()));
    }
    watching.wait(viewers, FIRST_PACKET_TIMEOUT).await?;
    sleep(SETTLE).await;

    let duration = Duration::from_secs(load.seconds);
    eprintln!("measuring for {duration:?}");
    let meter = Meter::start(empty, server.usage()?);
    let began = Instant::now();
    phase.send_replace(Phase::Measured);
    sleep(duration).await;
    phase.send_replace(Phase::Late);
    let took = began.elapsed().as_secs_f64();
    let cost = meter.stop(server.usage()?);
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

    let cost = cost.json(viewers, "packet", received.packets, received.bytes);
    let figures = json!({
        "delivered_per_s": report::round(received.packets as f64 / took, 1),
        "bytes_per_s": report::round(received.bytes as f64 / took, 0),
        "latency_ms": received.latency.json(),
        "lost": received.lost,
    });
    Ok(report::report(0, report::merge(figures, cost)))
}

enum Server {
    Edge(Box<Loopback>),
    #[cfg(feature = "peers")]
    Janus(Arc<janus::Janus>),
}

impl Server {
    async fn start(kind: ServerKind) -> Outcome<Server> {
        Ok(match kind {
            ServerKind::Edge { binary } => {
                let config = Config {
                    binary: binary.as_deref(),
                    ..Config::default()
                };
                Server::Edge(Box::new(Loopback::start(config).await?))
            }
            #[cfg(feature = "peers")]
            ServerKind::Janus { threads } => {
                Server::Janus(Arc::new(janus::Janus::start(threads).await?))
            }
        })
    }

    /// Publishes the stream until the result is dropped.
    async fn publish(&self, load: &Load) -> Outcome<JoinSet<()>> {
        let sizes = load.shape();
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
