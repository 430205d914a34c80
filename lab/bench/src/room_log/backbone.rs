//! A backbone on this machine: a controller with an embedded store, relays and edges, each a process of its own. By
//! default it has three relays in one region, and no delays.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use hyper::Method;
use longspan_command::{
    Failure, Outcome, Role, http,
    jwt_keys::write_private,
    local::{
        child::State,
        data_dir::DataDir,
        files::{self, BackboneOptions},
        nodes::{Nodes, Spec},
        pki::Authority,
        plan::{Area, Controller, Edge, Plan, Relay},
        ports::{Ports, Purpose},
    },
};
use longspan_lab::{matrix::Matrix, wan::Profile, world::Everywhere};
use longspan_proto::ids::{NodeId, Region};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    usage::Usage,
    viewers::{Server, TLS_NAME},
};

/// The size of a placement group.
const RELAYS: usize = 3;
/// Any region would do.
const REGION: &str = "cn-beijing";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Time limit for a request to an admin listener.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for the operator API.
const API_TIMEOUT: Duration = Duration::from_secs(30);

/// The index of the ports with TLS: the last of their range.
const TLS_PORTS: usize = 19;

/// What differs from the usual backbone.
#[derive(Debug, Default)]
pub struct Options {
    /// The first edge also listens with TLS.
    pub tls: bool,
    /// Another build of this program for the nodes.
    pub binary: Option<PathBuf>,
}

/// Where the nodes are, and how they are configured.
pub struct Layout<'a> {
    /// Relays and edges take these in turn.
    pub regions: &'a [&'a str],
    /// The nodes emulate the delays between regions, which takes CPU time.
    pub has_delays: bool,
    pub relays: usize,
    /// TOML sections to add to the configuration of each relay and edge.
    pub config: &'a str,
}

impl Default for Layout<'_> {
    fn default() -> Self {
        Layout {
            regions: &[REGION],
            has_delays: false,
            relays: RELAYS,
            config: "",
        }
    }
}

/// The listeners of an edge with TLS.
pub struct TlsListeners {
    pub http: Server,
    pub rtmp: Server,
}

/// The running processes. Dropping it ends them.
pub struct LocalBackbone {
    nodes: Nodes,
    /// HTTP address of each edge.
    pub edges: Vec<String>,
    /// RTMP address of each edge.
    pub rtmp: Vec<String>,
    /// See [`Options::tls`].
    pub tls: Option<TlsListeners>,
    /// The operator API's URL and token.
    api: (String, String),
    /// Keeps the ports reserved.
    _ports: Ports,
    _dir: DataDir,
    _folder: TempDir,
}

impl LocalBackbone {
    /// Starts all nodes. Their data is in a temporary folder in `parent`.
    pub async fn start(edges: usize, parent: &Path) -> Outcome<LocalBackbone> {
        LocalBackbone::start_with(edges, parent, &Options::default()).await
    }

    /// The same with options.
    pub async fn start_with(
        edges: usize,
        parent: &Path,
        options: &Options,
    ) -> Outcome<LocalBackbone> {
        LocalBackbone::start_in(&Layout::default(), edges, parent, options).await
    }

    /// The same in another layout.
    pub async fn start_in(
        layout: &Layout<'_>,
        edges: usize,
        parent: &Path,
        options: &Options,
    ) -> Outcome<LocalBackbone> {
        let folder = tempfile::tempdir_in(parent).map_err(|error| {
            let dir = parent.display();
            Failure::failed(format!("cannot create a directory in {dir}: {error}"))
        })?;
        let dir = DataDir::take(folder.path())?;
        let matrix = Matrix::bundled();
        let mut ports = Ports::auto()?;
        let plan = plan(layout, edges, &matrix, &mut ports)?;
        let delays = layout
            .has_delays
            .then(|| Everywhere::Same(Profile::clean()));
        let credentials = files::write(
            &dir,
            &BackboneOptions {
                plan: &plan,
                nets: &[],
                matrix: &matrix,
                everywhere: delays.as_ref(),
                etcd: None,
                open: true,
                sample: false,
                presence: true,
                transcodes: false,
                users: LOOPBACK,
            },
        )?;
        for id in plan
            .regions
            .iter()
            .flat_map(|area| [&area.relay.id, &area.edge.id])
        {
            let file = dir.node(id).join("config.toml");
            let text = fs::read_to_string(&file).map_err(Failure::failed)?;
            fs::write(file, text + layout.config).map_err(Failure::failed)?;
        }
        let first_edge = dir.node(&plan.regions[0].edge.id);
        let tls = options
            .tls
            .then(|| add_tls(&first_edge, &credentials.authority, &mut ports));
        let tls = tls.transpose()?;
        let nodes = Nodes::new("longspan".to_owned());
        if let Some(binary) = &options.binary {
            nodes.set_binary(binary.clone());
        }
        let specs = |role: Role, count: usize| -> Vec<Spec> {
            let of_role = plan.nodes().into_iter().filter(|node| node.1 == role);
            let specs = of_role.take(count).map(|(id, role, region, admin)| Spec {
                folder: dir.node(&id),
                id,
                role,
                region,
                admin,
            });
            specs.collect()
        };
        nodes
            .start("controller", specs(Role::Controller, 1))
            .await?;
        nodes
            .start("relays", specs(Role::Relay, layout.relays))
            .await?;
        nodes.start("edges", specs(Role::Edge, edges)).await?;
        let http = plan.regions.iter().take(edges);
        Ok(LocalBackbone {
            nodes,
            edges: http
                .clone()
                .map(|area| area.edge.http.to_string())
                .collect(),
            rtmp: http.map(|area| area.edge.rtmp.to_string()).collect(),
            tls,
            api: (
                format!("http://{}/api/v1", plan.controller.http),
                credentials.token,
            ),
            _ports: ports,
            _dir: dir,
            _folder: folder,
        })
    }

    /// The relay that leads the placement group of the room, according to itself. If several say so, the one with
    /// the newest generation.
    pub async fn leader(&self) -> Option<String> {
        let states = self.states(Role::Relay).await.into_iter();
        let leaders = states.filter_map(|(id, state)| Some((leading_generation(&state)?, id)));
        leaders.max().map(|(_, id)| id)
    }

    /// The name and the `/debug/state` of each node of a role that responds.
    pub async fn states(&self, role: Role) -> Vec<(String, Value)> {
        let mut states = Vec::new();
        for (spec, _, _) in self.nodes.list() {
            if spec.role != role {
                continue;
            }
            let url = format!("http://{}/debug/state", spec.admin);
            let answer = http::request(Method::GET, &url, None, None, ADMIN_TIMEOUT).await;
            let Ok(answer) = answer else { continue };
            let state: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            states.push((spec.id.to_string(), state["state"].clone()));
        }
        states
    }

    /// The process of a node.
    pub fn pid(&self, id: &str) -> Outcome<u32> {
        let mut nodes = self.nodes.list().into_iter();
        match nodes.find(|(spec, ..)| spec.id.as_str() == id) {
            Some((.., State::Running { pid })) => Ok(pid),
            _ => Err(Failure::failed(format!("{id} is not running"))),
        }
    }

    /// Calls the operator API: POST with a body, else GET.
    pub async fn call(&self, path: &str, body: Option<Value>) -> Outcome<Value> {
        let (url, token) = (format!("{}{path}", self.api.0), Some(&*self.api.1));
        let method = if body.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let answer = http::request(method, &url, token, body.as_ref(), API_TIMEOUT).await?;
        let json = serde_json::from_slice(&answer.body).unwrap_or(Value::Null);
        match answer.status.is_success() {
            true => Ok(json),
            false => Err(Failure::failed(format!("{path}: {json}"))),
        }
    }

    /// Sets a room's latency mode, unless it is the default.
    pub async fn set_mode(&self, room: &str, mode: &str) -> Outcome {
        if mode != "interactive" {
            let policy = json!({ "mode": mode, "reason": "bench" });
            self.call(&format!("/rooms/{room}/policy"), Some(policy))
                .await?;
        }
        Ok(())
    }

    /// CPU time and memory of the edge with this index.
    pub fn edge_usage(&self, at: usize) -> Outcome<Usage> {
        let mut edges = self
            .nodes
            .list()
            .into_iter()
            .filter(|it| it.0.role == Role::Edge);
        let usage = match edges.nth(at) {
            Some((_, _, State::Running { pid })) => Usage::of(pid),
            _ => None,
        };
        usage.ok_or_else(|| Failure::failed("an edge exited during the run"))
    }

    /// Kills a node.
    pub async fn kill(&self, id: &str) -> Outcome {
        self.nodes.kill(id).await
    }

    /// Restarts a killed node and waits until it is ready.
    pub async fn restart(&self, id: &str) -> Outcome {
        self.nodes.restart(id).await
    }

    /// CPU time and memory of all nodes of a role together.
    pub fn usage(&self, role: Role) -> Outcome<Usage> {
        let mut sum = Usage {
            cpu_us: 0,
            rss_bytes: 0,
        };
        for (spec, _, state) in self.nodes.list() {
            if spec.role != role {
                continue;
            }
            let usage = match state {
                State::Running { pid } => Usage::of(pid),
                _ => None,
            };
            let usage = usage
                .ok_or_else(|| Failure::failed(format!("{} exited during the run", spec.id)))?;
            sum.cpu_us += usage.cpu_us;
            sum.rss_bytes += usage.rss_bytes;
        }
        Ok(sum)
    }

    /// Stops all nodes in order.
    pub async fn end(self) -> Outcome {
        self.nodes.stop().await
    }
}

/// Nodes that still run would write into their directory while it is being removed.
impl Drop for LocalBackbone {
    fn drop(&mut self) {
        for (.., state) in self.nodes.list() {
            if let State::Running { pid } = state
                && let Some(pid) = Pid::from_raw(pid as i32)
                && kill_process(pid, Signal::KILL).is_ok()
            {
                // The node's own task collects its exit status.
                let _ = waitid(
                    WaitId::Pid(pid),
                    WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
                );
            }
        }
    }
}

/// Adds listeners with TLS to the configuration of the edge in `folder`.
fn add_tls(folder: &Path, authority: &Authority, ports: &mut Ports) -> Outcome<TlsListeners> {
    let file = folder.join("config.toml");
    let text = fs::read_to_string(&file).map_err(Failure::failed)?;
    let mut config: toml::Table = text.parse().map_err(Failure::failed)?;
    let mut listen = |section: &str, purpose| {
        let address = ports.take(purpose, TLS_PORTS, LOOPBACK)?.to_string();
        if let Some(toml::Value::Table(section)) = config.get_mut(section) {
            section.insert("tls_listen".to_owned(), address.clone().into());
        }
        Server::secure(&address, &authority.pem())
    };
    let listeners = TlsListeners {
        http: listen("http", Purpose::EdgeHttp)?,
        rtmp: listen("rtmp", Purpose::EdgeRtmp)?,
    };
    let pair = authority.issue(TLS_NAME)?;
    let mut public = toml::Table::new();
    for (key, pem) in [("cert", pair.certificate), ("key", pair.key)] {
        let path = folder.join(format!("public-{key}.pem"));
        write_private(&path, pem.as_bytes())?;
        public.insert(key.to_owned(), path.display().to_string().into());
    }
    config.insert("public_tls".to_owned(), public.into());
    fs::write(file, config.to_string()).map_err(Failure::failed)?;
    Ok(listeners)
}

/// The generation (era, term) under which a relay leads a group that has a room, from its `/debug/state`.
pub fn leading_generation(state: &Value) -> Option<(u64, u64)> {
    let groups = state["groups"].as_array().into_iter().flatten();
    let led = groups.filter(|group| group["rooms"].as_u64() > Some(0));
    let led = led.filter(|group| group["leader"] == group["member"]);
    led.map(|group| generation(&group["generation"])).max()
}

/// Parses `ERA.TERM`.
pub fn generation(value: &Value) -> (u64, u64) {
    let parts = value.as_str().and_then(|text| text.split_once('.'));
    let number = |text: &str| text.parse().unwrap_or(0);
    parts.map_or((0, 0), |(era, term)| (number(era), number(term)))
}

/// A plan with as many regions as there are relays or edges, whichever are more. The surplus nodes are not
/// started.
fn plan(layout: &Layout<'_>, edges: usize, matrix: &Matrix, ports: &mut Ports) -> Outcome<Plan> {
    let id = |name: String| NodeId::new(&name).map_err(Failure::failed);
    let controller = Controller {
        id: id("controller-1".to_owned())?,
        grpc: ports.take(Purpose::Grpc, 0, LOOPBACK)?,
        http: ports.take(Purpose::Dashboard, 0, LOOPBACK)?,
        admin: ports.take(Purpose::ControllerAdmin, 0, LOOPBACK)?,
    };
    let control = ports.take(Purpose::Control, 0, LOOPBACK)?;
    let areas = (0..edges.max(layout.relays)).map(|index| {
        let region = layout.regions[index % layout.regions.len()];
        let region = Region::new(region).map_err(Failure::failed)?;
        let mut take = |what| ports.take(what, index, LOOPBACK);
        Ok(Area {
            region: region.clone(),
            place: matrix.places()[&region].clone(),
            relay: Relay {
                id: id(format!("relay-{}", index + 1))?,
                quic: take(Purpose::RelayQuic)?,
                admin: take(Purpose::RelayAdmin)?,
            },
            edge: Edge {
                id: id(format!("edge-{}", index + 1))?,
                quic: take(Purpose::EdgeQuic)?,
                http: take(Purpose::EdgeHttp)?,
                rtmp: take(Purpose::EdgeRtmp)?,
                webrtc: take(Purpose::EdgeWebRtc)?,
                admin: take(Purpose::EdgeAdmin)?,
            },
        })
    });
    Ok(Plan {
        regions: areas.collect::<Outcome<_>>()?,
        controller,
        control,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_generation_of_a_leader_is_read() {
        let group = |rooms, leader, generation| json!({ "rooms": rooms, "member": 2, "leader": leader, "generation": generation });
        let state =
            json!({ "groups": [group(0, 2, "1.9"), group(1, 1, "1.8"), group(1, 2, "1.10")] });
        assert_eq!(leading_generation(&state), Some((1, 10)));
        assert_eq!(
            leading_generation(&json!({ "groups": [group(1, 3, "1.4")] })),
            None
        );
        assert_eq!(leading_generation(&Value::Null), None);
        assert!(generation(&"1.10".into()) > generation(&"1.9".into()));
    }
}
