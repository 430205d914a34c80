//! One region: its host, its relay, its edges.

use std::{net::SocketAddr, time::Duration};

use longspan_command::{Failure, Outcome, local::plan::Area};
use longspan_proto::ids::Region;
use longspan_relay::node::Handle;
use serde_json::Value;

use crate::{embedded_edge::Edge, loopback::admin_text, runtime::SideRuntime};

/// Time limit for a request to a node's admin listener.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// One region.
pub struct Site {
    /// Names and addresses of its nodes.
    pub area: Area,
    /// In the network of the relay's host.
    pub runtime: SideRuntime,
    /// An edge inside this process, on `runtime`.
    pub(super) bench_node: Option<Edge>,
    /// In the network of the edge's users.
    pub(super) users: Option<SideRuntime>,
}

impl Site {
    pub(super) fn has(&self, node: &str) -> bool {
        node == self.area.relay.id.as_str()
            || node == self.area.edge.id.as_str()
            || node == bench_edge(&self.area.region)
    }

    /// The bench's own edge in this region.
    pub fn node(&self) -> Outcome<&Handle> {
        let edge = self.bench_node.as_ref();
        edge.map(|edge| &edge.handle)
            .ok_or_else(|| Failure::failed(format!("{} has no edge", self.area.region)))
    }

    /// Runs tasks in the network of the region's users.
    pub fn users(&self) -> Outcome<&SideRuntime> {
        let users = self.users.as_ref();
        users.ok_or_else(|| Failure::failed(format!("{} has no users", self.area.region)))
    }

    /// The relay's `/debug/state`; `None` while it does not answer.
    pub async fn debug(&self) -> Option<Value> {
        let body = self.get(self.area.relay.admin, "/debug/state").await?;
        serde_json::from_str(&body).ok()
    }

    /// Sum and count of one of the relay's histograms, over all labels.
    pub async fn histogram(&self, name: &str) -> Option<(f64, f64)> {
        let text = self.get(self.area.relay.admin, "/metrics").await?;
        let sum = |suffix: &str| -> f64 {
            let name = format!("{name}{suffix}");
            text.lines()
                .filter(|line| line.split([' ', '{']).next() == Some(&name))
                .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
                .sum()
        };
        Some((sum("_sum"), sum("_count")))
    }

    /// Whether the edge's `/readyz` succeeds.
    pub async fn edge_is_ready(&self) -> bool {
        self.get(self.area.edge.admin, "/readyz").await.is_some()
    }

    async fn get(&self, admin: SocketAddr, path: &'static str) -> Option<String> {
        let text = admin_text(admin, path, ADMIN_TIMEOUT);
        self.runtime.run(text).await.ok()?
    }
}

/// The node id of the bench's own edge in a region.
pub(super) fn bench_edge(region: &Region) -> String {
    format!("{region}-bench")
}
