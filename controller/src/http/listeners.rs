//! The listeners of the operator API. Both serve HTTP/1.1 with the same code, so that it is compiled once.

use std::{sync::Arc, time::Duration};

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use longspan_http::keep_alive::{BALANCER_IDLE, KeepAlive};
use longspan_tls::{Listener, Stream};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};
use tokio_util::{either::Either, sync::CancellationToken, task::TaskTracker};

/// HTTPS connections at once; further ones are closed.
// limit: HTTPS connections to a controller | node: none | A further one is closed
const CONNECTIONS: usize = 2_048;
/// How long an HTTPS client may take to send the headers of a request.
const HEADERS: Duration = Duration::from_secs(30);

/// Serves until `shutdown`, and then finishes the requests under way.
pub async fn serve_http(router: Router, mut listener: TcpListener, shutdown: CancellationToken) {
    use axum::serve::Listener;
    let connections = TaskTracker::new();
    while let Some((stream, _)) = shutdown
        .run_until_cancelled(Listener::accept(&mut listener))
        .await
    {
        connections.spawn(serve(
            router.clone(),
            Either::Left(stream),
            None,
            shutdown.clone(),
        ));
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

/// The same over TLS. This listener may face the internet, so it bounds its connections and closes idle ones.
pub async fn serve_https(router: Router, mut listener: Listener, shutdown: CancellationToken) {
    let (slots, connections) = (Arc::new(Semaphore::new(CONNECTIONS)), TaskTracker::new());
    while let Some(Some(stream)) = shutdown.run_until_cancelled(listener.next()).await {
        let Ok(slot) = slots.clone().try_acquire_owned() else {
            tracing::debug!("too many HTTPS connections; closing a new one");
            continue;
        };
        // Idle connections must not keep other clients out.
        let idle = (slots.available_permits() > CONNECTIONS / 2).then_some(BALANCER_IDLE);
        let served = serve(
            router.clone(),
            Either::Right(stream),
            idle,
            shutdown.clone(),
        );
        connections.spawn(async move {
            served.await;
            drop(slot);
        });
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn serve(
    router: Router,
    stream: Either<TcpStream, Stream>,
    idle: Option<Duration>,
    shutdown: CancellationToken,
) {
    let headers = matches!(stream, Either::Right(_)).then_some(HEADERS);
    let (timer, stream) = KeepAlive::new(stream, idle);
    let mut connection = http1::Builder::new()
        .timer(timer)
        .header_read_timeout(headers)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    if shutdown
        .run_until_cancelled(&mut connection)
        .await
        .is_none()
    {
        std::pin::Pin::new(&mut connection).graceful_shutdown();
        let _ = connection.await;
    }
}
