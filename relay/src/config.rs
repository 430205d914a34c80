//! The configuration of a node, and why one could not start.

use std::{
    collections::BTreeMap, fmt, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration,
};

use longspan_autonomy::directory::{Directory, NodeInfo};
use longspan_proto::{
    ids::{BootId, Net, NodeId, Region, Zone},
    wire::Role,
};
use longspan_topology::routes::Routes;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{forward::CacheConfig, quic::transport::Transport, repair, tls};

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its name, which its certificate must have, too.
    pub node: NodeId,
    /// Relay or edge.
    pub role: Role,
    /// Its region.
    pub region: Region,
    /// Its IDC inside the region.
    pub zone: Zone,
    /// ISO 3166-1 alpha-2.
    pub country: String,
    /// Its city, for display.
    pub city: String,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
    /// A random number for each process.
    pub boot: BootId,
    /// The node on the net `internet`.
    pub internet: NetConfig,
    /// The node on further nets.
    pub nets: BTreeMap<Net, NetConfig>,
    /// Also advertise the address from which a controller sees this node, before the others of `internet`.
    pub detect_address: bool,
    /// Its address for users, `http://…`; empty for a relay.
    pub http_url: String,
    /// Its address for publishers and players, `rtmp://…`; empty for a relay.
    pub rtmp_url: String,
    /// The address of its private listener, `http://…`; may be empty.
    pub admin_url: String,
    /// Its certificate and the operator's CA.
    pub tls: tls::Identity,
    /// The controllers' gRPC addresses, `http://host:port` or `https://…`, asked in turn. May be empty with
    /// [`Config::fixed`].
    pub controllers: Vec<String>,
    /// The identity for `https://` controllers.
    pub controller_tls: Option<tls::Identity>,
    /// Keeps the last good table and the stateless-reset key. Without it both are lost at a restart.
    pub data_dir: Option<PathBuf>,
    /// The node's limits.
    pub limits: Limits,
    /// The configuration of connections to neighbours.
    pub transport: Transport,
    /// How frames cross links that lose packets.
    pub repair: repair::Config,
    /// Threads that forward, each for its share of the connections. 0: the caller's runtime does, for many nodes in one
    /// process.
    pub threads: usize,
    /// How much of each track is cached.
    pub cache: CacheConfig,
    /// Directory and table for a node without controllers: for tests, benches, and backbones run by hand.
    pub fixed: Option<Fixed>,
    /// An offset for this node's clock, for tests of differences between clocks.
    pub clock_ahead: Duration,
    /// Connects the node to an emulated network.
    pub hooks: Hooks,
}

impl Config {
    /// A node with defaults for everything else: no user URLs, no controller, a random boot id.
    pub fn new(
        node: NodeId,
        role: Role,
        region: Region,
        listen: SocketAddr,
        tls: tls::Identity,
    ) -> Config {
        let zone = Zone::new(&region).expect("regions and zones obey one rule");
        Config {
            node,
            role,
            region,
            zone,
            country: String::new(),
            city: String::new(),
            lat: 0.0,
            lon: 0.0,
            boot: BootId(rand::random()),
            internet: NetConfig::new(listen),
            nets: BTreeMap::new(),
            detect_address: false,
            http_url: String::new(),
            rtmp_url: String::new(),
            admin_url: String::new(),
            tls,
            controllers: Vec::new(),
            controller_tls: None,
            data_dir: None,
            limits: Limits::default(),
            transport: Transport::default(),
            repair: repair::Config::default(),
            threads: default_threads(role),
            cache: CacheConfig::default(),
            fixed: None,
            clock_ahead: Duration::ZERO,
            hooks: Hooks::default(),
        }
    }

    /// All nets of the node, `internet` first.
    pub(crate) fn all_nets(&self) -> impl Iterator<Item = (Net, &NetConfig)> {
        let others = self.nets.iter().map(|(net, config)| (net.clone(), config));
        std::iter::once((Net::internet(), &self.internet)).chain(others)
    }

    /// This node's entry in the directory, without its addresses.
    pub(crate) fn node_info(&self) -> NodeInfo {
        NodeInfo {
            id: self.node.clone(),
            role: self.role,
            boot: self.boot,
            region: self.region.clone(),
            zone: self.zone.clone(),
            country: self.country.clone(),
            city: self.city.clone(),
            lat: self.lat,
            lon: self.lon,
            quic: Vec::new(),
            nets: Vec::new(),
            http_url: self.http_url.clone(),
            rtmp_url: self.rtmp_url.clone(),
            admin_url: self.admin_url.clone(),
            version: longspan_proto::version::RELEASE.into(),
            attached: Vec::new(),
            draining: false,
            cordoned: false,
            drain_left: Duration::ZERO,
        }
    }
}

/// A node on one net.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetConfig {
    /// The address of QUIC and probes, and of TCP; port 0 picks a free one.
    pub listen: SocketAddr,
    /// `ip:port` or `host:port` at which others reach it, best first; empty: the bound address.
    pub advertise: Vec<String>,
    /// The network interface that all packets use.
    pub device: Option<String>,
    /// What the node's links on this net share, in bit/s. On `internet`, links within the machine or a named zone do not count.
    pub uplink: Option<u64>,
    /// Whether TCP replaces UDP where that is blocked or policed.
    pub tcp: bool,
}

impl NetConfig {
    /// The defaults for an address.
    pub fn new(listen: SocketAddr) -> NetConfig {
        NetConfig {
            listen,
            advertise: Vec::new(),
            device: None,
            uplink: None,
            tcp: true,
        }
    }
}

/// An edge has two neighbours. A relay's threads take turns at the routing state, so more than 16 would wait for each other.
fn default_threads(role: Role) -> usize {
    match role {
        Role::Edge => 1,
        Role::Relay => std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16)),
    }
}

/// Directory and table from the configuration instead of a controller.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Fixed {
    /// All nodes.
    pub directory: Directory,
    /// This node's table.
    pub routes: Routes,
}

/// The limits of a node. Those of its connections are in [`crate::quic::limits`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Connected neighbours; more are refused with `too_many_peers`.
    pub peers: usize,
    /// Handshakes at once; more are refused. From half of it on a stranger must first prove its address (RFC 9000
    /// §8.1.2).
    pub handshakes: usize,
    /// Open calls of one neighbour, including those passed on; more wait at the sender. An edge has one for each room
    /// with members, and a relay passes on those of all edges behind it.
    pub calls_per_peer: u32,
    /// Relays an edge keeps connections to: the best one and standbys, the first of them in another zone if there is
    /// one.
    pub attachments: usize,
    /// A link gets another connection and thread when each of its connections carries more than this, in bit/s.
    pub lane_rate: u64,
    /// Calls that wait for a server inside this node, for each verb; more are answered `busy`.
    pub waiting_calls: usize,
    /// How long this node searches for a track that was lost, or is not published yet, before its own subscriptions
    /// end.
    pub search: Duration,
    /// How long neighbours have to get their tracks elsewhere before this node closes its connections.
    pub leave: Duration,
    /// The longest time for closing the connections; then they are cut.
    pub shutdown: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            peers: 4_096,
            handshakes: 1_024,
            calls_per_peer: 16_384,
            attachments: 2,
            // A third of what one thread forwards, and more than a link of the default capacity carries.
            lane_rate: 250_000_000,
            waiting_calls: 256,
            search: Duration::from_secs(10),
            leave: Duration::from_secs(10),
            shutdown: Duration::from_secs(2),
        }
    }
}

/// A byte stream, such as a TCP connection.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// Wraps the node's UDP socket.
pub type WrapSocket =
    Arc<dyn Fn(Arc<dyn quinn::AsyncUdpSocket>) -> Arc<dyn quinn::AsyncUdpSocket> + Send + Sync>;

/// Wraps a TCP connection to a controller.
pub type WrapStream = Arc<dyn Fn(tokio::net::TcpStream) -> Box<dyn Io> + Send + Sync>;

/// Places an emulated network between the node and the real one. By default there is none.
#[derive(Clone, Default)]
pub struct Hooks {
    /// For each UDP socket of QUIC and probes. A node with it uses no TCP and no lanes, which would bypass it.
    pub socket: Option<WrapSocket>,
    /// For TCP connections to controllers.
    pub connect: Option<WrapStream>,
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooks")
            .field("socket", &self.socket.is_some())
            .field("connect", &self.connect.is_some())
            .finish()
    }
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process has the port.
    #[error("cannot listen on {address}/udp: the port is in use")]
    InUse {
        /// Which.
        address: SocketAddr,
    },
    /// The socket could not be opened for another reason.
    #[error("cannot listen on {address}/udp: {source}")]
    Socket {
        /// Where.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// See [`tls::Error`].
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The address of a controller is invalid.
    #[error("invalid controller URL {url:?} (expected http://host:7440): {why}")]
    Controller {
        /// What was given.
        url: String,
        /// Why it is refused.
        why: String,
    },
    /// Others cannot reach a relay that listens on all addresses of its machine.
    #[error("{0}")]
    NoAddress(String),
    /// The data directory cannot be used.
    #[error("cannot use the data directory {}: {source}", path.display())]
    DataDir {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}
