//! Prometheus HTTP service discovery for relays and edges.

use std::net::SocketAddr;

use axum::{Json, extract::State};
use longspan_api::{PageQuery, PrometheusLabels, PrometheusTarget};

use super::{App, Failure, Reply, page::Paging};
use longspan_core::state::resource::{self, Node};
use longspan_store::ROOT;

/// List metrics endpoints for Prometheus HTTP service discovery
///
/// A token with the role `monitor` is enough. Nodes whose `admin.listen` is a loopback address are omitted.
///
/// The key for `after` is `labels.node`.
#[utoipa::path(get, path = "/prometheus/targets", params(PageQuery),
    responses((status = OK, body = Vec<PrometheusTarget>)))]
pub async fn list_prometheus_targets(
    app: State<App>,
    paging: Paging,
) -> Reply<Vec<PrometheusTarget>> {
    let nodes = app.handle.store.read(&format!("{ROOT}nodes/"), None).await;
    let nodes = nodes.map_err(Failure::unavailable)?;
    let targets = nodes.entries.iter().filter_map(|entry| {
        let node: Node = longspan_store::decode(&entry.value)?;
        Some(PrometheusTarget {
            targets: vec![address(&node)?.to_string()],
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
