//! `bench floor --quic`: the plainest relay that one would write with quinn, under the load of `bench fanout`. It has a
//! task for each receiver and quinn's defaults, and no cache, priorities, probes or routes.

use std::{
    error::Error,
    io,
    net::{SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use longspan_command::{
    Failure, Outcome,
    local::{child::Child, pki::Authority},
};
use longspan_relay::quic::limits::{SOCKET_BUFFER, UNI_STREAMS_OF_RELAYS};
use quinn::{
    ClientConfig, Connection, Endpoint, EndpointConfig, RecvStream, SendStream, ServerConfig,
    TokioRuntime,
    rustls::{
        RootCertStore,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use socket2::SockRef;
use tokio::{runtime::Builder, sync::broadcast, task::JoinSet};

use crate::{
    load::Load,
    node_process::{self, Processes},
    relay_chain::ANY_PORT,
    report::{self, Distribution},
    usage::Usage,
};

pub type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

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
    work: Work,
}

/// What the server does with the streams of its first connection.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Work {
    /// Sends frames of `size` bytes to all other connections, `group` of them on each stream.
    Broadcast { size: usize, group: u32 },
    /// Copies each stream to the second connection.
    Trunk,
}

/// Starts the server. Returns it with its usage while it had no connection, and with so many connections.
pub async fn start(
    processes: &mut Processes,
    work: Work,
    count: u32,
) -> Outcome<(Child, Usage, Vec<Connection>)> {
    let authority = Authority::new()?;
    let pair = authority.issue(NAME)?;
    let spec = Spec {
        listen: processes.ports.take()?,
        certificate: pair.certificate,
        key: pair.key,
        work,
    };
    let server = processes.start(NAME, "broadcast", &spec).await?;
    let empty = Usage::of_child(&server)?;
    let connections = connect(&authority.pem(), spec.listen, count).await;
    Ok((server, empty, connections.map_err(Failure::failed)?))
}

pub async fn run(subscribers: u32, load: &Load) -> Outcome<Value> {
    let (size, group) = (load.size as usize, load.group);
    let (mut processes, work) = (Processes::new()?, Work::Broadcast { size, group });
    let (server, empty, connections) = start(&mut processes, work, 1 + subscribers).await?;
    let before = Usage::of_child(&server)?;
    let latency = measure(&connections, load).await.map_err(Failure::failed)?;
    let after = Usage::of_child(&server)?;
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
        let endpoint = endpoint(None, ANY_PORT)?;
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
    let (admin, spec) = node_process::read::<Spec>(spec)?;
    let listen = || -> Fallible<_> {
        let config = ServerConfig::with_single_cert(
            vec![CertificateDer::from_pem_slice(spec.certificate.as_bytes())?],
            PrivateKeyDer::from_pem_slice(spec.key.as_bytes())?,
        )?;
        let mut runtime = Builder::new_multi_thread();
        // A second thread would only add wake-ups between the two connections.
        if matches!(spec.work, Work::Trunk) {
            runtime.worker_threads(1);
        }
        let runtime = runtime.enable_all().build()?;
        let _inside = runtime.enter();
        runtime.spawn(accept(endpoint(Some(config), spec.listen)?, spec.work));
        Ok(runtime)
    };
    let runtime = listen().map_err(Failure::failed)?;
    runtime.block_on(node_process::serve(admin, || true))
}

/// Its socket has a relay's buffers: the default ones drop parts of key frames.
fn endpoint(server: Option<ServerConfig>, address: SocketAddr) -> io::Result<Endpoint> {
    let socket = UdpSocket::bind(address)?;
    SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER)?;
    Endpoint::new(
        EndpointConfig::default(),
        server,
        socket,
        Arc::new(TokioRuntime),
    )
}

async fn copy(mut from: RecvStream, mut to: SendStream) -> Fallible {
    // As many as a relay reads at once.
    let mut chunks = [const { Bytes::new() }; 32];
    while let Some(count) = from.read_chunks(&mut chunks).await? {
        to.write_all_chunks(&mut chunks[..count]).await?;
    }
    Ok(())
}

async fn accept(endpoint: Endpoint, work: Work) -> Fallible {
    let publisher = endpoint.accept().await.ok_or("no publisher")?.await?;
    let Work::Broadcast { size, group } = work else {
        let receiver = endpoint.accept().await.ok_or("no receiver")?.await?;
        publisher.set_max_concurrent_uni_streams(UNI_STREAMS_OF_RELAYS.into());
        loop {
            tokio::spawn(copy(
                publisher.accept_uni().await?,
                receiver.open_uni().await?,
            ));
        }
    };
    let frames = broadcast::Sender::new(BACKLOG);
    tokio::spawn(read(publisher, size, frames.clone()));
    while let Some(incoming) = endpoint.accept().await {
        let frames = frames.subscribe();
        tokio::spawn(write(incoming.await?, group, frames));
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
