//! The binaries of earlier releases.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use longspan_tests::process::stdout_of;

use crate::structure::root;

/// A release as `dev/previous-release` names it, which `dev/test` has built. `None` in a clone without its commit.
pub fn binary(name: &str) -> Option<PathBuf> {
    let mut script = Command::new(root().join("dev/previous-release"));
    let path = stdout_of(script.arg(name).stderr(Stdio::inherit()));
    path.lines().next().map(PathBuf::from)
}
