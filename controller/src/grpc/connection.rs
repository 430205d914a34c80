//! One type for connections with and without TLS, so that the HTTP/2 server is compiled once.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tonic::{
    Request, Status,
    transport::server::{Connected, TcpConnectInfo, TlsConnectInfo},
};

/// An accepted connection.
pub struct Connection {
    io: Pin<Box<dyn Io>>,
    peer: Peer,
}

trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// The other end of a connection.
#[derive(Clone)]
pub enum Peer {
    Plain(TcpConnectInfo),
    Secure(TlsConnectInfo<TcpConnectInfo>),
}

impl Connection {
    pub fn plain(stream: TcpStream) -> Connection {
        let peer = Peer::Plain(stream.connect_info());
        let io = Box::pin(stream);
        Connection { io, peer }
    }

    pub fn secure(stream: longspan_tls::Stream) -> Connection {
        let peer = Peer::Secure(stream.connect_info());
        let io = Box::pin(stream);
        Connection { io, peer }
    }
}

/// Puts the peer where `Request::peer_certs` and `Request::remote_addr` look for it. Every service needs this interceptor.
#[allow(clippy::result_large_err, reason = "the signature of an interceptor")]
pub fn identified(mut request: Request<()>) -> Result<Request<()>, Status> {
    let extensions = request.extensions_mut();
    match extensions.remove::<Peer>() {
        Some(Peer::Plain(peer)) => {
            extensions.insert(peer);
        }
        Some(Peer::Secure(peer)) => {
            extensions.insert(peer);
        }
        None => return Err(Status::internal("the request's connection is unknown")),
    }
    Ok(request)
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }
}
