//! A TCP listener with a limited number of connections, for HTTP and RTMP, with TLS or without.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use longspan_proto::share::UNKNOWN;
use longspan_rooms::{
    metrics::rejected,
    pools::{Pool, Slot, User},
};
use longspan_streams::Streams;
use longspan_tls::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};
use tokio_util::either::Either;

use crate::proxy_protocol;

/// The pause after a failed accept, usually because the process is out of file descriptors: some
/// will be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connections that wait to be accepted; the kernel caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 1_024;

/// The kernel takes no further packet for a connection that has this many bytes unsent (`TCP_NOTSENT_LOWAT`). By default
/// it takes megabytes, which hide a slow viewer and delay its audio by a minute.
const MAX_UNSENT: u32 = 16 * 1024;

/// The time before and between TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// The error of a connection that [needs TLS](Accepted::needs_tls).
pub(crate) const TLS_REQUIRED: &str = "tls_required";

/// A listener that accepts a bounded number of connections at once.
pub(crate) struct Listener {
    tcp: TcpListener,
    tls: Option<Acceptor>,
    /// Whether trusted proxies use the PROXY protocol here.
    is_proxied: bool,
    /// Whether users must connect to the listener with TLS instead.
    pub(crate) is_superseded: bool,
}

/// The most connections of all listeners of a protocol together.
#[derive(Clone)]
pub(crate) struct Limit {
    pub(crate) connections: Pool,
    /// The metric label of connections over the limit.
    pub(crate) rejected_as: &'static str,
}

/// An accepted connection; it counts towards the limit while the permit is held.
pub(crate) struct Accepted {
    tcp: TcpStream,
    tls: Option<Acceptor>,
    is_proxied: bool,
    /// It may send no credentials, because neither this edge nor a trusted proxy has encrypted it.
    pub(crate) needs_tls: bool,
    peer: SocketAddr,
    pub(crate) permit: Slot,
}

/// A connection whose TLS handshake, if it has one, is done.
pub(crate) type Socket = Either<TcpStream, longspan_tls::Stream>;

impl Accepted {
    /// The client's address; call it before any other read. `None`: a proxy has not sent the header that it must send.
    /// The header is never optional, because a proxy that adds none would pass on a client's own.
    pub(crate) async fn client(&mut self, streams: &Streams) -> Option<SocketAddr> {
        if !self.is_proxied || !streams.rooms.steering.proxies.trusts(self.peer.ip()) {
            return Some(self.peer);
        }
        match proxy_protocol::read(&mut self.tcp, streams.limits.setup).await {
            Ok(client) => self.peer = client.map_or(self.peer, canonical),
            Err(error) => {
                // A TCP health check closes its connection without a header.
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::TimedOut
                ) {
                    rejected("proxy_protocol");
                }
                tracing::debug!(peer = %self.peer, %error, "no valid PROXY protocol header");
                return None;
            }
        }
        Some(self.peer)
    }

    /// The first byte that the client sends, which stays to be read. `None` if none comes within `limit`.
    pub(crate) async fn first_byte(&self, limit: Duration) -> Option<u8> {
        let mut first = [0];
        match timeout(limit, self.tcp.peek(&mut first)).await {
            Ok(Ok(1)) => Some(first[0]),
            _ => None,
        }
    }

    /// Makes the connection fail once the client has acknowledged neither data nor keepalive probes for `limit`.
    pub(crate) fn set_keepalive(&self, limit: Duration) -> io::Result<()> {
        let socket = SockRef::from(&self.tcp);
        let probes = TcpKeepalive::new().with_time(KEEPALIVE);
        socket.set_tcp_keepalive(&probes.with_interval(KEEPALIVE))?;
        socket.set_tcp_user_timeout(Some(limit))
    }

    /// The connection as it is.
    pub(crate) fn into_tcp(self) -> (TcpStream, Slot) {
        (self.tcp, self.permit)
    }

    /// Makes the TLS handshake. `None`: it failed.
    pub(crate) async fn open(self) -> Option<(Socket, Slot)> {
        let socket = match &self.tls {
            None => Either::Left(self.tcp),
            Some(tls) => match tls.accept(self.tcp).await {
                Ok(tls) => Either::Right(tls),
                Err(error) => {
                    rejected("tls_handshake");
                    tracing::debug!(peer = %self.peer, %error, "TLS handshake failed");
                    return None;
                }
            },
        };
        Some((socket, self.permit))
    }
}

impl Listener {
    /// `[::]` accepts IPv4 too, whatever `net.ipv6.bindv6only` says.
    pub(crate) fn bind(
        address: SocketAddr,
        tls: Option<Acceptor>,
        is_proxied: bool,
    ) -> io::Result<Listener> {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        if address.is_ipv6() {
            SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(Listener {
            tcp: socket.listen(BACKLOG)?,
            tls,
            is_proxied,
            is_superseded: false,
        })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Serves each connection in a task, until the edge stops.
    pub(crate) async fn serve<F>(
        self,
        streams: Arc<Streams>,
        limit: Limit,
        serve: impl Fn(Accepted) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        while let Some(accepted) = self.accept(&limit, &streams).await {
            streams.tasks.spawn(serve(accepted));
        }
    }

    /// The next connection; `None` once the edge stops. One over the limit is closed without a response, which
    /// would cost what the limit protects.
    async fn accept(&self, limit: &Limit, streams: &Streams) -> Option<Accepted> {
        loop {
            let accepted = streams.stop.run_until_cancelled(self.tcp.accept()).await?;
            let (tcp, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(permit) = limit.connections.take(UNKNOWN, Some(User::at(peer.ip()))) else {
                rejected(limit.rejected_as);
                continue;
            };
            // Without it the connection still works.
            let _ = SockRef::from(&tcp).set_tcp_notsent_lowat(MAX_UNSENT);
            // CUBIC carries little on a link with packet loss. Not every kernel has or allows BBR.
            let _ = SockRef::from(&tcp).set_tcp_congestion(b"bbr");
            // Nagle's algorithm would delay frames.
            if tcp.set_nodelay(true).is_ok() {
                let peer = canonical(peer);
                let proxies = &streams.rooms.steering.proxies;
                return Some(Accepted {
                    tcp,
                    tls: self.tls.clone(),
                    is_proxied: self.is_proxied,
                    needs_tls: self.is_superseded && !proxies.trusts(peer.ip()),
                    peer,
                    permit,
                });
            }
        }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
