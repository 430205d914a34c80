//! Tests that need a network of their own.

use std::{env, process::Command};

const INSIDE: &str = "LONGSPAN_TEST_IN_NAMESPACE";

/// Runs the current test again in namespaces of its own, unless this is that run. They end with it, and their only
/// network device is loopback.
pub fn has_run_inside() -> bool {
    if env::var_os(INSIDE).is_some() {
        return false;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread is named for its test");
    let script = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@""#;
    let run = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net", "--pid"])
        .args(["--mount-proc", "--kill-child", "sh", "-c", script, "sh"])
        .arg(env::current_exe().expect("a path"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("unshare runs");
    let [out, err] = [&run.stdout, &run.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    println!("{out}");
    assert!(
        out.contains(" 1 passed"),
        "it has failed in its namespace:\n{err}"
    );
    true
}
