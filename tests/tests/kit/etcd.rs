//! A real etcd.

use std::process::{Command, Stdio};

use longspan_tests::free_address;
use tempfile::TempDir;

use super::process::Process;

/// An etcd of the test's own, on free ports.
pub struct Etcd {
    process: Option<Process>,
    data: TempDir,
    pub client: String,
    peer: String,
}

impl Etcd {
    pub fn start() -> Etcd {
        let mut etcd = Etcd::new();
        etcd.run();
        etcd
    }

    /// One that does not run yet.
    pub fn new() -> Etcd {
        let (client, peer) = (
            format!("http://{}", free_address()),
            format!("http://{}", free_address()),
        );
        let data = tempfile::tempdir().expect("a temporary directory");
        Etcd {
            process: None,
            data,
            client,
            peer,
        }
    }

    pub fn run(&mut self) {
        let program = std::env::var("LONGSPAN_TEST_ETCD").unwrap_or_else(|_| "etcd".into());
        let mut command = Command::new(&program);
        command
            .args(["--name", "test", "--log-level", "error", "--data-dir"])
            .arg(self.data.path().join("etcd"))
            .args([
                "--listen-client-urls",
                &self.client,
                "--advertise-client-urls",
                &self.client,
            ])
            .args([
                "--listen-peer-urls",
                &self.peer,
                "--initial-advertise-peer-urls",
                &self.peer,
            ])
            .args(["--initial-cluster", &format!("test={}", self.peer)])
            .stdin(Stdio::null());
        self.process = Some(Process::spawn("etcd", &mut command));
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn keys(&self) -> Vec<String> {
        let output = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args([
                "--endpoints",
                &self.client,
                "get",
                "--prefix",
                "/longspan/v1/",
                "--keys-only",
            ])
            .output()
            .expect("etcdctl runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines()
            .filter(|l| !l.is_empty())
            .map(str::to_owned)
            .collect()
    }
}
