//! What a node or a controller keeps in its folder: keys, certificates, configuration.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use longspan_command::{
    Failure, Outcome, Role,
    installed::{self, CONFIG},
    jwt_keys::write_private,
    local::files::{document, section},
};
use longspan_files::Readers;
use longspan_proto::{control::EnrolReply, ids::NodeId, join_token};
use rcgen::KeyPair;
use toml::Table;

use super::{
    Join, Node, nets,
    ports::{free, is_free, is_free_udp},
    store,
    trust::Address,
    user_tls::UserTls,
};
use crate::config::{self, Document, values::join_address};

/// Ports that nodes take unless another process of this machine has them; then the next free one.
const HTTP: u16 = 8080;
const RTMP: u16 = 1935;
const WEBRTC: u16 = 8189;
const ADMIN: u16 = 9090;

const KEY: &str = "key.pem";
/// The node's own certificate.
pub const CERTIFICATE: &str = "cert.pem";
/// What controllers sign room tickets with.
pub const TICKET_SECRET: &str = "ticket-secret";

/// Where one node keeps its files.
pub struct Folder(PathBuf);

impl Folder {
    /// Makes the folder if it is not there.
    pub fn open(given: Option<&Path>, role: Role) -> Outcome<Folder> {
        let path = installed::folder(given, role)?;
        let failed =
            |error: io::Error| Failure::failed(format!("cannot use {}: {error}", path.display()));
        if let Some(parent) = path.parent() {
            // Others enter it: services run as their own user.
            fs::create_dir_all(parent).map_err(failed)?;
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .map_err(failed)?;
        let path = path.canonicalize().map_err(failed)?;
        Ok(Folder(path))
    }

    /// The node that lives in it.
    pub fn node(&self, role: Role) -> Outcome<Option<Node>> {
        let config = self.file(CONFIG);
        if !config.exists() {
            return Ok(None);
        }
        let document = Document::load(&config, Some(role), &[])?;
        let id = match role {
            Role::Controller => document.parse::<config::Controller>()?.controller.id,
            Role::Relay | Role::Edge => document.parse::<config::Relay>()?.node.id,
        };
        Ok(Some(Node { id, role, config }))
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// A file in it.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The node's private key, PEM: made here, and it stays here. That of an attempt that failed serves again, so
    /// that the controller knows the machine.
    pub fn key(&self) -> Outcome<String> {
        let file = self.file(KEY);
        if let Ok(pem) = fs::read_to_string(&file)
            && KeyPair::from_pem(&pem).is_ok()
        {
            return Ok(pem);
        }
        let pem = longspan_tls::authority::new_key()
            .map_err(Failure::failed)?
            .serialize_pem();
        write_private(&file, pem.as_bytes())?;
        Ok(pem)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Outcome {
        let file = self.file(name);
        longspan_files::replace(&file, text.as_bytes(), Readers::Usual)
            .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))
    }

    /// Writes the configuration, last of all files: with it the node is there.
    pub(super) fn write_config(&self, role: Role, table: &Table) -> Outcome<PathBuf> {
        let text = toml::to_string(table).map_err(Failure::failed)?;
        let file = self.file(CONFIG);
        let head = format!(
            "# longspan {role} --config {}\n# `longspan config schema` lists all keys.\n\n",
            file.display()
        );
        self.write(CONFIG, &(head + &text))?;
        Ok(file)
    }
}

/// Writes what a controller answered.
pub fn write(folder: &Folder, reply: &EnrolReply, join: &Join) -> Outcome<Node> {
    let id = NodeId::new(&reply.node).map_err(Failure::failed)?;
    folder.write("ca.pem", &reply.ca)?;
    if join.csr.is_none() {
        folder.write(CERTIFICATE, &reply.certificate)?;
    }
    if reply.controller.is_some() && !reply.user_keys.is_empty() {
        let file = folder.file("jwt-keys.toml");
        write_private(&file, reply.user_keys.as_bytes())?;
        // Older than all that controllers send, whatever this machine's clock says.
        let written = File::options().write(true).open(&file);
        written
            .and_then(|written| written.set_modified(UNIX_EPOCH))
            .map_err(Failure::failed)?;
    }
    let host = match reply.tenant.is_empty() {
        true => host(join, &reply.address)?,
        // Its users are on this side of the NAT.
        false => host(join, &local_address(join).unwrap_or_default())?,
    };
    let (role, table) = match (join.token.role, &reply.controller) {
        (join_token::Role::Controller, Some(secrets)) => {
            write_private(&folder.file("ca.key"), secrets.ca_key.as_bytes())?;
            write_private(&folder.file("admin-token"), secrets.admin_token.as_bytes())?;
            let has_tickets = !secrets.ticket_secret.is_empty();
            if has_tickets {
                let file = folder.file(TICKET_SECRET);
                write_private(&file, secrets.ticket_secret.as_bytes())?;
            }
            let store = store::joined(folder.path(), secrets)?;
            let table = controller(&id, &host, store, join.admin_listen, has_tickets)?;
            (Role::Controller, table)
        }
        (join_token::Role::Edge, _) => (Role::Edge, edge(reply, &host, join)?),
        _ => (Role::Relay, node(reply, Role::Relay, &host, join)?),
    };
    let config = folder.write_config(role, &table)?;
    Ok(Node { id, role, config })
}

/// The name or IP address at which other machines reach this one.
fn host(join: &Join, seen: &str) -> Outcome<String> {
    let seen = seen.parse::<IpAddr>().ok().map(|ip| ip.to_string());
    join.advertise.clone().or(seen).ok_or_else(|| {
        Failure::usage(
            "the controller cannot detect this machine's address; set it with --advertise",
        )
    })
}

/// The address from which this machine reaches the controller. No packet is sent.
fn local_address(join: &Join) -> Option<String> {
    let controller = Address::parse(&join.address).ok()?;
    let socket = UdpSocket::bind((config::wildcard(), 0)).ok()?;
    socket.connect((&*controller.host, controller.port)).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical().to_string())
}

/// What relays and edges have in common.
fn node(reply: &EnrolReply, role: Role, host: &str, join: &Join) -> Outcome<Table> {
    let (listen, nets) = nets::plan(&join.net, role)?;
    let mut quic = section([
        ("listen", listen.to_string().into()),
        ("advertise", vec![join_address(host, listen.port())].into()),
    ]);
    if role == Role::Relay && join.advertise.is_none() {
        quic.insert("detect_address".to_owned(), true.into());
    }
    let admin = admin(join.admin_listen)?;
    let mut table = document([
        (
            "node",
            section([
                ("id", reply.node.clone().into()),
                ("region", reply.region.clone().into()),
                ("country", reply.country.clone().into()),
                ("city", reply.city.clone().into()),
                ("lat", reply.latitude.into()),
                ("lon", reply.longitude.into()),
            ]),
        ),
        ("quic", quic),
        (
            "tls",
            section([
                ("ca", "ca.pem".into()),
                ("cert", CERTIFICATE.into()),
                ("key", KEY.into()),
                ("renew", join.csr.is_none().into()),
            ]),
        ),
        (
            "controller",
            section([("urls", reply.controllers.clone().into())]),
        ),
        ("admin", section([("listen", admin.to_string().into())])),
        ("data", section([("dir", "data".into())])),
    ]);
    if !nets.is_empty() {
        table.insert("nets".to_owned(), nets.into());
    }
    Ok(table)
}

fn edge(reply: &EnrolReply, host: &str, join: &Join) -> Outcome<Table> {
    let mut table = node(reply, Role::Edge, host, join)?;
    let every = config::wildcard();
    let http = free(every, HTTP, is_free)?;
    let rtmp = free(every, RTMP, is_free)?;
    let webrtc = free(every, WEBRTC, is_free_udp)?;
    let public = match &join.public_url {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => format!("http://{}", join_address(host, http.port())),
    };
    let host = public.parse::<hyper::Uri>().ok();
    let host = host.as_ref().and_then(hyper::Uri::host).ok_or_else(|| {
        Failure::usage(format!(
            "--public-url {public:?} is not a URL like https://sg.example.org"
        ))
    })?;
    let rtmp_url = format!("rtmp://{host}:{}", rtmp.port());
    let listener = |listen: SocketAddr, url: String| {
        section([
            ("listen", listen.to_string().into()),
            ("public_url", url.into()),
        ])
    };
    table.insert("http".to_owned(), listener(http, public.clone()).into());
    table.insert("rtmp".to_owned(), listener(rtmp, rtmp_url).into());
    let webrtc = section([("listen", webrtc.to_string().into())]);
    table.insert("webrtc".to_owned(), webrtc.into());
    let auth = match reply.tenant.as_str() {
        "" => section([
            // Only for a rollback (`release_0_9`), whose edges keep the keys in this file.
            ("jwt_keys", "jwt-keys.toml".into()),
            ("renew", true.into()),
        ]),
        tenant => section([("tenant", tenant.into())]),
    };
    table.insert("auth".to_owned(), auth.into());
    if let Some(tls) = UserTls::open(join, Role::Edge)? {
        let told = join.public_url.is_some().then_some(host);
        tls.add_to(&mut table, told)?;
    }
    Ok(table)
}

/// A controller's configuration; `store` is its section of that name.
pub fn controller(
    id: &NodeId,
    host: &str,
    store: Table,
    admin_listen: Option<SocketAddr>,
    has_tickets: bool,
) -> Outcome<Table> {
    let every = config::wildcard();
    let loopback = Ipv4Addr::LOCALHOST.into();
    let grpc = SocketAddr::new(every, longspan_controller::GRPC_PORT);
    let http = free(loopback, 7480, is_free)?;
    let https = free(every, longspan_controller::HTTPS_PORT, is_free)?;
    let admin = admin(admin_listen)?;
    let url = format!("https://{}", join_address(host, grpc.port()));
    let mut own = section([
        ("id", id.to_string().into()),
        ("grpc_listen", grpc.to_string().into()),
        ("grpc_url", url.into()),
        ("http_listen", http.to_string().into()),
        ("https_listen", https.to_string().into()),
    ]);
    if has_tickets {
        own.insert("ticket_secret".to_owned(), TICKET_SECRET.into());
    }
    Ok(document([
        ("controller", own),
        ("store", store),
        (
            "tls",
            section([
                ("ca", "ca.pem".into()),
                ("ca_key", "ca.key".into()),
                ("cert", CERTIFICATE.into()),
                ("key", KEY.into()),
                ("renew", true.into()),
            ]),
        ),
        ("auth", section([("jwt_keys", "jwt-keys.toml".into())])),
        (
            "admin",
            section([
                ("listen", admin.to_string().into()),
                ("token_file", "admin-token".into()),
            ]),
        ),
    ]))
}

/// The private listener; on loopback unless an operator says where.
pub fn admin(told: Option<SocketAddr>) -> Outcome<SocketAddr> {
    match told {
        None => free(Ipv4Addr::LOCALHOST.into(), ADMIN, is_free),
        Some(at) if is_free(at) => Ok(at),
        Some(at) => Err(Failure::usage(format!(
            "--admin-listen {at}: cannot listen on this address; check that it is local and that the port is free"
        ))),
    }
}
