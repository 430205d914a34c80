//! `lab run`: emulates a network while a command runs in it, or until it is stopped.

use std::{
    env, fs,
    path::Path,
    process::{Command, exit},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    extract::State,
    routing::{get, post},
};
use longspan_command::{
    Context, Failure, Format, Outcome, block_on,
    lab::{
        Program,
        client::{SOCKET, folder, socket},
    },
    local::{
        control::{self, Action, Answer, EmulatedNetwork},
        data_dir::DataDir,
    },
    output,
};
use longspan_lab::{
    tun::{Lab, space},
    world::{Change, Player, World},
};
use serde_json::{Value, json};

use super::{
    options::{LabConfig, LabOptions},
    programs::Programs,
};

/// The longest path of a Unix socket, in bytes (unix(7): 108 with the terminating zero).
const MAX_SOCKET: usize = 107;

/// Run a command on the hosts of an emulated network
///
/// Every packet between hosts passes through the network model, so any binary works unmodified. Without a command, the
/// lab runs until Ctrl-C.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    lab: LabOptions,
    /// Host to run COMMAND on (default: the first host)
    #[arg(long, value_name = "HOST")]
    on: Option<String>,
    /// Print the world as JSON, for --world, and exit
    #[arg(long)]
    print_world: bool,
    /// Command to run; the lab exits when it does, with the same exit code
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs the lab. Outside of its namespaces this starts the program again inside of them.
pub fn run(options: &Options, context: &Context) -> Outcome {
    let config = options.lab.read()?;
    if options.print_world {
        return output::json(&serde_json::to_value(&config.world).map_err(Failure::failed)?);
    }
    let folder = folder(context)?;
    if space::is_inner() {
        return block_on(run_in_namespaces(options, context, config, &folder));
    }
    if let Some(host) = &options.on
        && !config.hosts.iter().any(|known| known.as_str() == host)
    {
        return Err(Failure::usage(format!(
            "--on {host}: the lab has no such host"
        )));
    }
    // Locked outside, where the process id in the lock file is valid for other processes.
    let dir = DataDir::take(&folder)?;
    let path = socket(dir.path());
    if path.as_os_str().len() > MAX_SOCKET {
        return Err(Failure::usage(format!(
            "the path {} is {} bytes long; the limit for a Unix socket is {MAX_SOCKET}; use a shorter --data-dir",
            path.display(),
            path.as_os_str().len()
        )));
    }
    let code = enter_namespaces()?;
    // `exit` runs no destructors.
    let _ = fs::remove_file(path);
    drop(dir);
    exit(code.into())
}

/// Starts this program with the same arguments in new namespaces and waits for it. The process must not have
/// other threads. Returns the exit code.
pub fn enter_namespaces() -> Outcome<u8> {
    let program = env::current_exe()
        .map_err(|error| Failure::failed(format!("cannot locate this binary: {error}")))?;
    let mut init = Command::new(&program);
    init.args(["lab", "init", "--"])
        .args(env::args_os().skip(1));
    let status = space::enter(init).map_err(Failure::failed)?;
    Ok(space::code(status))
}

/// Runs as PID 1 in new namespaces.
pub fn init(arguments: &[std::ffi::OsString]) -> Outcome {
    let mut inner = Command::new("/proc/self/exe");
    if let Ok(program) = env::current_exe() {
        inner = Command::new(program);
    }
    inner.args(arguments);
    let code = space::init(inner).map_err(Failure::failed)?;
    exit(code.into())
}

struct RunningLab {
    lab: Arc<Lab>,
    programs: Programs,
}

impl EmulatedNetwork for RunningLab {
    fn nodes(&self) -> Vec<Value> {
        self.programs.list()
    }

    async fn run_action(&self, id: &str, action: Action) -> Outcome {
        self.programs.run_action(id, action).await
    }

    fn world(&self) -> World {
        World::clone(&self.lab.world())
    }

    fn change(&self, change: &Change) -> Outcome {
        let applied = self.lab.apply(change);
        applied.map_err(|error| control::change_failure(&self.lab.world(), &error))
    }

    fn traffic(&self) -> Option<Value> {
        serde_json::to_value(self.lab.links()).ok()
    }
}

async fn run_in_namespaces(
    options: &Options,
    context: &Context,
    config: LabConfig,
    folder: &Path,
) -> Outcome {
    let mut signals = longspan_command::signals::Signals::at_terminal(false)?;
    let lab = Arc::new(Lab::start(config.world.clone()).map_err(Failure::failed)?);
    let logs = folder.join("logs");
    fs::create_dir_all(&logs)
        .map_err(|error| Failure::failed(format!("cannot create {}: {error}", logs.display())))?;
    let path = socket(folder);
    let running = Arc::new(RunningLab {
        programs: Programs::new(lab.clone(), logs),
        lab: lab.clone(),
    });
    let own = Router::new()
        .route("/nodes", post(start))
        .route("/hosts", get(hosts))
        .with_state(running.clone());
    control::serve_unix(&path, control::router(running.clone()).merge(own))?;
    // Passed to the command. Programs that it starts inherit it.
    let socket = (SOCKET, path.into_os_string());

    let first = &config.hosts[0];
    let first_host = options.on.as_deref().unwrap_or(first);
    let ready = json!({ "ready": true, "hosts": host_list(&lab) });
    print_hosts(context, options, &lab, &ready)?;
    start_schedule(&config, &lab)?;
    let code = match &options.command[..] {
        [] => {
            signals.stop().await;
            0
        }
        [program, arguments @ ..] => {
            let host = lab.host(first_host).map_err(Failure::usage)?.clone();
            let mut command = Command::new(program);
            command.args(arguments).env(socket.0, socket.1);
            let mut child = host.start_with(command).map_err(Failure::failed)?;
            let ended = tokio::task::spawn_blocking(move || child.wait());
            tokio::select! {
                status = ended => {
                    let status = status.map_err(Failure::failed)?.map_err(Failure::failed)?;
                    space::code(status)
                }
                // A signal ends the lab and the command. Exit code: 128 + SIGTERM.
                () = signals.stop() => 128 + 15,
            }
        }
    };
    // Such losses make measurements in the lab invalid.
    let faulty = lab.faulty().map_err(Failure::failed)?;
    if faulty.overrun + faulty.overflowed > 0 {
        eprintln!(
            "longspan-bench lab: the machine was too slow for this load: {} packets were not read in time, {} were dropped because too many were in flight",
            faulty.overrun, faulty.overflowed
        );
    }
    exit(code.into())
}

fn print_hosts(context: &Context, options: &Options, lab: &Lab, ready: &Value) -> Outcome {
    if options.command.is_empty() && context.format == Format::Json {
        return output::print(&format!("{ready}\n"));
    }
    let hosts: Vec<String> = lab
        .hosts()
        .map(|(host, address)| format!("{} {address}", host.name()))
        .collect();
    eprintln!("longspan-bench lab: {}", hosts.join(", "));
    if options.command.is_empty() {
        let command = context.command()?;
        eprintln!(
            "longspan-bench lab: enter a host: {command} lab exec HOST -- COMMAND; stop: Ctrl-C"
        );
    }
    Ok(())
}

fn host_list(lab: &Lab) -> Value {
    let world = lab.world();
    let hosts = lab.hosts().map(|(host, address)| {
        let placed = world.nodes.get(host.name());
        json!({
            "host": host.name(),
            "address": address,
            "region": placed.map(|placed| &placed.region),
            "zone": placed.and_then(|placed| placed.zone.as_ref()),
            "namespace": host.namespace(),
        })
    });
    hosts.collect()
}

/// Applies the changes of the schedule from now on, in a thread.
fn start_schedule(config: &LabConfig, lab: &Arc<Lab>) -> Outcome {
    let clock = lab.clock();
    let mut player =
        Player::new(&config.schedule, &config.world, clock.time()).map_err(Failure::usage)?;
    let lab = lab.clone();
    let spawned = thread::Builder::new()
        .name("schedule".to_owned())
        .spawn(move || {
            while let Some(at) = player.poll_timeout() {
                let wait = clock.instant(at).saturating_duration_since(Instant::now());
                if wait > Duration::ZERO {
                    thread::sleep(wait);
                }
                while let Some(change) = player.handle_timeout(clock.time()) {
                    // A change by `longspan lab link` may conflict with the schedule.
                    if let Err(error) = lab.apply(&change) {
                        eprintln!("longspan-bench lab: schedule step at {at:?} failed: {error}");
                    }
                }
            }
        });
    spawned.map(drop).map_err(Failure::failed)
}

async fn start(State(running): State<Arc<RunningLab>>, Json(program): Json<Program>) -> Answer {
    let running = running.clone();
    let started = tokio::task::spawn_blocking(move || running.programs.start(program));
    let started = started.await.map_err(Failure::failed)?;
    Ok(Json(started?))
}

async fn hosts(State(running): State<Arc<RunningLab>>) -> Json<Value> {
    Json(host_list(&running.lab))
}
