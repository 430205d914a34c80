//! A TCP listener behind TLS. It finishes the handshakes that it has begun before it begins others, and slow ones hold up
//! nobody.

use std::{io, num::NonZero, pin::pin, sync::Arc, thread::available_parallelism, time::Duration};

use longspan_clock::unix_time;
use longspan_task::essential;
use rustls::{HandshakeKind, ServerConfig};
use tokio::{
    io::Interest,
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    acceptor::{HANDSHAKE, Stream},
    check_time,
};

/// Connections without a finished handshake; further ones wait in the kernel.
const HANDSHAKES: usize = 1_024;
/// Those of them whose handshakes run at once, per core. The others wait in the order of their first bytes.
const RUNNING_PER_CORE: usize = 64;
/// A handshake that takes longer waits for its client, and makes room for the next.
const SLOW: Duration = Duration::from_millis(250);
/// After an error of the listener itself, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections until it is dropped.
pub struct Listener {
    ready: mpsc::Receiver<Stream>,
    accepting: AbortHandle,
}

impl Listener {
    /// Takes a listener over.
    pub fn new(listener: TcpListener, config: Arc<ServerConfig>) -> Listener {
        let (done, ready) = mpsc::channel(HANDSHAKES);
        let accepting = accept(listener, TlsAcceptor::from(config), done);
        let accepting = tokio::spawn(essential("TLS listener", accepting));
        Listener {
            ready,
            accepting: accepting.abort_handle(),
        }
    }

    /// The next connection.
    pub async fn next(&mut self) -> Option<Stream> {
        self.ready.recv().await
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, done: mpsc::Sender<Stream>) {
    let slots = Arc::new(Semaphore::new(HANDSHAKES));
    let cores = available_parallelism().map_or(1, NonZero::get);
    let running = Arc::new(Semaphore::new(RUNNING_PER_CORE * cores));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                sleep(PAUSE).await;
                continue;
            }
        };
        let _ = stream.set_nodelay(true);
        let (acceptor, done, running) = (acceptor.clone(), done.clone(), running.clone());
        tokio::spawn(async move {
            match timeout(HANDSHAKE, handshake(&acceptor, stream, &running)).await {
                Ok(Ok(stream)) => {
                    let _ = done.send(stream).await;
                }
                Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
                Err(_) => tracing::debug!("TLS handshake timed out"),
            }
            drop(slot);
        });
    }
}

async fn handshake(
    acceptor: &TlsAcceptor,
    tcp: TcpStream,
    running: &Semaphore,
) -> io::Result<Stream> {
    tcp.readable().await?;
    let turn = running.acquire().await;
    if tcp.ready(Interest::READABLE).await?.is_read_closed() {
        return Err(io::Error::other("the client has given up"));
    }
    let mut accepting = pin!(acceptor.accept(tcp));
    let quick = timeout(SLOW, &mut accepting).await;
    drop(turn);
    let stream = match quick {
        Ok(accepted) => accepted?,
        Err(_) => accepting.await?,
    };
    // Resumption verifies no certificate, and each resumed session gets new tickets.
    let session = stream.get_ref().1;
    if session.handshake_kind() == Some(HandshakeKind::Resumed)
        && let Some([own, ..]) = session.peer_certificates()
    {
        check_time(own, unix_time()).map_err(io::Error::other)?;
    }
    Ok(stream)
}
