//! The binaries of earlier releases.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use crate::structure::root;

/// A release as `dev/previous-release` names it, which `dev/test` has built. `None` in a clone without its commit.
pub fn binary(name: &str) -> Option<PathBuf> {
    let mut script = Command::new(root().join("dev/previous-release"));
    let output = script
        .arg(name)
        .stderr(Stdio::inherit())
        .output()
        .expect("the script runs");
    assert!(output.status.success(), "the release {name} does not build");
    let path = String::from_utf8(output.stdout).expect("a path");
    path.lines().next().map(PathBuf::from)
}
