//! A real etcd for tests. It uses free ports and is killed when dropped.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_tests::free_address;

use super::{
    Error, Store,
    etcd::{Access, Etcd, EtcdConfig},
};

/// The timeout of calls; short, so that outages are noticed soon.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The etcd programs to test with: `LONGSPAN_TEST_ETCD` (else the system's), and a second of
/// another version in `LONGSPAN_TEST_ETCD_35`.
pub fn programs() -> Vec<String> {
    let first = std::env::var("LONGSPAN_TEST_ETCD").unwrap_or_else(|_| "/usr/bin/etcd".into());
    let second = std::env::var("LONGSPAN_TEST_ETCD_35").ok();
    std::iter::once(first).chain(second).collect()
}

/// A running etcd.
pub struct Server {
    program: String,
    options: Vec<String>,
    name: String,
    /// `name=peer URL` of all members.
    cluster: String,
    data: tempfile::TempDir,
    client: String,
    peer: String,
    /// What opens it.
    access: Access,
    child: Option<Child>,
}

impl Server {
    /// Starts a server and waits until it answers.
    pub async fn start(program: &str) -> Server {
        Server::start_with(program, &[]).await
    }

    /// The same with further options for etcd.
    pub async fn start_with(program: &str, options: &[&str]) -> Server {
        Server::cluster_with(program, 1, options).await.remove(0)
    }

    /// One with TLS; `options` name its certificate.
    pub async fn start_secure(program: &str, options: &[&str], access: Access) -> Server {
        let mut server = Server::prepare(program, 1, options).remove(0);
        server.client = server.client.replacen("http:", "https:", 1);
        server.access = access;
        server.run();
        server.answers().await;
        server
    }

    /// Starts a cluster and waits until all members answer.
    pub async fn cluster(program: &str, members: usize) -> Vec<Server> {
        Server::cluster_with(program, members, &[]).await
    }

    async fn cluster_with(program: &str, members: usize, options: &[&str]) -> Vec<Server> {
        let mut servers = Server::prepare(program, members, options);
        for server in &mut servers {
            server.run();
        }
        for server in &servers {
            server.answers().await;
        }
        servers
    }

    /// A cluster that does not run yet.
    fn prepare(program: &str, members: usize, options: &[&str]) -> Vec<Server> {
        let url = || format!("http://{}", free_address());
        let server = |n| Server {
            program: program.into(),
            options: options.iter().map(|o| o.to_string()).collect(),
            name: format!("test-{n}"),
            cluster: String::new(),
            data: tempfile::tempdir().expect("a temporary directory"),
            client: url(),
            peer: url(),
            access: Access::default(),
            child: None,
        };
        let mut servers: Vec<Server> = (0..members).map(server).collect();
        let all = servers.iter().map(|s| format!("{}={}", s.name, s.peer));
        let all = all.collect::<Vec<String>>().join(",");
        for server in &mut servers {
            server.cluster.clone_from(&all);
        }
        servers
    }

    /// Its URL for clients.
    pub fn endpoint(&self) -> String {
        self.client.clone()
    }

    /// A client of this server.
    pub async fn store(&self) -> Etcd {
        let access = self.access.clone();
        let config = EtcdConfig {
            // The tests' keys are none of a backbone.
            compact: Some(true),
            access: Arc::new(move || Ok(access.clone())),
            ..EtcdConfig::open_to_all(vec![self.endpoint()])
        };
        let etcd = Etcd::open(config, TIMEOUT).await;
        etcd.expect("a valid endpoint")
    }

    /// Starts the process on the same data and ports.
    pub fn run(&mut self) {
        let log = self.path().join("log");
        let log = std::fs::File::options().create(true).append(true).open(log);
        let child = Command::new(&self.program)
            .args(["--name", &self.name, "--log-level", "error"])
            .arg("--data-dir")
            .arg(self.data())
            .args(["--listen-client-urls", &self.client])
            .args(["--advertise-client-urls", &self.client])
            .args(["--listen-peer-urls", &self.peer])
            .args(["--initial-advertise-peer-urls", &self.peer])
            .args(["--initial-cluster", &self.cluster])
            // Faster; tests do not simulate power failures.
            .arg("--unsafe-no-fsync")
            .args(&self.options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("a log file"))
            .spawn();
        self.child = Some(child.unwrap_or_else(|e| panic!("{}: {e}", self.program)));
    }

    fn path(&self) -> &Path {
        self.data.path()
    }

    /// Waits until it answers.
    pub async fn answers(&self) {
        let store = self.store().await;
        for _ in 0..100 {
            match store.read("/", None).await {
                Ok(_) => return,
                Err(Error::Unavailable(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
        let log = std::fs::read_to_string(self.path().join("log")).unwrap_or_default();
        panic!("etcd does not answer: {log}");
    }

    /// From now on it takes a user.
    pub fn sign_in(&mut self, user: &str, password: &str) {
        self.access.user = Some((user.into(), password.into()));
    }

    /// Where its data are.
    pub fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Kills the process; its data stays.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal: `STOP` makes it hang, `CONT` continues it.
    pub fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().expect("it runs").id().to_string();
        let done = Command::new("kill").args(["-s", signal, &pid]).status();
        assert!(done.expect("kill runs").success());
    }

    /// Stops the process and waits until all its threads have stopped: until then one may still answer.
    pub fn stop(&self) {
        self.signal("STOP");
        let pid = self.child.as_ref().expect("it runs").id();
        let is_stopped = || {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("its threads");
            threads.flatten().all(|thread| {
                // The state follows the name in brackets (proc(5)).
                let stat = std::fs::read_to_string(thread.path().join("stat"));
                stat.is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|s| s.starts_with('T')))
            })
        };
        let deadline = Instant::now() + Duration::from_secs(10);
        while !is_stopped() {
            assert!(Instant::now() < deadline, "etcd does not stop");
            std::thread::yield_now();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
