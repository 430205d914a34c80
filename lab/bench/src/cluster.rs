//! The processes under test: an etcd of three members, the controllers, and real nodes if a bench needs them.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use hyper::Method;
use longspan_command::{
    Failure, Outcome, Role, http, jwt_keys,
    local::{
        pki::Authority,
        ports::{Ports, Purpose},
    },
};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{fake_clock::FakeClock, usage::Usage};

const MEMBERS: usize = 3;
/// The file of the embedded store.
const STORE: &str = "store.redb";
/// Time limit of a request for metrics.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit until the processes answer.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Options<'a> {
    /// The etcd binary; none: the embedded store.
    pub etcd: Option<&'a Path>,
    pub no_fsync: bool,
    pub controllers: usize,
    /// The longspan binary; none: this one.
    pub program: Option<PathBuf>,
    /// The clock of controllers and nodes; none: the real one.
    pub clock: Option<Arc<FakeClock>>,
}

/// Dropping it kills the processes and removes their files.
pub struct Cluster {
    /// The controllers' URLs for nodes.
    pub urls: Vec<String>,
    /// Their operator APIs.
    pub apis: Vec<String>,
    pub admin_token: String,
    nodes: Vec<(Role, Process)>,
    controllers: Vec<Process>,
    etcd: Vec<Process>,
    program: PathBuf,
    clock: Option<Arc<FakeClock>>,
    dir: TempDir,
    ports: Ports,
}

struct Process {
    child: Child,
    /// Serves `/metrics`.
    url: String,
    log: PathBuf,
}

impl Cluster {
    /// Returns when all processes answer and a controller leads.
    pub async fn start(options: Options<'_>, authority: &Authority) -> Outcome<Cluster> {
        let program = options.program.map_or_else(std::env::current_exe, Ok);
        let mut cluster = Cluster {
            urls: Vec::new(),
            apis: Vec::new(),
            admin_token: jwt_keys::secret()?,
            nodes: Vec::new(),
            controllers: Vec::new(),
            etcd: Vec::new(),
            program: program.map_err(Failure::failed)?,
            clock: options.clock,
            dir: tempfile::tempdir().map_err(Failure::failed)?,
            ports: Ports::auto()?,
        };
        if let Some(etcd) = options.etcd {
            cluster.start_etcd(etcd, options.no_fsync)?;
        }
        for member in &cluster.etcd {
            member.reaches("etcd_server_has_leader").await?;
        }
        cluster.write("ca.pem", &authority.pem())?;
        cluster.write("admin-token", &cluster.admin_token)?;
        cluster.write("ticket-secret", &jwt_keys::secret()?)?;
        for n in 0..options.controllers {
            cluster.start_controller(n, authority)?;
            // So the first one leads.
            cluster.controllers[0].reaches("longspan_leader").await?;
        }
        Ok(cluster)
    }

    /// Each purpose is only a range of ports here.
    fn address(&mut self, purpose: Purpose, n: usize) -> Outcome<SocketAddr> {
        self.ports.take(purpose, n, Ipv4Addr::LOCALHOST.into())
    }

    /// A port for a server that the bench starts itself.
    pub fn spare_address(&mut self) -> Outcome<SocketAddr> {
        self.address(Purpose::Control, 0)
    }

    fn write(&self, name: &str, text: &str) -> Outcome<PathBuf> {
        let path = self.dir.path().join(name);
        jwt_keys::write_private(&path, text.as_bytes())?;
        Ok(path)
    }

    fn start_etcd(&mut self, program: &Path, no_fsync: bool) -> Outcome {
        let mut peers = Vec::new();
        for n in 0..MEMBERS {
            peers.push(format!("http://{}", self.address(Purpose::EdgeRtmp, n)?));
        }
        let all = (peers.iter().enumerate()).map(|(n, url)| format!("etcd-{n}={url}"));
        let all = all.collect::<Vec<_>>().join(",");
        for (n, peer) in peers.iter().enumerate() {
            let name = format!("etcd-{n}");
            let url = format!("http://{}", self.address(Purpose::EdgeHttp, n)?);
            let mut command = Command::new(program);
            command
                .args(no_fsync.then_some("--unsafe-no-fsync"))
                .args(["--name", &name, "--initial-cluster", &all])
                .args([
                    "--listen-client-urls",
                    &url,
                    "--advertise-client-urls",
                    &url,
                ])
                .args([
                    "--listen-peer-urls",
                    peer,
                    "--initial-advertise-peer-urls",
                    peer,
                ])
                .arg("--data-dir")
                .arg(self.dir.path().join(&name));
            let member = self.spawn(command, &name, url)?;
            self.etcd.push(member);
        }
        Ok(())
    }

    fn start_controller(&mut self, n: usize, authority: &Authority) -> Outcome {
        let id = format!("controller-{n}");
        let grpc = self.address(Purpose::RelayAdmin, n)?;
        let http = self.address(Purpose::EdgeAdmin, n)?;
        let admin = self.address(Purpose::EdgeHttp, MEMBERS + n)?;
        let tls = self.tls_section(&[&id, &grpc.ip().to_string()], authority)?;
        let [token, secret, file] =
            ["admin-token", "ticket-secret", STORE].map(|name| self.quoted(name));
        let store = match &self.etcd_urls()[..] {
            [] => format!("kind = 'embedded'\npath = {file}"),
            urls => format!("kind = 'etcd'\nendpoints = {}", json!(urls)),
        };
        let config = format!(
            "[controller]\nid = '{id}'\ngrpc_listen = '{grpc}'\nhttp_listen = '{http}'\nticket_secret = {secret}\n\
             [store]\n{store}\n[admin]\nlisten = '{admin}'\ntoken_file = {token}\n{tls}"
        );
        self.write(&format!("{id}.toml"), &config)?;
        let controller = self.spawn_role(Role::Controller, &id, format!("http://{admin}"))?;
        self.controllers.push(controller);
        self.urls.push(format!("https://{grpc}"));
        self.apis.push(format!("http://{http}/api/v1"));
        Ok(())
    }

    /// Starts relays and one edge in one region. Returns the edge's HTTP address when all are ready.
    pub async fn start_nodes(
        &mut self,
        relays: usize,
        authority: &Authority,
    ) -> Outcome<SocketAddr> {
        for _ in 0..relays {
            self.start_node(Role::Relay, "", authority)?;
        }
        let http = self.address(Purpose::EdgeRtmp, MEMBERS)?;
        let rtmp = self.address(Purpose::EdgeRtmp, MEMBERS + 1)?;
        let webrtc = self.address(Purpose::EdgeWebRtc, 0)?;
        jwt_keys::create(&self.dir.path().join("jwt-keys.toml"), "bench")?;
        let keys = self.quoted("jwt-keys.toml");
        let sections = format!(
            "[http]\nlisten = '{http}'\n[rtmp]\nlisten = '{rtmp}'\n[webrtc]\nlisten = '{webrtc}'\n[auth]\njwt_keys = {keys}\n"
        );
        self.start_node(Role::Edge, &sections, authority)?;
        for (_, node) in &self.nodes {
            node.becomes_ready().await?;
        }
        Ok(http)
    }

    fn start_node(&mut self, role: Role, sections: &str, authority: &Authority) -> Outcome {
        let n = self.nodes.len();
        let id = format!("{role}-{n}");
        let quic = self.address(Purpose::RelayQuic, n)?;
        let admin = self.address(Purpose::EdgeQuic, n)?;
        let tls = self.tls_section(&[&id], authority)?;
        let (urls, data) = (json!(self.urls), self.quoted(&id));
        let config = format!(
            "[node]\nid = '{id}'\nregion = 'cn-beijing'\ncountry = 'CN'\n[quic]\nlisten = '{quic}'\n\
             [controller]\nurls = {urls}\n[admin]\nlisten = '{admin}'\n[data]\ndir = {data}\n{tls}{sections}"
        );
        self.write(&format!("{id}.toml"), &config)?;
        let node = self.spawn_role(role, &id, format!("http://{admin}"))?;
        self.nodes.push((role, node));
        Ok(())
    }

    /// The path of a file as a string of TOML, whose strings and arrays include JSON's.
    fn quoted(&self, name: &str) -> String {
        json!(self.dir.path().join(name)).to_string()
    }

    fn tls_section(&self, names: &[&str], authority: &Authority) -> Outcome<String> {
        let (id, pair) = (names[0], authority.issue_all(names)?);
        let cert = json!(self.write(&format!("{id}.pem"), &pair.certificate)?);
        let key = json!(self.write(&format!("{id}.key"), &pair.key)?);
        let ca = self.quoted("ca.pem");
        Ok(format!("[tls]\nca = {ca}\ncert = {cert}\nkey = {key}\n"))
    }

    fn spawn_role(&self, role: Role, id: &str, url: String) -> Outcome<Process> {
        let mut command = Command::new(&self.program);
        command
            .args([&role.to_string(), "--with-parent", "--config"])
            .arg(self.dir.path().join(format!("{id}.toml")))
            .env_remove("LONGSPAN_DATA_DIR");
        if let Some(clock) = &self.clock {
            clock.apply_to(&mut command);
        }
        let process = self.spawn(command, id, url)?;
        if let Some((clock, pid)) = self.clock.as_ref().zip(process.child.id()) {
            clock.clean_up_after(pid);
        }
        Ok(process)
    }

    fn spawn(&self, mut command: Command, name: &str, url: String) -> Outcome<Process> {
        let log = self.dir.path().join(format!("{name}.log"));
        let child = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .and_then(|file| {
                command.stdin(Stdio::piped()).stdout(Stdio::null());
                command.stderr(file).kill_on_drop(true).spawn()
            });
        let program = command.as_std().get_program().display();
        let child =
            child.map_err(|why| Failure::failed(format!("cannot start {program}: {why}")))?;
        Ok(Process { child, url, log })
    }

    /// The index of the controller that leads.
    pub async fn leader(&self) -> Option<usize> {
        for (n, controller) in self.controllers.iter().enumerate() {
            if controller.metric("longspan_leader").await == Some(1.0) {
                return Some(n);
            }
        }
        None
    }

    /// Kills a controller with SIGKILL.
    pub async fn kill(&mut self, controller: usize) -> Outcome {
        let killed = self.controllers[controller].child.kill().await;
        killed.map_err(Failure::failed)
    }

    /// Starts a killed controller again.
    pub fn restart(&mut self, controller: usize) -> Outcome {
        let (id, url) = (
            format!("controller-{controller}"),
            self.controllers[controller].url.clone(),
        );
        self.controllers[controller] = self.spawn_role(Role::Controller, &id, url)?;
        Ok(())
    }

    pub async fn controller_metric(&self, controller: usize, name: &str) -> Option<f64> {
        self.controllers[controller].metric(name).await
    }

    /// Of each node of a role.
    pub fn node_usage(&self, role: Role) -> Outcome<Vec<Usage>> {
        let nodes = self.nodes.iter().filter(|(own, _)| *own == role);
        nodes.map(|(_, node)| node.usage()).collect()
    }

    /// None with the embedded store.
    pub fn etcd_urls(&self) -> Vec<&str> {
        self.etcd.iter().map(|member| &*member.url).collect()
    }

    /// The size of the embedded store's file.
    pub fn embedded_bytes(&self) -> Outcome<u64> {
        let file = fs::metadata(self.dir.path().join(STORE));
        Ok(file.map_err(Failure::failed)?.len())
    }

    pub fn controller_usage(&self, controller: usize) -> Outcome<Usage> {
        self.controllers[controller].usage()
    }

    /// Of all members together.
    pub fn etcd_usage(&self) -> Outcome<Usage> {
        let all = self.etcd.iter().map(Process::usage);
        let all = all.collect::<Outcome<Vec<_>>>()?;
        Ok(Usage {
            cpu_us: all.iter().map(|it| it.cpu_us).sum(),
            rss_bytes: all.iter().map(|it| it.rss_bytes).sum(),
        })
    }

    /// The value of a metric at each member.
    pub async fn etcd_metric(&self, name: &str) -> Outcome<[f64; MEMBERS]> {
        let mut values = [0.0; MEMBERS];
        for (member, value) in self.etcd.iter().zip(&mut values) {
            let found = member.metric(name).await;
            *value = found.ok_or_else(|| member.failure(&format!("has no metric {name}")))?;
        }
        Ok(values)
    }
}

impl Process {
    async fn metric(&self, name: &str) -> Option<f64> {
        let url = format!("{}/metrics", self.url);
        let answer = http::request(Method::GET, &url, None, None, TIMEOUT).await;
        let body = answer.ok()?.body;
        let mut lines = str::from_utf8(&body).ok()?.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until a gauge is 1.
    async fn reaches(&self, name: &str) -> Outcome {
        let is_set = async || self.metric(name).await == Some(1.0);
        let reached = wait_until(START_TIMEOUT, is_set).await.then_some(());
        reached.ok_or_else(|| self.failure("did not start"))
    }

    async fn becomes_ready(&self) -> Outcome {
        let url = format!("{}/readyz", self.url);
        let is_ready = async || {
            let answer = http::request(Method::GET, &url, None, None, TIMEOUT).await;
            answer.is_ok_and(|answer| answer.status.is_success())
        };
        let ready = wait_until(START_TIMEOUT, is_ready).await.then_some(());
        ready.ok_or_else(|| self.failure("did not start"))
    }

    fn usage(&self) -> Outcome<Usage> {
        let usage = self.child.id().and_then(Usage::of);
        usage.ok_or_else(|| self.failure("exited during the run"))
    }

    fn failure(&self, what: &str) -> Failure {
        let name = self.log.file_stem().unwrap_or_default().display();
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let last = log.lines().next_back().unwrap_or("its log is empty");
        Failure::failed(format!("{name} {what}: {last}"))
    }
}

/// A process that still runs would write into its directory while that is being removed.
impl Drop for Process {
    fn drop(&mut self) {
        if let Some(pid) = self
            .child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
            && self.child.start_kill().is_ok()
        {
            let _ = waitid(
                WaitId::Pid(pid),
                WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
            );
        }
    }
}

/// Returns whether the condition was met within the limit.
pub async fn wait_until(limit: Duration, condition: impl AsyncFn() -> bool) -> bool {
    let met = async {
        while !condition().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, met).await.is_ok()
}
