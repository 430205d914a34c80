//! The node's UDP port, and on it a QUIC endpoint for each forwarding thread.

use std::{
    fs, io,
    net::{SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    path::Path,
    sync::Arc,
};

use aws_lc_rs::hmac;
use longspan_files::Readers;
use longspan_task::essential;
use longspan_tls::Certificate;
use quinn::{
    ClientConfig, EndpointConfig, Runtime, ServerConfig,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use quinn_proto::HashedConnectionIdGenerator;
use tokio_util::sync::CancellationToken;

use super::{
    batch::Batching,
    limits::{CALLS_AT_FIRST, close},
    sockets,
    thread::{self, Pinned},
    transport,
    writers::Writers,
};
use crate::{
    config::{BindError, Config},
    engine::Engine,
    probe, tls,
};

/// QUIC and probes on one port.
pub(crate) struct Endpoint {
    pub workers: Vec<Worker>,
    pub client: ClientConfig,
    pub address: SocketAddr,
    /// What this node shows others.
    pub certificate: Arc<Certificate>,
}

/// A forwarding thread with its socket and its share of the connections.
pub(crate) struct Worker {
    pub runtime: tokio::runtime::Handle,
    pub quic: quinn::Endpoint,
    pub probes: Arc<probe::Socket>,
    pub writers: Arc<Writers>,
}

impl Endpoint {
    /// The one that talks to this address.
    pub fn worker(&self, peer: SocketAddr) -> &Worker {
        &self.workers[sockets::index_of(peer, self.workers.len())]
    }

    /// Closes what is still open, and waits until no connection is left.
    pub async fn close(&self, reason: &[u8]) {
        for worker in &self.workers {
            worker.quic.close(close::DONE.into(), reason);
        }
        for worker in &self.workers {
            worker.quic.wait_idle().await;
        }
    }
}

/// Opens the port and listens. The threads run until `end`.
pub(crate) fn bind(
    config: &Config,
    engine: &Arc<Engine>,
    end: &CancellationToken,
) -> Result<Endpoint, BindError> {
    let tls = tls::configs(&config.tls, &config.node).map_err(|e| config.tls.locate(e))?;
    let address = config.listen;
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Socket { address, source },
    };
    let sockets = sockets::open(address, config.threads).map_err(failed)?;
    let address = sockets[0].local_addr().map_err(failed)?;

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
    let mut endpoint = EndpointConfig::new(Arc::new(reset_key));
    endpoint.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    // The fixed bit distinguishes QUIC packets from probes.
    endpoint.grease_quic_bit(false);
    let worker = |(index, socket)| {
        let (runtime, mut socket) = start(config, index, socket, end)?;
        if let Some(wrap) = &config.hooks.socket {
            socket = wrap(socket);
        }
        let probes = Arc::new(probe::Socket::new(socket, engine.clock()));
        let quic = quinn::Endpoint::new_with_abstract_socket(
            endpoint.clone(),
            Some(server.clone()),
            probes.clone(),
            Arc::new(Pinned::new(runtime.clone())),
        )?;
        let writers = Arc::new(Writers::default());
        let writing = essential("QUIC writers", writers.clone().run(engine.clone()));
        runtime.spawn(end.clone().run_until_cancelled_owned(writing));
        Ok(Worker {
            runtime,
            quic,
            probes,
            writers,
        })
    };
    let workers: io::Result<_> = sockets.into_iter().enumerate().map(worker).collect();
    Ok(Endpoint {
        workers: workers.map_err(failed)?,
        client,
        address,
        certificate: tls.own,
    })
}

/// The runtime of a worker, and its socket there.
fn start(
    config: &Config,
    index: usize,
    socket: UdpSocket,
    end: &CancellationToken,
) -> io::Result<(tokio::runtime::Handle, Arc<dyn quinn::AsyncUdpSocket>)> {
    if config.threads == 0 {
        let runtime = tokio::runtime::Handle::current();
        return Ok((
            runtime.clone(),
            Pinned::new(runtime).wrap_udp_socket(socket)?,
        ));
    }
    let (runtime, thread) = thread::start(index, end.clone())?;
    let fd = socket.as_raw_fd();
    let socket = Batching::new(
        Pinned::new(runtime.clone()).wrap_udp_socket(socket)?,
        fd,
        thread,
    );
    runtime.spawn(essential("UDP batching", socket.clone().run()));
    Ok((runtime, socket))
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
