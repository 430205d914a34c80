//! What this process uses of its machine, and what it may use.

use std::{
    fs::read_to_string,
    num::NonZero,
    path::{Path, PathBuf},
    thread::available_parallelism,
};

use rustix::time::{ClockId, clock_gettime};

/// The CPU time of this process. `/proc` rounds it to 10 ms, which is a tenth of a second's work under a small quota.
pub fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The cores that this process may use, by its affinity and its cgroup's quota. It may be a fraction.
pub fn cores() -> f64 {
    // `available_parallelism` rounds a quota down to whole cores, so the affinity is read separately.
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let mask = field(&status, "Cpus_allowed:").unwrap_or_default().chars();
    let allowed: u32 = mask
        .filter_map(|it| Some(it.to_digit(16)?.count_ones()))
        .sum();
    let whole = available_parallelism().map_or(1, NonZero::get) as f64;
    // The mask may name cores that are offline.
    match cpu_quota() {
        Some(quota) if quota < whole + 1.0 => quota.min(f64::from(allowed).max(whole)),
        _ => whole,
    }
}

/// Its cgroup's quota, in cores. Once that is used up, the kernel stops all of the cgroup's processes, whatever their priority.
pub fn cpu_quota() -> Option<f64> {
    quota(&own_cgroups("cpu"))
}

/// The memory that this process may use, by the machine's and its cgroup's limit; none where there is no `/proc`.
pub fn memory_bytes() -> Option<u64> {
    let machine = read_to_string("/proc/meminfo").ok()?;
    let machine = number(field(&machine, "MemTotal:")?, 0)? * 1024.0;
    let limit = memory_limit(&own_cgroups("memory"));
    Some(limit.map_or(machine, |it| it.min(machine)) as u64)
}

fn own_cgroups(controller: &str) -> Vec<PathBuf> {
    let membership = read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroups(Path::new("/sys/fs/cgroup"), &membership, controller)
}

/// The directories of a process's cgroup and its ancestors, in versions 1 and 2 (cgroups(7)). In a container the
/// mount begins at its own cgroup, so some may not exist.
fn cgroups(mount: &Path, membership: &str, controller: &str) -> Vec<PathBuf> {
    let hierarchies = membership.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let mount = match controllers {
            "" => mount.to_owned(),
            _ if controllers.split(',').any(|it| it == controller) => mount.join(controller),
            _ => return None,
        };
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        Some(ancestors.map(move |it| mount.join(it)))
    });
    hierarchies.flatten().collect()
}

/// The smallest CPU quota, in cores.
fn quota(cgroups: &[PathBuf]) -> Option<f64> {
    let quotas = cgroups.iter().filter_map(|dir| {
        let quota = read(dir, "cpu.max", 0).or_else(|| read(dir, "cpu.cfs_quota_us", 0))?;
        let period = read(dir, "cpu.max", 1).or_else(|| read(dir, "cpu.cfs_period_us", 0))?;
        Some(quota / period)
    });
    quotas.reduce(f64::min)
}

fn memory_limit(cgroups: &[PathBuf]) -> Option<f64> {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let limits = cgroups
        .iter()
        .flat_map(|dir| files.map(|it| read(dir, it, 0)));
    limits.flatten().reduce(f64::min)
}

fn read(dir: &Path, file: &str, index: usize) -> Option<f64> {
    number(&read_to_string(dir.join(file)).ok()?, index)
}

/// A word of `text`. None for `max` and `-1`, which mean that there is no limit.
fn number(text: &str, index: usize) -> Option<f64> {
    let number: u64 = text.split_whitespace().nth(index)?.parse().ok()?;
    (number > 0).then_some(number as f64)
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The quota and the memory limit of a process, with these files below the mount.
    fn limits(membership: &str, files: &[(&str, &str)]) -> (Option<f64>, Option<f64>) {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let of = |controller| cgroups(mount.path(), membership, controller);
        (quota(&of("cpu")), memory_limit(&of("memory")))
    }

    #[test]
    fn the_smallest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let files = [
            ("a/cpu.max", "150000 100000\n"),
            ("a/memory.max", "2000\n"),
            ("a/b/cpu.max", "max 100000\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/memory.high", "1000\n"),
        ];
        assert_eq!(limits("0::/a/b\n", &files), (Some(1.5), Some(1_000.0)));
        assert_eq!(limits("0::/other\n", &files), (None, None));
    }

    #[test]
    fn a_container_has_its_cgroup_of_version_1_at_the_mount() {
        let membership = "4:memory:/docker/1\n3:cpuset:/\n2:cpu,cpuacct:/docker/1\n0::/\n";
        let mut files = [
            ("cpu/cpu.cfs_quota_us", "25000\n"),
            ("cpu/cpu.cfs_period_us", "100000\n"),
            ("memory/memory.limit_in_bytes", "4096\n"),
        ];
        assert_eq!(limits(membership, &files), (Some(0.25), Some(4_096.0)));
        files[0].1 = "-1\n";
        assert_eq!(limits(membership, &files).0, None);
    }
}
