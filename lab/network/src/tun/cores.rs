//! Settings of processor cores, so that measurements do not depend on scheduling.

use std::{
    hint, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
};

use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    unistd::Pid,
};
use thread_priority::{
    NormalThreadSchedulePolicy, RealtimeThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};

/// Gives the calling thread a real-time priority, if the user may do that (CAP_SYS_NICE). On a busy
/// machine packets otherwise wait for a processor for milliseconds. The kernel reserves 5 % of each
/// processor for other threads (sched(7)).
pub fn urgent() {
    let policy = ThreadSchedulePolicy::Realtime(RealtimeThreadSchedulePolicy::RoundRobin);
    // The lowest real-time priority is above all normal ones.
    let lowest = ThreadPriority::Min;
    let _ = set_thread_priority_and_policy(thread_native_id(), lowest, policy);
}

/// Keeps this process's cores from sleeping until it is dropped. In a virtual machine, a sleeping
/// core is given to others, and returns late for each packet. This runs one thread on each core at
/// the lowest priority, when nothing else does (SCHED_IDLE, sched(7)).
#[derive(Debug)]
pub struct Awake(Arc<AtomicBool>);

impl Awake {
    /// Starts the threads.
    pub fn keep() -> io::Result<Awake> {
        let awake = Awake(Arc::new(AtomicBool::new(true)));
        let ours = sched_getaffinity(Pid::from_raw(0))?;
        for core in (0..CpuSet::count()).filter(|core| ours.is_set(*core).unwrap_or(false)) {
            let on = awake.0.clone();
            thread::Builder::new()
                .name(format!("awake {core}"))
                .spawn(move || {
                    // At any other priority it would take time from the measured programs.
                    if let Ok(()) = idle_on(core) {
                        while on.load(Relaxed) {
                            hint::spin_loop();
                        }
                    }
                })?;
        }
        Ok(awake)
    }
}

impl Drop for Awake {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

/// Restricts the calling thread to one core, and to times when no other thread needs it.
fn idle_on(core: usize) -> io::Result<()> {
    let mut only = CpuSet::new();
    only.set(core)?;
    sched_setaffinity(Pid::from_raw(0), &only)?;
    let idle = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
    set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Min, idle)
        .map_err(|error| io::Error::other(format!("{error:?}")))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The policy of each of this process's threads that keeps a core awake (proc_pid_stat(5),
    /// field 41).
    fn policies() -> Vec<String> {
        let tasks = fs::read_dir("/proc/self/task").expect("threads");
        let stats =
            tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
        let ours = stats.filter(|stat| stat.contains("(awake "));
        ours.filter_map(|stat| {
            let (_, fields) = stat.rsplit_once(')')?;
            fields.split_whitespace().nth(38).map(str::to_owned)
        })
        .collect()
    }

    #[test]
    fn every_core_has_a_thread_that_only_runs_when_no_other_does() {
        let cores = thread::available_parallelism().expect("cores").get();
        let awake = Awake::keep().expect("awake");
        let idle = vec!["5".to_owned(); cores];
        while policies() != idle {
            thread::yield_now();
        }
        drop(awake);
        while !policies().is_empty() {
            thread::yield_now();
        }
    }
}
