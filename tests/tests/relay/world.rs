//! A backbone for one test: an operator's CA and running nodes.

use std::{collections::BTreeMap, net::SocketAddr, sync::OnceLock};

use bytes::Bytes;
use longspan_proto::{
    ids::{Generation, Net, NodeId, Region, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::{Flags, Frame, Priority, Role},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{BindError, Config, Directory, Fixed, Handle, Node, NodeInfo, Subscription},
    tls::Identity,
};
use longspan_tests::{eventually, nodes::Ca, within};
use longspan_topology::routes::{Hop, Path, Routes, Version};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub struct Running {
    pub handle: Handle,
    pub config: Config,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    pub async fn start(config: Config) -> Running {
        // The port of an earlier node is free when its last task has ended.
        let bind = async {
            loop {
                match Node::bind(config.clone()).await {
                    Err(BindError::InUse { .. }) => tokio::task::yield_now().await,
                    bound => break bound.unwrap(),
                }
            }
        };
        Running::run(within("the port", bind).await, config)
    }

    /// Runs a node that was bound with `config`.
    pub fn run(node: Node, config: Config) -> Running {
        let handle = node.handle();
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(node.run(shutdown.clone()));
        Running {
            handle,
            config,
            shutdown,
            task,
        }
    }

    /// Closes the node in an orderly way.
    pub async fn stop(self) {
        self.shutdown.cancel();
        within("a node closes", self.task).await.unwrap();
    }

    /// The debug state of a peer; `None` while it is not connected.
    pub fn peer(&self, name: &str) -> Option<serde_json::Value> {
        let debug = self.handle.debug();
        let peers = debug["peers"].as_array().unwrap();
        peers.iter().find(|peer| peer["node"] == name).cloned()
    }
}

pub struct World {
    pub ca: Ca,
    pub nodes: BTreeMap<&'static str, Running>,
    /// With which relays check the tickets of edges, once they are told.
    pub ticket_keys: Vec<Bytes>,
}

impl World {
    /// Relays in a row, each connected to the next one. A name that begins with `edge` is an edge, and must be at an
    /// end.
    pub async fn chain(names: &[&'static str]) -> World {
        World::chain_with(names, |config| config).await
    }

    pub async fn chain_with(names: &[&'static str], adjust: impl Fn(Config) -> Config) -> World {
        let world = World::unconnected(names, adjust).await;
        world.connect(names).await;
        world
    }

    /// The nodes of a chain, which do not know of each other yet.
    pub async fn unconnected(names: &[&'static str], adjust: impl Fn(Config) -> Config) -> World {
        let ca = Ca::default();
        let mut nodes = BTreeMap::new();
        for (at, name) in names.iter().enumerate() {
            let mut config = config(name, ca.identity(name));
            config.region = region(names, at);
            // A chain has a single path.
            config.limits.attachments = 1;
            let config = adjust(config);
            nodes.insert(*name, Running::start(config).await);
        }
        World {
            ca,
            nodes,
            ticket_keys: Vec::new(),
        }
    }

    pub async fn connect(&self, names: &[&'static str]) {
        self.tell(names);
        for pair in names.windows(2) {
            self.connected(pair[0], pair[1]).await;
        }
    }

    /// Sends directory and tables of a chain to all nodes.
    pub fn tell(&self, names: &[&'static str]) {
        self.tell_with(names, |_, _| {});
    }

    /// The same, with a change to some nodes' tables.
    pub fn tell_with(&self, names: &[&'static str], adjust: impl Fn(&str, &mut Routes)) {
        let directory = self.directory(names);
        for (at, name) in names.iter().enumerate() {
            let mut routes = chain_routes(names, at);
            adjust(name, &mut routes);
            self.nodes[name].handle.set_world(Fixed {
                directory: directory.clone(),
                routes,
            });
        }
    }

    pub fn directory(&self, names: &[&'static str]) -> Directory {
        let mut directory = Directory {
            ticket_keys: self.ticket_keys.clone(),
            ..Directory::default()
        };
        for (at, name) in names.iter().enumerate() {
            let mut info = info(name, self.nodes[name].handle.address());
            info.region = region(names, at);
            if info.role == Role::Edge {
                info.attached = vec![id(beside(names, at))];
            }
            directory.nodes.insert(info.id.clone(), info);
        }
        directory
    }

    pub fn handle(&self, name: &str) -> &Handle {
        &self.nodes[name].handle
    }

    /// Waits until both ends are connected.
    pub async fn connected(&self, a: &str, b: &str) {
        let both = || self.nodes[a].peer(b).is_some() && self.nodes[b].peer(a).is_some();
        eventually(&format!("{a} and {b} are connected"), async || both()).await;
    }
}

/// The relay an edge of a chain is attached to.
fn beside(names: &[&'static str], edge: usize) -> &'static str {
    if edge == 0 { names[1] } else { names[edge - 1] }
}

/// Each relay has a region of its own; an edge is in its relay's.
fn region(names: &[&'static str], at: usize) -> Region {
    let relay = match role(names[at]) {
        Role::Relay => names[at],
        Role::Edge => beside(names, at),
    };
    Region::new(&format!("region-{relay}")).unwrap()
}

pub fn config(name: &str, identity: Identity) -> Config {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let region = Region::new("r").unwrap();
    Config::new(id(name), role(name), region, listen, identity)
}

fn role(name: &str) -> Role {
    match name.starts_with("edge") {
        true => Role::Edge,
        false => Role::Relay,
    }
}

pub fn info(name: &str, address: SocketAddr) -> NodeInfo {
    longspan_tests::nodes::info(&id(name), role(name), "r", address)
}

/// The table of one node of a chain. Edges are reached over their relay.
pub fn chain_routes(names: &[&'static str], me: usize) -> Routes {
    let mut routes = Routes {
        version: Version {
            era: 0,
            election: 1,
            n: 1,
        },
        ..Routes::default()
    };
    for (to, name) in names.iter().enumerate() {
        if to == me || role(name) == Role::Edge {
            continue;
        }
        let between: Vec<usize> = match to > me {
            true => (me + 1..=to).collect(),
            false => (to..me).rev().collect(),
        };
        if between.len() == 1 {
            routes.neighbours.push(id(name));
        }
        let cost_us = between.len() as u64 * 1_000;
        let hops = between
            .into_iter()
            .map(|at| Hop {
                node: id(names[at]),
                net: Net::internet(),
            })
            .collect();
        routes.paths.insert(id(name), vec![Path { hops, cost_us }]);
    }
    routes
}

pub fn room() -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("math").unwrap(),
    }
}

pub fn track(name: &str) -> TrackId {
    TrackId {
        room: room(),
        stream: Stream::new("teacher").unwrap(),
        track: Track::new(name).unwrap(),
        generation: Generation::new(0, 1),
    }
}

/// A frame whose bytes depend on its position.
pub fn frame(group: u64, index: u64, len: usize) -> Frame {
    let seed = group.wrapping_mul(31).wrapping_add(index) as usize;
    let payload: Vec<u8> = (0..len).map(|at| (at * 7 + seed) as u8).collect();
    Frame {
        timestamp: group * 1_000_000 + index * 20_000,
        flags: Flags {
            key: index == 0,
            ..Flags::default()
        },
        priority: match index {
            0 => Priority::VideoKey,
            _ => Priority::VideoDelta,
        },
        payload: payload.into(),
    }
}

/// The next event about groups or frames.
pub async fn next(subscription: &mut Subscription) -> LocalEvent {
    loop {
        match within("an event", subscription.next()).await {
            Some(LocalEvent::Path(_)) => {}
            Some(event) => return event,
            None => panic!("the subscription ended"),
        }
    }
}

/// The metrics of all tests.
pub fn metrics() -> &'static PrometheusHandle {
    static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();
    HANDLE.get_or_init(|| {
        PrometheusBuilder::new()
            .install_recorder()
            .expect("no other recorder")
    })
}

/// The value of a metric, summed over all series that begin with `series`.
pub fn counted(series: &str) -> f64 {
    let text = metrics().render();
    let values = text
        .lines()
        .filter(|line| line.starts_with(series))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum()
}
