//! Prometheus HTTP service discovery for relays and edges, and the metrics of those that it cannot reach.

use std::net::SocketAddr;

use axum::{Json, extract::State, http::header::CONTENT_TYPE, response::IntoResponse};
use longspan_api::{NodePath, PageQuery, PrometheusLabels, PrometheusQuery, PrometheusTarget};

use super::{
    App, Failure, Reply,
    input::{Path, Query, parsed},
    page::Paging,
};
use longspan_core::state::{
    query,
    resource::{self, Node},
};
use longspan_proto::ids::NodeId;
use longspan_store::ROOT;

/// List metrics endpoints for Prometheus HTTP service discovery
///
/// A token with the role `monitor` is enough. Nodes whose `admin.listen` is a loopback address are listed only with `unreachable`.
///
/// The key for `after` is `labels.node`.
#[utoipa::path(get, path = "/prometheus/targets", params(PrometheusQuery, PageQuery),
    responses((status = OK, body = Vec<PrometheusTarget>)))]
pub async fn list_prometheus_targets(
    app: State<App>,
    paging: Paging,
    Query(asked): Query<PrometheusQuery>,
) -> Reply<Vec<PrometheusTarget>> {
    let nodes = app.handle.store.read(&format!("{ROOT}nodes/"), None).await;
    let nodes = nodes.map_err(Failure::unavailable)?;
    let targets = nodes.entries.iter().filter_map(|entry| {
        let node: Node = longspan_store::decode(&entry.value)?;
        let target = match (address(&node), asked.unreachable == Some(true)) {
            (Some(address), false) => address.to_string(),
            (None, true) if node.tenant_edge.is_none() => node.id.to_string(),
            _ => return None,
        };
        Some(PrometheusTarget {
            targets: vec![target],
            labels: PrometheusLabels {
                role: resource::role_name(node.role).into(),
                region: node.region.into(),
                node: node.id.into(),
            },
        })
    });
    Ok(Json(paging.cut(targets.collect(), |target| {
        target.labels.node.clone()
    })))
}

/// Get a node's metrics
///
/// The node sends them over its session with the leader, so it needs no open port.
#[utoipa::path(get, path = "/nodes/{id}/metrics", params(NodePath),
    responses((status = OK, body = String, content_type = "text/plain")))]
pub async fn get_node_metrics(
    app: State<App>,
    path: Path<NodePath>,
) -> Result<impl IntoResponse, Failure> {
    let id: NodeId = parsed(&path.id)?;
    let known = app.inspect(move |state| match query::knows(state, &id) {
        true => Ok(id),
        false => Err(query::no_node(state, &id)),
    });
    let id = known.await??;
    let metrics = app.handle.backbone.metrics_of(&id).await;
    let metrics = metrics.map_err(|why| Failure::unavailable(format!("node {id}: {why}")))?;
    Ok((
        [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")],
        metrics,
    ))
}

/// Where other machines reach the node's private listener. `None`: they do not, as it is on loopback.
fn address(node: &Node) -> Option<SocketAddr> {
    let listens: SocketAddr = node.admin.strip_prefix("http://")?.parse().ok()?;
    let reached = node
        .quic
        .iter()
        .find_map(|quic| quic.parse::<SocketAddr>().ok());
    let reached = reached
        .map(|quic| quic.ip())
        .filter(|ip| !ip.is_unspecified());
    match listens.ip() {
        ip if ip.is_unspecified() => Some(SocketAddr::new(reached?, listens.port())),
        // All nodes of a backbone on one machine are reached on loopback.
        ip if ip.is_loopback() && !reached?.is_loopback() => None,
        _ => Some(listens),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_are_named_as_others_reach_them() {
        let reached = |admin: &str, quic: &[&str]| {
            let record = json!({
                "v": 1, "id": "sg-relay-1", "role": "relay", "boot": "1", "region": "sg", "zone": "sg",
                "country": "", "city": "", "lat": 0.0, "lon": 0.0, "quic": quic, "http": "", "rtmp": "",
                "admin": admin, "version": "", "attached": [],
            });
            let node: Node = longspan_store::decode(&record.to_string()).expect("a record");
            address(&node).map(|address| address.to_string())
        };
        for (admin, quic, found) in [
            (
                "http://10.0.0.5:9090",
                &["203.0.113.7:7443"][..],
                Some("10.0.0.5:9090"),
            ),
            (
                "http://0.0.0.0:9091",
                &["203.0.113.7:7443"],
                Some("203.0.113.7:9091"),
            ),
            (
                "http://[::]:9090",
                &["[2001:db8::7]:7443"],
                Some("[2001:db8::7]:9090"),
            ),
            ("http://127.0.0.1:9090", &["203.0.113.7:7443"], None),
            (
                "http://127.0.0.1:9090",
                &["127.0.0.1:7443"],
                Some("127.0.0.1:9090"),
            ),
            ("http://0.0.0.0:9090", &["0.0.0.0:7443"], None),
            ("http://0.0.0.0:9090", &[], None),
            ("", &["203.0.113.7:7443"], None),
        ] {
            assert_eq!(reached(admin, quic).as_deref(), found, "{admin} {quic:?}");
        }
    }
}
