//! A relay as a process of its own, so that its CPU time and memory can be measured apart from the load.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;

use super::{node_spec, usage::Usage};

/// Time limit until the node listens. It takes a second on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit until the node is connected to its neighbours: a few round trips around the world.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit until the node has stopped. After it the process is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The process of a relay. Dropping this stops it. It also stops when our own process ends, for whatever reason.
pub struct NodeProcess {
    name: String,
    child: Child,
    lines: mpsc::Receiver<String>,
    link_reports: Arc<Mutex<Vec<Value>>>,
}

impl NodeProcess {
    /// Starts `longspan bench VERB` and waits until it listens.
    pub fn start(name: &str, verb: &str, spec: &Path) -> Outcome<NodeProcess> {
        let cannot =
            |why: &dyn std::fmt::Display| Failure::failed(format!("{name} failed to start: {why}"));
        let program = std::env::current_exe().map_err(|error| cannot(&error))?;
        let mut child = Command::new(program)
            .args(["bench", verb, "--spec"])
            .arg(spec)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| cannot(&error))?;
        let stdout = child.stdout.take();
        let (line_sender, lines) = mpsc::channel();
        let link_reports = Arc::new(Mutex::new(Vec::new()));
        let reports = link_reports.clone();
        thread::spawn(move || {
            let lines = stdout
                .into_iter()
                .flat_map(|stdout| BufReader::new(stdout).lines());
            for line in lines.map_while(Result::ok) {
                match serde_json::from_str(&line) {
                    Ok(object @ Value::Object(_)) => lock(&reports).push(object),
                    // The receiver may be gone. Link reports are read anyway.
                    _ => drop(line_sender.send(line)),
                }
            }
        });
        let process = NodeProcess {
            name: name.to_owned(),
            child,
            lines,
            link_reports,
        };
        process.wait_for_line(node_spec::LISTENING, START_TIMEOUT)?;
        Ok(process)
    }

    /// Waits until it is connected to all neighbours.
    pub fn connected(&self) -> Outcome {
        self.wait_for_line(node_spec::CONNECTED, CONNECT_TIMEOUT)
    }

    fn wait_for_line(&self, expected: &str, bound: Duration) -> Outcome {
        match self.lines.recv_timeout(bound) {
            Ok(line) if line == expected => Ok(()),
            Err(mpsc::RecvTimeoutError::Timeout) => Err(Failure::failed(format!(
                "{}: timed out after {bound:?} waiting for: {expected}",
                self.name
            ))),
            _ => Err(Failure::failed(format!(
                "{} exited; see its output above",
                self.name
            ))),
        }
    }

    /// Link reports since the last call, in order.
    pub fn link_reports(&self) -> Vec<Value> {
        std::mem::take(&mut lock(&self.link_reports))
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// CPU time and memory of the process.
    pub fn usage(&self) -> Outcome<Usage> {
        Usage::of(self.child.id())
            .ok_or_else(|| Failure::failed(format!("{} exited during the run", self.name)))
    }
}

fn lock(link_reports: &Mutex<Vec<Value>>) -> MutexGuard<'_, Vec<Value>> {
    link_reports.lock()
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The node stops when its standard input ends.
        drop(self.child.stdin.take());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            match self.child.try_wait() {
                Ok(None) => thread::sleep(Duration::from_millis(10)),
                _ => return,
            }
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
