//! CPU time and memory of a process, from `/proc/PID/stat` and `status` (proc(5)).

use std::{fs, iter::Sum};

use longspan_command::{Failure, Outcome, local::child::Child};

#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// User and system time in µs; counted in ticks of 10 ms.
    pub cpu_us: u64,
    /// Resident memory in bytes.
    pub rss_bytes: u64,
}

/// `USER_HZ`: the unit of times in `/proc`, 100 on every Linux that we run on (proc(5)).
const TICK_US: u64 = 10_000;

impl Usage {
    /// Of this process. Zero without `/proc`.
    pub fn own() -> Usage {
        Usage::of(std::process::id()).unwrap_or_default()
    }

    /// Fails if the process has ended.
    pub fn of_child(child: &Child) -> Outcome<Usage> {
        let usage = Usage::of(child.pid).filter(|_| child.state().is_alive());
        usage.ok_or_else(|| {
            let (id, last) = (&child.spec.id, child.last_log_line());
            Failure::failed(format!("{id} exited during the run: {last}"))
        })
    }

    /// Of the process `pid`; `None` if it has ended.
    pub fn of(pid: u32) -> Option<Usage> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The second field is the name in parentheses, which may contain any character.
        let (_, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let rss = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kib: u64 = rss.trim().trim_end_matches(" kB").parse().ok()?;
        Some(Usage {
            cpu_us: ticks * TICK_US,
            rss_bytes: kib << 10,
        })
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Usage>>(all: I) -> Usage {
        all.fold(Usage::default(), |sum, usage| Usage {
            cpu_us: sum.cpu_us + usage.cpu_us,
            rss_bytes: sum.rss_bytes + usage.rss_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_of_this_process_rises() {
        let before = Usage::of(std::process::id()).unwrap();
        assert!(before.rss_bytes > 1 << 20);
        let mut x = 1u64;
        while Usage::of(std::process::id()).unwrap().cpu_us < before.cpu_us + 2 * TICK_US {
            for i in 0..100_000 {
                x = x.wrapping_mul(31).wrapping_add(i);
            }
        }
        assert_ne!(x, 0);
        assert!(Usage::of(u32::MAX).is_none());
    }
}
