//! Runs a program that is treated as hostile. It can use its standard streams and read system libraries. Except for those of a
//! [`batch_command`] it cannot open other files or any socket, and cannot start, signal or inspect a process.
//!
//! [`command`] starts this executable again under another name. There [`enter_if_launcher`] restricts the process and
//! replaces it with the program, so no code has to run between `fork` and `exec`.

mod files;
mod kernel;
mod system_calls;

use std::{
    convert::Infallible,
    env,
    error::Error,
    ffi::OsString,
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, exit},
};

use rustix::{
    process::{Resource, Rlimit, Signal, nice, set_parent_process_death_signal, setrlimit},
    thread::{CapabilitySet, CapabilitySets, clear_ambient_capability_set, set_capabilities},
};

pub use self::kernel::lacks_landlock;

/// `argv[0]` of the launcher.
const LAUNCHER: &str = "longspan-sandbox";
/// Its first argument for a [`batch_command`].
const BATCH: &str = "Batch";
/// The launcher's exit code if it cannot restrict itself or start the program, as in shells.
const CANNOT_RUN: i32 = 126;
/// A decoder of 4K video needs about 400 MB, and ffmpeg's libraries take 300 MB of address space.
const MEMORY_BYTES: u64 = 2 << 30;
/// Twelve decoders of 1080p take 1.2 GB, and ffmpeg 7 may queue all frames of a scene, which are 1 GB more.
const BATCH_MEMORY_BYTES: u64 = 4 << 30;
/// The address space of each thread. ffmpeg 7 has 100 threads for 40 inputs.
const STACK_BYTES: u64 = 2 << 20;
/// Otherwise these libraries reserve address space for each core: glibc eight arenas of 64 MB, and OpenBLAS, which
/// Debian's ffmpeg loads if it is installed, a thread with its buffer.
const ENVIRONMENT: [(&str, &str); 2] = [("MALLOC_ARENA_MAX", "2"), ("OMP_NUM_THREADS", "1")];
const OPEN_FILES: u64 = 64;
/// The program gets about half the CPU time of a thread of its parent.
const NICENESS: i32 = 3;
/// A batch gets what live work leaves.
const BATCH_NICENESS: i32 = 19;

/// Which devices a program may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Devices {
    /// None.
    None,
    /// GPUs, whose drivers then become part of the attack surface.
    Gpus,
}

/// A command that runs `program` in the sandbox, without this environment. The process is killed when the thread that
/// has spawned it ends.
pub fn command(program: &Path, devices: Devices) -> Command {
    // Also after an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(LAUNCHER).env_clear().current_dir("/");
    command.arg(format!("{devices:?}")).arg(program);
    command
}

/// The same for work in a folder that nobody waits for. The program starts there, and can read it and the system's fonts. It
/// can write up to `max_bytes` to the file `output` in it, which must exist.
pub fn batch_command(program: &Path, folder: &Path, output: &str, max_bytes: u64) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(LAUNCHER).env_clear().current_dir(folder);
    // It may be paused, and an orphaned group with such a process gets SIGHUP.
    command.process_group(0);
    command
        .args([BATCH, output, &max_bytes.to_string()])
        .arg(program);
    command
}

/// Returns unless this process was started by [`command`]. Call it first in `main`, before there are threads.
pub fn enter_if_launcher() {
    let mut arguments = env::args_os();
    if arguments.next().is_some_and(|name| name == LAUNCHER) {
        let Err(why) = launch(arguments);
        eprintln!("{why}");
        exit(CANNOT_RUN);
    }
}

fn launch(mut arguments: impl Iterator<Item = OsString>) -> Result<Infallible, Box<dyn Error>> {
    let mut next = || {
        arguments
            .next()
            .and_then(|argument| argument.into_string().ok())
            .ok_or("too few arguments")
    };
    let (devices, output) = match &*next()? {
        "Gpus" => (Devices::Gpus, None),
        BATCH => (
            Devices::None,
            Some((PathBuf::from(next()?), next()?.parse()?)),
        ),
        _ => (Devices::None, None),
    };
    let program = PathBuf::from(arguments.next().ok_or("no program")?);
    let mut command = Command::new(&program);
    command.args(arguments).envs(ENVIRONMENT);
    restrict(&program, devices, output)
        .map_err(|why| format!("cannot set up the sandbox: {why}"))?;
    Err(format!("cannot run {}: {}", program.display(), command.exec()).into())
}

/// `output`: that of a batch, and its limit.
fn restrict(
    program: &Path,
    devices: Devices,
    output: Option<(PathBuf, u64)>,
) -> Result<(), Box<dyn Error>> {
    let filter = system_calls::filter(devices)?;
    let (output, max_bytes) = output.unzip();
    // When memory runs out, the kernel ends the program and not its parent.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    files::restrict(program, devices, output)?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    clear_ambient_capability_set()?;
    // A service manager may forbid these two. The filter allows no call that needs a capability.
    let _ = nice(max_bytes.map_or(NICENESS, |_| BATCH_NICENESS));
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    let _ = set_capabilities(None, none);
    let memory = match devices {
        Devices::None => Resource::As,
        // Drivers reserve far more address space than they use.
        Devices::Gpus => Resource::Data,
    };
    let memory_bytes = max_bytes.map_or(MEMORY_BYTES, |_| BATCH_MEMORY_BYTES);
    for (resource, limit) in [
        (Resource::Core, 0),
        (Resource::Fsize, max_bytes.unwrap_or(0)),
        (Resource::Nofile, OPEN_FILES),
        (Resource::Stack, STACK_BYTES),
        (memory, memory_bytes),
    ] {
        let (current, maximum) = (Some(limit), Some(limit));
        setrlimit(resource, Rlimit { current, maximum })?;
    }
    Ok(seccompiler::apply_filter(&filter)?)
}
