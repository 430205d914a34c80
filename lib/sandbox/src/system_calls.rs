//! The system calls that a program may make (seccomp).

use std::{collections::BTreeMap, env::consts::ARCH, process};

use libc::*;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule,
};

use crate::Devices;

#[rustfmt::skip]
const ALLOWED: &[c_long] = &[
    // Open files, and those that Landlock allows.
    SYS_read, SYS_readv, SYS_pread64, SYS_write, SYS_writev, SYS_lseek, SYS_close, SYS_dup, SYS_dup3, SYS_ppoll,
    SYS_pselect6, SYS_openat, SYS_getdents64, SYS_fstat, SYS_newfstatat, SYS_statx, SYS_faccessat, SYS_faccessat2,
    SYS_readlinkat, SYS_getcwd, SYS_execve,
    // Memory.
    SYS_brk, SYS_mmap, SYS_mprotect, SYS_mremap, SYS_munmap, SYS_madvise, SYS_mlock, SYS_munlock,
    // Threads and signal handlers.
    SYS_futex, SYS_rseq, SYS_set_robust_list, SYS_set_tid_address, SYS_sched_yield, SYS_sched_getaffinity,
    SYS_rt_sigaction, SYS_rt_sigprocmask, SYS_rt_sigreturn, SYS_sigaltstack, SYS_restart_syscall, SYS_exit,
    SYS_exit_group,
    // Time, and facts about itself.
    SYS_clock_gettime, SYS_clock_getres, SYS_clock_nanosleep, SYS_nanosleep, SYS_gettimeofday, SYS_getrandom,
    SYS_getrusage, SYS_getpid, SYS_getppid, SYS_gettid, SYS_getuid, SYS_geteuid, SYS_getgid, SYS_getegid, SYS_uname,
    SYS_sysinfo,
];

#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const OF_ARCHITECTURE: &[c_long] = &[
    SYS_access, SYS_arch_prctl, SYS_dup2, SYS_getpgrp, SYS_lstat, SYS_open, SYS_poll, SYS_readlink, SYS_stat, SYS_time,
];
/// arm64 has only their successors, such as `openat` and `ppoll`.
#[cfg(not(target_arch = "x86_64"))]
const OF_ARCHITECTURE: &[c_long] = &[];

/// Other calls fail with `ENOSYS`, upon which glibc uses `clone` instead of `clone3`, whose flags no filter can read.
pub(crate) fn filter(devices: Devices) -> Result<BpfProgram, BackendError> {
    let mut rules = BTreeMap::new();
    let for_gpus = (devices == Devices::Gpus).then_some(&SYS_ioctl);
    for call in ALLOWED.iter().chain(OF_ARCHITECTURE).chain(for_gpus) {
        rules.insert(*call, Vec::new());
    }
    let thread = SeccompCmpOp::MaskedEq(CLONE_THREAD as u64);
    // Not F_SETOWN, which directs signals to any process.
    let commands = [F_GETFD, F_SETFD, F_GETFL, F_SETFL, F_DUPFD, F_DUPFD_CLOEXEC];
    let options = [PR_SET_NAME, PR_GET_NAME, PR_CAPBSET_READ];
    for (call, argument, comparison, values) in [
        (SYS_clone, 0, thread, &[CLONE_THREAD][..]),
        (SYS_tgkill, 0, SeccompCmpOp::Eq, &[process::id() as c_int]),
        (SYS_prlimit64, 0, SeccompCmpOp::Eq, &[0]),
        // `getpgrp` on arm64.
        (SYS_getpgid, 0, SeccompCmpOp::Eq, &[0]),
        (SYS_fcntl, 1, SeccompCmpOp::Eq, &commands),
        (SYS_prctl, 0, SeccompCmpOp::Eq, &options),
    ] {
        let rule = |value: &c_int| {
            let (length, value) = (SeccompCmpArgLen::Dword, *value as u64);
            let condition = SeccompCondition::new(argument, length, comparison.clone(), value)?;
            SeccompRule::new(vec![condition])
        };
        rules.insert(call, values.iter().map(rule).collect::<Result<_, _>>()?);
    }
    let otherwise = SeccompAction::Errno(ENOSYS as u32);
    SeccompFilter::new(rules, otherwise, SeccompAction::Allow, ARCH.try_into()?)?.try_into()
}
