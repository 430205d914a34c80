//! How a backbone on separate machines is set up: `longspan init` makes the first controller, `longspan join` makes
//! a node or another controller out of a machine that has a join token (`longspan token create`).
//!
//! * [`trust`]: knows the controller by the CA's hash in the token. `enrol`: brings the token, gets a certificate.
//! * [`files`]: what a node keeps in its folder; [`store`]: where a controller keeps its records; `user_tls`: an edge's
//!   certificate for users; `signing`: a request for whoever signs the node's own certificate elsewhere.
//! * `nets`: the node's listeners for other nodes.
//! * [`trial`]: starts the node once, to see that it can do its work.

mod enrol;
mod files;
pub mod init;
mod nets;
mod ports;
mod signing;
mod store;
mod trial;
mod trust;
mod user_tls;

use std::{
    env,
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use longspan_clock::unix_ms;
use longspan_command::{Context, Failure, Outcome, Role, installed, output};
use longspan_proto::{
    control::EnrolReply,
    ids::NodeId,
    join_token::{self, JoinToken},
};

use self::{
    files::Folder,
    nets::NetOption,
    user_tls::{AcmeOptions, UserTls},
};
use crate::{config::values, role};

/// Join this machine to a backbone, with a token from `longspan token create`
#[derive(Debug, Clone, clap::Args)]
pub struct Join {
    /// Controller URL, https://HOST:7440
    // Not `controller`, which is the name of an option that all commands have.
    #[arg(value_name = "CONTROLLER")]
    address: String,
    /// Join token from `longspan token create`
    #[arg(long, env = "LONGSPAN_JOIN_TOKEN", hide_env_values = true)]
    token: JoinToken,
    /// Node name (default: the next unused name, such as sg-relay-2)
    #[arg(long, value_name = "NAME")]
    name: Option<NodeId>,
    /// IP address or host name at which other machines reach this one (default: the address that the controller sees)
    #[arg(long, value_name = "ADDR", value_parser = values::parse_host)]
    advertise: Option<String>,
    /// Another network of this relay or edge, such as a leased line; repeatable
    ///
    /// NAME=ADDRESS[:PORT][,device=DEV][,capacity=MBPS][,advertise=HOST[:PORT]]. ADDRESS is this machine's IP address on
    /// that network. Two nodes have a link on each net that they share.
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = NetOption::parse)]
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are help text")]
    net: Vec<NetOption>,
    /// Public URL of this edge, such as https://HOST
    #[arg(long, value_name = "URL", value_parser = values::parse_public_url)]
    public_url: Option<String>,
    /// Public certificate chain of this edge (PEM); enables HTTPS and RTMPS
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    #[command(flatten)]
    acme: AcmeOptions,
    /// Listen address for metrics and health checks, such as 10.0.0.7:9090 (default: loopback)
    #[arg(long, value_name = "IP:PORT")]
    admin_listen: Option<SocketAddr>,
    /// Write a certificate signing request (PEM) to this file, for signing by an external CA
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
    /// Keep running in the foreground after joining, instead of as a service
    #[arg(long)]
    run: bool,
}

/// Runs `longspan join`.
pub fn run(join: &Join, context: &Context) -> Outcome {
    let role = match join.token.role {
        join_token::Role::Relay => Role::Relay,
        join_token::Role::Edge => Role::Edge,
        join_token::Role::Controller => Role::Controller,
    };
    if role == Role::Controller && join.csr.is_some() {
        return Err(Failure::usage(
            "--csr is only for relays and edges: a joining controller signs certificates itself",
        ));
    }
    UserTls::open(join, role)?;
    if role == Role::Edge
        && let Some(warning) = role::lacks_sandbox()
    {
        eprintln!("longspan: warning: {warning}");
    }
    let folder = Folder::open(context.given_data_dir(), role)?;
    let is_expired = role != Role::Controller
        && join.csr.is_none()
        && role::invalid_certificate(&folder.file(files::CERTIFICATE)).is_some();
    let node = match folder.node(role)? {
        Some(node) if is_expired => return rejoin(join, &node, &folder),
        // An earlier attempt got its certificate, and something was in the way afterwards.
        Some(node) => node,
        None => enrol(join, role, &folder)?,
    };
    if let Some(file) = &join.csr
        && !folder.file(files::CERTIFICATE).exists()
    {
        return signing::request(file, &node, &folder);
    }
    trial::run(&node, &folder)?;
    start(join, &node, &folder, "all checks passed; start it with:")
}

/// Runs the node, or says how to.
fn start(join: &Join, node: &Node, folder: &Folder, advice: &str) -> Outcome {
    let start = installed::start_command(node.role, &node.config);
    if join.run {
        eprintln!("longspan: running in the foreground; to start it separately, run: {start}");
        let mut options = role::Options::new(node.config.clone());
        // For a node the same variable is data.dir, and its files are where the trial kept them.
        if node.role != Role::Controller && env::var_os("LONGSPAN_DATA_DIR").is_some() {
            let data = folder.file("data");
            options.set.push(format!("data.dir={}", data.display()));
        }
        return role::run(node.role, &options);
    }
    eprintln!("longspan: {advice}");
    output::print(&format!("{start}\n"))
}

/// Replaces the expired certificate of a node, which keeps all else. There is no trial: the node may be running, and would
/// leave files that its service cannot write.
fn rejoin(join: &Join, node: &Node, folder: &Folder) -> Outcome {
    if let Some(name) = join.name.as_ref().filter(|name| **name != node.id) {
        return Err(Failure::usage(format!(
            "{} belongs to {}, not {name}; omit --name, or use an empty directory",
            folder.path().display(),
            node.id
        )));
    }
    let name = Some(node.id.clone());
    let reply = ask(
        &Join {
            name,
            ..join.clone()
        },
        folder,
    )?;
    folder.write("ca.pem", &reply.ca)?;
    folder.write(files::CERTIFICATE, &reply.certificate)?;
    let advice = format!(
        "{} has a new certificate, and keeps its settings. If it runs, it is back within 10 s; else start it with:",
        node.id
    );
    start(join, node, folder, &advice)
}

/// Uses the token.
fn ask(join: &Join, folder: &Folder) -> Outcome<EnrolReply> {
    let address = trust::Address::parse(&join.address)?;
    let ca = trust::find_ca(&address, &join.token.ca)?;
    let reply = enrol::ask(&address, &ca, join, &folder.key()?)?;
    check_clock(reply.unix_ms)?;
    if reply.certificate.is_empty() && join.csr.is_none() {
        return Err(Failure::failed(
            "the controllers do not sign certificates: rerun the command with --csr FILE, and have that file signed",
        ));
    }
    Ok(reply)
}

/// Gets a certificate and writes the node's files.
fn enrol(join: &Join, role: Role, folder: &Folder) -> Outcome<Node> {
    // Before the token is used.
    files::admin(join.admin_listen)?;
    nets::plan(&join.net, role)?;
    join.advertise.as_deref().map(check_resolves).transpose()?;
    let reply = ask(join, folder)?;
    if !reply.tenant.is_empty() && join.csr.is_some() {
        return Err(Failure::usage(
            "only the controllers sign the certificate of a tenant's edge: rerun the command without --csr",
        ));
    }
    let node = files::write(folder, &reply, join)?;
    let place = [&*reply.region, &*reply.city, &*reply.country];
    let place: Vec<&str> = place.into_iter().filter(|text| !text.is_empty()).collect();
    eprintln!(
        "longspan: this machine joined as {} in {}; its files are in {}",
        node.id,
        place.join(", "),
        folder.path().display()
    );
    Ok(node)
}

/// A node as it was written.
pub struct Node {
    /// Its name.
    pub id: NodeId,
    /// What it is.
    pub role: Role,
    /// Its configuration.
    pub config: PathBuf,
}

/// Finds a mistyped `--advertise`.
fn check_resolves(host: &str) -> Outcome {
    (host, 0).to_socket_addrs().map(drop).map_err(|_| {
        Failure::usage(format!(
            "--advertise {host}: cannot resolve the name; use an IP address"
        ))
    })
}

/// Certificates, tokens of users and the order of messages all rest on clocks that agree.
fn check_clock(controllers_ms: u64) -> Outcome {
    /// Further apart than the slowest answer and what an unattended clock drifts in a day.
    const MAX_S: i64 = 30;
    let ahead_s = (unix_ms() as i64 - controllers_ms as i64) / 1_000;
    if ahead_s.abs() <= MAX_S {
        return Ok(());
    }
    let side = if ahead_s > 0 { "ahead of" } else { "behind" };
    Err(Failure::failed(format!(
        "this machine's clock is {} s {side} the controller's; synchronize the clocks (timedatectl set-ntp \
         true), then run the same command again",
        ahead_s.abs()
    )))
}
