//! The admin listener of every process: health, readiness, metrics and debug state.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use longspan_clock::unix_time;
use longspan_command::{Failure, Outcome, Role};
use longspan_proto::control::{answer::Reply, query::Request};
use longspan_relay::node::Handle;
use longspan_task::essential;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::interval};
use tokio_util::sync::CancellationToken;

/// How often recorded values are moved into histograms. They use memory until then.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Buckets of all metrics that end in `_seconds`: from one hop through a relay (tens of µs) and round trips
/// (hundreds of ms) to a failover by time-out.
const SECONDS_BUCKETS: [f64; 19] = [
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.3,
    0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
];

/// Checks whether the process is ready: then what it warns of, else why not.
pub type Ready = Arc<dyn Fn() -> Result<Vec<String>, String> + Send + Sync>;

/// The content of `/debug/state`.
pub type Debug = Box<dyn Fn() -> Value + Send + Sync>;

/// An open admin listener. Metrics are recorded from its creation on.
pub struct Admin {
    listener: TcpListener,
    address: SocketAddr,
    metrics: PrometheusHandle,
    role: Role,
}

struct Shared {
    ready: Ready,
    debug: Debug,
    metrics: PrometheusHandle,
    role: Role,
}

impl Admin {
    /// Opens the listener and installs the metrics recorder. Call this once.
    pub async fn bind(address: SocketAddr, role: Role) -> Outcome<Admin> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::failed(format!(
                "cannot listen on {address} (admin): {error}; stop the process that uses it, or change admin.listen"
            ))
        })?;
        let address = listener.local_addr().map_err(Failure::failed)?;
        let metrics = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)
            .and_then(PrometheusBuilder::install_recorder)
            .map_err(|error| Failure::failed(format!("cannot record metrics: {error}")))?;
        metrics::describe_gauge!(
            "longspan_build_info",
            "Always 1; labelled with the version and role of the process."
        );
        metrics::gauge!("longspan_build_info", "version" => env!("CARGO_PKG_VERSION"), "role" => role.to_string())
            .set(1.0);
        metrics::describe_gauge!(
            "longspan_start_time_seconds",
            metrics::Unit::Seconds,
            "Start time of the process, since the Unix epoch."
        );
        metrics::gauge!("longspan_start_time_seconds").set(unix_time().as_secs_f64());
        Ok(Admin {
            listener,
            address,
            metrics,
            role,
        })
    }

    /// URL of the listener.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends the metrics whenever the leader asks, for a Prometheus that cannot reach the listener.
    pub fn answer(&self, node: &Handle) -> impl Future<Output = ()> + use<> {
        let mut queries = node.queries_for(|request| matches!(request, Request::Metrics(_)));
        let metrics = self.metrics.clone();
        async move {
            while let Some(query) = queries.recv().await {
                query.responder.reply(Reply::Metrics(metrics.render()));
            }
        }
    }

    /// Serves until `shutdown`.
    pub async fn run(self, ready: Ready, debug: Debug, shutdown: CancellationToken) {
        let metrics = self.metrics.clone();
        let upkeep = shutdown.clone().run_until_cancelled_owned(async move {
            let mut ticks = interval(UPKEEP_INTERVAL);
            loop {
                ticks.tick().await;
                metrics.run_upkeep();
            }
        });
        tokio::spawn(essential("metrics upkeep", upkeep));
        let router = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(readyz))
            .route("/metrics", get(show_metrics))
            .route("/debug/state", get(state))
            .fallback(unknown)
            .with_state(Arc::new(Shared {
                ready,
                debug,
                metrics: self.metrics,
                role: self.role,
            }));
        let serve = axum::serve(self.listener, router)
            .with_graceful_shutdown(shutdown.cancelled_owned())
            .await;
        if let Err(error) = serve {
            tracing::error!(%error, "admin listener failed");
        }
    }
}

async fn readyz(State(shared): State<Arc<Shared>>) -> impl IntoResponse {
    match (shared.ready)() {
        Ok(warnings) => {
            let warnings = warnings.iter().map(|why| format!("warning: {why}\n"));
            (
                StatusCode::OK,
                format!("ready\n{}", warnings.collect::<String>()),
            )
        }
        Err(why) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {why}\n"),
        ),
    }
}

async fn show_metrics(State(shared): State<Arc<Shared>>) -> impl IntoResponse {
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], shared.metrics.render())
}

async fn state(State(shared): State<Arc<Shared>>) -> Json<Value> {
    let ready = (shared.ready)();
    Json(json!({
        "role": shared.role.to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "pid": std::process::id(),
        "ready": ready.is_ok(),
        "warnings": ready.as_ref().ok(),
        "why_not": ready.err(),
        "state": (shared.debug)(),
    }))
}

async fn unknown() -> impl IntoResponse {
    let message = "available routes: /healthz, /readyz, /metrics and /debug/state";
    (
        StatusCode::NOT_FOUND,
        Json(json!({ "error": "not_found", "message": message })),
    )
}
