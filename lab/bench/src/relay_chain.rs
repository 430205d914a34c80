//! Relays in a row, each a process of its own, without a controller. Edges run inside this process.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::PathBuf,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome, local::pki::Authority};
use longspan_lab::{
    matrix::{Matrix, Split},
    wan::Profile,
    world::{Everywhere, LiveWorld, Placement, World},
};
use longspan_proto::ids::{NodeId, Region};
use longspan_relay::{
    node::{Handle, Node},
    repair,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    node_process::NodeProcess,
    node_spec::{Controller, KnownNode, Sizing, Spec},
    usage::Usage,
};

/// The edge of the publisher. It is attached to the first relay.
pub const ORIGIN: &str = "origin";
/// Time limit until an edge is attached.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The relays. Dropping this stops them.
pub struct RelayChain {
    /// Dropped before `folder`, which the processes use.
    relays: Vec<Relay>,
    authority: Authority,
    folder: TempDir,
    emulated: Option<EmulatedNetwork>,
    controller: Controller,
    repair: repair::Config,
    has_second_path: bool,
    sizing: Option<Sizing>,
}

struct Relay {
    node: NodeId,
    region: Region,
    address: SocketAddr,
    process: NodeProcess,
}

/// The emulated network, and the addresses of the edges in it.
struct EmulatedNetwork {
    path: PathBuf,
    live: LiveWorld,
    edges: BTreeMap<String, SocketAddr>,
}

/// The emulated network between the relays.
pub struct EmulationOptions<'a> {
    pub everywhere: Everywhere,
    pub seed: u64,
    /// Names of the edges, each with the index of its relay. Their region must be known before they start.
    pub edges: &'a [(&'a str, usize)],
    /// Round-trip time between all regions; `None` for that of the matrix.
    pub rtt: Option<Duration>,
    /// Congestion controller of all nodes.
    pub controller: Controller,
    /// How the first relay sends over lossy links.
    pub repair: repair::Config,
    /// The first of three relays knows a path of this one-way delay over the third to the second.
    pub second_path: Option<Duration>,
}

/// A running edge. Dropping it stops it.
pub struct Edge {
    pub handle: Handle,
    _running: DropGuard,
}

impl RelayChain {
    /// Starts one relay in each region, each connected to the next one.
    pub fn start(regions: &[Region], emulation: Option<EmulationOptions>) -> Outcome<RelayChain> {
        RelayChain::sized(regions, emulation, None)
    }

    /// The same, with this sizing for all relays and edges.
    pub fn sized(
        regions: &[Region],
        emulation: Option<EmulationOptions>,
        sizing: Option<Sizing>,
    ) -> Outcome<RelayChain> {
        let authority = Authority::new()?;
        let folder = tempfile::tempdir().map_err(Failure::failed)?;
        let count = regions.len()
            + emulation
                .as_ref()
                .map_or(0, |emulation| emulation.edges.len());
        let (addresses, edge_addresses) = {
            let mut free = free_addresses(count)?;
            let edge_addresses = free.split_off(regions.len());
            (free, edge_addresses)
        };
        let nodes_and_addresses: Vec<(NodeId, Region, SocketAddr)> = regions
            .iter()
            .zip(addresses)
            .enumerate()
            .map(|(i, (region, address))| (relay_name(i), region.clone(), address))
            .collect();
        let controller = emulation
            .as_ref()
            .map_or_else(Controller::default, |emulation| emulation.controller);
        let (repair, second_path) = emulation
            .as_ref()
            .map(|it| (it.repair, it.second_path))
            .unwrap_or_default();
        let emulated = match emulation {
            Some(emulation) => Some(EmulatedNetwork::new(
                folder.path().join("world.json"),
                emulation,
                &nodes_and_addresses,
                edge_addresses,
            )?),
            None => None,
        };
        let mut chain = RelayChain {
            relays: Vec::new(),
            authority,
            folder,
            emulated,
            controller,
            repair,
            has_second_path: second_path.is_some(),
            sizing,
        };
        // Nodes connect to nodes with higher names, so those must listen already.
        for (i, (node, region, address)) in nodes_and_addresses.iter().enumerate().rev() {
            let spec = chain.relay_spec(&nodes_and_addresses, i)?;
            let path = chain.folder.path().join(format!("{node}.json"));
            let text = serde_json::to_vec(&spec).map_err(Failure::failed)?;
            fs::write(&path, text).map_err(Failure::failed)?;
            let process = NodeProcess::start(node, "node", &path)?;
            let (node, region, address) = (node.clone(), region.clone(), *address);
            chain.relays.push(Relay {
                node,
                region,
                address,
                process,
            });
        }
        chain.relays.reverse();
        for relay in &chain.relays {
            relay.process.connected()?;
        }
        Ok(chain)
    }

    fn relay_spec(
        &self,
        nodes_and_addresses: &[(NodeId, Region, SocketAddr)],
        index: usize,
    ) -> Outcome<Spec> {
        let name = |i: usize| nodes_and_addresses[i].0.clone();
        let mut nodes: Vec<KnownNode> = nodes_and_addresses
            .iter()
            .map(|(node, region, address)| KnownNode {
                node: node.clone(),
                relay: true,
                region: region.clone(),
                quic: vec![*address],
                attached: Vec::new(),
            })
            .collect();
        nodes.push(origin(&nodes_and_addresses[0].1));
        let others = (0..nodes_and_addresses.len()).filter(|to| *to != index);
        let path_to = |to: usize| -> Vec<NodeId> {
            if to < index {
                (to..index).rev().map(name).collect()
            } else {
                (index + 1..=to).map(name).collect()
            }
        };
        let pair = self.authority.issue(&nodes_and_addresses[index].0)?;
        let second_path = (self.has_second_path && index == 0).then(|| vec![name(2), name(1)]);
        Ok(Spec {
            node: name(index),
            relay: true,
            region: nodes_and_addresses[index].1.clone(),
            listen: nodes_and_addresses[index].2,
            ca_pem: self.authority.pem(),
            cert_pem: pair.certificate,
            key_pem: pair.key,
            nodes,
            neighbours: others
                .clone()
                .filter(|to| to.abs_diff(index) == 1 || self.has_second_path)
                .map(name)
                .collect(),
            paths: others.map(path_to).chain(second_path).collect(),
            repair: if index == 0 {
                self.repair
            } else {
                repair::Config::default()
            },
            world: self.emulated.as_ref().map(|emulated| emulated.path.clone()),
            controller: self.controller,
            report_links: self.emulated.is_some(),
            sizing: self.sizing,
        })
    }

    /// Starts an edge in this process and waits until it is attached to the relay with index `at`.
    pub async fn edge(&self, name: &str, at: usize) -> Outcome<Edge> {
        let relay = &self.relays[at];
        let pair = self.authority.issue(name)?;
        let known = KnownNode {
            node: relay.node.clone(),
            relay: true,
            region: relay.region.clone(),
            quic: vec![relay.address],
            attached: Vec::new(),
        };
        let node = NodeId::new(name).map_err(Failure::failed)?;
        let mut nodes = vec![known];
        if name != ORIGIN {
            nodes.push(origin(&self.relays[0].region));
        }
        let listens = self
            .emulated
            .as_ref()
            .and_then(|emulated| emulated.edges.get(name).copied());
        let spec = Spec {
            node,
            relay: false,
            region: relay.region.clone(),
            listen: listens.unwrap_or(ANY_PORT),
            ca_pem: self.authority.pem(),
            cert_pem: pair.certificate,
            key_pem: pair.key,
            nodes,
            neighbours: Vec::new(),
            paths: (0..=at)
                .map(|to| (to..=at).rev().map(relay_name).collect())
                .collect(),
            world: None,
            repair: repair::Config::default(),
            controller: self.controller,
            report_links: false,
            sizing: self.sizing,
        };
        let mut config = spec.config();
        config.threads = self.sizing.map_or(0, |sizing| sizing.threads);
        if let Some(emulated) = &self.emulated {
            spec.use_emulated_network(&mut config, &emulated.live);
        }
        let node = Node::bind(config).await.map_err(Failure::failed)?;
        let handle = node.handle();
        let shutdown = CancellationToken::new();
        tokio::spawn(node.run(shutdown.clone()));
        let edge = Edge {
            handle,
            _running: shutdown.drop_guard(),
        };
        let deadline = Instant::now() + ATTACH_TIMEOUT;
        while let Err(why) = edge.handle.ready() {
            if Instant::now() > deadline {
                return Err(Failure::failed(format!(
                    "{name} did not attach within {ATTACH_TIMEOUT:?}: {why}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(edge)
    }

    /// Changes both directions between the first two relays. Only with an emulated network.
    pub fn set_first_link(&self, profile: &Profile) -> Outcome {
        let Some(emulated) = &self.emulated else {
            return Ok(());
        };
        let mut world = World::clone(&emulated.live.world());
        let is_end = |region: &Region| self.relays[..2].iter().any(|relay| relay.region == *region);
        for link in world
            .links
            .iter_mut()
            .filter(|link| is_end(&link.from) && is_end(&link.to))
        {
            link.profile = profile.clone();
        }
        world.write(&emulated.path).map_err(Failure::failed)
    }

    /// CPU time and memory of the relay with index `at`.
    pub fn usage(&self, at: usize) -> Outcome<Usage> {
        self.relays[at].process.usage()
    }

    /// The process id of the relay with index `at`.
    pub fn pid(&self, at: usize) -> u32 {
        self.relays[at].process.pid()
    }

    /// Link statistics of the relay with index `at` since the last call. Only with an emulated network.
    pub fn link_reports(&self, at: usize) -> Vec<Value> {
        self.relays[at].process.link_reports()
    }

    /// CPU time of all relays together, in µs.
    pub fn cpu_us(&self) -> Outcome<u64> {
        self.relays
            .iter()
            .map(|relay| Ok(relay.process.usage()?.cpu_us))
            .sum()
    }
}

impl EmulatedNetwork {
    fn new(
        path: PathBuf,
        emulation: EmulationOptions,
        nodes_and_addresses: &[(NodeId, Region, SocketAddr)],
        edge_addresses: Vec<SocketAddr>,
    ) -> Outcome<EmulatedNetwork> {
        let relays = nodes_and_addresses
            .iter()
            .map(|(node, region, address)| (node.clone(), region.clone(), *address));
        let edges = emulation
            .edges
            .iter()
            .zip(&edge_addresses)
            .map(|((name, at), address)| {
                (
                    NodeId::new(name).expect("our own names are valid"),
                    nodes_and_addresses[*at].1.clone(),
                    *address,
                )
            });
        let nodes = relays
            .chain(edges)
            .map(|(node, region, address)| (node, Placement::new(region, vec![address])));
        let mut world = World::new(
            &Matrix::bundled(),
            Split::Half,
            &emulation.everywhere,
            nodes.collect(),
            emulation.seed,
        );
        if let Some(rtt) = emulation.rtt {
            for link in &mut world.links {
                link.one_way = rtt / 2;
            }
        }
        if let Some((delay, (_, third, _))) = emulation.second_path.zip(nodes_and_addresses.get(2))
        {
            for link in world
                .links
                .iter_mut()
                .filter(|link| link.from == *third || link.to == *third)
            {
                link.one_way = delay / 2;
            }
        }
        world.write(&path).map_err(Failure::failed)?;
        let live = LiveWorld::open(&path).map_err(Failure::failed)?;
        let edges = emulation
            .edges
            .iter()
            .map(|(name, _)| (*name).to_owned())
            .zip(edge_addresses);
        Ok(EmulatedNetwork {
            path,
            live,
            edges: edges.collect(),
        })
    }
}

pub const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Free UDP addresses. All are bound until all are known, so that they differ. If another program takes one
/// before the relay does, the relay fails with an error that names it.
pub fn free_addresses(n: usize) -> Outcome<Vec<SocketAddr>> {
    let sockets = (0..n)
        .map(|_| UdpSocket::bind(ANY_PORT))
        .collect::<Result<Vec<_>, _>>();
    let addresses = sockets.and_then(|sockets| sockets.iter().map(UdpSocket::local_addr).collect());
    addresses
        .map_err(|error| Failure::failed(format!("no free port on {}: {error}", ANY_PORT.ip())))
}

/// Names count from 1.
fn relay_name(i: usize) -> NodeId {
    NodeId::new(&format!("relay-{}", i + 1)).expect("a name")
}

fn origin(region: &Region) -> KnownNode {
    KnownNode {
        node: NodeId::new(ORIGIN).expect("a name"),
        relay: false,
        region: region.clone(),
        quic: Vec::new(),
        attached: vec![relay_name(0)],
    }
}
