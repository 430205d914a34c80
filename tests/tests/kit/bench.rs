//! Runs `longspan-bench`, and reads its report.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use longspan_tests::process::stdout_of;
use serde_json::Value;

/// The binary that was built beside `longspan`.
pub fn binary() -> PathBuf {
    super::command::binary().with_file_name("longspan-bench")
}

/// `longspan-bench` without the caller's `LONGSPAN_*` variables.
pub fn command(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("LONGSPAN_")) {
        command.env_remove(name);
    }
    command.args(args).stdin(Stdio::null());
    command
}

pub fn bench(args: &str) -> Value {
    let output = stdout_of(command(&["-o", "json"]).args(args.split(' ')));
    let report: Value = serde_json::from_str(&output).expect("one JSON object");
    for key in ["command", "machine", "seed"] {
        assert!(!report[key].is_null(), "no {key} in {report}");
    }
    report
}

/// The number under a JSON pointer.
pub fn number(report: &Value, pointer: &str) -> f64 {
    let value = report.pointer(pointer).and_then(Value::as_f64);
    value.unwrap_or_else(|| panic!("no number {pointer} in {report}"))
}
