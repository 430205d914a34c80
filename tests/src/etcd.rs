//! A real etcd on free ports.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
};

use tempfile::TempDir;

use crate::{
    eventually_blocking, free_address,
    process::{self, Process},
};

/// What a backbone's keys begin with.
const PREFIX: &str = "/longspan/v1/";

/// The etcd programs to test with: `LONGSPAN_TEST_ETCD` (else the system's), and a second of
/// another version in `LONGSPAN_TEST_ETCD_35`.
pub fn programs() -> Vec<String> {
    let first = std::env::var("LONGSPAN_TEST_ETCD").unwrap_or_else(|_| "/usr/bin/etcd".into());
    let second = std::env::var("LONGSPAN_TEST_ETCD_35").ok();
    std::iter::once(first).chain(second).collect()
}

/// One member, which is killed when it is dropped.
pub struct Etcd {
    /// Its URL for clients.
    pub client: String,
    program: String,
    options: Vec<String>,
    process: Option<Process>,
    directory: TempDir,
}

impl Etcd {
    /// Starts a single one, and does not wait for it.
    pub fn start() -> Etcd {
        let mut etcd = Etcd::prepare();
        etcd.run();
        etcd
    }

    /// A single one that does not run yet.
    pub fn prepare() -> Etcd {
        Etcd::prepare_cluster(&programs()[0], 1, &[]).remove(0)
    }

    /// A cluster that does not run yet, with further options for each member.
    pub fn prepare_cluster(program: &str, members: usize, options: &[&str]) -> Vec<Etcd> {
        let url = || format!("http://{}", free_address());
        let peers = Vec::from_iter((0..members).map(|n| (format!("test-{n}"), url())));
        let cluster = Vec::from_iter(peers.iter().map(|(name, peer)| format!("{name}={peer}")));
        let member = |(name, peer)| {
            let mut all = vec![
                format!("--name={name}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
            ];
            all.extend(options.iter().map(ToString::to_string));
            Etcd {
                client: url(),
                program: program.into(),
                options: all,
                process: None,
                directory: tempfile::tempdir().expect("a temporary directory"),
            }
        };
        peers.into_iter().map(member).collect()
    }

    /// Starts the process, on the same data and ports as before.
    pub fn run(&mut self) {
        let log = File::options().create(true).append(true).open(self.log());
        let mut command = Command::new(&self.program);
        command
            .args(["--log-level", "error", "--data-dir"])
            .arg(self.data())
            .args(["--listen-client-urls", &self.client])
            .args(["--advertise-client-urls", &self.client])
            // Faster; tests do not simulate power failures.
            .arg("--unsafe-no-fsync")
            .args(&self.options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("a log file"));
        self.process = Some(Process::spawn(&self.program, &mut command));
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Its log file.
    pub fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    /// Kills the process; its data stays.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends a signal: `STOP` makes it hang, `CONT` continues it.
    pub fn signal(&self, signal: &str) {
        self.process.as_ref().expect("it runs").signal(signal);
    }

    /// Stops the process and waits until all its threads have stopped: until then one may still answer.
    pub fn stop(&self) {
        self.signal("STOP");
        let pid = self.process.as_ref().expect("it runs").id();
        let is_stopped = || {
            let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("its threads");
            threads.flatten().all(|thread| {
                // The state follows the name in brackets (proc(5)).
                let stat = fs::read_to_string(thread.path().join("stat"));
                stat.is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|s| s.starts_with('T')))
            })
        };
        eventually_blocking("etcd stops", is_stopped);
    }

    /// The keys of a backbone; none while it does not respond.
    pub fn keys(&self) -> Vec<String> {
        let (_, keys, _) =
            process::run(&mut self.etcdctl(&["get", "--prefix", PREFIX, "--keys-only"]));
        let keys = keys.lines().filter(|line| !line.is_empty());
        keys.map(str::to_owned).collect()
    }

    /// Writes a key of a backbone, such as `members/edge-1`.
    pub fn put(&self, key: &str, value: &str) {
        process::stdout_of(&mut self.etcdctl(&["put", &format!("{PREFIX}{key}"), value]));
    }

    fn etcdctl(&self, args: &[&str]) -> Command {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3");
        command.args(["--endpoints", &self.client]).args(args);
        command
    }
}
