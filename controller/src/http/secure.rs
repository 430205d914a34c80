//! The HTTPS listener. It may face the internet, so it bounds its connections and closes idle ones.

use std::{sync::Arc, time::Duration};

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use longspan_http::keep_alive::{BALANCER_IDLE, KeepAlive};
use longspan_tls::Listener;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Connections at once; further ones are closed.
// limit: HTTPS connections to a controller | node: none | A further one is closed
const CONNECTIONS: usize = 2_048;
/// How long a client may take to send the headers of a request.
const HEADERS: Duration = Duration::from_secs(30);

/// Serves until `shutdown`, and then finishes the requests under way.
pub async fn serve(router: Router, mut listener: Listener, shutdown: CancellationToken) {
    let (slots, connections) = (Arc::new(Semaphore::new(CONNECTIONS)), TaskTracker::new());
    while let Some(Some(stream)) = shutdown.run_until_cancelled(listener.next()).await {
        let Ok(slot) = slots.clone().try_acquire_owned() else {
            tracing::debug!("too many HTTPS connections; closing a new one");
            continue;
        };
        let service = TowerToHyperService::new(router.clone());
        // Idle connections must not keep other clients out.
        let idle = (slots.available_permits() > CONNECTIONS / 2).then_some(BALANCER_IDLE);
        let (timer, stream) = KeepAlive::new(stream, idle);
        let mut connection = http1::Builder::new()
            .timer(timer)
            .header_read_timeout(HEADERS)
            .serve_connection(TokioIo::new(stream), service);
        let shutdown = shutdown.clone();
        connections.spawn(async move {
            if shutdown
                .run_until_cancelled(&mut connection)
                .await
                .is_none()
            {
                std::pin::Pin::new(&mut connection).graceful_shutdown();
                let _ = connection.await;
            }
            drop(slot);
        });
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}
