//! The processes under test: an etcd of three members, and the controllers.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use hyper::Method;
use longspan_command::{
    Failure, Outcome, http, jwt_keys,
    local::{
        pki::Authority,
        ports::{Ports, Purpose},
    },
};
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{Args, wait_until};
use crate::usage::Usage;

const MEMBERS: usize = 3;
/// Time limit of a request for metrics.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit until the processes answer.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping it kills the processes and removes their files.
pub struct Cluster {
    /// The controllers' URLs for nodes.
    pub urls: Vec<String>,
    controllers: Vec<Process>,
    etcd: Vec<Process>,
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
    pub async fn start(args: &Args, authority: &Authority) -> Outcome<Cluster> {
        let mut cluster = Cluster {
            urls: Vec::new(),
            controllers: Vec::new(),
            etcd: Vec::new(),
            dir: tempfile::tempdir().map_err(Failure::failed)?,
            ports: Ports::auto()?,
        };
        cluster.start_etcd(args)?;
        for member in &cluster.etcd {
            member.reaches("etcd_server_has_leader").await?;
        }
        cluster.write("ca.pem", &authority.pem())?;
        for secret in ["admin-token", "ticket-secret"] {
            cluster.write(secret, &jwt_keys::secret()?)?;
        }
        let program = args.program.clone().map_or_else(std::env::current_exe, Ok);
        let program = program.map_err(Failure::failed)?;
        for n in 0..args.controllers.into() {
            cluster.start_controller(&program, n, authority)?;
            // So the first one leads.
            cluster.controllers[0].reaches("longspan_leader").await?;
        }
        Ok(cluster)
    }

    /// Each purpose is only a range of ports here.
    fn address(&mut self, purpose: Purpose, n: usize) -> Outcome<SocketAddr> {
        self.ports.take(purpose, n, Ipv4Addr::LOCALHOST.into())
    }

    fn write(&self, name: &str, text: &str) -> Outcome<PathBuf> {
        let path = self.dir.path().join(name);
        jwt_keys::write_private(&path, text.as_bytes())?;
        Ok(path)
    }

    fn start_etcd(&mut self, args: &Args) -> Outcome {
        let mut peers = Vec::new();
        for n in 0..MEMBERS {
            peers.push(format!("http://{}", self.address(Purpose::EdgeRtmp, n)?));
        }
        let all = (peers.iter().enumerate()).map(|(n, url)| format!("etcd-{n}={url}"));
        let all = all.collect::<Vec<_>>().join(",");
        for (n, peer) in peers.iter().enumerate() {
            let name = format!("etcd-{n}");
            let url = format!("http://{}", self.address(Purpose::EdgeHttp, n)?);
            let mut command = Command::new(&args.etcd);
            command
                .args(args.no_fsync.then_some("--unsafe-no-fsync"))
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

    fn start_controller(&mut self, program: &Path, n: usize, authority: &Authority) -> Outcome {
        let id = format!("controller-{n}");
        let grpc = self.address(Purpose::RelayAdmin, n)?;
        let http = self.address(Purpose::EdgeAdmin, n)?;
        let admin = self.address(Purpose::EdgeHttp, MEMBERS + n)?;
        let pair = authority.issue_all(&[&id, &grpc.ip().to_string()])?;
        // JSON's strings and arrays are also TOML's.
        let cert = json!(self.write(&format!("{id}.pem"), &pair.certificate)?);
        let key = json!(self.write(&format!("{id}.key"), &pair.key)?);
        let [ca, token, secret] =
            ["ca.pem", "admin-token", "ticket-secret"].map(|it| json!(self.dir.path().join(it)));
        let endpoints = json!(self.etcd.iter().map(|it| &it.url).collect::<Vec<_>>());
        let config = format!(
            "[controller]\nid = '{id}'\ngrpc_listen = '{grpc}'\nhttp_listen = '{http}'\nticket_secret = {secret}\n\
             [store]\nkind = 'etcd'\nendpoints = {endpoints}\n\
             [admin]\nlisten = '{admin}'\ntoken_file = {token}\n\
             [tls]\nca = {ca}\ncert = {cert}\nkey = {key}\n"
        );
        let mut command = Command::new(program);
        command
            .args(["controller", "--with-parent", "--config"])
            .arg(self.write(&format!("{id}.toml"), &config)?)
            .env_remove("LONGSPAN_DATA_DIR");
        let controller = self.spawn(command, &id, format!("http://{admin}"))?;
        self.controllers.push(controller);
        self.urls.push(format!("https://{grpc}"));
        Ok(())
    }

    fn spawn(&self, mut command: Command, name: &str, url: String) -> Outcome<Process> {
        let log = self.dir.path().join(format!("{name}.log"));
        let child = File::create(&log).and_then(|file| {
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
