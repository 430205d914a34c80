//! Starts a relay from its configuration.

use std::path::Path;

use longspan_command::{Failure, Outcome};
use longspan_monitor::telemetry::StoredLogs;
use longspan_proto::wire;
use longspan_relay::node::Node;
use tokio_util::sync::CancellationToken;

use super::{BoundRole, monitor, node};
use crate::config;

pub async fn bind(
    config: config::Relay,
    admin_url: String,
    shutdown: CancellationToken,
) -> Outcome<BoundRole> {
    let records = config.records.clone();
    let overload = monitor::overload(&config.overload, wire::Role::Relay)?;
    let config = node::prepare(config, wire::Role::Relay, admin_url)?;
    let mut telemetry = monitor::telemetry(&records, &config)?;
    let warnings: Vec<String> = lacks_disk(config.data_dir.as_deref()).into_iter().collect();
    warnings
        .iter()
        .for_each(|warning| tracing::warn!("{warning}"));
    let mut node = Node::bind(config).await.map_err(Failure::failed)?;
    longspan_roomlog::host(&mut node).map_err(Failure::failed)?;
    let (ready, state, certificate) = (node.handle(), node.handle(), node.handle());
    let controllers = node.handle();
    let (host, mut logs) = (node.handle(), StoredLogs::default());
    let stored = move |at_ms, span_ms| logs.take(host.take_stored_rooms(), at_ms, span_ms);
    telemetry.sources.push(Box::new(stored));
    let limited = node.handle();
    overload.start(&shutdown, node.handle(), move |headroom| {
        limited.set_headroom(headroom)
    });
    tracing::info!(quic = %state.address(), "listening");
    let run = telemetry.during(node.handle(), node.run(shutdown));
    let run = run.map_err(Failure::failed)?;
    Ok(BoundRole {
        run: Box::pin(async {
            run.await;
            Ok(())
        }),
        ready: node::ready(ready, warnings),
        debug: Box::new(move || state.debug()),
        reload: Box::new(|_| Ok(())),
        certificate: Some(Box::new(move || {
            certificate.reload_certificate().map_err(Failure::failed)
        })),
        public_certificate: None,
        node: Some(controllers),
    })
}

/// What a relay without a data directory does not do. It carries media all the same, so it is ready.
pub fn lacks_disk(data_dir: Option<&Path>) -> Option<String> {
    data_dir.is_none().then(|| {
        "data.dir is not set: this relay stores no messages, and rooms have no chat unless another relay does"
            .to_owned()
    })
}
