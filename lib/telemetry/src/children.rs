//! The CPU time of child processes, which share this process's quota.

use std::{
    fs,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The ticks of each [`ChildWork`].
static TOTALS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// What a child process does.
#[derive(Debug, Clone, Copy)]
pub enum ChildWork {
    /// Users wait for it.
    Live,
    /// It gets the CPU time that live work leaves.
    Batch,
}

impl ChildWork {
    /// The sum of all [samples](ChildCpu::sample) of such children.
    pub fn cpu_seconds(self) -> f64 {
        TOTALS[self as usize].load(Relaxed) as f64 / TICKS_PER_SECOND
    }
}

/// Measures one child process.
pub struct ChildCpu {
    path: String,
    work: ChildWork,
    ticks: u64,
}

impl ChildCpu {
    /// For a process that has just started.
    pub fn new(pid: u32, work: ChildWork) -> ChildCpu {
        let (path, ticks) = (format!("/proc/{pid}/stat"), 0);
        ChildCpu { path, work, ticks }
    }

    /// Its CPU seconds since the last sample.
    pub fn sample(&mut self) -> f64 {
        let stat = fs::read(&self.path).unwrap_or_default();
        let stat = String::from_utf8_lossy(&stat);
        // `utime` and `stime` of proc_pid_stat(5). The name before them may contain any character.
        let fields = stat.rsplit(')').next().unwrap_or_default();
        let times = fields.split_whitespace().skip(11).take(2);
        let ticks: u64 = times.filter_map(|it| it.parse::<u64>().ok()).sum();
        let added = ticks.saturating_sub(self.ticks);
        self.ticks += added;
        TOTALS[self.work as usize].fetch_add(added, Relaxed);
        added as f64 / TICKS_PER_SECOND
    }
}
