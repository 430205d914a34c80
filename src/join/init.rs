//! `longspan init`: the first controller of a backbone.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use longspan_command::{
    Context, Failure, Outcome, Role, installed,
    jwt_keys::{self, write_private},
    output,
};
use longspan_proto::ids::NodeId;
use longspan_relay::tls::{read_certificates, read_key};
use longspan_tls::{
    Role as CertifiedRole,
    authority::{Authority, Pair},
};

use super::{
    files::{self, Folder},
    store::Etcd,
};
use crate::config::{self, Document, values};

/// The ID of the first key of users' tokens, which signs for the tenant `default`.
const KEY_ID: &str = "app";

/// How long the controller's own certificate is valid.
const LIFETIME: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Initialize the first controller of a backbone: its CA, keys and configuration
#[derive(Debug, Clone, clap::Args)]
pub struct Init {
    /// Host name or IP address at which all other machines reach this one
    #[arg(long, value_name = "HOST", value_parser = values::parse_host)]
    advertise: String,
    /// Controller name
    #[arg(long, value_name = "NAME", default_value = "controller-1")]
    name: NodeId,
    /// Listen address for metrics and health checks, such as 10.0.0.7:9090 (default: loopback)
    #[arg(long, value_name = "IP:PORT")]
    admin_listen: Option<SocketAddr>,
    #[command(flatten)]
    etcd: Etcd,
    /// Directory with an existing certificate authority, ca.pem and ca.key (default: create a new CA)
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
}

fn read_authority(dir: &Path) -> Outcome<Pair> {
    let text = |pem: Vec<u8>| String::from_utf8_lossy(&pem).into_owned();
    let certificate = read_certificates("CA certificate", &dir.join("ca.pem"));
    let key = read_key(&dir.join("ca.key"));
    Ok(Pair {
        certificate: text(certificate.map_err(Failure::failed)?),
        key: text(key.map_err(Failure::failed)?),
    })
}

/// Runs `longspan init`.
pub fn run(init: &Init, context: &Context) -> Outcome {
    let host = init.advertise.as_str();
    let folder = Folder::open(context.given_data_dir(), Role::Controller)?;
    if let Some(node) = folder.node(Role::Controller)? {
        return Err(Failure::refused(format!(
            "{} already exists in {}; start it with longspan controller --config {}, or use another --data-dir",
            node.id,
            folder.path().display(),
            node.config.display()
        )));
    }
    files::admin(init.admin_listen)?;
    let store = init.etcd.section()?;
    let now = SystemTime::now();
    let ca = match &init.ca_dir {
        Some(dir) => read_authority(dir)?,
        None => Authority::create(now).map_err(Failure::failed)?,
    };
    let authority = Authority::open(&ca.certificate, &ca.key).map_err(Failure::failed)?;
    let names = [init.name.to_string(), host.to_owned()];
    let own = authority
        .issue(&names, Some(CertifiedRole::Controller), now, LIFETIME)
        .map_err(Failure::failed)?;
    folder.write("ca.pem", &ca.certificate)?;
    write_private(&folder.file("ca.key"), ca.key.as_bytes())?;
    folder.write("cert.pem", &own.certificate)?;
    write_private(&folder.file("key.pem"), own.key.as_bytes())?;
    write_private(&folder.file("admin-token"), jwt_keys::secret()?.as_bytes())?;
    write_private(
        &folder.file(files::TICKET_SECRET),
        jwt_keys::secret()?.as_bytes(),
    )?;
    let keys = folder.file("jwt-keys.toml");
    if jwt_keys::read(&keys)?.is_empty() {
        jwt_keys::create(&keys, KEY_ID)?;
    }
    let table = files::controller(&init.name, host, store, init.admin_listen, true)?;
    let config = folder.write_config(Role::Controller, &table)?;
    let https = Document::load(&config, Some(Role::Controller), &[])?;
    let https = https.parse::<config::Controller>()?.controller.https_listen;
    let https = values::join_address(host, https.map_or(0, |at| at.port()));
    output::print(&format!(
        "Created {id}; its files are in {folder}.\n\n\
         Start it:\n    {start}\n\n\
         Then, for each machine to add, run one of these here and run its output on that machine:\n    \
         longspan token create --role relay --region REGION\n    \
         longspan token create --role edge --region REGION\n\n\
         Other machines reach the operator API at https://{https}, with --ca-file set to a copy of {ca}.\n\n\
         Nodes must be able to reach TCP port {port} of {host}. Back up {ca_key} and keep it secret: anyone who \
         has it can add nodes.\n",
        id = init.name,
        folder = folder.path().display(),
        start = installed::start_command(Role::Controller, &config),
        port = longspan_controller::GRPC_PORT,
        ca = folder.file("ca.pem").display(),
        ca_key = folder.file("ca.key").display(),
    ))
}
