//! Opens connections over TCP, TLS or a Unix socket, and checks where they lead.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector, dns::Name},
    rt::TokioIo,
};
use longspan_proto::allow_list::AllowList;
use longspan_tls::{PeerCertificate, Role};
use rustls::ClientConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream, lookup_host},
    sync::OnceCell,
    task::spawn_blocking,
};
use tokio_rustls::TlsConnector;
use tower::{BoxError, Service, ServiceExt, service_fn};

use crate::tls;

/// How servers are reached. By default any address is allowed, and HTTPS trusts the system's CAs.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Used for HTTPS instead of the system's CAs.
    pub tls: Option<Arc<ClientConfig>>,
    /// The role that an HTTPS server's certificate must allow. The backbone's CA signs the certificates of all roles.
    pub server_role: Option<Role>,
    /// The only addresses to connect to. Each connection is checked, because a name can be pointed elsewhere later.
    pub allowed: Option<Arc<AllowList>>,
    /// The time limit of the TCP handshake.
    pub connect_timeout: Option<Duration>,
    /// A Unix socket to connect to instead of the URL's host.
    pub socket: Option<PathBuf>,
}

/// An open connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Connects to the host of a URL. It reads the system's CAs once, when it first needs them.
#[derive(Debug, Clone)]
pub struct Connector {
    options: Options,
    tls: Arc<OnceCell<Arc<ClientConfig>>>,
}

impl Connector {
    /// Does no I/O.
    pub fn new(mut options: Options) -> Connector {
        let tls = Arc::new(OnceCell::new_with(options.tls.take()));
        Connector { options, tls }
    }

    async fn connect(self, uri: Uri) -> Result<Box<dyn Stream>, BoxError> {
        match (&self.options.socket, uri.scheme_str()) {
            (Some(path), _) => return Ok(Box::new(UnixStream::connect(path).await?)),
            (None, Some("http")) => return Ok(Box::new(self.connect_tcp(uri).await?)),
            (None, Some("https")) => {}
            (None, _) => return Err("the URL must start with https:// or http://".into()),
        }
        let load = || async { spawn_blocking(tls::system).await? };
        let tls = TlsConnector::from(self.tls.get_or_try_init(load).await?.clone());
        let name = host(&uri).to_owned().try_into()?;
        let tcp = self.connect_tcp(uri).await?;
        let stream = tls.connect(name, tcp).await?;
        if let Some(role) = self.options.server_role {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            PeerCertificate::read(chain.first().ok_or("no certificate")?)?.check_role(role)?;
        }
        Ok(Box::new(stream))
    }

    async fn connect_tcp(&self, uri: Uri) -> Result<TcpStream, BoxError> {
        let allowed = self.options.allowed.clone();
        // `HttpConnector` does not pass IP addresses to its resolver.
        if host(&uri).parse::<IpAddr>().is_ok() {
            resolve(allowed.as_deref(), host(&uri)).await?;
        }
        let mut tcp = HttpConnector::new_with_resolver(service_fn(move |name: Name| {
            let allowed = allowed.clone();
            async move {
                let addresses = resolve(allowed.as_deref(), name.as_str()).await;
                addresses.map(Vec::into_iter)
            }
        }));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(self.options.connect_timeout);
        Ok(tcp.oneshot(uri).await?.into_inner())
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.clone().connect(uri);
        Box::pin(async move { connecting.await.map(TokioIo::new) })
    }
}

/// The allowed addresses of a host. Fails with [`io::ErrorKind::PermissionDenied`] if it has only others.
pub async fn resolve(allowed: Option<&AllowList>, host: &str) -> io::Result<Vec<SocketAddr>> {
    let addresses = lookup_host((host, 0)).await?;
    match allowed {
        Some(allowed) => allowed.filter(host, addresses),
        None => Ok(addresses.collect()),
    }
}

/// The host of a URL, without the brackets of an IPv6 address.
pub fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}
