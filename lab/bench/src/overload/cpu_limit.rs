//! Confines a process to a part of the machine's CPU.

use std::{fs, io, path::PathBuf};

use longspan_command::{Failure, Outcome};
use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    unistd::Pid,
};

/// Shorter than the usual 100 ms, because a process that has used its quota waits for the rest of the period.
const PERIOD_US: f64 = 20_000.0;

/// Dropping it removes the quota.
pub struct CpuLimit {
    /// What the process may use.
    pub cores: f64,
    pid: u32,
    cgroup: Option<PathBuf>,
}

impl CpuLimit {
    /// With the quota of a new cgroup. Without the permission for that, the process gets one core by affinity.
    pub fn apply(pid: u32, cores: f64) -> Outcome<CpuLimit> {
        CpuLimit::quota(pid, cores).or_else(|why| {
            eprintln!("cannot set a cgroup quota ({why}); using one core instead");
            pin(pid).map_err(|why| Failure::failed(format!("cannot set the affinity: {why}")))?;
            Ok(CpuLimit {
                cores: 1.0,
                pid,
                cgroup: None,
            })
        })
    }

    fn quota(pid: u32, cores: f64) -> io::Result<CpuLimit> {
        let mount = PathBuf::from("/sys/fs/cgroup");
        let is_v2 = mount.join("cgroup.controllers").exists();
        let parent = if is_v2 { mount } else { mount.join("cpu") };
        let dir = parent.join(format!("longspan-bench-{pid}"));
        fs::create_dir(&dir)?;
        let limit = CpuLimit {
            cores,
            pid,
            cgroup: Some(dir.clone()),
        };
        let quota_us = (cores * PERIOD_US).round();
        if is_v2 {
            fs::write(dir.join("cpu.max"), format!("{quota_us} {PERIOD_US}"))?;
        } else {
            fs::write(dir.join("cpu.cfs_period_us"), PERIOD_US.to_string())?;
            fs::write(dir.join("cpu.cfs_quota_us"), quota_us.to_string())?;
        }
        fs::write(dir.join("cgroup.procs"), pid.to_string())?;
        Ok(limit)
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        let Some(dir) = &self.cgroup else { return };
        // Only an empty cgroup can be removed. The process may have ended.
        let _ = fs::write(dir.with_file_name("cgroup.procs"), self.pid.to_string());
        if let Err(why) = fs::remove_dir(dir) {
            eprintln!("cannot remove the cgroup {}: {why}", dir.display());
        }
    }
}

/// Moves the threads of `pid` to the first core that this process may use.
fn pin(pid: u32) -> io::Result<()> {
    let allowed = sched_getaffinity(Pid::from_raw(0))?;
    let first = (0..CpuSet::count()).find(|core| allowed.is_set(*core) == Ok(true));
    let mut only = CpuSet::new();
    only.set(first.unwrap_or(0))?;
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        if let Ok(thread) = task?.file_name().to_string_lossy().parse() {
            // The thread may have ended.
            let _ = sched_setaffinity(Pid::from_raw(thread), &only);
        }
    }
    Ok(())
}
