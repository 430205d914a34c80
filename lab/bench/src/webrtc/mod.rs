//! One publisher and many viewers over WebRTC at one edge.
//!
//! Viewers are whole clients (str0m), each with a socket of its own: they decrypt, acknowledge, and ask for lost
//! packets as browsers do.
//!
//! * `media`: the published stream.
//! * `connection`: a client; `client`: what it sends and receives.
//! * `janus`: another server beside ours.
//! * `meeting`: classes in which everybody publishes; `member`: one of their participants.

mod client;
mod connection;
mod janus;
mod media;
pub mod meeting;
mod member;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use longspan_command::{Outcome, Role, open_files};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::{client::Clients, connection::Connection, media::Source};
use crate::{
    cost::Meter,
    load::Load,
    loopback::{Config, Loopback},
    report,
    usage::Usage,
};

/// Viewers that connect at the same time.
const MAX_CONNECTING: usize = 16;
/// Until a server has estimated what the viewers' links carry.
const SETTLE: Duration = Duration::from_secs(5);

/// Who serves the viewers.
#[derive(Debug, Clone)]
pub enum ServerKind {
    /// An edge of ours.
    Edge,
    /// Janus, with as many threads for all viewers, or one for each.
    Janus { threads: Option<u32> },
}

/// Measures what a stream costs its server with `viewers` viewers.
pub async fn run(kind: ServerKind, viewers: u32, load: &Load) -> Outcome<Value> {
    open_files::raise();
    str0m::crypto::from_feature_flags().install_process_default();
    let server = Server::start(kind).await?;
    let mut clients = Clients::default();
    let source = Source::lesson(load.shape());
    server.publish(source, &mut clients).await?;
    // The stream is known before anybody asks for it.
    sleep(SETTLE).await;
    let empty = server.usage()?;

    eprintln!("connecting {viewers} viewers");
    let connecting = stream::iter(0..viewers).map(|_| server.watch());
    let mut connected = connecting.buffer_unordered(MAX_CONNECTING);
    while let Some(connection) = connected.next().await {
        clients.add(connection?, None, true);
    }
    clients.wait_for_packets().await?;
    sleep(SETTLE).await;

    let meter = Meter::start(empty, server.usage()?);
    let took = clients.measure(Duration::from_secs(load.seconds)).await;
    let cost = meter.stop(server.usage()?);
    let received = clients.finish().await?;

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
    Janus(Box<janus::Janus>),
}

impl Server {
    async fn start(kind: ServerKind) -> Outcome<Server> {
        Ok(match kind {
            ServerKind::Edge => Server::Edge(Box::new(Loopback::start(Config::default()).await?)),
            ServerKind::Janus { threads } => {
                Server::Janus(Box::new(janus::Janus::start(threads).await?))
            }
        })
    }

    async fn publish(&self, source: Source, clients: &mut Clients) -> Outcome {
        match self {
            Server::Edge(backbone) => {
                let url = format!("http://{}/whip/bench/lesson", backbone.edges[0]);
                clients.add(Connection::publish(&url).await?, Some(source), false);
            }
            Server::Janus(janus) => janus.publish(source)?,
        }
        Ok(())
    }

    async fn watch(&self) -> Outcome<Connection> {
        match self {
            Server::Edge(backbone) => {
                Connection::watch(&format!("http://{}/whep/bench/lesson", backbone.edges[0])).await
            }
            Server::Janus(janus) => janus.watch().await,
        }
    }

    fn usage(&self) -> Outcome<Usage> {
        match self {
            Server::Edge(backbone) => backbone.usage(Role::Edge),
            Server::Janus(janus) => janus.usage(),
        }
    }
}
