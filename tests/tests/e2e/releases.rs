//! The binaries of earlier releases, which `dev/previous-release` builds.

use std::env;

/// The release from which this one is an upgrade.
pub fn previous() -> Option<String> {
    binary("LONGSPAN_TEST_PREVIOUS_RELEASE")
}

/// The oldest supported release. It has none of the features in `longspan_proto::features`.
pub fn oldest() -> Option<String> {
    binary("LONGSPAN_TEST_OLDEST_RELEASE")
}

/// `None` if the variable is empty, as in a clone without the release's commit.
fn binary(variable: &str) -> Option<String> {
    let path = env::var(variable);
    let path = path.unwrap_or_else(|_| panic!("{variable} is not set; dev/test sets it"));
    if path.is_empty() {
        eprintln!("not tested: {variable} is empty");
        return None;
    }
    Some(path)
}
