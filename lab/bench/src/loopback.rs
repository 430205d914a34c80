//! A backbone on loopback in a temporary directory, and what benches read from its processes.

use std::{net::SocketAddr, ops::Deref, time::Duration};

use hyper::Method;
use longspan_command::{
    Failure, Outcome, Role, http,
    jwt_keys::write_private,
    local::{
        backbone::Backbone,
        child::Spec,
        data_dir::DataDir,
        files,
        plan::{Layout, Plan},
        ports::AnyPorts,
    },
};
use longspan_lab::{
    matrix::Matrix,
    wan::{Loss, Profile},
    world::Everywhere,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    binary,
    etcd::{self, Etcd},
    regions,
    usage::Usage,
    viewers::{Server, TLS_NAME},
};

const ETCD_MEMBERS: usize = 3;
/// Time limits for a node's state, for its metrics, and for a call of the operator API.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);
const API_TIMEOUT: Duration = Duration::from_secs(30);

/// By default one controller with an embedded store, a placement group of relays and one edge, in one region.
pub struct Config<'a> {
    /// Relays and edges take these in turn.
    pub regions: &'a [&'a str],
    /// The nodes emulate the delays between regions, which takes CPU time.
    pub has_delays: bool,
    /// With delays: the packet loss between regions, in bursts of 4.
    pub loss: f64,
    /// Each relay has a zone of its own, so that an edge finds its standby within its region.
    pub has_zones: bool,
    pub controllers: usize,
    pub relays: usize,
    pub edges: usize,
    pub etcd: Option<Etcd<'a>>,
    /// Nodes reach the controllers with TLS, and users need tokens.
    pub is_secure: bool,
    /// The first edge also listens with TLS.
    pub edge_tls: bool,
}

impl Default for Config<'_> {
    fn default() -> Self {
        Config {
            regions: &["cn-beijing"],
            has_delays: false,
            loss: 0.0,
            has_zones: false,
            controllers: 1,
            relays: 3,
            edges: 1,
            etcd: None,
            is_secure: false,
            edge_tls: false,
        }
    }
}

/// The listeners of an edge with TLS.
pub struct TlsListeners {
    pub http: Server,
    pub rtmp: Server,
}

/// Dropping it kills the processes and removes their files.
pub struct Loopback {
    backbone: Backbone,
    /// HTTP address of each edge.
    pub edges: Vec<String>,
    /// RTMP address of each edge.
    pub rtmp: Vec<String>,
    /// See [`Config::edge_tls`].
    pub tls: Option<TlsListeners>,
    /// The members of etcd.
    pub etcd: Vec<Spec>,
    _ports: AnyPorts,
    _folder: TempDir,
}

impl Deref for Loopback {
    type Target = Backbone;

    fn deref(&self) -> &Backbone {
        &self.backbone
    }
}

impl Loopback {
    /// Returns when all processes are ready.
    pub async fn start(config: Config<'_>) -> Outcome<Loopback> {
        let backbone = Loopback::create(config)?;
        for member in &backbone.etcd {
            backbone.nodes.spawn(member.clone())?;
        }
        for member in &backbone.etcd {
            backbone.nodes.wait(&member.id, "/health").await?;
        }
        backbone.start_controllers().await?;
        backbone.start_nodes().await?;
        Ok(backbone)
    }

    /// Writes the files, and starts nothing yet.
    fn create(config: Config<'_>) -> Outcome<Loopback> {
        let binary = binary::find()?;
        let folder = tempfile::tempdir().map_err(Failure::failed)?;
        let (matrix, mut ports) = (Matrix::bundled(), AnyPorts::reserve()?);
        let layout = Layout {
            regions: regions(config.regions),
            controllers: config.controllers,
            relays: config.relays,
            edges: config.edges,
            is_numbered: true,
        };
        let plan = Plan::new(layout, &matrix, |_, _| ports.take())?;
        let addresses = (0..ETCD_MEMBERS).map(|_| Ok((ports.take()?, ports.take()?)));
        let etcd = match &config.etcd {
            Some(etcd) => etcd.members(folder.path(), &addresses.collect::<Outcome<Vec<_>>>()?),
            None => Vec::new(),
        };
        let mut profile = Profile::clean();
        if config.loss != 0.0 {
            let (mean, burst) = (config.loss, 4.0);
            profile.loss = Loss::GilbertElliott { mean, burst };
            profile.check().map_err(Failure::usage)?;
        }
        let everywhere = Everywhere::Same(profile);
        let options = files::Options {
            wan: config.has_delays.then_some((&matrix, &everywhere)),
            etcd: &etcd::urls(&etcd),
            controller_tls: config.is_secure,
            open: !config.is_secure,
            ..files::Options::default()
        };
        let edges = plan.regions[..config.edges].iter().map(|area| &area.edge);
        let (edges, rtmp) = edges
            .map(|edge| (edge.http.to_string(), edge.rtmp.to_string()))
            .unzip();
        let mut backbone = Backbone::create(DataDir::take(folder.path())?, plan, &options)?;
        for spec in &mut backbone.specs {
            spec.program.clone_from(&binary);
            if config.has_zones && spec.role == Some(Role::Relay) {
                spec.set("node.zone", spec.id.clone());
            }
        }
        let tls = config.edge_tls.then(|| add_tls(&mut backbone, &mut ports));
        Ok(Loopback {
            backbone,
            edges,
            rtmp,
            tls: tls.transpose()?,
            etcd,
            _ports: ports,
            _folder: folder,
        })
    }

    /// The relay that leads the placement group of the room, according to itself. If several say so, the one with
    /// the newest generation.
    pub async fn log_leader(&self) -> Option<String> {
        let states = self.states(Role::Relay).await.into_iter();
        let leaders = states.filter_map(|(id, state)| Some((leading_generation(&state)?, id)));
        leaders.max().map(|(_, id)| id)
    }

    /// Calls the operator API: POST with a body, else GET.
    pub async fn call(&self, path: &str, body: Option<Value>) -> Outcome<Value> {
        let (url, token) = (format!("{}{path}", self.api(0).base), Some(&*self.token));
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

    /// The name and the `/debug/state` of each node of a role that responds.
    pub async fn states(&self, role: Role) -> Vec<(String, Value)> {
        let mut states = Vec::new();
        for spec in self.specs_of(role) {
            if let Some(text) = admin_text(spec.admin, "/debug/state", STATE_TIMEOUT).await {
                let mut state: Value = serde_json::from_str(&text).unwrap_or_default();
                states.push((spec.id.to_string(), state["state"].take()));
            }
        }
        states
    }

    /// The index of the controller that is the leader.
    pub async fn leading_controller(&self) -> Option<usize> {
        for (index, controller) in self.plan.controllers.iter().enumerate() {
            if metric(controller.admin, "longspan_leader").await == Some(1.0) {
                return Some(index);
            }
        }
        None
    }

    /// The value of a metric at each member.
    pub async fn etcd_metric(&self, name: &str) -> Outcome<[f64; ETCD_MEMBERS]> {
        let mut values = [0.0; ETCD_MEMBERS];
        for (Spec { id, admin, .. }, value) in self.etcd.iter().zip(&mut values) {
            let found = metric(*admin, name).await;
            *value = found.ok_or_else(|| Failure::failed(format!("{id} has no metric {name}")))?;
        }
        Ok(values)
    }

    pub fn node_usage(&self, id: &str) -> Outcome<Usage> {
        Usage::of_child(&self.nodes.find(id)?)
    }

    pub fn controller_usage(&self, index: usize) -> Outcome<Usage> {
        self.node_usage(&self.plan.controllers[index].id)
    }

    /// Of all nodes of a role together.
    pub fn usage(&self, role: Role) -> Outcome<Usage> {
        let nodes = self.specs_of(role);
        nodes.iter().map(|node| self.node_usage(&node.id)).sum()
    }

    /// Of all members together.
    pub fn etcd_usage(&self) -> Outcome<Usage> {
        let members = self.etcd.iter();
        members.map(|member| self.node_usage(&member.id)).sum()
    }
}

/// The body of a successful response of an admin listener.
pub async fn admin_text(admin: SocketAddr, path: &str, limit: Duration) -> Option<String> {
    let url = format!("http://{admin}{path}");
    let answer = http::request(Method::GET, &url, None, None, limit).await;
    let answer = answer.ok().filter(|answer| answer.status.is_success())?;
    String::from_utf8(answer.body.into()).ok()
}

/// The value of a series at an admin listener.
pub async fn metric(admin: SocketAddr, name: &str) -> Option<f64> {
    let text = admin_text(admin, "/metrics", METRICS_TIMEOUT).await?;
    let mut lines = text.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Adds listeners with TLS to the first edge.
fn add_tls(backbone: &mut Backbone, ports: &mut AnyPorts) -> Outcome<TlsListeners> {
    let layout = &backbone.plan.layout;
    let edge = &mut backbone.specs[layout.controllers + layout.relays];
    let pair = backbone.authority.issue(TLS_NAME)?;
    for (key, pem) in [("cert", pair.certificate), ("key", pair.key)] {
        let path = backbone.dir.file(&format!("public-{key}.pem"));
        write_private(&path, pem.as_bytes())?;
        edge.set(&format!("public_tls.{key}"), path.display());
    }
    let mut listen = |key| {
        let address = ports.take()?;
        edge.set(key, address);
        Server::secure(&address.to_string(), &backbone.authority.pem())
    };
    Ok(TlsListeners {
        http: listen("http.tls_listen")?,
        rtmp: listen("rtmp.tls_listen")?,
    })
}

/// The generation (era, term) under which a relay leads a group that has a room, from its `/debug/state`.
fn leading_generation(state: &Value) -> Option<(u64, u64)> {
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
