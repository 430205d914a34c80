//! The node's ports, one on each net, and on each a QUIC endpoint for each forwarding thread.

use std::{
    fs, io,
    net::{SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    path::Path,
    sync::{Arc, Weak},
};

use aws_lc_rs::hmac;
use longspan_files::Readers;
use longspan_proto::ids::Net;
use longspan_task::essential;
use longspan_tls::Certificate;
use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, ClientConfig, EndpointConfig, Runtime, ServerConfig,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use quinn_proto::HashedConnectionIdGenerator;
use socket2::{SockRef, Socket};
use tokio::{net::TcpListener, runtime::Handle};
use tokio_util::sync::CancellationToken;

use super::{
    batch::Batching,
    limits::{CALLS_AT_FIRST, close},
    sockets, tcp,
    thread::{self, Pinned},
    transport,
    worker::{Thread, Worker},
    writers::Writers,
};
use crate::{
    config::{BindError, Config, NetConfig},
    engine::{Clock, Engine},
    neighbours::Protocol,
    probe, tls,
};

/// Attempts to find a port that is free for both UDP and TCP, where any port will do.
const PORT_ATTEMPTS: u32 = 8;

/// All ports of a node.
pub(crate) struct Endpoint {
    /// That of `internet` first.
    pub ports: Vec<Port>,
    pub client: ClientConfig,
    pub tcp: tcp::Tls,
    /// What this node shows others.
    pub certificate: Arc<Certificate>,
    /// Of each thread. Owned by their tasks, so that they end with the node.
    pub writers: Vec<Weak<Writers>>,
    server: ServerConfig,
    config: EndpointConfig,
    clock: Clock,
}

/// The node on one net.
pub(crate) struct Port {
    pub net: Net,
    /// With the bound address.
    pub config: NetConfig,
    pub workers: Vec<Arc<Worker>>,
    /// Until the task that accepts connections takes it.
    pub listener: Mutex<Option<TcpListener>>,
    /// If the net has a device: copies of its sockets, until the task that follows the device takes them.
    pub bound: Mutex<Vec<Socket>>,
}

impl Port {
    /// The one that talks to this address.
    pub fn worker(&self, peer: SocketAddr) -> &Arc<Worker> {
        &self.workers[sockets::index_of(peer, self.workers.len())]
    }
}

impl Endpoint {
    /// The bound address on `internet`.
    pub fn address(&self) -> SocketAddr {
        self.ports[0].config.listen
    }

    pub fn port(&self, net: &Net) -> Option<&Port> {
        self.ports.iter().find(|port| port.net == *net)
    }

    /// An endpoint for the one connection inside a TCP connection.
    pub fn over_tcp(
        &self,
        port: &Port,
        socket: Arc<tcp::Socket>,
        is_server: bool,
    ) -> io::Result<Arc<Worker>> {
        let thread = port.worker(socket.remote).thread.clone();
        let (broken, runtime) = (
            socket.broken.clone(),
            Pinned::of_connection(thread.runtime.clone()),
        );
        let (quic, probes) = self.quic(socket, runtime, is_server)?;
        Ok(Arc::new(Worker {
            net: port.net.clone(),
            protocol: Protocol::Tcp,
            thread,
            quic,
            probes,
            broken,
        }))
    }

    /// An endpoint on a port of its own, which dials one connection. Its socket sends until `broken` is cancelled.
    pub fn on_new_port(&self, port: &Port, thread: &Thread) -> io::Result<Arc<Worker>> {
        let at = sockets::Binding {
            address: SocketAddr::new(port.config.listen.ip(), 0),
            device: port.config.device.as_deref(),
            is_free: false,
        };
        let broken = CancellationToken::new();
        let socket = thread.socket(sockets::bind(at, false)?, broken.clone())?;
        let runtime = Pinned::of_connection(thread.runtime.clone());
        let (quic, probes) = self.quic(socket, runtime, false)?;
        Ok(Arc::new(Worker {
            net: port.net.clone(),
            protocol: Protocol::Udp,
            thread: thread.clone(),
            quic,
            probes,
            broken,
        }))
    }

    fn quic(
        &self,
        socket: Arc<dyn AsyncUdpSocket>,
        runtime: Pinned,
        is_server: bool,
    ) -> io::Result<(quinn::Endpoint, Arc<probe::Socket>)> {
        let probes = Arc::new(probe::Socket::new(socket, self.clock));
        let (config, server) = (self.config.clone(), is_server.then(|| self.server.clone()));
        let quic = quinn::Endpoint::new_with_abstract_socket(
            config,
            server,
            probes.clone(),
            Arc::new(runtime),
        )?;
        Ok((quic, probes))
    }

    fn open(
        &self,
        node: &Config,
        net: Net,
        config: &NetConfig,
        threads: &[Thread],
    ) -> io::Result<Port> {
        let mut config = config.clone();
        config.tcp &= node.hooks.socket.is_none();
        // The kernel stops dividing packets among sockets that are bound to a device again.
        let count = if config.device.is_some() {
            1
        } else {
            threads.len()
        };
        let (sockets, listener) = listen(&config, count, &net)?;
        let all = sockets
            .iter()
            .map(SockRef::from)
            .chain(listener.iter().map(SockRef::from));
        let bound = all
            .filter(|_| config.device.is_some())
            .map(|socket| socket.try_clone());
        let bound = Mutex::new(bound.collect::<io::Result<_>>()?);
        config.listen = sockets[0].local_addr()?;
        let worker = |(socket, thread): (UdpSocket, &Thread)| {
            let mut socket = thread.socket(socket, CancellationToken::new())?;
            if let Some(wrap) = &node.hooks.socket {
                socket = wrap(socket);
            }
            let (quic, probes) = self.quic(socket, Pinned::new(thread.runtime.clone()), true)?;
            Ok(Arc::new(Worker {
                net: net.clone(),
                protocol: Protocol::Udp,
                thread: thread.clone(),
                quic,
                probes,
                broken: CancellationToken::new(),
            }))
        };
        let workers: io::Result<_> = sockets.into_iter().zip(threads).map(worker).collect();
        Ok(Port {
            workers: workers?,
            net,
            config,
            listener: Mutex::new(listener),
            bound,
        })
    }

    /// Closes what is still open, and waits until no connection is left.
    pub async fn close(&self, reason: &[u8]) {
        let workers = || self.ports.iter().flat_map(|port| &port.workers);
        for worker in workers() {
            worker.quic.close(close::DONE.into(), reason);
        }
        for worker in workers() {
            worker.quic.wait_idle().await;
        }
    }
}

/// Opens the ports and listens. The threads run until `end`.
pub(crate) fn bind(
    config: &Config,
    engine: &Arc<Engine>,
    end: &CancellationToken,
) -> Result<Endpoint, BindError> {
    let tls = tls::configs(&config.tls, &config.node).map_err(|e| config.tls.locate(e))?;
    let tcp = tcp::Tls::new(&tls);
    let calls = config.limits.calls_per_peer.min(CALLS_AT_FIRST);
    let transport = Arc::new(transport::config(&config.transport, calls));
    let unusable = |why: String| {
        BindError::Tls(tls::Error::Parse {
            what: "certificate and key",
            why,
        })
    };
    let server = QuicServerConfig::try_from(tls.server).map_err(|e| unusable(e.to_string()))?;
    let mut server = ServerConfig::with_crypto(Arc::new(server));
    server
        .transport_config(transport.clone())
        .max_incoming(config.limits.handshakes)
        // A link is identified by its addresses: a node that moves connects again.
        .migration(false);
    let client = QuicClientConfig::try_from(tls.client).map_err(|e| unusable(e.to_string()))?;
    let mut client = ClientConfig::new(Arc::new(client));
    client.transport_config(transport);

    let reset_key = reset_key(config.data_dir.as_deref())?;
    let id_key = id_key(&reset_key);
    let mut quic = EndpointConfig::new(Arc::new(reset_key));
    quic.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    // The fixed bit distinguishes QUIC packets from probes.
    quic.grease_quic_bit(false);

    let failed = |address, source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Socket { address, source },
    };
    let threads = (0..config.threads.max(1)).map(|index| Thread::start(config, index, engine, end));
    let threads: io::Result<(Vec<Thread>, Vec<_>)> = threads.collect();
    let (threads, writers) = threads.map_err(|error| failed(config.internet.listen, error))?;
    let mut endpoint = Endpoint {
        ports: Vec::new(),
        client,
        tcp,
        certificate: tls.own,
        writers,
        server,
        config: quic,
        clock: engine.clock(),
    };
    for (net, on_net) in config.all_nets() {
        let port = endpoint.open(config, net, on_net, &threads);
        endpoint
            .ports
            .push(port.map_err(|error| failed(on_net.listen, error))?);
    }
    Ok(endpoint)
}

/// Without its TCP port a node still works, and dials others over TCP. It also starts while a net other than `internet`
/// lacks its interface or address, as during an outage of its line.
fn listen(
    config: &NetConfig,
    threads: usize,
    net: &Net,
) -> io::Result<(Vec<UdpSocket>, Option<TcpListener>)> {
    let mut at = sockets::Binding {
        address: config.listen,
        device: config.device.as_deref(),
        is_free: false,
    };
    if let Some(name) = at
        .device
        .take_if(|name| sockets::device_index(name).is_none())
    {
        tracing::warn!(%net, "this machine has no network interface {name}; the net will use it when it appears");
    }
    let mut attempts = if config.listen.port() == 0 {
        PORT_ATTEMPTS
    } else {
        1
    };
    loop {
        let sockets = match sockets::open(at, threads) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrNotAvailable
                    && !at.is_free
                    && *net != Net::internet() =>
            {
                tracing::warn!(%net, "this machine does not have the address {}; the net is down until it does", at.address.ip());
                at.is_free = true;
                continue;
            }
            other => other?,
        };
        let address = sockets[0].local_addr()?;
        attempts -= 1;
        match config
            .tcp
            .then(|| tcp::listen(sockets::Binding { address, ..at }))
            .transpose()
        {
            Ok(listener) => return Ok((sockets, listener)),
            Err(_) if attempts > 0 => {}
            Err(error) => {
                tracing::warn!(
                    "cannot listen on {address}/tcp, so nodes without UDP cannot dial this one: {error}"
                );
                return Ok((sockets, None));
            }
        }
    }
}

impl Thread {
    fn start(
        config: &Config,
        index: usize,
        engine: &Arc<Engine>,
        end: &CancellationToken,
    ) -> io::Result<(Thread, Weak<Writers>)> {
        let (runtime, id) = match config.threads {
            0 => (Handle::current(), None),
            _ => thread::start(index, end.clone()).map(|(runtime, id)| (runtime, Some(id)))?,
        };
        let writers = Arc::new(Writers::default());
        let writing = essential("QUIC writers", writers.clone().run(engine.clone()));
        runtime.spawn(end.clone().run_until_cancelled_owned(writing));
        Ok((Thread { runtime, index, id }, Arc::downgrade(&writers)))
    }

    fn socket(
        &self,
        socket: UdpSocket,
        end: CancellationToken,
    ) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let fd = socket.as_raw_fd();
        let socket = Pinned::new(self.runtime.clone()).wrap_udp_socket(socket)?;
        let Some(id) = self.id else { return Ok(socket) };
        let socket = Batching::new(socket, fd, id);
        let sending = essential("UDP batching", socket.clone().run());
        self.runtime.spawn(end.run_until_cancelled_owned(sending));
        Ok(socket)
    }
}

/// The key of stateless resets. With a data directory it survives a restart, so that peers recognise the new
/// process's resets.
fn reset_key(data_dir: Option<&Path>) -> Result<hmac::Key, BindError> {
    let fresh = || rand::random::<[u8; 64]>();
    let key = match data_dir {
        None => fresh(),
        Some(dir) => {
            let failed = |source| BindError::DataDir {
                path: dir.to_owned(),
                source,
            };
            fs::create_dir_all(dir).map_err(failed)?;
            let path = dir.join("stateless-reset.key");
            match fs::read(&path).map(<[u8; 64]>::try_from) {
                Ok(Ok(key)) => key,
                // A damaged key is replaced: peers of the old process wait for one idle timeout.
                Ok(Err(_)) => store(&path, fresh()).map_err(failed)?,
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    store(&path, fresh()).map_err(failed)?
                }
                Err(e) => return Err(failed(e)),
            }
        }
    };
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

/// The key of connection ids. A node answers a packet of an unknown connection with a reset only if the id is one of
/// its own, so it must recognise those from before a restart.
fn id_key(reset_key: &hmac::Key) -> u64 {
    // The input is longer than any connection id; those are signed with the same key for reset tokens.
    let tag = hmac::sign(reset_key, b"longspan connection ids");
    let first = tag.as_ref().iter().take(8);
    first.fold(0, |key, byte| key << 8 | u64::from(*byte))
}

fn store(path: &Path, key: [u8; 64]) -> io::Result<[u8; 64]> {
    longspan_files::replace(path, &key, Readers::Owner)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_restarted_node_has_the_keys_of_before() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("stateless-reset.key");
        let key = || id_key(&reset_key(Some(folder.path())).expect("a key"));
        let first = key();
        assert_eq!(key(), first);
        let mode = fs::metadata(&file).expect("it is kept").permissions();
        assert_eq!(mode.mode() & 0o777, 0o600);

        // A damaged file is replaced, not overwritten.
        fs::write(&file, "half").expect("written");
        let damaged = folder.path().join("damaged");
        fs::hard_link(&file, &damaged).expect("linked");
        let second = key();
        assert_ne!(second, first);
        assert_eq!(key(), second);
        assert_eq!(fs::read(&damaged).expect("there"), b"half");
    }
}
