//! The configuration of a relay in a [`relay_chain`](crate::relay_chain), as a file. The hidden command `bench
//! node` runs it.

use std::{
    fs,
    io::{self, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use longspan_command::{Failure, Outcome};
use longspan_lab::{
    shim::{Counts, Shim},
    world::LiveWorld,
};
use longspan_proto::{
    ids::{BootId, Net, NodeId, Region, Zone},
    wire::Role,
};
use longspan_relay::{
    node::{Config, Directory, Fixed, Handle, Node, NodeInfo},
    quic::transport,
    repair, tls,
};
use longspan_topology::routes::{Hop, Path as RoutePath, Routes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// There is no controller, so this has all that the node needs to know.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    pub node: NodeId,
    pub relay: bool,
    pub region: Region,
    pub listen: SocketAddr,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
    /// All other nodes.
    pub nodes: Vec<KnownNode>,
    pub neighbours: Vec<NodeId>,
    /// The paths to other relays, without this node.
    pub paths: Vec<Vec<NodeId>>,
    /// The file of the emulated network, if there is one.
    pub world: Option<PathBuf>,
    /// Congestion controller.
    pub controller: Controller,
    /// How frames cross lossy links.
    #[serde(default)]
    pub repair: repair::Config,
    /// Prints link statistics every [`REPORT_INTERVAL`].
    pub report_links: bool,
    #[serde(default)]
    pub sizing: Option<Sizing>,
}

/// The threads and links of a node under heavy load.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Sizing {
    pub threads: usize,
    /// In bit/s.
    pub link_capacity: u64,
    /// The rate of a connection from which its link gets another one, in bit/s.
    pub lane_rate: u64,
}

/// A congestion controller by name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Controller {
    /// Longspan's congestion controller
    #[default]
    Ours,
    /// quinn's Cubic
    Cubic,
    /// quinn's NewReno
    #[value(name = "newreno")]
    NewReno,
    /// quinn's BBR (experimental)
    Bbr,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownNode {
    pub node: NodeId,
    pub relay: bool,
    pub region: Region,
    /// Empty if no node connects to it.
    pub quic: Vec<SocketAddr>,
    /// The relays of an edge.
    pub attached: Vec<NodeId>,
}

impl Spec {
    pub fn config(&self) -> Config {
        let role = if self.relay { Role::Relay } else { Role::Edge };
        let identity = tls::Identity::Pem {
            ca: self.ca_pem.clone(),
            cert: self.cert_pem.clone(),
            key: self.key_pem.clone(),
        };
        let region = self.region.clone();
        let mut config = Config::new(self.node.clone(), role, region, self.listen, identity);
        let infos = self.nodes.iter().map(KnownNode::info);
        config.fixed = Some(Fixed {
            directory: Directory {
                nodes: infos.map(|info| (info.id.clone(), info)).collect(),
                ..Directory::default()
            },
            routes: self.routes(),
        });
        config.repair = self.repair;
        if let Some(sizing) = self.sizing {
            config.threads = sizing.threads;
            config.transport.link_capacity = sizing.link_capacity;
            config.limits.lane_rate = sizing.lane_rate;
        }
        config.transport.controller = match self.controller {
            Controller::Ours => transport::Controller::Ours,
            Controller::Cubic => transport::Controller::Cubic,
            Controller::NewReno => transport::Controller::NewReno,
            Controller::Bbr => transport::Controller::Bbr,
        };
        config
    }

    /// Connects the node to an emulated network. All nodes of a process share `live`.
    pub fn use_emulated_network(&self, config: &mut Config, live: &LiveWorld) -> Arc<Counts> {
        let shim = Shim::new(live.clone(), self.node.clone(), self.region.clone());
        let counts = shim.counts();
        config.hooks.socket = Some(Arc::new(move |inner| shim.socket(inner)));
        counts
    }

    fn routes(&self) -> Routes {
        let mut routes = Routes {
            neighbours: self.neighbours.clone(),
            ..Routes::default()
        };
        for path in &self.paths {
            let Some(last) = path.last() else { continue };
            let hops = path.iter().map(|node| Hop {
                node: node.clone(),
                net: Net::internet(),
            });
            // Tracks have only one path, so the cost does not matter.
            let route = RoutePath {
                hops: hops.collect(),
                cost_us: path.len() as u64,
            };
            routes.paths.entry(last.clone()).or_default().push(route);
        }
        for node in self.nodes.iter().filter(|node| !node.relay) {
            routes
                .attached
                .insert(node.node.clone(), node.attached.clone());
        }
        routes
    }
}

impl KnownNode {
    fn info(&self) -> NodeInfo {
        NodeInfo {
            id: self.node.clone(),
            role: if self.relay { Role::Relay } else { Role::Edge },
            boot: BootId(0),
            region: self.region.clone(),
            zone: Zone::new(&self.region).expect("regions and zones obey one rule"),
            country: String::new(),
            city: String::new(),
            lat: 0.0,
            lon: 0.0,
            quic: self.quic.clone(),
            nets: Vec::new(),
            http_url: String::new(),
            rtmp_url: String::new(),
            admin_url: String::new(),
            version: String::new(),
            features: 0,
            attached: self.attached.clone(),
            draining: false,
            cordoned: false,
            drain_left: Duration::ZERO,
        }
    }
}

/// Printed once the node listens.
pub const LISTENING: &str = "listens";
/// Printed once all neighbours are connected.
pub const CONNECTED: &str = "connected";
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the node of a file until standard input ends, so that it cannot outlive its parent.
pub fn run(path: &Path) -> Outcome {
    let cannot = |why: String| Failure::failed(format!("{}: {why}", path.display()));
    let text = fs::read_to_string(path).map_err(|error| cannot(error.to_string()))?;
    let spec: Spec = serde_json::from_str(&text).map_err(|error| cannot(error.to_string()))?;
    let live = spec
        .world
        .as_deref()
        .map(LiveWorld::open)
        .transpose()
        .map_err(Failure::failed)?;
    let shutdown = CancellationToken::new();
    let ended = shutdown.clone();
    thread::spawn(move || {
        // Nothing is ever written to it: the end is all there is to read.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        ended.cancel();
    });
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::failed)?;
    runtime.block_on(async {
        let mut config = spec.config();
        let counts = live.map(|live| spec.use_emulated_network(&mut config, &live));
        let node = Node::bind(config).await.map_err(Failure::failed)?;
        print_line(LISTENING)?;
        let handle = node.handle();
        if spec.report_links {
            tokio::spawn(report_links_periodically(handle.clone(), counts));
        }
        tokio::spawn(async move {
            let peers = |handle: &Handle| handle.debug()["peers"].as_array().map_or(0, Vec::len);
            while peers(&handle) < spec.neighbours.len() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            print_line(CONNECTED)
        });
        node.run(shutdown).await;
        Ok(())
    })
}

/// Prints a line of JSON each time, until standard output is closed.
async fn report_links_periodically(handle: Handle, counts: Option<Arc<Counts>>) {
    let mut tick = tokio::time::interval(REPORT_INTERVAL);
    loop {
        tick.tick().await;
        let debug = handle.debug();
        let peers = debug["peers"].as_array().into_iter().flatten();
        let links: serde_json::Map<String, Value> = peers
            .filter_map(|peer| Some((peer["node"].as_str()?.to_owned(), peer["quic"].clone())))
            .collect();
        let count = |n: &AtomicU64| n.load(Ordering::Relaxed);
        let emulated = counts.as_ref().map(|counts| {
            json!({
                "lost": count(&counts.lost),
                "queue_full": count(&counts.queue_full),
                "overflowed": count(&counts.overflowed),
            })
        });
        if print_line(&json!({ "links": links, "emulated": emulated }).to_string()).is_err() {
            return;
        }
    }
}

fn print_line(line: &str) -> Outcome {
    let mut out = io::stdout();
    writeln!(out, "{line}")
        .and_then(|()| out.flush())
        .map_err(Failure::failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_has_the_routes_of_the_node() {
        let spec: Spec = serde_json::from_value(serde_json::json!({
            "node": "relay-2", "relay": true, "region": "two", "listen": "127.0.0.1:0",
            "ca_pem": "", "cert_pem": "", "key_pem": "",
            "nodes": [
                { "node": "relay-1", "relay": true, "region": "one", "quic": ["127.0.0.1:1"], "attached": [] },
                { "node": "origin", "relay": false, "region": "one", "quic": [], "attached": ["relay-1"] },
            ],
            "neighbours": ["relay-1"],
            "paths": [["relay-1"]],
            "world": null, "controller": "ours", "report_links": false,
        }))
        .unwrap();
        let fixed = spec.config().fixed.unwrap();
        let names = |names: &[&str]| {
            names
                .iter()
                .map(|name| NodeId::new(name).unwrap())
                .collect::<Vec<_>>()
        };
        let paths = fixed
            .routes
            .paths_to(&spec.node, &NodeId::new("origin").unwrap());
        assert_eq!(paths, [names(&["relay-1", "origin"])]);
        assert_eq!(fixed.routes.neighbours, names(&["relay-1"]));
        assert_eq!(fixed.directory.nodes.len(), 2);
    }
}
