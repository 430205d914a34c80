//! The configuration of a controller.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use longspan_proto::ids::NodeId;

use longspan_core::limits::Limits;
use longspan_platform::SharedSettings;
use longspan_store::{embedded::snapshots::Snapshots, etcd::EtcdConfig};

/// Everything a controller needs to run. Plain data; the binary parses it from TOML.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its name, unique among controllers.
    pub id: NodeId,
    /// The gRPC listener, for nodes. Port 0: any free one, see
    /// [`Controller::grpc_addr`](crate::Controller::grpc_addr).
    pub grpc_listen: SocketAddr,
    /// Its URL for other machines, `http://host:port`. Controllers that do not lead send nodes there.
    /// `None`: made from the listener's own address.
    pub grpc_url: Option<String>,
    /// The HTTP listener, for operators and the dashboard. Port 0: any free one.
    pub http_listen: SocketAddr,
    /// Its URL for other machines, `http://host:port`. Controllers that do not lead name it to operators.
    /// `None`: the listener's own address.
    pub http_url: Option<String>,
    /// The same API over TLS, with the certificate of `tls`.
    pub https_listen: Option<SocketAddr>,
    /// The store of all resources.
    pub store: StoreConfig,
    /// The daily snapshots of an embedded store.
    pub snapshots: Option<Snapshots>,
    /// The file for the history that exceeds the store's limits. It is created when it is needed.
    pub history_file: PathBuf,
    /// TLS for gRPC. `None` is accepted on loopback addresses only: without certificates, whoever reaches the
    /// port can pose as any node.
    pub tls: Option<Tls>,
    /// The bearer token of the operators' HTTP API; at least [`MIN_ADMIN_TOKEN`] bytes.
    pub admin_token: String,
    /// What all controllers sign room tickets with. `None`: every edge may reach every room.
    pub ticket_secret: Option<String>,
    /// One more secret that can decrypt the secrets in the store, beside the admin token and the keys.
    pub encryption_key: Option<String>,
    /// Its own values of what the controllers share through the store.
    pub shared: SharedSettings,
    /// Deletes all leased resources of an earlier run at start. For a backbone whose nodes are all restarted
    /// together (`longspan up`); never while other controllers run.
    pub clear_leases: bool,
    /// Lets machines join by a token. `None`: certificates are made by hand only.
    pub enrolment: Option<EnrolmentConfig>,
    /// Its limits.
    pub limits: Limits,
}

/// The port of the HTTPS listener that `init` and `join` try first.
pub const HTTPS_PORT: u16 = 7580;

/// The length of the shortest admin token, in bytes: 16 hex digits are 64 bits, which cannot be guessed over
/// a network.
pub const MIN_ADMIN_TOKEN: usize = 16;

/// The store.
#[derive(Debug, Clone)]
pub enum StoreConfig {
    /// One file on this machine, for one controller.
    Embedded {
        /// The database file. It is created if it does not exist; its folder must exist.
        path: PathBuf,
    },
    /// etcd, shared by any number of controllers.
    Etcd(EtcdConfig),
}

/// PEM texts for gRPC with certificates on both sides.
#[derive(Clone)]
pub struct Tls {
    /// The certificate authority of nodes.
    pub ca: Vec<u8>,
    /// This controller's certificate chain.
    pub cert: Vec<u8>,
    /// Its private key.
    pub key: Vec<u8>,
}

/// Never shows the key.
impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls { .. }")
    }
}

impl Tls {
    /// The certificates that are shown: a machine that joins knows the CA by its hash only and takes it from there.
    pub fn chain(&self) -> Vec<u8> {
        [&self.cert[..], b"\n", &self.ca].concat()
    }
}

/// What a controller needs to take machines in.
#[derive(Clone)]
pub struct EnrolmentConfig {
    /// The private key of [`Tls::ca`], PEM. `None`: certificates are signed elsewhere.
    pub ca_key: Option<String>,
    /// How long certificates of nodes are valid.
    pub lifetime: Duration,
    /// The file of users' keys, which edges get.
    pub user_keys: Option<PathBuf>,
    /// The controller signs its own certificate, too, and renews it.
    pub renew_own: bool,
}

/// Never shows the key.
impl std::fmt::Debug for EnrolmentConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EnrolmentConfig { .. }")
    }
}

/// The host of a controller's URL, without the brackets of an IPv6 address.
pub(crate) fn host(url: &str) -> Option<String> {
    let uri: http::Uri = url.parse().ok()?;
    Some(uri.host()?.trim_matches(['[', ']']).to_owned())
}

/// Without `controller.grpc_url` a controller may only know that it listens on all addresses.
pub(crate) fn has_address(url: &str) -> bool {
    let ip = host(url).and_then(|host| host.parse::<std::net::IpAddr>().ok());
    !ip.is_some_and(|ip| ip.is_unspecified())
}
