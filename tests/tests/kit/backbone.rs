//! `longspan up` as a test sees it.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    time::Duration,
};

use longspan_tests::{
    TIMEOUT, eventually, http,
    process::{self, Process, stdout_of},
};
use serde_json::Value;
use tempfile::TempDir;

use super::command::{binary, longspan};

/// `up` ends within this time of SIGTERM.
const STOP_DEADLINE: Duration = Duration::from_secs(15);

fn node_data(data: &TempDir, node: &str) -> PathBuf {
    data.path().join("nodes").join(node).join("data")
}

/// What the node with this admin URL can do without a controller.
pub async fn autonomy(admin: &str) -> Value {
    let state = http::get_ok(&format!("{admin}/debug/state")).await;
    state.json()["state"]["autonomy"].take()
}

/// A running `longspan up`.
pub struct Backbone {
    pub process: Process,
    pub info: Value,
    pub data: TempDir,
}

/// One region's addresses.
#[derive(Clone, Debug)]
pub struct Region {
    pub relay: String,
    pub relay_admin: String,
    pub edge: String,
    pub edge_admin: String,
    pub http: String,
    pub rtmp: String,
}

impl Backbone {
    /// Starts it with free ports and a data directory of its own, and waits until it is ready.
    pub fn start(args: &[&str]) -> Backbone {
        Backbone::start_with(args, &[])
    }

    /// The same with more in the environment of all its processes.
    pub fn start_with(args: &[&str], env: &[(&str, &str)]) -> Backbone {
        let data = tempfile::tempdir().expect("a temporary directory");
        Backbone::start_in(data, args, env)
    }

    /// Stops it, and starts it again in the same data directory.
    pub fn start_again(mut self, args: &[&str]) -> Backbone {
        self.process.signal("TERM");
        self.process.wait();
        let none = tempfile::tempdir().expect("a temporary directory");
        Backbone::start_in(std::mem::replace(&mut self.data, none), args, &[])
    }

    /// Starts one in which these nodes have a file system of 80 MB each for their data, of which a spool leaves 64 MB free.
    /// Nobody else sees them:
    /// [`Backbone::disk`] leads there.
    pub fn start_on_small_disks(args: &[&str], nodes: &[&str]) -> Backbone {
        /// An empty file is a room log that nothing was written to. Where there is one, `up` leaves the folder.
        const MOUNT: &str = r#"
            while [ "$1" != -- ]; do
              mkdir -p "$1" && mount -t tmpfs -o size=80m tmpfs "$1" && : >"$1/roomlog.redb" || exit
              shift
            done
            shift && exec "$@""#;
        let data = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("unshare");
        command
            .args(["--user", "--map-root-user", "--mount"])
            .args(["sh", "-c", MOUNT, "sh"])
            .args(nodes.iter().map(|node| node_data(&data, node)))
            .arg("--")
            .arg(binary());
        Backbone::start_by(command, data, args, &[])
    }

    /// Starts it with a soft limit of open files.
    pub fn start_with_open_files(limit: u32, args: &[&str]) -> Backbone {
        let data = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("sh");
        let script = format!("ulimit -Sn {limit} && exec \"$@\"");
        command.args(["-c", &script, "sh"]).arg(binary());
        Backbone::start_by(command, data, args, &[])
    }

    /// Where the test finds a node's data.
    pub fn disk(&self, node: &str) -> PathBuf {
        let folder = node_data(&self.data, node);
        let root = PathBuf::from(format!("/proc/{}/root", self.process.id()));
        root.join(folder.strip_prefix("/").expect("an absolute path"))
    }

    /// Takes all the free space of a node's [small disk](Backbone::start_on_small_disks).
    pub fn fill_disk(&self, node: &str) {
        let filler = self.disk(node).join("filler");
        let file = File::options().create(true).append(true).open(filler);
        let mut file = file.expect("a file");
        while file.write_all(&[1; 4_096]).is_ok() {}
    }

    /// Undoes [`Backbone::fill_disk`].
    pub fn free_disk(&self, node: &str) {
        fs::remove_file(self.disk(node).join("filler")).expect("removed");
    }

    /// Starts it in a data directory that may have been used before.
    pub fn start_in(data: TempDir, args: &[&str], env: &[(&str, &str)]) -> Backbone {
        Backbone::start_by(Command::new(binary()), data, args, env)
    }

    /// Starts the `up` of any program.
    pub fn start_by(
        mut command: Command,
        data: TempDir,
        args: &[&str],
        env: &[(&str, &str)],
    ) -> Backbone {
        command
            .args(["up", "-o", "json", "--port-base", "auto", "--data-dir"])
            .arg(data.path())
            .args(args)
            // The tests of transcoding switch it on.
            .env("LONGSPAN_TRANSCODING_JOBS", "0")
            .envs(env.iter().copied());
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        Backbone::once_ready(Process::spawn("longspan up", &mut command), data)
    }

    /// Waits for the ready line of an `up -o json` whose output is piped.
    pub fn once_ready(mut process: Process, data: TempDir) -> Backbone {
        let lines = process::lines(process.child().stdout.take().expect("piped"));
        let line = lines.recv_timeout(TIMEOUT).unwrap_or_else(|why| match why {
            mpsc::RecvTimeoutError::Timeout => panic!("not within {TIMEOUT:?}: the ready line"),
            mpsc::RecvTimeoutError::Disconnected => panic!("`up` has ended"),
        });
        let info: Value = serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line}"));
        assert_eq!(info["ready"], true);
        Backbone {
            process,
            info,
            data,
        }
    }

    /// The addresses of a region.
    pub fn region(&self, name: &str) -> Region {
        let regions = self.info["regions"].as_array().expect("regions");
        let region = regions
            .iter()
            .find(|r| r["region"] == name)
            .unwrap_or_else(|| panic!("no region {name}"));
        let text = |value: &Value| {
            value
                .as_str()
                .expect("text")
                .trim_end_matches('/')
                .to_owned()
        };
        Region {
            relay: text(&region["relay"]["id"]),
            relay_admin: text(&region["relay"]["admin"]),
            edge: text(&region["edge"]["id"]),
            edge_admin: text(&region["edge"]["admin"]),
            http: text(&region["edge"]["http"]),
            rtmp: text(&region["edge"]["rtmp"]),
        }
    }

    /// GET on the controller's operator API.
    pub async fn api(&self, path: &str) -> Value {
        let base = self.info["dashboard"]
            .as_str()
            .expect("dashboard")
            .trim_end_matches('/');
        let token = self.info["admin_token"].as_str().expect("admin_token");
        http::get_as(&format!("{base}{path}"), Some(token))
            .await
            .expect("the controller answers")
            .json()
    }

    /// An operator's command against this backbone.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = longspan(args);
        command.env("LONGSPAN_DATA_DIR", self.data.path());
        command
    }

    /// Runs one; gives its exit code, stdout, stderr.
    pub fn run(&self, args: &[&str]) -> (i32, String, String) {
        process::run(&mut self.command(args))
    }

    /// Runs one that must succeed; gives its stdout.
    #[track_caller]
    pub fn run_ok(&self, args: &[&str]) -> String {
        stdout_of(&mut self.command(args))
    }

    /// The same with arguments that are separated by spaces.
    #[track_caller]
    pub fn run_line(&self, line: &str) -> String {
        self.run_ok(&Vec::from_iter(line.split(' ')))
    }

    /// The room as an edge tells it.
    pub async fn room(&self, region: &str, room: &str) -> Value {
        let url = format!("{}/rooms/{room}", self.region(region).http);
        http::get(&url).await.expect("the edge answers").json()
    }

    /// The regions a stream crosses on its way to an edge, without repeats; empty if it is not there.
    pub async fn path(&self, region: &str, room: &str, stream: &str) -> Vec<String> {
        let told = self.room(region, room).await;
        let streams = told["streams"].as_array().cloned().unwrap_or_default();
        let path = streams
            .iter()
            .find(|s| s["stream"] == stream)
            .and_then(|s| s["path"].as_array().cloned());
        let mut regions: Vec<String> = path
            .into_iter()
            .flatten()
            .map(|hop| hop["region"].as_str().unwrap_or_default().to_owned())
            .collect();
        regions.dedup();
        regions
    }

    /// For each relay and edge, whether it has a valid snapshot.
    pub async fn snapshots(&self) -> Vec<bool> {
        let mut all = Vec::new();
        for region in self.info["regions"].as_array().expect("regions") {
            let region = self.region(region["region"].as_str().expect("a name"));
            for admin in [region.relay_admin, region.edge_admin] {
                all.push(autonomy(&admin).await["remaining_s"].as_u64() > Some(0));
            }
        }
        all
    }

    /// Waits until classes can start without a controller.
    pub async fn await_snapshots(&self) {
        eventually("every node has a snapshot", async || {
            !self.snapshots().await.contains(&false)
        })
        .await;
    }

    /// The process id of a node.
    pub fn child(&self, node: &str) -> u32 {
        let parent = self.process.id().to_string();
        let found = fs::read_dir("/proc").expect("/proc").filter_map(|entry| {
            let pid: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            // The second field, the name, is in brackets and may hold anything.
            let (_, rest) = stat.rsplit_once(") ")?;
            let ours = rest.split(' ').nth(1) == Some(&parent);
            let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            (ours && command.contains(node)).then_some(pid)
        });
        found
            .last()
            .unwrap_or_else(|| panic!("no process of {node}"))
    }

    /// Where its children's logs and files are.
    pub fn data(&self) -> &Path {
        self.data.path()
    }
}

impl Drop for Backbone {
    fn drop(&mut self) {
        if self.process.is_running() {
            self.process.signal("TERM");
            self.process.wait_within(STOP_DEADLINE);
        }
    }
}
