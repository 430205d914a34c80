//! The fallback transport: the datagrams of one connection inside TLS over TCP (WIRE.md, "TCP"). To QUIC it is a socket
//! that loses nothing and is full early, so that QUIC still chooses what is sent next.

use std::{
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::{BufMut, BytesMut};
use longspan_proto::{ids::NodeId, wire::probe::is_probe};
use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit},
};
use rustls::pki_types::ServerName;
use socket2::{SockRef, Type};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::Handle,
    sync::{Notify, mpsc},
};
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::sockets;
use crate::{config::NetConfig, tls};

/// The application protocol inside TLS.
const ALPN: &[u8] = b"longspan-tcp/1";
/// Bytes that wait to be written, and those that the kernel holds without having sent them. Audio cannot pass them.
const UNWRITTEN: usize = 8 << 10;
const UNSENT: u32 = 16 << 10;
/// Datagrams that wait for QUIC. Beyond them TCP is not read.
const UNREAD: usize = 256;
/// Connections that wait in the kernel.
const BACKLOG: i32 = 1_024;

/// TLS with the certificates of QUIC.
pub(crate) struct Tls {
    pub server: Arc<rustls::ServerConfig>,
    client: TlsConnector,
}

impl Tls {
    pub fn new(configs: &tls::Configs) -> Tls {
        let (mut server, mut client) = (configs.server.clone(), configs.client.clone());
        server.alpn_protocols = vec![ALPN.to_vec()];
        client.alpn_protocols = vec![ALPN.to_vec()];
        Tls {
            server: Arc::new(server),
            client: Arc::new(client).into(),
        }
    }

    /// Connects from a net's address and device.
    pub async fn connect(
        &self,
        from: &NetConfig,
        to: SocketAddr,
        node: &NodeId,
    ) -> io::Result<TlsStream<TcpStream>> {
        let socket = sockets::new(to, from.device.as_deref(), Type::STREAM)?;
        if !from.listen.ip().is_unspecified() {
            socket.bind(&SocketAddr::new(from.listen.ip(), 0).into())?;
        }
        let stream = TcpSocket::from_std_stream(socket.into())
            .connect(to)
            .await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(node.to_string()).map_err(io::Error::other)?;
        Ok(self.client.connect(name, stream).await?.into())
    }
}

pub(super) fn listen(at: sockets::Binding<'_>) -> io::Result<TcpListener> {
    let socket = at.socket(Type::STREAM)?;
    socket.set_reuse_address(true)?;
    socket.bind(&at.address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// One TCP connection. It is closed when this is dropped.
#[derive(Debug)]
pub(crate) struct Socket {
    local: SocketAddr,
    pub remote: SocketAddr,
    /// Cancelled when the connection has ended.
    pub broken: CancellationToken,
    outgoing: Arc<Outgoing>,
    incoming: Mutex<mpsc::Receiver<Vec<u8>>>,
    _closes: DropGuard,
}

#[derive(Debug, Default)]
struct Outgoing {
    /// Datagrams with their lengths, and QUIC's driver if it waits for room.
    queue: Mutex<(BytesMut, Option<Waker>)>,
    filled: Notify,
}

impl Socket {
    /// Reads and writes the stream on `runtime`.
    pub fn start(stream: TlsStream<TcpStream>, runtime: &Handle) -> io::Result<Arc<Socket>> {
        let (tcp, tls) = stream.get_ref();
        if tls.alpn_protocol() != Some(ALPN) {
            return Err(io::Error::other(
                "it does not support longspan-tcp/1 (ALPN)",
            ));
        }
        let (local, remote) = (tcp.local_addr()?, tcp.peer_addr()?);
        SockRef::from(tcp).set_tcp_notsent_lowat(UNSENT)?;
        // Cubic carries little on a long link with packet loss. Not every kernel has or allows BBR.
        let _ = SockRef::from(tcp).set_tcp_congestion(b"bbr");

        let (outgoing, broken) = (Arc::<Outgoing>::default(), CancellationToken::new());
        let (arrived, incoming) = mpsc::channel(UNREAD);
        let (queue, ended) = (outgoing.clone(), broken.clone());
        runtime.spawn(async move {
            let (reader, writer) = tokio::io::split(stream);
            let result = tokio::select! {
                result = read(reader, arrived) => result,
                result = write(writer, &queue) => result,
                () = ended.cancelled() => Ok(()),
            };
            tracing::debug!(%remote, ?result, "TCP connection ended");
            ended.cancel();
        });
        Ok(Arc::new(Socket {
            local,
            remote,
            _closes: broken.clone().drop_guard(),
            broken,
            outgoing,
            incoming: Mutex::new(incoming),
        }))
    }
}

async fn read(
    mut reader: impl AsyncRead + Unpin,
    arrived: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    loop {
        let mut datagram = vec![0; reader.read_u16().await?.into()];
        reader.read_exact(&mut datagram).await?;
        if arrived.send(datagram).await.is_err() {
            return Ok(());
        }
    }
}

async fn write(mut writer: impl AsyncWrite + Unpin, outgoing: &Outgoing) -> io::Result<()> {
    loop {
        outgoing.filled.notified().await;
        let (bytes, waker) = std::mem::take(&mut *outgoing.queue.lock());
        waker.inspect(|waker| waker.wake_by_ref());
        writer.write_all(&bytes).await?;
        writer.flush().await?;
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller(self.outgoing.clone()))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let (mut queue, datagram) = (self.outgoing.queue.lock(), transmit.contents);
        // Probes are not sent again, so they have room of their own.
        let limit = if is_probe(datagram) {
            2 * UNWRITTEN
        } else {
            UNWRITTEN
        };
        if queue.0.len() >= limit {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        queue.0.put_u16(datagram.len() as u16);
        queue.0.put_slice(datagram);
        self.outgoing.filled.notify_one();
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // The end of the stream is handled through `broken`.
        let Some(datagram) = ready!(self.incoming.lock().poll_recv(cx)) else {
            return Poll::Pending;
        };
        let len = datagram.len().min(buffers[0].len());
        buffers[0][..len].copy_from_slice(&datagram[..len]);
        metas[0] = RecvMeta {
            addr: self.remote,
            len,
            stride: len,
            ..RecvMeta::default()
        };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct Poller(Arc<Outgoing>);

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut queue = self.0.queue.lock();
        if queue.0.len() < UNWRITTEN {
            return Poll::Ready(Ok(()));
        }
        queue.1 = Some(cx.waker().clone());
        Poll::Pending
    }
}
