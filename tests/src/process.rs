//! Child processes that cannot outlive their test.

use std::{
    io::{BufRead, BufReader, Read},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

use crate::TIMEOUT;

/// How long a group that was told to end may take, before it is killed.
const FAREWELL: Duration = Duration::from_secs(5);

/// A child that is killed when dropped.
pub struct Process {
    child: Child,
    name: String,
    group: bool,
}

impl Process {
    /// Starts a prepared command.
    pub fn spawn(name: &str, command: &mut Command) -> Process {
        let child = command
            .spawn()
            .unwrap_or_else(|e| panic!("{name} does not start: {e}"));
        Process {
            child,
            name: name.to_owned(),
            group: false,
        }
    }

    /// Starts a prepared command in a process group of its own, which is told to end when this is
    /// dropped, and then killed: for programs that start others, or have something to put away.
    pub fn spawn_group(name: &str, command: &mut Command) -> Process {
        let mut process = Process::spawn(name, command.process_group(0));
        process.group = true;
        process
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The child itself, for its pipes.
    pub fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Sends a signal by name (`TERM`, `STOP`, …).
    pub fn signal(&self, signal: &str) {
        self::signal(self.id(), signal);
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> ExitStatus {
        self.wait_within(TIMEOUT)
    }

    /// The same with a deadline that the test asserts.
    pub fn wait_within(&mut self, bound: Duration) -> ExitStatus {
        let status = self.try_wait(bound);
        status.unwrap_or_else(|| panic!("not within {bound:?}: the end of {}", self.name))
    }

    fn try_wait(&mut self, bound: Duration) -> Option<ExitStatus> {
        let began = Instant::now();
        while self.is_running() && began.elapsed() < bound {
            thread::park_timeout(Duration::from_millis(20));
        }
        self.child.try_wait().expect("waitable")
    }

    /// Whether it runs still.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("waitable").is_none()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.group {
            self.end_group();
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Process {
    /// Ends its whole process group.
    pub fn end_group(&mut self) {
        let group = format!("-{}", self.child.id());
        let tell = |signal: &str| {
            // It may have ended already: then there is nobody to tell.
            let mut kill = Command::new("kill");
            kill.args([&format!("-{signal}"), "--", &group]);
            let _ = kill.stderr(Stdio::null()).status();
        };
        tell("TERM");
        self.try_wait(FAREWELL);
        tell("KILL");
    }
}

/// Sends a signal by name to a process of the test's own.
pub fn signal(pid: u32, signal: &str) {
    let status = Command::new("kill")
        .args([&format!("-{signal}"), &pid.to_string()])
        .status()
        .expect("kill runs");
    assert!(status.success(), "kill -{signal} {pid}");
}

/// The memory of a process that is in RAM, in bytes.
pub fn resident(pid: u32) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is there");
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:"));
    let kb = line.expect("VmRSS").trim().trim_end_matches(" kB");
    kb.parse::<u64>().expect("a number") << 10
}

/// The lines of a pipe, which a thread reads.
pub fn lines(from: impl Read + Send + 'static) -> Receiver<String> {
    let (send, receive) = channel();
    thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    receive
}

/// Runs a command to its end. Returns its exit code (-1 after a signal), standard output and standard error.
pub fn run(command: &mut Command) -> (i32, String, String) {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code().unwrap_or(-1);
    (code, text(&output.stdout), text(&output.stderr))
}

/// The standard output of a command that must succeed.
#[track_caller]
pub fn stdout_of(command: &mut Command) -> String {
    let (code, output, errors) = run(command);
    assert_eq!(code, 0, "{command:?}: {output}{errors}");
    output
}

/// Whether a process still runs.
pub fn is_alive(pid: u32) -> bool {
    // A zombie that nobody reaped yet is gone all the same.
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| {
        !stat
            .rsplit(") ")
            .next()
            .is_some_and(|rest| rest.starts_with('Z'))
    })
}
