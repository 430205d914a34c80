//! All nodes of a backbone: starts them in order, waits until they are ready, reports their failures, and stops
//! them in order.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use hyper::Method;
use longspan_proto::ids::{NodeId, Region};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::child::{Child, State};
use crate::{
    Role,
    failure::{Failure, Outcome},
    http,
};

/// Time limit until a backbone is ready. An unoptimised build on two busy cores needs about a third of it.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Nodes that are not ready are reported after this time, and again each time it has passed.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// Time limits for the nodes of each role to stop. After it they are killed. Edges release their streams and end
/// their sessions (2 s), and close their connections as relays do (0.6 s, at most 2 s). All roles together take
/// at most 5 s.
const STOP_TIMEOUTS: [(Role, Duration); 3] = [
    (Role::Edge, Duration::from_millis(3_000)),
    (Role::Relay, Duration::from_millis(1_300)),
    (Role::Controller, Duration::from_millis(700)),
];

/// A node to start.
#[derive(Debug, Clone)]
pub struct Spec {
    /// The node id.
    pub id: NodeId,
    /// Its role.
    pub role: Role,
    /// Its region.
    pub region: Region,
    /// The address of its admin listener.
    pub admin: SocketAddr,
    /// Its folder, with the configuration.
    pub folder: PathBuf,
}

#[derive(Debug, Clone)]
struct Entry {
    spec: Spec,
    child: Child,
}

/// The nodes. Clones share them.
#[derive(Debug, Clone)]
pub struct Nodes(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    entries: Vec<Entry>,
    /// Nodes that were asked to stop: their end is not reported.
    expected: BTreeSet<NodeId>,
    stopping: bool,
    /// The command line of this program, for hints.
    command: String,
    /// Runs the nodes in place of this program.
    binary: Option<PathBuf>,
}

impl Nodes {
    /// `command` is the command line of this program, for hints.
    pub fn new(command: String) -> Nodes {
        Nodes(Arc::new(Mutex::new(Inner {
            command,
            ..Inner::default()
        })))
    }

    /// Runs the nodes from another build of this program.
    pub fn set_binary(&self, binary: PathBuf) {
        self.lock().binary = Some(binary);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Starts nodes and waits until all are ready. Prints the progress to stderr.
    pub async fn start(&self, what: &str, specs: Vec<Spec>) -> Outcome {
        let began = Instant::now();
        let count = specs.len();
        for spec in &specs {
            self.spawn(spec)?;
        }
        for (index, spec) in specs.iter().enumerate() {
            let left = READY_TIMEOUT.saturating_sub(began.elapsed());
            self.wait_ready(spec, left).await?;
            if (index + 1) % 4 == 0 && index + 1 < count {
                eprintln!("longspan up: {} of {count} {what} ready", index + 1);
            }
        }
        eprintln!(
            "longspan up: {what} ready after {:.1} s",
            began.elapsed().as_secs_f64()
        );
        Ok(())
    }

    /// All nodes with their log files and states.
    pub fn list(&self) -> Vec<(Spec, PathBuf, State)> {
        let entries = self.lock().entries.clone();
        let nodes = entries.into_iter().map(|entry| {
            let state = entry.child.state();
            (entry.spec, entry.child.log, state)
        });
        nodes.collect()
    }

    /// Kills a node. This is reported like any other failure.
    pub async fn kill(&self, id: &str) -> Outcome {
        let child = self.find(id)?.child;
        if child.state().is_alive() {
            child.kill();
            child.ended().await;
            Ok(())
        } else {
            Err(Failure::refused(format!("{id} is not running")))
        }
    }

    /// Pauses a node, or continues it.
    pub async fn freeze(&self, id: &str, frozen: bool) -> Outcome {
        let child = self.find(id)?.child;
        if child.state().is_alive() {
            child.freeze(frozen).await;
            Ok(())
        } else {
            Err(Failure::refused(format!("{id} is not running")))
        }
    }

    /// Stops a node if it runs, starts it again and waits until it is ready.
    pub async fn restart(&self, id: &str) -> Outcome {
        let Entry { spec, child } = self.find(id)?;
        self.lock().expected.insert(spec.id.clone());
        child.stop();
        if timeout(STOP_TIMEOUTS[0].1, child.ended()).await.is_err() {
            child.kill();
            child.ended().await;
        }
        self.spawn(&spec)?;
        self.wait_ready(&spec, READY_TIMEOUT).await
    }

    /// Stops all nodes: edges, relays, then the controller. Fails if some did not stop properly.
    pub async fn stop(&self) -> Outcome {
        let entries = {
            let mut inner = self.lock();
            inner.stopping = true;
            inner.entries.clone()
        };
        let mut failed = Vec::new();
        for (role, time_limit) in STOP_TIMEOUTS {
            let began = Instant::now();
            // Nodes that ended earlier were reported then.
            let alive = |entry: &&Entry| entry.child.state().is_alive();
            let of_role = entries.iter().filter(|entry| entry.spec.role == role);
            let of_role: Vec<&Entry> = of_role.filter(alive).collect();
            of_role.iter().for_each(|entry| entry.child.stop());
            for Entry { spec, child } in of_role {
                let left = time_limit.saturating_sub(began.elapsed());
                match timeout(left, child.ended()).await {
                    Ok(State::Died { how, .. }) => failed.push(format!("{} ({how})", spec.id)),
                    Ok(_) => {}
                    Err(_) => {
                        eprintln!("longspan up: {} did not stop; killing it", spec.id);
                        child.kill();
                        child.ended().await;
                        failed.push(format!("{} (killed after {time_limit:?})", spec.id));
                    }
                }
            }
        }
        match failed.is_empty() {
            true => Ok(()),
            false => Err(Failure::failed(format!(
                "some nodes did not exit cleanly: {}",
                failed.join(", ")
            ))),
        }
    }

    fn find(&self, id: &str) -> Outcome<Entry> {
        let inner = self.lock();
        let found = inner
            .entries
            .iter()
            .find(|entry| entry.spec.id.as_str() == id);
        found.cloned().ok_or_else(|| {
            let known: Vec<&str> = inner
                .entries
                .iter()
                .map(|entry| entry.spec.id.as_str())
                .collect();
            let hint = crate::failure::hint(id, known.iter().copied());
            Failure::not_found(format!(
                "node {id} not found{hint}; available nodes: {}",
                known.join(", ")
            ))
        })
    }

    fn spawn(&self, spec: &Spec) -> Outcome {
        let (id, binary) = (spec.id.clone(), self.lock().binary.clone());
        let child = match binary {
            Some(binary) => Child::spawn_binary(&binary, id, spec.role, &spec.folder, &[])?,
            None => Child::spawn(id, spec.role, &spec.folder, &[])?,
        };
        let mut inner = self.lock();
        inner.expected.remove(&spec.id);
        inner.entries.retain(|entry| entry.spec.id != spec.id);
        inner.entries.push(Entry {
            spec: spec.clone(),
            child: child.clone(),
        });
        drop(inner);
        tokio::spawn(self.clone().report(child));
        Ok(())
    }

    /// Reports on stderr if a node fails.
    async fn report(self, child: Child) {
        let State::Died { pid, how } = child.ended().await else {
            return;
        };
        let inner = self.lock();
        if inner.stopping || inner.expected.contains(&child.id) {
            return;
        }
        eprintln!(
            "longspan up: {} (PID {pid}) died: {how}; log: {}; to restart it: {} lab node restart {}",
            child.id,
            child.log.display(),
            inner.command,
            child.id
        );
    }

    async fn wait_ready(&self, spec: &Spec, time_limit: Duration) -> Outcome {
        let child = self.find(&spec.id)?.child;
        let mut why = "it is not responding".to_owned();
        let ready = async {
            let url = format!("http://{}/readyz", spec.admin);
            let mut last_report = Instant::now();
            loop {
                match http::request(Method::GET, &url, None, None, Duration::from_secs(2)).await {
                    Ok(answer) if answer.status.is_success() => return,
                    Ok(answer) => {
                        why = String::from_utf8_lossy(&answer.body).trim().to_owned();
                    }
                    Err(_) => {}
                }
                if last_report.elapsed() >= REPORT_AFTER {
                    eprintln!("longspan up: {} is not ready yet: {why}", spec.id);
                    last_report = Instant::now();
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let ended = tokio::select! {
            ready = timeout(time_limit, ready) => match ready {
                Ok(()) => return Ok(()),
                Err(_) => None,
            },
            state = child.ended() => Some(state),
        };
        let log = child.log.display().to_string();
        Err(Failure::failed(match ended {
            Some(State::Died { how, .. }) => format!(
                "{} exited during startup ({how}): {}; log: {log}",
                spec.id,
                child.last_log_line()
            ),
            Some(_) => format!("{} exited during startup; log: {log}", spec.id),
            None => format!(
                "{} is not ready after {} s: {why}; log: {log}",
                spec.id,
                time_limit.as_secs()
            ),
        }))
    }
}
