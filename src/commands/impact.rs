//! Tells which classes a change stops.

use longspan_api::Impact;
use longspan_command::{Context, Outcome, output};
use serde_json::Value;

use super::printable::escaped;

/// The reason of a dry run, which is not audited.
pub const PREVIEW: &str = "preview";

/// Prints the warning of a response, if it has one.
pub fn warn(response: &Value) {
    if let Ok(Impact { warning, undo, .. }) = output::decode(&response["impact"]) {
        eprintln!("longspan: warning: {}", escaped(&warning));
        if let Some(undo) = undo {
            eprintln!("longspan: to undo it: {}", escaped(&undo));
        }
    }
}

/// Prints the response to a dry run that has nothing but the impact to tell.
pub fn show_dry_run(context: &Context, response: &Value) -> Outcome {
    warn(response);
    let classes = response["impact"]["classes"].as_u64().unwrap_or(0);
    output::show(context.format, response, |_: Value| {
        format!("Classes that would stop: {classes}\n\nDry run: nothing was changed.\n")
    })
}
