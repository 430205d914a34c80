//! Runs `longspan bench`, and reads its report.

use std::process::Command;

use serde_json::Value;

use super::command::binary;

pub fn bench(args: &str) -> Value {
    let output = Command::new(binary())
        .args(["bench", "-o", "json"])
        .args(args.split(' '))
        .output()
        .expect("longspan runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "bench {args}: {errors}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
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
