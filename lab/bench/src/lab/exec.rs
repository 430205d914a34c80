//! `lab exec`: runs a command on a host of a running lab, from inside or outside of it.

use std::{
    fs::File,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, exit},
};

use longspan_command::{
    Context, Failure, Outcome,
    failure::hint,
    lab::client::{SOCKET, folder, lab, socket},
};
use longspan_lab::tun::space;
use serde_json::Value;
use tokio::runtime;

/// Run a command on a host of a running lab
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Host name
    host: String,
    /// Command and arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Returns only if the command could not be started.
pub fn run(options: &Options, context: &Context) -> Outcome {
    // Without further threads: a process with several threads cannot change its namespaces.
    let client = runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Failure::failed)?;
    let hosts = client.block_on(async { lab(context)?.get("/hosts").await })?;
    drop(client);
    let hosts = hosts.as_array().cloned().unwrap_or_default();
    let name = |host: &Value| host["host"].as_str().unwrap_or_default().to_owned();
    let host = hosts.iter().find(|host| name(host) == options.host);
    let namespace = host.and_then(|host| host["namespace"].as_str());
    let Some(namespace) = namespace else {
        let names: Vec<String> = hosts.iter().map(name).collect();
        let near = hint(&options.host, names.iter().map(String::as_str));
        return Err(Failure::not_found(format!(
            "host {} not found{near}; available hosts: {}",
            options.host,
            names.join(", ")
        )));
    };
    let mut command = Command::new(&options.command[0]);
    command.args(&options.command[1..]);
    let failed = |error: std::io::Error| {
        Failure::failed(format!(
            "cannot start {} on that host: {error}",
            options.command[0]
        ))
    };
    if space::inside() {
        space::join_host(Path::new(namespace)).map_err(Failure::failed)?;
        return Err(failed(command.exec()));
    }
    let folder = folder(context)?;
    let lab_pid = lab_pid(&folder)?;
    space::join(lab_pid, Path::new(namespace)).map_err(Failure::failed)?;
    let status = command
        .env(SOCKET, socket(&folder))
        .status()
        .map_err(failed)?;
    exit(space::code(status).into())
}

/// The process id in the lock file of the lab's folder.
fn lab_pid(folder: &Path) -> Outcome<u32> {
    let read =
        || -> std::io::Result<String> { std::io::read_to_string(File::open(folder.join("lock"))?) };
    let pid = read().ok().and_then(|text| text.trim().parse().ok());
    pid.ok_or_else(|| Failure::failed(format!("no lab is running in {}", folder.display())))
}
