//! Relays in a row, each a process of its own, without a controller. Edges run inside this process.

use std::{fs, net::SocketAddr, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_command::{
    Failure, Outcome,
    local::{child::Child, pki::Authority, plan::LOOPBACK},
};
use longspan_lab::{
    matrix::{Matrix, Split},
    wan::Profile,
    world::{Everywhere, LiveWorld, Placement, World},
};
use longspan_proto::ids::{NodeId, Region};
use longspan_relay::repair;
use serde_json::Value;

use crate::{
    embedded_edge::Edge,
    node_process::Processes,
    node_spec::{Chain, ORIGIN, Spec, relay_name},
    usage::Usage,
    wait,
};

const ANY_PORT: SocketAddr = SocketAddr::new(LOOPBACK, 0);
/// Time limit until an edge is attached.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Edges that connect at the same time.
const MAX_CONNECTING: usize = 16;

/// The emulated network between the relays.
pub struct Emulation {
    pub everywhere: Everywhere,
    pub seed: u64,
    /// Round-trip time between all regions; `None` for that of the matrix.
    pub rtt: Option<Duration>,
    /// The third relay is not in the row, but on a second path of this one-way delay from the first to the second.
    pub second_path: Option<Duration>,
}

/// The relays. Dropping this stops them.
pub struct RelayChain {
    pub relays: Vec<Child>,
    chain: Chain,
    /// The publisher's edge and the viewer's, which the emulated network must know before they start.
    ends: [Position; 2],
    live: Option<LiveWorld>,
    authority: Authority,
    processes: Processes,
}

/// A node's name, the index of its relay, and its address.
type Position = (NodeId, usize, SocketAddr);

impl RelayChain {
    /// Starts one relay in each region, each connected to the next one.
    pub async fn start(
        regions: &[Region],
        emulation: Option<Emulation>,
        repair: repair::Config,
    ) -> Outcome<RelayChain> {
        let mut processes = Processes::new()?;
        let ports = &mut processes.ports;
        let relays = regions
            .iter()
            .map(|region| Ok((region.clone(), ports.take()?)));
        let chain = Chain {
            relays: relays.collect::<Outcome<_>>()?,
            has_second_path: emulation
                .as_ref()
                .is_some_and(|network| network.second_path.is_some()),
            world: None,
            repair,
        };
        let last = regions.len() - 1 - usize::from(chain.has_second_path);
        let [origin, viewer] = [ORIGIN, "viewer"].map(|name| NodeId::new(name).expect("a name"));
        let mut row = RelayChain {
            relays: Vec::new(),
            chain,
            ends: [(origin, 0, ports.take()?), (viewer, last, ports.take()?)],
            live: None,
            authority: Authority::new()?,
            processes,
        };
        if let Some(emulation) = emulation {
            row.emulate(&emulation)?;
        }
        // Nodes connect to nodes with higher names, so those must listen already.
        for at in (0..regions.len()).rev() {
            let spec = row.spec(row.relay(at))?;
            let relay = row.processes.start(&spec.node, "node", &spec).await?;
            row.relays.insert(0, relay);
        }
        for relay in &row.relays {
            row.processes.nodes.wait(&relay.spec.id, "/readyz").await?;
        }
        Ok(row)
    }

    /// Starts the publisher's edge, at the first relay.
    pub async fn origin(&self) -> Outcome<Edge> {
        self.edge(self.ends[0].clone()).await
    }

    /// Starts the viewer's edge, at the last relay of the row.
    pub async fn viewer(&self) -> Outcome<Edge> {
        self.edge(self.ends[1].clone()).await
    }

    /// Starts `count` edges at the last relay. Only without an emulated network.
    pub async fn receivers(&self, count: u32) -> Outcome<Vec<Edge>> {
        let names = (1..=count).map(|n| NodeId::new(&format!("receiver-{n}")).expect("a name"));
        let edges = stream::iter(names).map(|name| self.edge((name, self.ends[1].1, ANY_PORT)));
        edges.buffer_unordered(MAX_CONNECTING).try_collect().await
    }

    /// Changes both directions between the first two relays. Only with an emulated network.
    pub fn set_first_link(&self, profile: &Profile) -> Outcome {
        let (Some(live), Some(path)) = (&self.live, &self.chain.world) else {
            return Ok(());
        };
        let mut world = World::clone(&live.world());
        let is_end = |region: &Region| self.chain.relays[..2].iter().any(|(end, _)| end == region);
        for link in &mut world.links {
            if is_end(&link.from) && is_end(&link.to) {
                link.profile = profile.clone();
            }
        }
        world.write(path).map_err(Failure::failed)
    }

    /// CPU time and memory of all relays together.
    pub fn usage(&self) -> Outcome<Usage> {
        self.relays.iter().map(Usage::of_child).sum()
    }

    /// All link statistics of the first relay so far. Only with an emulated network.
    pub fn link_reports(&self) -> Vec<Value> {
        let log = fs::read_to_string(&self.relays[0].spec.log).unwrap_or_default();
        log.lines().flat_map(serde_json::from_str).collect()
    }

    fn relay(&self, at: usize) -> Position {
        (relay_name(at), at, self.chain.relays[at].1)
    }

    fn spec(&self, (node, at, listen): Position) -> Outcome<Spec> {
        let pair = self.authority.issue(&node)?;
        Ok(Spec {
            chain: self.chain.clone(),
            node,
            at,
            listen,
            ca_pem: self.authority.pem(),
            cert_pem: pair.certificate,
            key_pem: pair.key,
        })
    }

    /// Returns when the edge is attached.
    async fn edge(&self, position: Position) -> Outcome<Edge> {
        let spec = self.spec(position)?;
        let mut config = spec.config();
        if let Some(live) = &self.live {
            spec.use_emulated_network(&mut config, live);
        }
        let edge = Edge::start(config).await?;
        let what = format!("{} is attached", spec.node);
        let attached = async || edge.handle.ready();
        wait::retry(ATTACH_TIMEOUT, POLL_INTERVAL, &what, attached).await?;
        Ok(edge)
    }

    fn emulate(&mut self, emulation: &Emulation) -> Outcome {
        let region = |at: usize| self.chain.relays[at].0.clone();
        let nodes = (0..self.chain.relays.len())
            .map(|at| self.relay(at))
            .chain(self.ends.clone())
            .map(|(node, at, address)| (node, Placement::new(region(at), vec![address])));
        let mut world = World::new(
            &Matrix::bundled(),
            Split::Half,
            &emulation.everywhere,
            nodes.collect(),
            emulation.seed,
        );
        for link in &mut world.links {
            if let Some(delay) = emulation.second_path
                && (link.from == region(2) || link.to == region(2))
            {
                link.one_way = delay / 2;
            } else if let Some(rtt) = emulation.rtt {
                link.one_way = rtt / 2;
            }
        }
        let path = self.processes.folder.path().join("world.json");
        world.write(&path).map_err(Failure::failed)?;
        self.live = Some(LiveWorld::open(&path).map_err(Failure::failed)?);
        self.chain.world = Some(path);
        Ok(())
    }
}
