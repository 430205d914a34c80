//! Handshakes with clients that need no certificate of ours: users.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs::default_provider,
    version::{TLS12, TLS13},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{Certificate, Error};

/// A connection whose handshake is done.
pub type Stream = TlsStream<TcpStream>;

/// How long a handshake may take.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(10);

/// Makes TLS connections of TCP connections. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor(TlsAcceptor);

impl Acceptor {
    /// Shows `own` to everybody. `protocols` are those offered by ALPN (RFC 7301), the best first; none: a client's
    /// own list is ignored.
    pub fn new(own: Arc<Certificate>, protocols: &[&str]) -> Result<Acceptor, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(|error| Error(error.to_string()))?
            .with_no_client_auth()
            .with_cert_resolver(own);
        config.alpn_protocols = protocols
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();
        Ok(Acceptor(TlsAcceptor::from(Arc::new(config))))
    }

    /// Its configuration, for a [`Listener`](crate::Listener).
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.config().clone()
    }

    /// Waits for the handshake, at most 10 s.
    pub fn accept(&self, tcp: TcpStream) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move { timeout(HANDSHAKE, self.0.accept(tcp)).await? })
    }
}
