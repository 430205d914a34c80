//! The configuration: a TOML file, then environment variables `LONGSPAN_…`, then `--set key=value`.
//!
//! [`keys`] lists all keys. Unknown keys are refused, and `longspan config schema` prints the list. The types here are the
//! parsed configuration of each role.

pub mod document;
pub mod keys;
pub mod values;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::PathBuf,
};

use longspan_proto::ids::{Net, NodeId, Region, Room, Stream, Tenant, Zone};
use longspan_relay::quic::limits::LINK_CAPACITY;
use serde::{Deserialize, Deserializer, de::Error as _};

pub use document::Document;

/// Configuration of a relay.
#[derive(Debug, Clone, Deserialize)]
pub struct Relay {
    pub node: Node,
    #[serde(default)]
    pub quic: Quic,
    /// Networks other than `internet`, which is `quic`.
    #[serde(default)]
    pub nets: BTreeMap<Net, NetConfig>,
    #[serde(default)]
    pub cache: Cache,
    #[serde(default)]
    pub overload: Overload,
    pub tls: Tls,
    pub controller: Controllers,
    #[serde(default)]
    pub admin: Admin,
    #[serde(default)]
    pub data: Data,
    #[serde(default)]
    pub records: Records,
    #[serde(default)]
    pub log: Log,
    /// The emulated network, if there is one.
    pub lab: Option<Lab>,
}

/// Configuration of an edge.
#[derive(Debug, Clone, Deserialize)]
pub struct Edge {
    /// An edge has the same keys as a relay, and more.
    #[serde(flatten)]
    pub relay: Relay,
    pub http: Public,
    pub rtmp: Public,
    #[serde(default)]
    pub webrtc: WebRtc,
    /// For users who come with TLS.
    pub public_tls: Option<PublicTls>,
    /// Instead of `public_tls`.
    pub acme: Option<Acme>,
    #[serde(default)]
    pub auth: Auth,
    #[serde(default)]
    pub messages: Messages,
    #[serde(default)]
    pub steering: Steering,
    #[serde(default)]
    pub proxy: Proxy,
    #[serde(default)]
    pub recording: Recording,
    #[serde(default)]
    pub transcoding: Transcoding,
    /// `[limits]`, by key.
    #[serde(default)]
    pub limits: BTreeMap<String, f64>,
    /// A lesson that the edge publishes itself.
    pub sample: Option<Sample>,
}

/// Configuration of a controller.
#[derive(Debug, Clone, Deserialize)]
pub struct Controller {
    pub controller: ControllerNode,
    pub store: Store,
    /// The users' keys that edges get when they join.
    #[serde(default)]
    pub auth: Auth,
    /// Certificates for gRPC. Without them the controller accepts only loopback addresses.
    pub tls: Option<Tls>,
    #[serde(default)]
    pub links: Links,
    pub admin: Admin,
    #[serde(default)]
    pub log: Log,
}

/// `[node]`
#[derive(Debug, Clone, Deserialize)]
pub struct Node {
    /// Unique in the backbone. Also the name in the node's certificate.
    pub id: NodeId,
    pub region: Region,
    /// The data centre. Default: the name of the region.
    pub zone: Option<Zone>,
    /// ISO 3166-1 alpha-2, in capital letters.
    #[serde(default, deserialize_with = "country")]
    pub country: String,
    #[serde(default)]
    pub city: String,
    /// Degrees north.
    #[serde(default)]
    pub lat: f64,
    /// Degrees east.
    #[serde(default)]
    pub lon: f64,
}

/// Accepts `cn` for `CN`: otherwise rooms that are restricted to China would not find the node.
fn country<'d, D: Deserializer<'d>>(from: D) -> Result<String, D::Error> {
    let country = String::deserialize(from)?;
    let capital = country.to_ascii_uppercase();
    match longspan_topology::graph::country(&capital) {
        Some(_) => Ok(capital),
        None => Err(D::Error::custom(format!(
            "country {country:?} must be a two-letter code (ISO 3166-1), such as CN"
        ))),
    }
}

/// `[quic]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Quic {
    /// UDP and TCP address.
    pub listen: SocketAddr,
    /// `ip:port` or `host:port` for other nodes, best first. Default: the bound address, or the one towards the
    /// controllers.
    pub advertise: Vec<String>,
    /// Also advertise the address from which the controller sees this node, before the others.
    pub detect_address: bool,
    /// Also listen on TCP, and use it where UDP is blocked or policed.
    pub tcp: bool,
    /// Outgoing capacity that the links on `internet` share, in Mbit/s.
    pub uplink_mbps: Option<f64>,
    /// Capacity of each link in each direction, in Mbit/s.
    pub link_capacity_mbps: f64,
    /// Threads that forward. Default: by role and cores.
    pub threads: Option<f64>,
    /// Whether lossy links get fragments and parity.
    pub repair: bool,
    /// The age at which frames should have arrived.
    pub deadline_ms: f64,
}

/// `[nets.NAME]`
#[derive(Debug, Clone, Deserialize)]
pub struct NetConfig {
    /// UDP and TCP address.
    pub listen: SocketAddr,
    /// `ip:port` or `host:port` for other nodes, best first. Default: `listen`.
    #[serde(default)]
    pub advertise: Vec<String>,
    /// The network interface to which its sockets are bound (`SO_BINDTODEVICE`).
    pub device: Option<String>,
    /// Outgoing capacity that all of this node's links on the net share, in Mbit/s.
    pub capacity_mbps: Option<f64>,
    /// Also listen on TCP, and use it where UDP is blocked or policed.
    #[serde(default = "default_tcp")]
    pub tcp: bool,
}

fn default_tcp() -> bool {
    true
}

/// `[cache]`, which has the last seconds of streams.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Cache {
    /// Limit for all streams together, in MB. Default: by the memory.
    pub size_mb: Option<f64>,
}

/// `[overload]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Overload {
    /// The CPU use from which new work is limited; 0: never.
    pub cpu_percent: f64,
    /// How long work must also wait. Default: by role.
    pub delay_ms: Option<f64>,
}

/// `[tls]`: PEM files.
#[derive(Debug, Clone, Deserialize)]
pub struct Tls {
    /// Certificate authority of all nodes.
    pub ca: PathBuf,
    /// Certificate chain of this node.
    pub cert: PathBuf,
    /// Private key of this node.
    pub key: PathBuf,
    /// Private key of the certificate authority (controllers).
    pub ca_key: Option<PathBuf>,
    /// The controllers renew the certificate.
    #[serde(default)]
    pub renew: bool,
    /// How long the certificates are valid that a controller signs, in hours.
    #[serde(default = "default_lifetime")]
    pub lifetime_hours: f64,
    /// For how long after its expiry a node's certificate is still renewed.
    pub renew_expired_days: Option<f64>,
}

/// A week: controllers that are down over a weekend do no harm.
fn default_lifetime() -> f64 {
    168.0
}

/// `[controller]` of a node.
#[derive(Debug, Clone, Deserialize)]
pub struct Controllers {
    /// gRPC addresses, tried in turn.
    pub urls: Vec<String>,
}

/// `[controller]` of a controller.
#[derive(Debug, Clone, Deserialize)]
pub struct ControllerNode {
    /// Unique among controllers.
    pub id: NodeId,
    /// For nodes.
    #[serde(default = "default_grpc")]
    pub grpc_listen: SocketAddr,
    /// URL of `grpc_listen` for other machines.
    pub grpc_url: Option<String>,
    /// For operators.
    #[serde(default = "default_http")]
    pub http_listen: SocketAddr,
    /// URL of `http_listen` for other machines.
    pub http_url: Option<String>,
    /// For operators, with TLS.
    pub https_listen: Option<SocketAddr>,
    /// File with the secret from which room tickets are signed.
    pub ticket_secret: Option<PathBuf>,
    /// File with a secret that can decrypt the secrets in the store.
    pub encryption_key: Option<PathBuf>,
    /// Where webhooks and JWKS URLs may lead.
    pub outbound_allow: Option<Vec<String>>,
    /// How long a step of the clock must last before retention follows it.
    pub retention_hold_hours: Option<f64>,
    /// The number of nodes from which edges get subsets.
    pub large_backbone: Option<f64>,
    /// How long nodes start classes without a controller.
    pub snapshot_max_age: Option<String>,
}

/// `[store]`
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Store {
    /// A database file, for a single controller.
    Embedded {
        /// The database file.
        path: PathBuf,
        /// The number of daily snapshots to keep.
        snapshots: Option<f64>,
        /// Their directory.
        snapshot_dir: Option<PathBuf>,
        /// The file for old history.
        history_file: Option<PathBuf>,
        /// Delete all records that depend on leases of an earlier run.
        #[serde(default)]
        clear_leases: bool,
    },
    /// etcd, for any number of controllers.
    Etcd(Etcd),
}

/// `[store]` with `kind = "etcd"`
#[derive(Debug, Clone, Deserialize)]
pub struct Etcd {
    /// URLs of its members.
    pub endpoints: Vec<String>,
    /// Certificate authority of its members.
    pub ca: Option<PathBuf>,
    /// Certificate chain for its members, and the private key.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub password_file: Option<PathBuf>,
    /// Stands before all keys.
    #[serde(default)]
    pub prefix: String,
    /// Remove its history. Default: if nobody else uses it.
    pub compact: Option<bool>,
    /// The file for old history.
    pub history_file: Option<PathBuf>,
    /// Delete all records that depend on leases of an earlier run.
    #[serde(default)]
    pub clear_leases: bool,
}

/// `[links]`, their capacities.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Links {
    /// Default in Mbit/s.
    pub capacity_mbps: Option<f64>,
    /// Rules for nets, regions and links (`longspan_routing::Capacities`).
    pub capacities: Vec<String>,
}

/// `[admin]`: the private listener.
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Admin {
    /// Loopback by default.
    pub listen: SocketAddr,
    /// The file with the bearer token of the operator's API (controllers).
    pub token_file: Option<PathBuf>,
}

/// `[data]`
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Data {
    /// Folder for everything that must survive a restart.
    pub dir: Option<PathBuf>,
}

/// `[records]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Records {
    /// 0: no files are written.
    pub retention_days: f64,
    /// Limit for all files together, in MB.
    pub size_mb: f64,
    /// Record clients' addresses instead of their networks.
    pub full_addresses: bool,
    /// Where records are posted as OTLP logs.
    pub otlp_url: Option<String>,
    /// The `Authorization` header of those requests.
    pub otlp_authorization: Option<String>,
}

impl Default for Records {
    fn default() -> Records {
        Records {
            retention_days: 7.0,
            size_mb: 2_000.0,
            full_addresses: false,
            otlp_url: None,
            otlp_authorization: None,
        }
    }
}

/// `[log]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Log {
    /// A `tracing` filter.
    pub level: String,
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

impl Default for Log {
    fn default() -> Log {
        Log {
            level: "info".to_owned(),
            format: LogFormat::Text,
        }
    }
}

/// `[lab]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Lab {
    /// File with the emulated network.
    pub world: Option<PathBuf>,
    /// How far the clock of the node is ahead, in seconds.
    pub clock_ahead_s: f64,
}

/// `[http]` and `[rtmp]`
#[derive(Debug, Clone, Deserialize)]
pub struct Public {
    /// TCP address.
    pub listen: SocketAddr,
    /// TCP address for the same with TLS.
    pub tls_listen: Option<SocketAddr>,
    /// Users may connect to `listen` although there is `tls_listen`.
    #[serde(default)]
    pub allow_plain: bool,
    /// URL for users. Default: the bound address.
    pub public_url: Option<String>,
}

/// `[steering]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Steering {
    pub rules: Vec<String>,
    pub mmdb: Option<PathBuf>,
    pub capacity_mbps: Option<f64>,
    pub check_url: Option<bool>,
    pub capacity_participants: Option<f64>,
}

/// `[recording]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Recording {
    pub enabled: Option<bool>,
    pub directory: Option<PathBuf>,
    pub spool_mb: Option<f64>,
    pub cache_mb: Option<f64>,
}

/// `[transcoding]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Transcoding {
    pub jobs: Option<f64>,
    pub ffmpeg: Option<PathBuf>,
    pub encoder: Option<String>,
}

/// `[proxy]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Proxy {
    pub trusted: Vec<String>,
    pub header: Option<String>,
    pub protocol: Vec<String>,
    pub idle_timeout_s: Option<f64>,
    pub drain_delay_s: Option<f64>,
}

/// `[webrtc]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct WebRtc {
    /// UDP address.
    pub listen: Option<SocketAddr>,
    /// Where clients reach it.
    pub addresses: Vec<IpAddr>,
    /// URLs of the operator's STUN and TURN servers.
    pub ice_servers: Vec<String>,
    pub ice_secret: Option<String>,
    pub ice_username: Option<String>,
    pub ice_credential: Option<String>,
}

/// `[public_tls]`: PEM files.
#[derive(Debug, Clone, Deserialize)]
pub struct PublicTls {
    /// Certificate chain for users.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// `[acme]`
#[derive(Debug, Clone, Deserialize)]
pub struct Acme {
    /// The DNS name in the certificate.
    pub domain: String,
    /// The CA's directory URL.
    #[serde(default = "default_acme_directory")]
    pub directory: String,
    /// The account's contact.
    pub email: Option<String>,
    /// The CA certificate of the directory's server. Default: the system's CAs.
    pub ca: Option<PathBuf>,
}

fn default_acme_directory() -> String {
    keys::LETS_ENCRYPT.to_owned()
}

/// `[auth]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Auth {
    /// Users need no token.
    pub open: bool,
    /// The file with the keys of users' tokens ([`longspan_command::jwt_keys`]).
    pub jwt_keys: Option<PathBuf>,
    /// The keys come from the controllers, and that file is not read.
    pub renew: bool,
    /// The controllers' secrets are kept in the data directory.
    pub save_secrets: bool,
    /// The file with the key that encrypts them.
    pub encryption_key: Option<PathBuf>,
    /// Streams end with the token of who publishes or plays them.
    pub streams_end: bool,
    /// The only tenant that this edge serves.
    pub tenant: Option<Tenant>,
    /// URL of the application, which is asked after the token was checked.
    pub webhook: Option<String>,
    /// How long its answer may take, in seconds.
    pub webhook_timeout_s: f64,
    /// Allow everything while there is no answer.
    pub webhook_allow_unanswered: bool,
}

impl Default for Auth {
    fn default() -> Auth {
        Auth {
            open: false,
            jwt_keys: None,
            renew: false,
            save_secrets: true,
            encryption_key: None,
            streams_end: true,
            tenant: None,
            webhook: None,
            webhook_timeout_s: 2.0,
            webhook_allow_unanswered: false,
        }
    }
}

/// `[messages]`
#[derive(Debug, Clone, Deserialize)]
#[serde(default)]
pub struct Messages {
    /// Publish in each room which members are present.
    pub presence: bool,
    /// Time for members to leave when the edge stops, in seconds.
    pub goaway_seconds: f64,
}

impl Default for Messages {
    fn default() -> Messages {
        Messages {
            presence: true,
            goaway_seconds: 5.0,
        }
    }
}

/// `[sample]`
#[derive(Debug, Clone, Deserialize)]
pub struct Sample {
    pub room: Room,
    pub stream: Stream,
    /// FLV file. Default: the built-in lesson.
    pub file: Option<PathBuf>,
}

impl Default for Quic {
    fn default() -> Quic {
        Quic {
            listen: SocketAddr::from(([0, 0, 0, 0], 7443)),
            advertise: Vec::new(),
            detect_address: false,
            tcp: default_tcp(),
            uplink_mbps: None,
            link_capacity_mbps: LINK_CAPACITY as f64 / 1e6,
            threads: None,
            repair: true,
            deadline_ms: longspan_relay::repair::Config::default()
                .deadline
                .as_millis() as f64,
        }
    }
}

impl Default for Overload {
    fn default() -> Overload {
        Overload {
            cpu_percent: 90.0,
            delay_ms: None,
        }
    }
}

impl Default for Admin {
    fn default() -> Admin {
        Admin {
            listen: SocketAddr::from(([127, 0, 0, 1], 9090)),
            token_file: None,
        }
    }
}

/// All addresses of this machine: `::` (dual stack) if it supports IPv6 sockets, otherwise `0.0.0.0`.
pub fn wildcard() -> IpAddr {
    match UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)) {
        Ok(_) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

fn default_grpc() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7440))
}

fn default_http() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7480))
}
