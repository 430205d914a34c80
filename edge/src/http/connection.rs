//! One connection to the HTTP port: HTTP/1.1, or HTTP/2 where a client with TLS chooses it, or ICE-TCP, or TURN.

use std::{
    convert::Infallible,
    future::pending,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    extract::{ConnectInfo, Request},
    response::Response,
};
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use longspan_http::keep_alive::KeepAlive;
use longspan_messages::shared_socket::{OwnedSocket, SharedSocket};
use longspan_rooms::pools::Slot;
use longspan_streams::rare;
use longspan_webrtc::is_webrtc;
use tokio::{
    io::AsyncBufReadExt,
    time::{sleep, timeout},
};
use tokio_util::{either::Either, task::TaskTracker};

use super::write_timeout::WriteTimeout;
use crate::{listener::Accepted, shared::Shared};

/// The most output that hyper buffers for a connection, in bytes, beside one piece of a stream. What a client has
/// not received beyond that stays in the stream's shared buffer.
const WRITE_BUFFER: usize = 64 * 1024;

/// How long connections may take to end when the edge stops or is drained, or they are idle.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves it until it ends or the edge stops. Each protocol's future is boxed, so that a connection takes only the
/// memory of its own.
pub(crate) async fn serve(shared: Arc<Shared>, mut accepted: Accepted, router: Router) {
    let Some(peer) = Box::pin(accepted.client(&shared.streams)).await else {
        return;
    };
    if let Some(webrtc) = &shared.webrtc
        && let Some(first) = accepted.first_byte(shared.streams.limits.setup).await
        && is_webrtc(first)
    {
        let (tcp, _permit) = accepted.into_tcp();
        return webrtc.serve_tcp(tcp).await;
    }
    let Some((socket, slot)) = Box::pin(accepted.open()).await else {
        return;
    };
    let (stall, slot) = (shared.streams.limits.stall, Arc::new(slot));
    let is_balancer = shared.rooms.steering.proxies.trusts(peer.ip());
    let keep_alive = is_balancer.then_some(shared.balancer.idle);
    match socket {
        Either::Left(tcp) => {
            let owned = OwnedSocket::new(tcp);
            let socket = owned.shared().clone();
            let service = service(router, peer, slot, Some(socket.clone()));
            let (timer, io) = KeepAlive::new(WriteTimeout::new(owned, stall), keep_alive);
            let connection = http1(&shared, timer)
                .serve_connection(TokioIo::new(io), service)
                .with_upgrades();
            let end = http1::UpgradeableConnection::graceful_shutdown;
            let failure = Box::pin(run(&shared, peer, connection, end, pending(), pending())).await;
            // ffmpeg takes a response that is closed between two chunks for complete.
            if failure.is_some_and(|error| error.is_user()) {
                socket.abort();
            }
        }
        Either::Right(mut tls) => {
            let is_http2 = tls.get_ref().1.alpn_protocol() == Some(b"h2");
            // coturn's client offers HTTP/1.1 beside TURN.
            if let Some(turn) = &shared.ice.turn
                && !is_http2
            {
                match timeout(shared.streams.limits.setup, tls.fill_buf()).await {
                    Ok(Ok(&[first, ..])) if is_webrtc(first) => {
                        return Box::pin(turn.serve(tls, |tls| tls.get_ref().0, peer)).await;
                    }
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) | Err(_) => return,
                }
            }
            let service = service(router, peer, slot, None);
            let io = WriteTimeout::new(tls, stall);
            let activity = io.activity();
            if is_http2 {
                let connection = http2(&shared).serve_connection(TokioIo::new(io), service);
                let idle = idle(&activity, keep_alive.unwrap_or_default().max(2 * stall));
                let end = http2::Connection::graceful_shutdown;
                Box::pin(run(
                    &shared,
                    peer,
                    connection,
                    end,
                    idle,
                    rare(left_balancer(&shared)),
                ))
                .await;
            } else {
                let (timer, io) = KeepAlive::new(io, keep_alive);
                let connection = http1(&shared, timer)
                    .serve_connection(TokioIo::new(io), service)
                    .with_upgrades();
                let end = http1::UpgradeableConnection::graceful_shutdown;
                Box::pin(run(&shared, peer, connection, end, pending(), pending())).await;
            }
        }
    }
}

/// Returns after an interval without any bytes. Hyper limits the silence of clients over HTTP/1.1 only.
async fn idle(activity: &AtomicBool, interval: Duration) {
    loop {
        sleep(interval).await;
        if !activity.swap(false, Ordering::Relaxed) {
            return;
        }
    }
}

/// Returns when a load balancer has stopped sending users here. One that passes TCP through moves only new connections.
async fn left_balancer(shared: &Shared) {
    let admission = &shared.rooms.admission;
    admission.wait_until_open().await;
    admission.wait_until_closed().await;
    if !admission.leaves_balancer() {
        pending().await
    }
}

/// The router, which gets to know where the connection comes from, its slot, and the socket if others may write to it.
fn service(
    router: Router,
    peer: SocketAddr,
    slot: Arc<Slot>,
    socket: Option<Arc<SharedSocket>>,
) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send + 'static>
{
    let router = TowerToHyperService::new(router);
    service_fn(move |mut request: Request<Incoming>| {
        let extensions = request.extensions_mut();
        extensions.insert(ConnectInfo(peer.ip()));
        extensions.insert(slot.clone());
        if let Some(socket) = &socket {
            extensions.insert(socket.clone());
        }
        router.call(request)
    })
}

fn http1(shared: &Shared, timer: KeepAlive) -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(timer)
        .header_read_timeout(shared.streams.limits.setup)
        .max_buf_size(WRITE_BUFFER);
    http
}

fn http2(shared: &Shared) -> http2::Builder<Tasks> {
    let mut http = http2::Builder::new(Tasks(shared.streams.tasks.clone()));
    http.timer(TokioTimer::new())
        .max_send_buf_size(WRITE_BUFFER)
        // WebSockets (RFC 8441).
        .enable_connect_protocol();
    http
}

/// Drives a connection. `end` makes it finish what was asked, and take nothing new; after `retired` it has no time
/// limit for that. Returns the error that it has failed with.
async fn run<C: Future<Output = hyper::Result<()>>>(
    shared: &Shared,
    peer: SocketAddr,
    connection: C,
    end: impl Fn(Pin<&mut C>),
    idle: impl Future<Output = ()>,
    retired: impl Future<Output = ()>,
) -> Option<hyper::Error> {
    let mut connection = pin!(connection);
    let served = async {
        tokio::select! {
            result = connection.as_mut() => return result,
            () = retired => end(connection.as_mut()),
        }
        connection.as_mut().await
    };
    let ended = tokio::select! {
        result = served => Some(result),
        () = rare(shared.streams.stop.cancelled()) => None,
        () = rare(shared.rooms.admission.wait_for_eviction()) => None,
        () = idle => None,
    };
    let result = match ended {
        Some(result) => result,
        None => {
            end(connection.as_mut());
            timeout(SHUTDOWN_TIMEOUT, connection).await.ok()?
        }
    };
    // Clients often leave by just closing the connection.
    (result.err()).inspect(|error| tracing::debug!(%peer, %error, "HTTP connection failed"))
}

/// Runs the requests of HTTP/2 connections, and counts them among the edge's tasks.
#[derive(Clone)]
struct Tasks(TaskTracker);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, request: F) {
        self.0.spawn(request);
    }
}
