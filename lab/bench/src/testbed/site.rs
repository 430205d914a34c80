//! One region: its host, its relay, its edges.

use std::{future::Future, net::SocketAddr, time::Duration};

use hyper::Method;
use longspan_command::{
    Failure, Outcome,
    http::{self, Answer},
    local::plan::Area,
};
use longspan_lab::tun::{Host, Process};
use longspan_proto::ids::Region;
use longspan_relay::node::Handle;
use serde_json::Value;

use super::host_runtime::HostRuntime;

/// Time limit for a request to a node's admin listener.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// One region.
pub struct Site {
    /// Names and addresses of its nodes.
    pub area: Area,
    pub(super) host: Host,
    pub(super) runtime: HostRuntime,
    /// `None` while it is killed.
    pub(super) relay: Option<Process>,
    /// `None` while it is killed, or if the testbed has no edges.
    pub(super) edge: Option<Process>,
    /// Where the edge runs.
    pub(super) edge_host: Host,
    /// An edge inside this process, on `runtime`.
    pub(super) bench_node: Option<BenchEdge>,
    /// In the network of the edge's users.
    pub(super) users: Option<HostRuntime>,
}

/// An edge inside this process. Dropping it stops it.
pub(super) struct BenchEdge {
    pub(super) node: Handle,
    pub(super) _stop: tokio_util::sync::DropGuard,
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
        edge.map(|edge| &edge.node)
            .ok_or_else(|| Failure::failed(format!("{} has no edge", self.area.region)))
    }

    /// Runs tasks in the network of the region's users.
    pub fn users(&self) -> Outcome<&HostRuntime> {
        let users = self.users.as_ref();
        users.ok_or_else(|| Failure::failed(format!("{} has no users", self.area.region)))
    }

    /// Runs a task in the network of the relay's host and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<T> {
        self.runtime.run(task).await
    }

    /// Starts a program on the relay's host, its output in `log`.
    #[cfg(feature = "peers")]
    pub fn spawn_process(
        &self,
        command: std::process::Command,
        log: &std::path::Path,
    ) -> Outcome<Process> {
        self.host.spawn(command, log).map_err(Failure::failed)
    }

    /// The relay's process, unless it was killed.
    pub fn relay(&self) -> Outcome<&Process> {
        let id = &self.area.relay.id;
        self.relay
            .as_ref()
            .ok_or_else(|| Failure::failed(format!("{id} is not running")))
    }

    /// SIGKILL.
    pub fn kill_relay(&mut self) {
        self.relay = None;
    }

    /// The edge's process, unless it was killed.
    pub fn edge(&self) -> Outcome<&Process> {
        let id = &self.area.edge.id;
        self.edge
            .as_ref()
            .ok_or_else(|| Failure::failed(format!("{id} is not running")))
    }

    /// SIGKILL.
    pub fn kill_edge(&mut self) {
        self.edge = None;
    }

    /// Starts a task in the network of the relay's host. It ends with the site.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// The relay's `/debug/state`; `None` while it does not answer.
    pub async fn debug(&self) -> Option<Value> {
        let body = self.relay_text("/debug/state").await?;
        serde_json::from_str(&body).ok()
    }

    /// Sum and count of one of the relay's histograms, over all labels.
    pub async fn histogram(&self, name: &str) -> Option<(f64, f64)> {
        let text = self.relay_text("/metrics").await?;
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
        let answer = self.get(self.area.edge.admin, "/readyz").await;
        answer.is_some_and(|answer| answer.status.is_success())
    }

    async fn relay_text(&self, path: &str) -> Option<String> {
        let answer = self.get(self.area.relay.admin, path).await?;
        String::from_utf8(answer.body.to_vec()).ok()
    }

    async fn get(&self, listener: SocketAddr, path: &str) -> Option<Answer> {
        let url = format!("http://{listener}{path}");
        let answer = self
            .run(async move { http::request(Method::GET, &url, None, None, ADMIN_TIMEOUT).await });
        answer.await.ok()?.ok()
    }
}

/// The node id of the bench's own edge in a region.
pub fn bench_edge(region: &Region) -> String {
    format!("{region}-bench")
}
