//! A space of its own for a lab: mount, process and network namespaces, so that what runs in it
//! sees and reaches nothing else, and ends with it, however it ends.
//!
//! ```text
//!   outer (the caller's process)          waits; passes signals on
//!   └─ init (PID 1 of the space)          killed by the kernel when outer dies; takes in orphans
//!      └─ inner (the lab), and all it starts: killed by the kernel when init dies
//! ```
//!
//! Root needs no user namespace. Other users get one, and are root in it.

use std::{
    env, fs, io,
    ops::ControlFlow,
    os::unix::process::{ExitStatusExt, parent_id},
    path::Path,
    process::{Child, Command, ExitStatus},
};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sched::{CloneFlags, setns, unshare},
    sys::{
        prctl,
        signal::{SigSet, Signal, kill},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::{Pid, getegid, geteuid},
};

use super::Error;

/// Environment variable that marks the inner process.
const INSIDE: &str = "LONGSPAN_LAB_INSIDE";

/// Environment variable with the process id of init's parent.
const OUTER: &str = "LONGSPAN_LAB_OUTER";

/// Whether this process is in a space.
pub fn inside() -> bool {
    env::var_os(INSIDE).is_some()
}

/// Whether this process is the inner one of a space, the child of its init. Call this before
/// starting the first thread: it unblocks the signals that init handles, because a process inherits
/// blocked signals (execve(2)).
pub fn is_inner() -> bool {
    let inner = inside() && parent_id() == 1;
    if inner {
        let _ = passed_on().thread_unblock();
    }
    inner
}

/// Creates a space, runs `init` in it (which calls [`init`]) and waits for it. Call this while the
/// process has a single thread: the kernel refuses it afterwards. SIGTERM and SIGHUP are forwarded.
/// SIGINT is not, because a terminal sends it to all processes.
pub fn enter(mut init: Command) -> Result<ExitStatus, Error> {
    needs()?;
    let outside = fs::read_link("/proc/self").map_err(|error| {
        Error::Missing(format!(
            "cannot read /proc/self: {error}; a lab needs /proc"
        ))
    })?;
    separate()?;
    let signals = passed_on();
    signals
        .thread_block()
        .map_err(|error| Error::Missing(format!("cannot block signals: {error}")))?;
    let mut child = init
        .env(OUTER, outside)
        .spawn()
        .map_err(|error| Error::Missing(format!("cannot start the lab's init: {error}")))?;
    loop {
        match wait_signal(&signals) {
            Signal::SIGCHLD => {
                if let Ok(Some(status)) = child.try_wait() {
                    return Ok(status);
                }
            }
            Signal::SIGINT => {}
            other => pass_on(&child, other),
        }
    }
}

/// PID 1 of the space: runs `inner`, reaps orphaned processes, and returns the exit code of
/// `inner`.
pub fn init(mut inner: Command) -> Result<u8, Error> {
    let failed = |what: &str| {
        let what = what.to_owned();
        move |error: Errno| Error::Missing(format!("{what}: {error}"))
    };
    // From here on the kernel kills this process, and with it the whole space, when the outer
    // process ends. That may have happened already.
    prctl::set_pdeathsig(Signal::SIGKILL).map_err(failed("cannot set the parent-death signal"))?;
    let parent = env::var(OUTER).ok();
    if std::process::id() != 1 || parent.is_none() || parent != parent_outside() {
        return Err(Error::Missing(
            "this command is internal to longspan-bench lab; do not run it directly".to_owned(),
        ));
    }
    let none: Option<&str> = None;
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    // Makes mounts private, so that they are not visible outside. In a chroot the root is not a
    // mount point.
    let _ = mount(none, "/", none, private, none);
    mount(none, "/proc", none, private, none).map_err(failed("cannot make /proc private"))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, none).map_err(failed(
        "cannot mount the lab's /proc (in a container, /proc must not be masked)",
    ))?;
    let signals = passed_on();
    signals
        .thread_block()
        .map_err(failed("cannot block signals"))?;
    let child = inner
        .env(INSIDE, "1")
        .env_remove(OUTER)
        .spawn()
        .map_err(|error| Error::Missing(format!("cannot start the lab: {error}")))?;
    let pid = Pid::from_raw(child.id().cast_signed());
    loop {
        match wait_signal(&signals) {
            Signal::SIGCHLD => {
                if let ControlFlow::Break(code) = reap(pid) {
                    return Ok(code);
                }
            }
            Signal::SIGINT => {}
            other => pass_on(&child, other),
        }
    }
}

/// Moves this thread into a host's network namespace (see [`Host::namespace`](super::Host)). Works
/// for processes of the same space.
pub fn join_host(namespace: &Path) -> Result<(), Error> {
    let file = fs::File::open(namespace)
        .map_err(|error| Error::Missing(format!("cannot open {}: {error}", namespace.display())))?;
    setns(file, CloneFlags::CLONE_NEWNET)
        .map_err(|error| Error::Missing(format!("cannot enter {}: {error}", namespace.display())))
}

/// Moves this process into the space that the process `outer` created, and into one of its hosts.
/// Its child processes then end with the space. The process must have a single thread.
pub fn join(outer: u32, namespace: &Path) -> Result<(), Error> {
    let gone = |why: &dyn std::fmt::Display| {
        Error::Missing(format!("cannot enter the lab of PID {outer}: {why}"))
    };
    let children = format!("/proc/{outer}/task/{outer}/children");
    let children = fs::read_to_string(&children).map_err(|error| gone(&error))?;
    let init = children.split_whitespace().next();
    let init = init.ok_or_else(|| gone(&"it has no init process"))?;
    // All files are opened first: entering a namespace changes /proc and the permissions.
    let mut joined = Vec::new();
    for (name, kind) in [
        ("user", CloneFlags::CLONE_NEWUSER),
        ("pid", CloneFlags::CLONE_NEWPID),
        ("mnt", CloneFlags::CLONE_NEWNS),
    ] {
        let of = |process: &str| fs::read_link(format!("/proc/{process}/ns/{name}"));
        // Entering one's own user namespace is an error.
        if of(init).map_err(|error| gone(&error))? != of("self").map_err(|error| gone(&error))? {
            let file = fs::File::open(format!("/proc/{init}/ns/{name}"));
            joined.push((file.map_err(|error| gone(&error))?, kind));
        }
    }
    let folder = env::current_dir();
    for (file, kind) in joined {
        setns(file, kind).map_err(|error| gone(&error))?;
    }
    // Entering a mount namespace changes to its root directory.
    if let Ok(folder) = folder {
        let _ = env::set_current_dir(folder);
    }
    join_host(namespace)
}

/// The exit code of a process by the convention of shells.
pub fn code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

/// Checks what a lab needs from the system before anything is changed.
fn needs() -> Result<(), Error> {
    const TUN: &str = "/dev/net/tun";
    let tun = fs::File::options().read(true).write(true).open(TUN);
    tun.map_err(|error| {
        let how = match error.kind() {
            io::ErrorKind::NotFound => "load the kernel module: modprobe tun",
            io::ErrorKind::PermissionDenied => {
                "make it accessible to users (chmod 0666 /dev/net/tun, as distributions do), or run as root"
            }
            _ => "in a container, pass the device to it (--device /dev/net/tun)",
        };
        Error::Missing(format!(
            "a lab requires {TUN}, which cannot be opened: {error}; {how}"
        ))
    })?;
    Command::new("ip").arg("-V").output().map_err(|error| {
        Error::Missing(format!(
            "a lab requires the ip command, which cannot be run: {error}; install the Debian package iproute2"
        ))
    })?;
    Ok(())
}

/// Creates namespaces. Users without that permission first get a user namespace, in which they have
/// it.
fn separate() -> Result<(), Error> {
    let namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWNET;
    let refused = |error: Errno| {
        let why = match error {
            Errno::EPERM => {
                "user namespaces are not allowed here (see sysctl kernel.unprivileged_userns_clone, kernel.apparmor_restrict_unprivileged_userns; in a chroot or container, run as root with CAP_SYS_ADMIN)"
            }
            Errno::ENOSPC => "the namespace limit is reached (see sysctl user.max_user_namespaces)",
            _ => {
                "check that the kernel supports them (CONFIG_USER_NS, CONFIG_NET_NS, CONFIG_PID_NS)"
            }
        };
        Error::Missing(format!("a lab requires its own namespaces: {error}; {why}"))
    };
    match unshare(namespaces) {
        Ok(()) => return Ok(()),
        Err(Errno::EPERM) => {}
        Err(error) => return Err(refused(error)),
    }
    // Root inside is this user outside (user_namespaces(7): groups first, then the maps).
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER | namespaces).map_err(refused)?;
    let files = [
        ("setgroups", "deny".to_owned()),
        ("uid_map", format!("0 {user} 1")),
        ("gid_map", format!("0 {group} 1")),
    ];
    for (name, text) in files {
        let path = format!("/proc/self/{name}");
        fs::write(&path, text)
            .map_err(|error| Error::Missing(format!("cannot write {path}: {error}")))?;
    }
    Ok(())
}

/// Read from the outer process's /proc: inside of the space, a parent outside has no process id.
fn parent_outside() -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Some(parent.trim().to_owned())
}

/// Reaps ended processes. Returns `Break` with the exit code of `main` once that has ended.
fn reap(main: Pid) -> ControlFlow<u8> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == main => {
                return ControlFlow::Break(u8::try_from(code).unwrap_or(1));
            }
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == main => {
                return ControlFlow::Break(128 + signal as u8);
            }
            Ok(WaitStatus::StillAlive) | Err(_) => return ControlFlow::Continue(()),
            Ok(_) => {}
        }
    }
}

fn passed_on() -> SigSet {
    let mut signals = SigSet::empty();
    for signal in [
        Signal::SIGCHLD,
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
    ] {
        signals.add(signal);
    }
    signals
}

fn wait_signal(signals: &SigSet) -> Signal {
    // Only a signal outside of the set interrupts the call: try again.
    loop {
        if let Ok(signal) = signals.wait() {
            return signal;
        }
    }
}

fn pass_on(child: &Child, signal: Signal) {
    // The process has not been reaped, so its id is still valid.
    let _ = kill(Pid::from_raw(child.id().cast_signed()), signal);
}
