//! A program in a host.

use std::{
    fs::OpenOptions,
    io,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use parking_lot::{Mutex, MutexGuard};

/// A program in a host, with its output in a file. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    pid: u32,
    child: Mutex<Child>,
}

impl Process {
    /// Starts a program from the calling thread, and so in that thread's network namespace. Its
    /// output is appended to `log`.
    pub(super) fn spawn(mut command: Command, log: &Path) -> io::Result<Process> {
        let file = OpenOptions::new().create(true).append(true).open(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        Ok(Process {
            pid: child.id(),
            child: Mutex::new(child),
        })
    }

    /// Its process id in the lab's space.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Kills the process (SIGKILL).
    pub fn kill(&self) -> io::Result<()> {
        self.signal(Signal::SIGKILL)
    }

    /// Asks the process to end (SIGTERM).
    pub fn terminate(&self) -> io::Result<()> {
        self.signal(Signal::SIGTERM)
    }

    /// Stops the process until [`thaw`](Process::thaw), without notice to its peers (SIGSTOP).
    pub fn freeze(&self) -> io::Result<()> {
        self.signal(Signal::SIGSTOP)
    }

    /// Continues a stopped process (SIGCONT).
    pub fn thaw(&self) -> io::Result<()> {
        self.signal(Signal::SIGCONT)
    }

    /// The exit status, if the process has ended.
    pub fn ended(&self) -> io::Result<Option<ExitStatus>> {
        self.lock().try_wait()
    }

    /// Sends a signal unless the process has ended. Until its status is read here, its id is not
    /// reused.
    fn signal(&self, signal: Signal) -> io::Result<()> {
        let mut child = self.lock();
        if child.try_wait()?.is_some() {
            return Err(io::Error::other("it has exited"));
        }
        kill(Pid::from_raw(self.pid.cast_signed()), signal).map_err(io::Error::from)
    }

    fn lock(&self) -> MutexGuard<'_, Child> {
        self.child.lock()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut child = self.lock();
        let _ = child.kill();
        let _ = child.wait();
    }
}
