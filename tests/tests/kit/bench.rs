//! Runs `longspan bench`, and reads its report.

use longspan_tests::process::stdout_of;
use serde_json::Value;

use super::command::longspan;

pub fn bench(args: &str) -> Value {
    let output = stdout_of(longspan(&["bench", "-o", "json"]).args(args.split(' ')));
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
