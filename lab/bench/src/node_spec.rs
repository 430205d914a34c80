//! The configuration of a node in a [`relay_chain`](crate::relay_chain). The hidden command `node` runs a relay.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use longspan_command::{Failure, Outcome};
use longspan_lab::{
    shim::{Counts, Shim},
    world::LiveWorld,
};
use longspan_proto::{
    ids::{BootId, Net, NodeId, Region, Zone},
    version,
    wire::Role,
};
use longspan_relay::{
    node::{Config, Directory, Fixed, Handle, Node, NodeInfo},
    repair, tls,
};
use longspan_topology::routes::{Hop, Path as RoutePath, Routes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::node_process;

/// The edge of the publisher. It is attached to the first relay.
pub const ORIGIN: &str = "origin";
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// There is no controller, so this has all that the node needs to know.
#[derive(Serialize, Deserialize)]
pub struct Spec {
    pub chain: Chain,
    pub node: NodeId,
    /// The index of this relay, or of this edge's relay.
    pub at: usize,
    pub listen: SocketAddr,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
}

/// What all nodes of a chain know.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Chain {
    pub relays: Vec<(Region, SocketAddr)>,
    /// The first of three relays knows a path over the third to the second.
    pub has_second_path: bool,
    /// The file of the emulated network. With one, relays print link statistics every [`REPORT_INTERVAL`].
    pub world: Option<PathBuf>,
    /// How the first relay sends over lossy links.
    pub repair: repair::Config,
}

/// Names count from 1.
pub fn relay_name(index: usize) -> NodeId {
    NodeId::new(&format!("relay-{}", index + 1)).expect("a name")
}

impl Spec {
    fn is_relay(&self) -> bool {
        self.node == relay_name(self.at)
    }

    pub fn config(&self) -> Config {
        let role = if self.is_relay() {
            Role::Relay
        } else {
            Role::Edge
        };
        let identity = tls::Identity::Pem {
            ca: self.ca_pem.clone(),
            cert: self.cert_pem.clone(),
            key: self.key_pem.clone(),
        };
        let region = self.chain.relays[self.at].0.clone();
        let mut config = Config::new(self.node.clone(), role, region, self.listen, identity);
        config.fixed = Some(self.fixed());
        if !self.is_relay() {
            config.threads = 0;
        } else if self.at == 0 {
            config.repair = self.chain.repair;
        }
        config
    }

    /// Connects the node to an emulated network. All nodes of a process share `live`.
    pub fn use_emulated_network(&self, config: &mut Config, live: &LiveWorld) -> Arc<Counts> {
        let shim = Shim::new(live.clone(), self.node.clone(), config.region.clone());
        let counts = shim.counts();
        config.hooks.socket = Some(Arc::new(move |inner| shim.socket(inner)));
        counts
    }

    /// A relay's neighbours. An edge has none.
    fn neighbours(&self) -> Vec<NodeId> {
        let reach = if self.chain.has_second_path { 2 } else { 1 };
        let is_near = |to: &usize| self.is_relay() && (1..=reach).contains(&to.abs_diff(self.at));
        let all = 0..self.chain.relays.len();
        all.filter(is_near).map(relay_name).collect()
    }

    /// The paths to relays, as their indices, without this node.
    fn paths(&self) -> Vec<Vec<usize>> {
        let at = self.at;
        if !self.is_relay() {
            return (0..=at).map(|to| (to..=at).rev().collect()).collect();
        }
        let back = (0..at).map(|to| (to..at).rev().collect());
        let forward = (at + 1..self.chain.relays.len()).map(|to| (at + 1..=to).collect());
        let second = (self.chain.has_second_path && at == 0).then(|| vec![2, 1]);
        back.chain(forward).chain(second).collect()
    }

    fn fixed(&self) -> Fixed {
        let (mut directory, mut routes) = (Directory::default(), Routes::default());
        routes.neighbours = self.neighbours();
        for path in self.paths() {
            let hops = path.iter().map(|index| Hop {
                node: relay_name(*index),
                net: Net::internet(),
            });
            // Tracks have only one path, so the cost does not matter.
            let route = RoutePath {
                hops: hops.collect(),
                cost_us: path.len() as u64,
            };
            let last = relay_name(path[path.len() - 1]);
            routes.paths.entry(last).or_default().push(route);
        }
        for (index, (region, address)) in self.chain.relays.iter().enumerate() {
            // An edge attaches to any relay that it knows.
            if self.is_relay() || index == self.at {
                let mut relay = node_info(relay_name(index), Role::Relay, region);
                relay.quic.push(*address);
                directory.nodes.insert(relay.id.clone(), relay);
            }
        }
        if self.node.as_str() != ORIGIN {
            let id = NodeId::new(ORIGIN).expect("a name");
            let mut origin = node_info(id.clone(), Role::Edge, &self.chain.relays[0].0);
            origin.attached.push(relay_name(0));
            routes.attached.insert(id.clone(), origin.attached.clone());
            directory.nodes.insert(id, origin);
        }
        Fixed { directory, routes }
    }
}

fn node_info(id: NodeId, role: Role, region: &Region) -> NodeInfo {
    NodeInfo {
        id,
        role,
        boot: BootId(0),
        region: region.clone(),
        zone: Zone::new(region).expect("regions and zones obey one rule"),
        country: String::new(),
        city: String::new(),
        lat: 0.0,
        lon: 0.0,
        quic: Vec::new(),
        nets: Vec::new(),
        http_url: String::new(),
        rtmp_url: String::new(),
        admin_url: String::new(),
        version: version::RELEASE.into(),
        attached: Vec::new(),
        draining: false,
        cordoned: false,
        drain_left: Duration::ZERO,
    }
}

/// Runs the relay of a file. It is ready once all its neighbours are connected.
pub async fn run(path: &Path) -> Outcome {
    let (admin, spec) = node_process::read::<Spec>(path)?;
    let live = spec.chain.world.as_deref().map(LiveWorld::open).transpose();
    let live = live.map_err(Failure::failed)?;
    let mut config = spec.config();
    let counts = live.map(|live| spec.use_emulated_network(&mut config, &live));
    let node = Node::bind(config).await.map_err(Failure::failed)?;
    let (handle, neighbours) = (node.handle(), spec.neighbours().len());
    if let Some(counts) = counts {
        tokio::spawn(report_links_periodically(handle.clone(), counts));
    }
    let is_ready = move || handle.debug()["peers"].as_array().map_or(0, Vec::len) >= neighbours;
    tokio::select! {
        () = node.run(CancellationToken::new()) => Ok(()),
        ended = node_process::serve(admin, is_ready) => ended,
    }
}

/// Prints a line of JSON each time.
async fn report_links_periodically(handle: Handle, counts: Arc<Counts>) {
    let mut tick = tokio::time::interval(REPORT_INTERVAL);
    loop {
        tick.tick().await;
        let debug = handle.debug();
        let peers = debug["peers"].as_array().into_iter().flatten();
        let links: serde_json::Map<String, Value> = peers
            .filter_map(|peer| Some((peer["node"].as_str()?.to_owned(), peer["quic"].clone())))
            .collect();
        let count = |n: &AtomicU64| n.load(Ordering::Relaxed);
        let emulated = json!({
            "lost": count(&counts.lost),
            "queue_full": count(&counts.queue_full),
            "overflowed": count(&counts.overflowed),
        });
        let line = json!({ "links": links, "emulated": emulated }).to_string();
        println!("{line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_has_the_routes_of_the_node() {
        let listen = "127.0.0.1:1".parse().unwrap();
        let regions = crate::regions(&["one", "two"]).into_iter();
        let spec = Spec {
            chain: Chain {
                relays: regions.map(|region| (region, listen)).collect(),
                ..Chain::default()
            },
            node: relay_name(1),
            at: 1,
            listen,
            ca_pem: String::new(),
            cert_pem: String::new(),
            key_pem: String::new(),
        };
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
        assert_eq!(fixed.directory.nodes.len(), 3, "both relays and the origin");
    }
}
