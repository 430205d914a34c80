//! Serves RTMP connections. Each drives one [`Session`](crate::Session).

mod closed;
mod connection;
mod missing_config;
mod play;
mod publish;
mod status_code;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_rooms::{drain::EVICTION_DELAY, metrics::rejected};
use longspan_streams::{Streams, rare};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

use self::{
    closed::Closed,
    connection::{Connection, Request, Socket},
};

/// How long a client may take to close the connection after the last message. Closing it with unread bytes
/// would reset it, and the client might never see the reason.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a client, with TLS or without, until the connection is closed. `slot` counts the connection.
pub fn serve(
    streams: Arc<Streams>,
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    peer: SocketAddr,
    slot: longspan_rooms::pools::Slot,
) -> BoxFuture<'static, ()> {
    serve_connection(streams, Box::new(socket), peer, slot)
}

fn serve_connection(
    streams: Arc<Streams>,
    socket: Box<dyn Socket>,
    peer: SocketAddr,
    slot: longspan_rooms::pools::Slot,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        match run(Connection::new(streams, socket, peer, slot)).await {
            Ok(()) => tracing::debug!(%peer, "RTMP connection ended"),
            Err(reason) => {
                if let Some(slug) = reason.slug() {
                    rejected(slug);
                }
                tracing::info!(%peer, %reason, "RTMP connection closed");
            }
        }
    })
}

async fn run(mut connection: Connection) -> Result<(), Closed> {
    let streams = connection.streams.clone();
    let request = tokio::select! {
        request = timeout(streams.limits.setup, connection.request()) => request,
        () = streams.stop.cancelled() => return Ok(()),
    };
    let result = match request {
        Err(_) => Err(Closed::Setup),
        Ok(Err(reason)) => Err(reason),
        Ok(Ok(None)) => Ok(()),
        // Boxed, so that players do not take the memory of its future.
        Ok(Ok(Some(Request::Publish(target)))) => Box::pin(connection.publish(target)).await,
        Ok(Ok(Some(Request::Play(target)))) => tokio::select! {
            result = connection.play(target) => result,
            () = rare(streams.rooms.admission.wait_for_eviction()) => Err(Closed::Stalled(EVICTION_DELAY)),
        },
    };
    if !matches!(result, Err(Closed::Io(_) | Closed::Stalled(_))) {
        // Sends the reason. The client may have left already.
        let _ = timeout(CLOSE_TIMEOUT, connection.close()).await;
    }
    result
}
