//! Named programs on the hosts of a lab.

use std::{collections::BTreeMap, io, path::PathBuf, process::Command, sync::Arc, time::Duration};

use longspan_command::{
    Failure, Outcome,
    failure::hint,
    lab::Program,
    local::{child::describe, control::Action},
};
use longspan_lab::tun::{Lab, Process};
use longspan_proto::ids::NodeId;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

/// Limit for the number of programs.
pub const MAX_PROGRAMS: usize = 1_024;

/// Time limit for a program to stop before a restart. After it the program is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct Programs {
    lab: Arc<Lab>,
    logs: PathBuf,
    running: Mutex<BTreeMap<NodeId, Running>>,
}

#[derive(Debug, Clone)]
struct Running {
    program: Program,
    process: Arc<Process>,
    frozen: bool,
}

impl Programs {
    /// Programs write their output to files in `logs`.
    pub fn new(lab: Arc<Lab>, logs: PathBuf) -> Programs {
        Programs {
            lab,
            logs,
            running: Mutex::default(),
        }
    }

    /// Starts a program. Refused while another one with this name runs.
    pub fn start(&self, program: Program) -> Outcome<Value> {
        let mut running = self.lock();
        if running.len() >= MAX_PROGRAMS && !running.contains_key(&program.id) {
            return Err(Failure::refused(format!(
                "the limit of {MAX_PROGRAMS} processes is reached"
            )));
        }
        if let Some(before) = running.get(&program.id)
            && before.process.ended().map_err(Failure::failed)?.is_none()
        {
            return Err(Failure::refused(format!(
                "{} is already running",
                program.id
            )));
        }
        let [name, arguments @ ..] = &program.command[..] else {
            return Err(Failure::usage(format!("{} has no command", program.id)));
        };
        let mut command = Command::new(name);
        command.args(arguments).current_dir(&program.folder);
        let host = self.lab.host(&program.host).map_err(|error| {
            let names: Vec<&str> = self
                .lab
                .hosts()
                .map(|(host, _)| host.name().as_str())
                .collect();
            Failure::not_found(format!("{error}{}", hint(&program.host, names)))
        })?;
        let log = self.log(&program.id);
        let process = host.spawn(command, &log).map_err(Failure::failed)?;
        let (id, pid) = (program.id.clone(), process.pid());
        running.insert(
            id.clone(),
            Running {
                program,
                process: Arc::new(process),
                frozen: false,
            },
        );
        Ok(json!({ "node": id, "done": "started", "pid": pid, "log": log }))
    }

    /// All programs, as `lab node ls` prints them.
    pub fn list(&self) -> Vec<Value> {
        let world = self.lab.world();
        let running = self.lock();
        let programs = running.values().map(|entry| {
            let Program {
                id, host, command, ..
            } = &entry.program;
            let region = world.nodes.get(host.as_str()).map(|placed| &placed.region);
            let mut program = json!({
                "id": id,
                "host": host,
                "region": region,
                "role": command[0],
                "command": command,
                "pid": entry.process.pid(),
                "log": self.log(id),
            });
            program["state"] = match entry.process.ended() {
                Ok(None) if entry.frozen => "frozen".into(),
                Ok(None) => "running".into(),
                Ok(Some(status)) => {
                    program["how"] = describe(status).into();
                    "ended".into()
                }
                Err(error) => {
                    program["how"] = error.to_string().into();
                    "ended".into()
                }
            };
            program
        });
        programs.collect()
    }

    /// Performs an action on a program.
    pub async fn run_action(&self, id: &str, action: Action) -> Outcome {
        let running = self.find(id)?;
        let failed = |error: io::Error| Failure::refused(format!("{id}: {error}"));
        let process = &running.process;
        match action {
            Action::Kill => {
                process.kill().map_err(failed)?;
                self.wait(process, None).await.map_err(failed)
            }
            Action::Freeze | Action::Thaw => {
                let frozen = action == Action::Freeze;
                let done = if frozen {
                    process.freeze()
                } else {
                    process.thaw()
                };
                done.map_err(failed)?;
                if let Some(running) = self.lock().get_mut(id) {
                    running.frozen = frozen;
                }
                Ok(())
            }
            Action::Restart => {
                if process.ended().map_err(failed)?.is_none() {
                    // A frozen process gets the signal only after it continues.
                    let _ = process.terminate().and_then(|()| process.thaw());
                    self.wait(process, Some(STOP_TIMEOUT))
                        .await
                        .map_err(failed)?;
                }
                self.start(running.program).map(drop)
            }
        }
    }

    /// Waits until the process has ended. Kills it after `time_limit`.
    async fn wait(&self, process: &Process, time_limit: Option<Duration>) -> io::Result<()> {
        let mut until = time_limit.map(|time_limit| Instant::now() + time_limit);
        while process.ended()?.is_none() {
            if until.is_some_and(|until| Instant::now() >= until) {
                let _ = process.kill();
                until = None;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn log(&self, id: &NodeId) -> PathBuf {
        self.logs.join(format!("{id}.txt"))
    }

    fn find(&self, id: &str) -> Outcome<Running> {
        let running = self.lock();
        running.get(id).cloned().ok_or_else(|| {
            let known: Vec<&str> = running.keys().map(NodeId::as_str).collect();
            let hint = hint(id, known.iter().copied());
            Failure::not_found(format!(
                "process {id} not found{hint}; available processes: {}",
                known.join(", ")
            ))
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Running>> {
        self.running.lock()
    }
}
