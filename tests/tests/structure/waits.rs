//! Tests wait with the kit's helpers and its one timeout (docs/contributor/testing.md).

use std::process::Command;

use super::root;

/// The Rust tests that can use the kit.
const RUST: &str = "--include=*.rs --exclude-dir=structure tests/tests edge/tests controller/src/tests \
    controller/src/driver/tests.rs controller/store/src/system controller/store/src/embedded/tests.rs";
const NODE: &str = "--include=*.mjs --exclude=backbone.mjs --exclude-dir=node_modules tests web/test web/client/test";

/// Asserts that no file has a match of the Perl pattern, which may span lines.
fn assert_absent(files: &str, pattern: &str, advice: &str) {
    let mut grep = Command::new("grep");
    grep.args(["-rzoP", pattern]).args(files.split(' '));
    let (code, found, errors) = longspan_tests::process::run(grep.current_dir(root()));
    assert_eq!(code, 1, "{advice}:\n{}{errors}", found.replace('\0', "\n"));
}

#[test]
fn no_test_has_a_timeout_of_its_own() {
    assert_absent(
        RUST,
        r"\b((recv_)?timeout|(eventually|wait)_within)\(\s*+(?!(\d+ \* )?TIMEOUT|\w+_(DEADLINE|INTERVAL)|\)).*",
        "use `TIMEOUT`, a `…_DEADLINE` that the test asserts, or an `…_INTERVAL` after which it continues",
    );
    for files in [RUST, NODE] {
        let constant = r"const (BOUND|PATIENCE|\w*TIMEOUT)(_MS)?(: Duration| = \d)";
        assert_absent(files, constant, "use the kit's timeout");
    }
}

#[test]
fn no_test_has_a_waiting_helper_of_its_own() {
    let rust = r"fn (eventually|within|soon)\b";
    assert_absent(RUST, rust, "use `eventually` or `within` of the kit");
    let node = r"(function|const) (eventually|within|soon|sleep)\b";
    assert_absent(NODE, node, "use `within` of backbone.mjs");
}
