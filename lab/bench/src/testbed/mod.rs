//! A whole backbone in an emulated network (`longspan_lab::tun`): etcd, a controller, and a relay and an edge for each
//! region, each a process of its own.
//!
//! * `start`: starts the processes.
//! * `site`: one region with its relay and its edges.
//! * `fault`: kills and freezes processes, and breaks links.

mod fault;
mod site;
mod start;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use longspan_command::{
    Failure, Outcome,
    local::{backbone::Backbone, plan::Area},
};
use longspan_lab::{
    matrix::{Matrix, Split},
    tun::{Host, Lab},
    world::{Change, Everywhere},
};
use longspan_proto::ids::{NodeId, Region};
use longspan_relay::node::Handle;
use rand::{Rng, seq::IteratorRandom};
use serde_json::{Value, json};
use tempfile::TempDir;

pub use self::{fault::Fault, site::Site};
use crate::wait;

/// The host of etcd and the controller, in the first region.
const CONTROL: &str = "control";
/// Time limit for all relays to be connected again after a fault: they wait up to 5 s between two attempts, and an
/// attempt can fail by packet loss.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Route tables count as stable once unchanged for this long: reports arrive every second, and a path is kept for at
/// least 5 s.
const STABLE_FOR: Duration = Duration::from_secs(3);
/// Measurements begin after this time even if route tables still change.
const STABLE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Indices of two sites: (publisher, viewer).
pub type Pair = (usize, usize);

/// The delay of a path in the emulated network, without jitter.
#[derive(Debug, Clone, Copy, Default)]
pub struct PathDelay {
    /// Of a frame without packet loss.
    pub one_way: Duration,
    /// Added by one retransmission: 9/8 of the longest link's round trip, after which the sender declares a packet
    /// lost (RFC 9002 §6.1.2).
    pub retransmission: Duration,
}

/// The running processes and their emulated network. Dropping it ends them.
pub struct Testbed {
    /// One for each region, in the order of `TestbedConfig::regions`.
    pub sites: Vec<Site>,
    backbone: Backbone,
    /// The name of its process, if it is installed.
    etcd: Option<NodeId>,
    config: TestbedConfig,
    lab: Lab,
    _folder: TempDir,
}

/// What a testbed consists of.
#[derive(Debug, Clone)]
pub struct TestbedConfig {
    /// Round-trip times between regions.
    pub matrix: Matrix,
    /// Loss and jitter of all links.
    pub everywhere: Everywhere,
    /// Each has one relay.
    pub regions: Vec<Region>,
    pub edges: EdgePlacement,
    /// Of losses and jitter.
    pub seed: u64,
}

/// Which edges there are, and on which hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EdgePlacement {
    /// An edge on each relay's host, and an edge inside the bench process.
    RelayHost,
    /// In each region an edge on a host of its own, and another host for its users.
    OwnHost {
        /// One-way delay of the users' access network. It is added to the delay of the links.
        access: Duration,
    },
}

/// The host of a region's edge with `EdgePlacement::OwnHost`.
pub fn edge_host(region: &Region) -> String {
    format!("{region}-edge")
}

/// The host of a region's users with `EdgePlacement::OwnHost`.
fn user_host(region: &Region) -> String {
    format!("{region}-users")
}

/// Chooses `count` random regions of a matrix, sorted by name.
pub fn choose_regions(matrix: &Matrix, count: u32, rng: &mut impl Rng) -> Vec<Region> {
    let all = matrix.places().keys().cloned();
    let mut regions: Vec<Region> = all.sample(rng, count as usize);
    regions.sort();
    let names: Vec<&str> = regions.iter().map(Region::as_str).collect();
    eprintln!("regions: {}", names.join(", "));
    regions
}

impl Testbed {
    /// All regions.
    pub fn regions(&self) -> &[Region] {
        &self.config.regions
    }

    /// The kind of the controller's store, as the report names it.
    pub fn store(&self) -> &'static str {
        self.etcd.as_ref().map_or("embedded", |_| "etcd")
    }

    /// A host of the emulated network. That of a relay is named after its region.
    pub fn host(&self, name: &str) -> Outcome<&Host> {
        self.lab.host(name).map_err(Failure::failed)
    }

    /// Kills etcd or starts it again. Returns false if the controller has an embedded store.
    pub async fn set_store_running(&self, running: bool) -> Outcome<bool> {
        match &self.etcd {
            Some(etcd) if running => self.backbone.nodes.respawn(etcd).await?,
            Some(etcd) => self.backbone.nodes.kill(etcd).await?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Kills the controller and its store.
    pub async fn stop_control(&self) -> Outcome {
        let Backbone { nodes, plan, .. } = &self.backbone;
        nodes.kill(&plan.controllers[0].id).await?;
        self.set_store_running(false).await.map(drop)
    }

    /// Waits until every relay is connected to all others and has measured the links.
    pub async fn wait_connected(&self, bound: Duration) -> Outcome {
        let expected = self.sites.len() - 1;
        self.until(bound, "all relays are connected", async || {
            for site in &self.sites {
                let Some(state) = site.debug().await else {
                    return Err(format!("{} is not responding", site.area.relay.id));
                };
                let peers = state["state"]["peers"].as_array().into_iter().flatten();
                let up = peers.filter(|p| p["role"] == "relay" && p["life"] == "up");
                let up = up.count();
                if up < expected {
                    return Err(format!(
                        "{} is connected to {up} of {expected}",
                        site.area.relay.id
                    ));
                }
            }
            Ok(())
        })
        .await
    }

    /// Waits until all edges are attached to a relay, and the bench's edges have a path to each other.
    async fn wait_attached(&self, bound: Duration) -> Outcome {
        self.until(bound, "all edges are attached", async || {
            for site in &self.sites {
                if !site.edge_is_ready().await {
                    return Err(format!("{} is not ready", site.area.edge.id));
                }
                let Ok(node) = site.node() else { continue };
                let name = node.id();
                node.ready().map_err(|why| format!("{name}: {why}"))?;
                for origin in self.bench_edges().map(Handle::id) {
                    if origin != name && node.paths(origin).is_empty() {
                        return Err(format!("{name} has no path to {origin}"));
                    }
                }
            }
            Ok(())
        })
        .await
    }

    /// Waits until all relays are connected again after a fault.
    pub async fn wait_repaired(&self) -> Outcome {
        self.wait_connected(RECONNECT_TIMEOUT).await
    }

    /// Polls `check` until it succeeds. Its error says what is still missing.
    pub async fn until(
        &self,
        bound: Duration,
        what: &str,
        check: impl AsyncFnMut() -> Result<(), String>,
    ) -> Outcome {
        wait::retry(bound, POLL_INTERVAL, what, check).await
    }

    /// Changes a link of the emulated network.
    fn change(&self, change: &Change) -> Outcome {
        self.lab.apply(change).map_err(Failure::failed)
    }

    /// Bytes sent so far on each link between two regions' relays.
    pub fn link_bytes(&self) -> BTreeMap<(Region, Region), u64> {
        let region = |host: &NodeId| {
            let mut sites = self.sites.iter().map(|site| &site.area.region);
            sites
                .find(|region| region.as_str() == host.as_str())
                .cloned()
        };
        let links = self.lab.links().into_iter();
        links
            .filter_map(|link| Some(((region(&link.from)?, region(&link.to)?), link.counts.bytes)))
            .collect()
    }

    /// The site of a relay, an edge or a bench edge.
    pub fn site_of(&self, node: &str) -> Option<&Site> {
        self.sites.iter().find(|site| site.has(node))
    }

    /// The region of a relay, an edge or a bench edge.
    pub fn region_of(&self, node: &str) -> Outcome<&Region> {
        let region = self.site_of(node).map(|site| &site.area.region);
        region.ok_or_else(|| Failure::failed(format!("node {node} not found")))
    }

    /// The site of a region.
    pub fn site_in(&self, region: &Region) -> Outcome<&Site> {
        let site = self.sites.iter().find(|site| site.area.region == *region);
        site.ok_or_else(|| Failure::failed(format!("no site in {region}")))
    }

    /// The round-trip time along a path, without jitter.
    pub fn rtt(&self, nodes: &[NodeId]) -> Duration {
        let region = |node: &NodeId| self.region_of(node).ok();
        nodes
            .windows(2)
            .filter_map(|pair| self.config.matrix.rtt(region(&pair[0])?, region(&pair[1])?))
            .sum()
    }

    /// The shortest one-way delay between two nodes' relays over a third relay, without jitter.
    pub fn detour(&self, from: &NodeId, to: &NodeId) -> Option<Duration> {
        let (from, to) = (self.site_of(from)?, self.site_of(to)?);
        let others = self.sites.iter().map(|site| &site.area);
        let others = others.filter(|a| ![&from.area.region, &to.area.region].contains(&&a.region));
        let over = |area: &Area| {
            self.one_way(&[
                from.area.relay.id.clone(),
                area.relay.id.clone(),
                to.area.relay.id.clone(),
            ])
        };
        others.map(over).min()
    }

    /// The round-trip time between two regions, without jitter. Larger than any real one if the matrix has none.
    pub fn rtt_between(&self, one: &Region, other: &Region) -> Duration {
        let rtt = self.config.matrix.rtt(one, other);
        rtt.unwrap_or(Duration::MAX / 4)
    }

    /// The one-way delay of a path, publisher first, without jitter.
    pub fn one_way(&self, nodes: &[NodeId]) -> Duration {
        let region = |node: &NodeId| self.region_of(node).ok();
        let matrix = &self.config.matrix;
        nodes
            .windows(2)
            .filter_map(|pair| matrix.one_way(region(&pair[0])?, region(&pair[1])?, Split::Half))
            .sum()
    }

    /// The delay of a path, publisher first. Losses are repaired by each link.
    pub fn path_delay(&self, nodes: &[NodeId]) -> PathDelay {
        let longest = nodes.windows(2).map(|link| self.rtt(link)).max();
        PathDelay {
            one_way: self.one_way(nodes),
            retransmission: longest.unwrap_or_default() * 9 / 8,
        }
    }

    /// Calls the operator API for a node: `drain` or `undrain`.
    pub async fn operate(&self, node: &NodeId, action: &str) -> Outcome {
        let body = json!({ "reason": "longspan-bench", "owner": "bench" });
        let (api, path) = (self.backbone.api(0), format!("/nodes/{node}/{action}"));
        let request = async move { api.post(&path, &body).await };
        self.sites[0].runtime.run(request).await?.map(drop)
    }

    /// A node according to the controller; null while the controller does not answer.
    async fn in_controller(&self, node: &NodeId) -> Value {
        let (api, path) = (self.backbone.api(0), format!("/nodes/{node}"));
        let request = async move { api.get(&path).await };
        let answer = self.sites[0].runtime.run(request).await;
        answer.flatten().unwrap_or_default()
    }

    /// A node's state according to the controller; empty while the controller does not answer.
    pub async fn state_in_controller(&self, node: &NodeId) -> String {
        let node = self.in_controller(node).await;
        node["state"].as_str().unwrap_or_default().to_owned()
    }

    /// What still uses a relay, according to the controller and to the relay, for error messages.
    pub async fn remaining_work(&self, node: &NodeId) -> String {
        let node_status = self.in_controller(node).await;
        let site = self.site_of(node);
        let debug = match site {
            Some(site) => site.debug().await.unwrap_or_default(),
            None => Value::Null,
        };
        let tracks = debug["state"]["tracks"].as_array().into_iter().flatten();
        let tracks: Vec<String> = tracks
            .filter(|track| track["receivers"].as_u64() > Some(0))
            .map(|track| format!("{} {}", track["track"], track["chain"]))
            .collect();
        format!(
            "status {}, edges {}, groups {}, tracks {}",
            node_status["status"],
            node_status["edges"],
            node_status["groups"],
            tracks.join(", ")
        )
    }

    /// Waits until no edge's path has changed for a while. Gives up silently, as varying delays may move paths for ever.
    pub async fn wait_settled(&self) {
        let (began, mut since) = (Instant::now(), Instant::now());
        let mut before = None;
        while since.elapsed() < STABLE_FOR && began.elapsed() < STABLE_TIMEOUT {
            let paths = self.best_paths();
            if before.as_ref() != Some(&paths) {
                (before, since) = (Some(paths), Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The best path from each bench edge to each other.
    fn bench_edges(&self) -> impl Iterator<Item = &Handle> {
        self.sites.iter().filter_map(|site| site.node().ok())
    }

    /// The best path between the bench edges of each pair of sites, from the publisher's edge to the viewer's.
    pub fn best_paths(&self) -> Vec<(Pair, Vec<NodeId>)> {
        let mut paths = Vec::new();
        for (from, origin) in self.bench_edges().enumerate() {
            for (to, viewer) in self.bench_edges().enumerate().filter(|(to, _)| *to != from) {
                // `Handle::paths` lists the viewer's relay first.
                let best = viewer.paths(origin.id()).into_iter().next();
                let path = best.into_iter().flatten().rev();
                paths.push(((from, to), path.chain([viewer.id().clone()]).collect()));
            }
        }
        paths
    }

    /// Packets that the emulated network lost by itself, because the machine was too slow. All zero in a valid run.
    pub fn lab_errors(&self) -> Outcome<Value> {
        let errors = self.lab.faulty().map_err(Failure::failed)?;
        serde_json::to_value(errors).map_err(Failure::failed)
    }
}
