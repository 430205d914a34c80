//! A TCP listener behind TLS: slow handshakes hold up nobody.

use std::{sync::Arc, time::Duration};

use longspan_task::essential;
use rustls::ServerConfig;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::acceptor::{HANDSHAKE, Stream};

/// Handshakes at once; further connections wait in the kernel.
const HANDSHAKES: usize = 1_024;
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
        let (acceptor, done) = (acceptor.clone(), done.clone());
        tokio::spawn(async move {
            match timeout(HANDSHAKE, acceptor.accept(stream)).await {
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
