//! The binary under test.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use longspan_tests::process;
use serde_json::Value;

/// The binary that was built beside this test.
pub fn binary() -> PathBuf {
    let exe = std::env::current_exe().expect("a path");
    let folder = exe.ancestors().find(|path| path.join("longspan").is_file());
    folder
        .expect("cargo build has made the longspan binary")
        .join("longspan")
}

/// `longspan` with nothing of the caller's environment that it would heed.
pub fn longspan(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    let ours = std::env::vars().filter(|(name, _)| name.starts_with("LONGSPAN_"));
    ours.for_each(|(name, _)| {
        command.env_remove(name);
    });
    command.args(args).stdin(Stdio::null());
    command
}

/// Runs a command with `-o json`. The error is its standard error.
pub fn json_or_errors(command: &mut Command) -> Result<Value, String> {
    match process::run(command) {
        (0, output, _) => Ok(serde_json::from_str(&output).expect("JSON")),
        (_, _, errors) => Err(errors),
    }
}
