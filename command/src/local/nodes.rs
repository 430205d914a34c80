//! All nodes of a backbone: starts them in order, waits until they are ready, reports their failures, and stops
//! them in order.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hyper::Method;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::time::{Instant, sleep, timeout};

use super::child::{Child, Spec, State};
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

/// The nodes. Dropping this kills those that still run.
#[derive(Debug, Default)]
pub struct Nodes(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    children: Vec<Child>,
    /// The ids of processes that were asked to stop: their end is not reported.
    expected: BTreeSet<u32>,
    stopping: bool,
    /// See [`Nodes::report_as_up`].
    command: Option<String>,
}

impl Nodes {
    /// Also reports progress on stderr. `command` is the command line of this program, for hints.
    pub fn report_as_up(&self, command: String) {
        self.lock().command = Some(command);
    }

    fn progress(&self, line: &str) {
        if self.lock().command.is_some() {
            eprintln!("longspan up: {line}");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Starts nodes and waits until all are ready.
    pub async fn start(&self, what: &str, specs: Vec<Spec>) -> Outcome {
        let began = Instant::now();
        let count = specs.len();
        for spec in &specs {
            self.spawn(spec.clone())?;
        }
        for (index, spec) in specs.iter().enumerate() {
            let left = READY_TIMEOUT.saturating_sub(began.elapsed());
            self.wait_within(&spec.id, "/readyz", left).await?;
            if (index + 1) % 4 == 0 && index + 1 < count {
                self.progress(&format!("{} of {count} {what} ready", index + 1));
            }
        }
        let seconds = began.elapsed().as_secs_f64();
        self.progress(&format!("{what} ready after {seconds:.1} s"));
        Ok(())
    }

    /// All nodes, including those that have ended.
    pub fn list(&self) -> Vec<Child> {
        self.lock().children.clone()
    }

    /// Kills a node. Only `up` reports this as a failure.
    pub async fn kill(&self, id: &str) -> Outcome {
        let child = self.running(id)?;
        if self.lock().command.is_none() {
            self.lock().expected.insert(child.pid);
        }
        child.kill();
        child.ended().await;
        Ok(())
    }

    /// Pauses a node, or continues it.
    pub async fn freeze(&self, id: &str, frozen: bool) -> Outcome {
        self.running(id)?.freeze(frozen).await;
        Ok(())
    }

    /// Stops a node if it runs, starts it again and waits until it is ready.
    pub async fn restart(&self, id: &str) -> Outcome {
        self.respawn(id).await?;
        self.wait(id, "/readyz").await
    }

    /// Stops a node if it runs, and starts it again.
    pub async fn respawn(&self, id: &str) -> Outcome {
        let child = self.find(id)?;
        self.lock().expected.insert(child.pid);
        child.stop();
        if timeout(STOP_TIMEOUTS[0].1, child.ended()).await.is_err() {
            child.kill();
            child.ended().await;
        }
        let mut spec = child.spec;
        // The other nodes keep running, so it must not forget them.
        if spec.role == Some(Role::Controller) {
            spec.set("store.clear_leases", false);
        }
        self.spawn(spec)
    }

    /// Stops all nodes: edges, relays, then the controller. Fails if some did not stop properly.
    pub async fn stop(&self) -> Outcome {
        self.lock().stopping = true;
        let mut failed = Vec::new();
        for (role, time_limit) in STOP_TIMEOUTS {
            let began = Instant::now();
            // Nodes that ended earlier were reported then.
            let mut of_role = self.list();
            of_role.retain(|child| child.spec.role == Some(role) && child.state().is_alive());
            of_role.iter().for_each(Child::stop);
            for child in &of_role {
                let spec = &child.spec;
                let left = time_limit.saturating_sub(began.elapsed());
                match timeout(left, child.ended()).await {
                    Ok(State::Died { how, .. }) => failed.push(format!("{} ({how})", spec.id)),
                    Ok(_) => {}
                    Err(_) => {
                        self.progress(&format!("{} did not stop; killing it", spec.id));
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

    fn running(&self, id: &str) -> Outcome<Child> {
        let child = Some(self.find(id)?).filter(|child| child.state().is_alive());
        child.ok_or_else(|| Failure::refused(format!("{id} is not running")))
    }

    /// The newest process of a node.
    pub fn find(&self, id: &str) -> Outcome<Child> {
        let children = &self.lock().children;
        let found = children.iter().find(|child| child.spec.id.as_str() == id);
        found.cloned().ok_or_else(|| {
            let known = Vec::from_iter(children.iter().map(|child| child.spec.id.as_str()));
            let hint = crate::failure::hint(id, known.iter().copied());
            Failure::not_found(format!(
                "node {id} not found{hint}; available nodes: {}",
                known.join(", ")
            ))
        })
    }

    /// Starts a node, and does not wait for it.
    pub fn spawn(&self, spec: Spec) -> Outcome {
        let child = Child::spawn(spec)?;
        let mut inner = self.lock();
        inner.expected.remove(&child.pid);
        inner
            .children
            .retain(|other| other.spec.id != child.spec.id);
        inner.children.push(child.clone());
        tokio::spawn(Nodes::report(self.0.clone(), child));
        Ok(())
    }

    /// Reports on stderr if a node fails.
    async fn report(inner: Arc<Mutex<Inner>>, child: Child) {
        let State::Died { pid, how } = child.ended().await else {
            return;
        };
        let (inner, id) = (inner.lock(), &child.spec.id);
        if inner.stopping || inner.expected.contains(&pid) {
            return;
        }
        match &inner.command {
            Some(command) => eprintln!(
                "longspan up: {id} (PID {pid}) died: {how}; log: {}; to restart it: {command} lab node restart {id}",
                child.spec.log.display()
            ),
            // A bench removes its logs.
            None => eprintln!("{id} died ({how}): {}", child.last_log_line()),
        }
    }

    /// Waits until a request for `path` at the node's admin listener succeeds.
    pub async fn wait(&self, id: &str, path: &str) -> Outcome {
        self.wait_within(id, path, READY_TIMEOUT).await
    }

    async fn wait_within(&self, id: &str, path: &str, time_limit: Duration) -> Outcome {
        let child = self.find(id)?;
        let mut why = "it is not responding".to_owned();
        let ready = async {
            let url = format!("http://{}{path}", child.spec.admin);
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
                    self.progress(&format!("{id} is not ready yet: {why}"));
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
        let log = child.spec.log.display().to_string();
        Err(Failure::failed(match ended {
            Some(State::Died { how, .. }) => format!(
                "{id} exited during startup ({how}): {}; log: {log}",
                child.last_log_line()
            ),
            Some(_) => format!("{id} exited during startup; log: {log}"),
            None => format!(
                "{id} is not ready after {} s: {why}; log: {log}",
                time_limit.as_secs()
            ),
        }))
    }
}

/// Waits for their end: nodes that still run would write into their directory while it is being removed.
impl Drop for Nodes {
    fn drop(&mut self) {
        self.lock().stopping = true;
        for child in self.list() {
            if child.state().is_alive()
                && let Some(pid) = Pid::from_raw(child.pid.cast_signed())
                && kill_process(pid, Signal::KILL).is_ok()
            {
                // The node's own task collects its exit status.
                let ended = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
                let _ = waitid(WaitId::Pid(pid), ended);
            }
        }
    }
}
