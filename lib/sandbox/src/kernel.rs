//! Whether the kernel has Landlock, and what to do if not.

use std::{fs, thread};

use landlock::{AccessFs, LandlockStatus, Ruleset, RulesetAttr};

/// The first version of Linux with Landlock.
const FIRST: [u32; 2] = [5, 13];

/// Why this process cannot use Landlock, without which the sandbox runs nothing.
pub fn lacks_landlock() -> Option<String> {
    // The status is known only after a restriction, which ends with its thread.
    let probe = thread::spawn(|| {
        let ruleset = Ruleset::default().handle_access(AccessFs::Execute)?;
        ruleset.create()?.restrict_self()
    });
    match probe.join().expect("it does not panic") {
        Ok(status) if matches!(status.landlock, LandlockStatus::Available { .. }) => None,
        Ok(status) => Some(explain(status.landlock)),
        Err(why) => Some(format!("Landlock does not work: {why}")),
    }
}

/// Why Landlock is not available.
pub(crate) fn explain(status: LandlockStatus) -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    explain_for(status, &release)
}

fn explain_for(status: LandlockStatus, release: &str) -> String {
    let mut numbers = release.split(['.', '-']).map(|it| it.parse().ok());
    match (status, numbers.next().flatten(), numbers.next().flatten()) {
        (LandlockStatus::NotEnabled, ..) => {
            "Landlock is switched off in this kernel; add landlock to its boot parameter lsm=".into()
        }
        (_, Some(major), Some(minor)) if [major, minor] < FIRST => {
            format!("Landlock needs Linux 5.13, and this is {major}.{minor}; upgrade the kernel")
        }
        _ => "Landlock is not built into this kernel, or a container or service blocks its system calls".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::{LandlockStatus::*, *};

    #[test]
    fn only_an_old_kernel_is_told_to_upgrade() {
        for (status, release, words) in [
            (NotImplemented, "5.4.0-216-generic\n", "this is 5.4;"),
            (NotImplemented, "5.12.19", "this is 5.12;"),
            (NotImplemented, "5.13.0", "not built into"),
            (NotImplemented, "6.1.0-37-arm64", "not built into"),
            (NotImplemented, "", "not built into"),
            (NotEnabled, "6.1.0-37-arm64", "switched off"),
        ] {
            assert!(explain_for(status, release).contains(words), "{release}");
        }
    }

    #[test]
    fn the_probe_does_not_restrict_its_caller() {
        lacks_landlock();
        assert!(std::process::Command::new("true").status().is_ok());
    }
}
