//! `bench floor --quic`: the plainest relay that one would write with quinn, under the load of `bench fanout`. It has a
//! task for each receiver and quinn's defaults, and no cache, priorities, probes or routes.

use std::{
    error::Error,
    fs, io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use longspan_command::{Failure, Outcome, local::pki::Authority};
use quinn::{
    ClientConfig, Connection, Endpoint, ServerConfig,
    rustls::{
        RootCertStore,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{sync::broadcast, task::JoinSet};

use super::{
    load::Load,
    node_process::NodeProcess,
    node_spec::LISTENING,
    relay_chain::{ANY_PORT, free_addresses},
    report::{self, Distribution},
};

type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const NAME: &str = "broadcast";
/// Frames that a receiver may lag behind.
const BACKLOG: usize = 4_096;
/// How long the last frame is waited for.
const PATIENCE: Duration = Duration::from_secs(30);

/// What the server is told.
#[derive(Serialize, Deserialize)]
struct Spec {
    listen: SocketAddr,
    certificate: String,
    key: String,
    size: usize,
    group: u32,
}

pub async fn run(subscribers: u32, load: &Load) -> Outcome<Value> {
    let authority = Authority::new()?;
    let pair = authority.issue(NAME)?;
    let spec = Spec {
        listen: free_addresses(1)?[0],
        certificate: pair.certificate,
        key: pair.key,
        size: load.size as usize,
        group: load.group,
    };
    let file = tempfile::NamedTempFile::new().map_err(Failure::failed)?;
    serde_json::to_writer(&file, &spec).map_err(Failure::failed)?;
    let server = NodeProcess::start(NAME, "broadcast", file.path())?;
    let empty = server.usage()?;
    let connections = connect(&authority.pem(), spec.listen, 1 + subscribers).await;
    let connections = connections.map_err(Failure::failed)?;
    let before = server.usage()?;
    let latency = measure(&connections, load).await.map_err(Failure::failed)?;
    let after = server.usage()?;
    let (cpu_us, delivered) = (after.cpu_us - before.cpu_us, latency.count());
    Ok(report::report(
        0,
        json!({
            "delivered_per_s": delivered / load.seconds,
            "cpu_us_per_frame": report::round(cpu_us as f64 / delivered as f64, 2),
            "cpu_s_per_gbit": report::cpu_s_per_gbit(cpu_us, delivered, load.size),
            "latency_ms": latency.json(),
            "rss_bytes_per_receiver": after.rss_bytes.saturating_sub(empty.rss_bytes) / u64::from(subscribers),
            "rss_bytes": after.rss_bytes,
        }),
    ))
}

/// Each connection has a socket of its own.
async fn connect(ca: &str, server: SocketAddr, count: u32) -> Fallible<Vec<Connection>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes())?)?;
    let config = ClientConfig::with_root_certificates(Arc::new(roots))?;
    let mut connections = Vec::new();
    for _ in 0..count {
        let endpoint = Endpoint::client(ANY_PORT)?;
        connections.push(endpoint.connect_with(config.clone(), server, NAME)?.await?);
    }
    Ok(connections)
}

/// The first connection publishes, the others receive.
async fn measure(connections: &[Connection], load: &Load) -> Fallible<Distribution> {
    let (began, size) = (Instant::now(), load.size as usize);
    let frames = u64::from(load.fps) * load.seconds;
    let receivers = connections[1..].iter().cloned();
    let receivers: JoinSet<_> = receivers
        .map(|conn| receive(conn, size, frames, began))
        .collect();
    let mut stream = connections[0].open_uni().await?;
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / load.fps);
    for _ in 0..frames {
        ticks.tick().await;
        let mut frame = BytesMut::zeroed(size);
        (&mut frame[..]).put_u64(began.elapsed().as_micros() as u64);
        stream.write_chunk(frame.freeze()).await?;
    }
    let mut latency = Distribution::new();
    for received in tokio::time::timeout(PATIENCE, receivers.join_all()).await? {
        latency.add(&received?);
    }
    Ok(latency)
}

async fn receive(
    conn: Connection,
    size: usize,
    frames: u64,
    began: Instant,
) -> Fallible<Distribution> {
    let (mut latency, mut frame) = (Distribution::new(), vec![0; size]);
    while latency.count() < frames {
        let mut group = conn.accept_uni().await?;
        while latency.count() < frames && group.read_exact(&mut frame).await.is_ok() {
            latency.record_us(began.elapsed().as_micros() as u64 - (&frame[..]).get_u64());
        }
    }
    Ok(latency)
}

/// The server's process. It ends with its standard input.
pub fn serve(spec: &Path) -> Outcome {
    let listen = || -> Fallible {
        let spec: Spec = serde_json::from_slice(&fs::read(spec)?)?;
        let config = ServerConfig::with_single_cert(
            vec![CertificateDer::from_pem_slice(spec.certificate.as_bytes())?],
            PrivateKeyDer::from_pem_slice(spec.key.as_bytes())?,
        )?;
        let runtime = tokio::runtime::Runtime::new()?;
        let _inside = runtime.enter();
        runtime.spawn(accept(Endpoint::server(config, spec.listen)?, spec));
        println!("{LISTENING}");
        io::copy(&mut io::stdin(), &mut io::sink())?;
        Ok(())
    };
    listen().map_err(Failure::failed)
}

async fn accept(endpoint: Endpoint, spec: Spec) -> Fallible {
    let frames = broadcast::Sender::new(BACKLOG);
    let publisher = endpoint.accept().await.ok_or("no publisher")?.await?;
    tokio::spawn(read(publisher, spec.size, frames.clone()));
    while let Some(incoming) = endpoint.accept().await {
        let frames = frames.subscribe();
        tokio::spawn(write(incoming.await?, spec.group, frames));
    }
    Ok(())
}

async fn read(conn: Connection, size: usize, frames: broadcast::Sender<Bytes>) -> Fallible {
    let mut stream = conn.accept_uni().await?;
    loop {
        let mut frame = vec![0; size];
        stream.read_exact(&mut frame).await?;
        frames.send(frame.into())?;
    }
}

async fn write(conn: Connection, group: u32, mut frames: broadcast::Receiver<Bytes>) -> Fallible {
    loop {
        let mut stream = conn.open_uni().await?;
        for _ in 0..group {
            stream.write_chunk(frames.recv().await?).await?;
        }
    }
}
