//! Writes everything that the nodes of a backbone read: certificates, configurations, the emulated network and
//! secrets.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use longspan_files::Readers;
use longspan_lab::{
    matrix::{Matrix, Split},
    world::{Everywhere, Placement, World},
};
use longspan_proto::ids::NodeId;
use toml::{Table, Value};

use super::{
    data_dir::DataDir,
    pki::{Authority, Pair},
    plan::{Area, Controller, ExtraNet, Plan},
};
use crate::{
    Role,
    failure::{Failure, Outcome},
    jwt_keys::{self, write_private},
};

/// Id of the JWT key that is created if there is none.
pub const KEY_ID: &str = "up";

/// Room and stream of the sample lesson.
pub const SAMPLE: (&str, &str) = ("lesson", "teacher");

/// The embedded store of the controller.
pub const STORE: &str = "store.redb";

/// Seed of the emulated network, so that every run has the same losses.
const SEED: u64 = 1;

/// The options of a backbone.
#[derive(Default)]
pub struct Options<'a> {
    /// The nets of the relays besides `internet`.
    pub nets: &'a [ExtraNet],
    /// Round-trip times, loss and jitter, emulated by the nodes themselves. `None` if the network between them is
    /// emulated, or nothing is.
    pub wan: Option<(&'a Matrix, &'a Everywhere)>,
    /// The URLs of an etcd instead of the embedded store.
    pub etcd: &'a [String],
    /// Nodes reach the controllers with TLS, which all addresses other than loopback require.
    pub controller_tls: bool,
    /// Users need no token.
    pub open: bool,
    /// Publish the sample lesson.
    pub sample: bool,
    /// It is for a developer: its store outlives a run, it may call backends on this machine, and it transcodes video.
    pub development: bool,
    /// The address for users if a listener has an unspecified one.
    pub users: Option<IpAddr>,
}

impl Options<'_> {
    /// The URLs of the controllers' gRPC listeners.
    pub(super) fn controller_urls(&self, plan: &Plan) -> Vec<String> {
        let scheme = if self.controller_tls { "https" } else { "http" };
        let url = |controller: &Controller| format!("{scheme}://{}", controller.grpc);
        plan.controllers.iter().map(url).collect()
    }
}

/// Writes all files. Returns the token of the operator API, and the authority of the certificates.
pub(super) fn write(
    dir: &DataDir,
    plan: &Plan,
    options: &Options<'_>,
) -> Outcome<(String, Authority)> {
    clear(dir, plan, options).map_err(|error| {
        Failure::failed(format!("cannot clear {}: {error}", dir.path().display()))
    })?;
    let token = jwt_keys::secret()?;
    write_private(&dir.file("admin-token"), token.as_bytes())?;
    write_private(&dir.file("ticket-secret"), jwt_keys::secret()?.as_bytes())?;
    // The store outlives all other secrets of a run.
    let encryption_key = dir.file("encryption-key");
    if !encryption_key.exists() {
        write_private(&encryption_key, jwt_keys::secret()?.as_bytes())?;
    }
    let keys = dir.file("jwt-keys.toml");
    if jwt_keys::read(&keys)?.is_empty() {
        jwt_keys::create(&keys, KEY_ID)?;
    }
    if let Some((matrix, everywhere)) = options.wan {
        world(plan, options.nets, matrix, everywhere)
            .write(&dir.file("world.json"))
            .map_err(Failure::failed)?;
    }
    let authority = Authority::new()?;
    write_file(&dir.file("ca.pem"), &authority.pem())?;
    for planned in &plan.controllers {
        let id = &planned.id;
        write_config(dir, id, &controller(dir, planned, options))?;
        let pair = authority.issue_all(&[id, &planned.grpc.ip().to_string()])?;
        write_pair(dir, id, &pair)?;
    }
    for area in &plan.regions {
        for (id, role) in [(&area.relay.id, Role::Relay), (&area.edge.id, Role::Edge)] {
            let pair = authority.issue(id)?;
            write_config(dir, id, &node(dir, plan, options, area, role))?;
            write_pair(dir, id, &pair)?;
        }
    }
    Ok((token, authority))
}

/// Removes the files of an earlier run, but keeps its rooms if possible: those need the store of the controller
/// and the logs of all relays. Other files (route tables, reset keys) belong to processes that are gone.
fn clear(dir: &DataDir, plan: &Plan, options: &Options<'_>) -> io::Result<()> {
    let folders: Vec<PathBuf> = match fs::read_dir(dir.file("nodes")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<_>>()?,
    };
    let log = |folder: &Path| folder.join("data").join(longspan_roomlog::FILE_NAME);
    let relays = plan.regions.iter().map(|area| &area.relay.id);
    let relays: Vec<PathBuf> = relays.map(|id| dir.node(id)).collect();
    // If a relay with a log is missing, for example because the regions are different, rooms would wait for it
    // for ever: then everything is removed. We never remove the data of an etcd.
    let logs: Vec<&PathBuf> = folders
        .iter()
        .filter(|folder| log(folder).exists())
        .collect();
    let keep_rooms = !logs.is_empty() && logs.iter().all(|folder| relays.contains(folder));
    let keep_rooms = keep_rooms || !options.etcd.is_empty();
    if !keep_rooms {
        match fs::remove_file(dir.file(STORE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    for folder in folders {
        let log = log(&folder);
        if !keep_rooms || !log.exists() {
            fs::remove_dir_all(folder)?;
            continue;
        }
        for entry in fs::read_dir(&folder)?.chain(fs::read_dir(folder.join("data"))?) {
            let file = entry?.path();
            if file.is_file() && file != log {
                fs::remove_file(file)?;
            }
        }
    }
    Ok(())
}

fn world(plan: &Plan, nets: &[ExtraNet], matrix: &Matrix, everywhere: &Everywhere) -> World {
    let placed = |area: &Area, addrs: Vec<SocketAddr>| Placement::new(area.region.clone(), addrs);
    let mut nodes = BTreeMap::new();
    for area in &plan.regions {
        nodes.insert(area.relay.id.clone(), placed(area, vec![area.relay.quic]));
        nodes.insert(area.edge.id.clone(), placed(area, vec![area.edge.quic]));
    }
    for Controller { id, grpc, .. } in &plan.controllers {
        nodes.insert(id.clone(), placed(&plan.regions[0], vec![*grpc]));
    }
    let mut world = World::new(matrix, Split::Half, everywhere, nodes, SEED);
    for extra in nets {
        world.add_net(&extra.net, matrix, &extra.everywhere, &extra.relays);
    }
    world
}

fn controller(dir: &DataDir, controller: &Controller, options: &Options<'_>) -> Table {
    let mut store = match options.etcd {
        [] => section([("kind", "embedded".into()), ("path", text(dir.file(STORE)))]),
        urls => section([("kind", "etcd".into()), ("endpoints", urls.to_vec().into())]),
    };
    let mut own = section([
        ("id", controller.id.to_string().into()),
        ("grpc_listen", controller.grpc.to_string().into()),
        ("http_listen", controller.http.to_string().into()),
        ("ticket_secret", text(dir.file("ticket-secret"))),
    ]);
    if options.development {
        store.insert("clear_leases".to_owned(), true.into());
        let backends = vec!["public", "127.0.0.0/8", "::1"];
        own.extend(section([
            ("encryption_key", text(dir.file("encryption-key"))),
            ("outbound_allow", backends.into()),
        ]));
    }
    let mut table = document([
        ("controller", own),
        ("store", store),
        (
            "admin",
            section([
                ("listen", controller.admin.to_string().into()),
                ("token_file", text(dir.file("admin-token"))),
            ]),
        ),
    ]);
    if options.controller_tls {
        table.insert("tls".to_owned(), tls(dir, &controller.id).into());
    }
    table
}

fn tls(dir: &DataDir, id: &NodeId) -> Table {
    let files = dir.node(id);
    section([
        ("ca", text(dir.file("ca.pem"))),
        ("cert", text(files.join("cert.pem"))),
        ("key", text(files.join("key.pem"))),
    ])
}

fn write_pair(dir: &DataDir, id: &NodeId, pair: &Pair) -> Outcome {
    write_file(&dir.node(id).join("cert.pem"), &pair.certificate)?;
    write_private(&dir.node(id).join("key.pem"), pair.key.as_bytes())
}

/// Of each edge: all renditions of one stream.
const TRANSCODE_JOBS: i64 = 3;

fn node(dir: &DataDir, plan: &Plan, options: &Options<'_>, area: &Area, role: Role) -> Table {
    let (id, quic, admin) = match role {
        Role::Edge => (&area.edge.id, area.edge.quic, area.edge.admin),
        _ => (&area.relay.id, area.relay.quic, area.relay.admin),
    };
    let files = dir.node(id);
    let place = &area.place;
    let mut table = document([
        (
            "node",
            section([
                ("id", id.to_string().into()),
                ("region", area.region.to_string().into()),
                ("country", place.country.clone().into()),
                ("city", place.city.clone().into()),
                ("lat", place.lat.into()),
                ("lon", place.lon.into()),
            ]),
        ),
        ("quic", section([("listen", quic.to_string().into())])),
        ("tls", tls(dir, id)),
        (
            "controller",
            section([("urls", options.controller_urls(plan).into())]),
        ),
        ("admin", section([("listen", admin.to_string().into())])),
        ("data", section([("dir", text(files.join("data")))])),
    ]);
    let nets = options.nets.iter().filter_map(|extra| {
        let listen = extra.relays.get(id)?.to_string();
        Some((
            extra.net.to_string(),
            section([("listen", listen.into())]).into(),
        ))
    });
    let nets: Table = nets.collect();
    if !nets.is_empty() {
        table.insert("nets".to_owned(), nets.into());
    }
    if options.wan.is_some() {
        let lab = section([("world", text(dir.file("world.json")))]);
        table.insert("lab".to_owned(), lab.into());
    }
    if role == Role::Edge {
        let public = |scheme: &str, listen: SocketAddr| {
            let users = options.users.unwrap_or(listen.ip());
            let url = format!("{scheme}://{}", reachable(listen, users));
            section([
                ("listen", listen.to_string().into()),
                ("public_url", url.into()),
            ])
        };
        let auth = section([
            ("open", options.open.into()),
            ("jwt_keys", text(dir.file("jwt-keys.toml"))),
        ]);
        table.insert("http".to_owned(), public("http", area.edge.http).into());
        table.insert("rtmp".to_owned(), public("rtmp", area.edge.rtmp).into());
        let recording = section([("directory", text(dir.file("recordings")))]);
        table.insert("recording".to_owned(), recording.into());
        if options.development {
            let jobs = section([("jobs", TRANSCODE_JOBS.into())]);
            table.insert("transcoding".to_owned(), jobs.into());
        }
        let webrtc = section([("listen", area.edge.webrtc.to_string().into())]);
        table.insert("webrtc".to_owned(), webrtc.into());
        table.insert("auth".to_owned(), auth.into());
        // All edges stop together, so members have no other edge to go to.
        let messages = section([("goaway_seconds", 0.into())]);
        table.insert("messages".to_owned(), messages.into());
        if options.sample && area.region == plan.regions[0].region {
            let (room, stream) = SAMPLE;
            let sample = section([("room", room.into()), ("stream", stream.into())]);
            table.insert("sample".to_owned(), sample.into());
        }
    }
    table
}

/// The address at which users reach a listener. `users` replaces an unspecified address.
pub fn reachable(listen: SocketAddr, users: IpAddr) -> SocketAddr {
    if listen.ip().is_unspecified() {
        SocketAddr::new(users, listen.port())
    } else {
        listen
    }
}

/// A section of a configuration.
pub fn section<const N: usize>(values: [(&str, Value); N]) -> Table {
    values
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// A configuration out of its sections.
pub fn document<const N: usize>(sections: [(&str, Table); N]) -> Table {
    sections
        .into_iter()
        .map(|(name, section)| (name.to_owned(), section.into()))
        .collect()
}

fn text(path: PathBuf) -> Value {
    path.to_string_lossy().into_owned().into()
}

fn write_config(dir: &DataDir, id: &NodeId, table: &Table) -> Outcome {
    let folder = dir.node(id);
    fs::create_dir_all(&folder)
        .map_err(|error| Failure::failed(format!("cannot create {}: {error}", folder.display())))?;
    let text = toml::to_string(table).map_err(Failure::failed)?;
    write_file(&folder.join("config.toml"), &text)
}

fn write_file(path: &Path, text: &str) -> Outcome {
    longspan_files::replace(path, text.as_bytes(), Readers::Usual)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_and_not_overwritten() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, before) = (folder.path().join("ca.pem"), folder.path().join("before"));
        write_file(&file, "old").expect("written");
        fs::hard_link(&file, &before).expect("linked");
        write_file(&file, "new").expect("written");
        let read = |file| fs::read_to_string(file).expect("whole");
        assert_eq!((read(&before), read(&file)), ("old".into(), "new".into()));
    }
}
