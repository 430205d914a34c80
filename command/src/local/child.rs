//! Runs a node as a child process. We hold the only write end of its standard input, and the node stops when that
//! closes: on request, or because this process has ended, for whatever reason.

use std::{
    ffi::OsString,
    fs::OpenOptions,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
};

use longspan_lab::tun::Host;
use longspan_proto::ids::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::{
    process::Command,
    runtime::Handle,
    sync::{mpsc, watch},
};

use crate::{
    Role,
    failure::{Failure, Outcome},
};

/// This program, even if its file was replaced by a new build meanwhile (proc(5)).
const PROGRAM: &str = "/proc/self/exe";

const REQUEST_QUEUE: usize = 4;

/// A process to start.
#[derive(Debug, Clone)]
pub struct Spec {
    /// The node id, or another name.
    pub id: NodeId,
    /// `None` for another program, such as etcd, which does not stop with its standard input.
    pub role: Option<Role>,
    /// The address of its admin listener.
    pub admin: SocketAddr,
    /// The binary.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Variables to set in its environment, or to remove from it.
    pub env: Vec<(&'static str, Option<OsString>)>,
    /// The file to which its output is appended.
    pub log: PathBuf,
    /// Its host in an emulated network.
    pub host: Option<Host>,
}

/// The state of a node's process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum State {
    /// Running.
    Running {
        /// Its process id.
        pid: u32,
    },
    /// Paused with SIGSTOP.
    Frozen {
        /// Its process id.
        pid: u32,
    },
    /// Stopped on request.
    Stopped,
    /// Ended by itself, or with an error.
    Died {
        /// Its process id.
        pid: u32,
        /// Exit code or signal.
        how: String,
    },
}

/// A handle to a node's process.
#[derive(Debug, Clone)]
pub struct Child {
    /// How it was started.
    pub spec: Spec,
    /// Its process id.
    pub pid: u32,
    state: watch::Receiver<State>,
    requests: mpsc::Sender<Request>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Stop,
    Kill,
    Freeze,
    Thaw,
}

impl Spec {
    /// Runs this binary without arguments.
    pub fn new(id: NodeId, admin: SocketAddr, log: PathBuf) -> Spec {
        Spec {
            id,
            role: None,
            admin,
            program: PROGRAM.into(),
            args: Vec::new(),
            // The variable has the data directory of all nodes, but each node has its own.
            env: vec![("LONGSPAN_DATA_DIR", None)],
            log,
            host: None,
        }
    }

    /// Runs a node with the configuration in `folder`.
    pub fn node(id: NodeId, role: Role, admin: SocketAddr, folder: &Path) -> Spec {
        Spec {
            role: Some(role),
            args: vec![
                role.to_string().into(),
                "--config".into(),
                folder.join("config.toml").into(),
                "--with-parent".into(),
            ],
            ..Spec::new(id, admin, folder.join("log.txt"))
        }
    }

    /// Overrides a key of the node's configuration.
    pub fn set(&mut self, key: &str, value: impl std::fmt::Display) {
        self.args.push(format!("--set={key}={value}").into());
    }

    fn spawn(&self) -> std::io::Result<tokio::process::Child> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)?;
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        for (name, value) in &self.env {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if self.role.is_some() {
            // In its own process group it gets no Ctrl-C from the terminal: we stop the nodes in order.
            command.arg0("longspan").process_group(0);
        }
        let Some(host) = &self.host else {
            return command.spawn();
        };
        let runtime = Handle::current();
        let spawned = host.enter(move || {
            let _runtime = runtime.enter();
            command.spawn()
        });
        spawned.map_err(std::io::Error::other)?
    }
}

impl State {
    /// Whether the process exists.
    pub fn is_alive(&self) -> bool {
        matches!(self, State::Running { .. } | State::Frozen { .. })
    }
}

impl Child {
    /// Starts the process.
    pub fn spawn(spec: Spec) -> Outcome<Child> {
        let mut child = spec.spawn().map_err(|why| {
            let (id, program) = (&spec.id, spec.program.display());
            Failure::failed(format!("cannot start {id} ({program}): {why}"))
        })?;
        let pid = child.id().unwrap_or_default();
        let mut stdin = child.stdin.take();
        let (requests, mut queue) = mpsc::channel(REQUEST_QUEUE);
        let (state_sender, state) = watch::channel(State::Running { pid });
        tokio::spawn(async move {
            let (mut stop_requested, mut open) = (false, true);
            let ended = loop {
                tokio::select! {
                    ended = child.wait() => break ended,
                    request = queue.recv(), if open => match request {
                        Some(Request::Freeze) => {
                            if signal(pid, Signal::STOP) {
                                state_sender.send_replace(State::Frozen { pid });
                            }
                        }
                        Some(Request::Thaw) => {
                            if signal(pid, Signal::CONT) {
                                state_sender.send_replace(State::Running { pid });
                            }
                        }
                        Some(Request::Stop) => {
                            stop_requested = true;
                            drop(stdin.take());
                            // A paused process does not notice it.
                            signal(pid, Signal::CONT);
                        }
                        Some(Request::Kill) | None => {
                            // Without handles nobody could stop it later.
                            open = request.is_some();
                            drop(stdin.take());
                            let _ = child.start_kill();
                        }
                    }
                }
            };
            let state = match ended {
                Ok(status) if stop_requested && status.success() => State::Stopped,
                Ok(status) => State::Died {
                    pid,
                    how: describe(status),
                },
                Err(error) => State::Died {
                    pid,
                    how: error.to_string(),
                },
            };
            state_sender.send_replace(state);
        });
        Ok(Child {
            spec,
            pid,
            state,
            requests,
        })
    }

    /// The current state.
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Asks the node to stop.
    pub fn stop(&self) {
        let _ = self.requests.try_send(Request::Stop);
    }

    /// Kills the process.
    pub fn kill(&self) {
        let _ = self.requests.try_send(Request::Kill);
    }

    /// Pauses or continues the process. Returns when that is done or the process has ended.
    pub async fn freeze(&self, frozen: bool) {
        let request = if frozen {
            Request::Freeze
        } else {
            Request::Thaw
        };
        let _ = self.requests.send(request).await;
        let mut state = self.state.clone();
        let done =
            |state: &State| !state.is_alive() || matches!(state, State::Frozen { .. }) == frozen;
        let _ = state.wait_for(done).await;
    }

    /// Waits until the process has ended. Returns its last state.
    pub async fn ended(&self) -> State {
        let mut state = self.state.clone();
        let ended = state
            .wait_for(|state| !state.is_alive())
            .await
            .map(|state| state.clone());
        ended.unwrap_or(State::Stopped)
    }

    /// The last line of its log.
    pub fn last_log_line(&self) -> String {
        /// Enough for a few long lines.
        const TAIL: u64 = 8 << 10;
        let tail = || -> std::io::Result<String> {
            use std::io::{Read, Seek, SeekFrom};
            let mut file = std::fs::File::open(&self.spec.log)?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let tail = tail().unwrap_or_default();
        let line = tail.lines().rev().find(|line| !line.trim().is_empty());
        line.unwrap_or("its log is empty").trim().to_owned()
    }
}

/// Call this only before the process is reaped: later its id may belong to another process.
fn signal(pid: u32, signal: Signal) -> bool {
    let pid = Pid::from_raw(pid.cast_signed());
    pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
}

/// An exit code or a signal, as text.
pub fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        _ => status.to_string(),
    }
}
