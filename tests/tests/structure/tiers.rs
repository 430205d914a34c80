//! A test's directory decides its tier, so the quick tier must hold no test that needs more than it installs.

use std::process::Command;

use super::root;

/// The tests outside of these directories whose sources match the pattern.
fn tests_outside(directories: &[&str], include: &str, pattern: &str) -> String {
    let skipped = directories
        .iter()
        .chain(&["target", "node_modules", "structure"]);
    let mut grep = Command::new("grep");
    grep.args(["-rlE", "--include", include, pattern]);
    grep.args(skipped.map(|name| format!("--exclude-dir={name}")));
    let output = grep.current_dir(root()).output().expect("grep runs");
    assert!(output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).expect("paths")
}

#[test]
fn slow_tests_are_in_the_directory_of_their_tier() {
    for (tiers, include, pattern) in [
        (
            &["system", "clients", "soak", "smoke", "kit", "bench"][..],
            "*.rs",
            r"Backbone::start(_[a-z_]+\(|\(&)|controllers::start",
        ),
        (
            &["system", "clients", "soak", "kit", "bench"],
            "*.rs",
            r"Postgres::start|S3::|new_ffmpeg|LONGSPAN_TEST_FFMPEG",
        ),
        (
            &["system", "clients", "soak"],
            "*.test.mjs",
            r"/backbone\.mjs",
        ),
        (
            &["clients", "soak"],
            "*.test.mjs",
            r"(chromium|firefox|-page)\.mjs",
        ),
    ] {
        assert_ne!(
            tests_outside(&[], include, pattern),
            "",
            "nothing matches {pattern}"
        );
        assert_eq!(
            tests_outside(tiers, include, pattern),
            "",
            "move them to one of {tiers:?}"
        );
    }
}
