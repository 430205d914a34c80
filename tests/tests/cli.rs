//! The command line as scripts see it: exit codes, one line on stderr, JSON.

pub mod help;
mod responses;
mod tenants;

use std::{fs, net::TcpListener, path::Path, process::Command};

use longspan_tests::process::{self, stdout_of};
use serde_json::Value;

use crate::kit::command::longspan;

fn run(args: &[&str]) -> (i32, String, String) {
    process::run(&mut longspan(args))
}

/// Runs it, expects the exit code and one line on stderr that holds all of `words`.
fn refused(args: &[&str], code: i32, words: &[&str]) {
    let (found, out, errors) = run(args);
    assert_eq!(found, code, "{args:?}: {errors}");
    assert_eq!(errors.lines().count(), 1, "{args:?}: {errors}");
    assert!(errors.starts_with("longspan: "), "{errors}");
    for word in words {
        assert!(
            errors.contains(word),
            "{args:?}: {word:?} is not in {errors}"
        );
    }
    assert!(out.is_empty(), "{args:?}: {out}");
}

#[test]
fn help_version_schema_and_completion_succeed() {
    for args in [
        &["--help"][..],
        &["--version"],
        &["up", "--help"],
        &["completion", "bash"],
        &["completion", "zsh"],
        &["completion", "fish"],
        &["config", "schema"],
    ] {
        let (code, out, errors) = run(args);
        assert_eq!(code, 0, "{args:?}: {errors}");
        assert!(!out.is_empty() && errors.is_empty(), "{args:?}: {errors}");
    }
    let (_, help, _) = run(&["--help"]);
    // What does not exist yet is absent, not stubbed.
    assert!(!help.contains("  context "), "{help}");
    let (_, schema, _) = run(&["config", "schema", "--role", "edge", "-o", "json"]);
    let schema: Value = serde_json::from_str(&schema).expect("JSON");
    let keys = schema.as_array().expect("a list");
    assert!(
        keys.iter()
            .any(|key| key["key"] == "auth.jwt_keys" && key["reloads"] == true)
    );
    assert!(keys.iter().all(|key| key["key"] != "store.kind"));
}

#[test]
fn the_version_names_the_commit() {
    let (_, out, _) = run(&["--version"]);
    let rest = out
        .trim()
        .strip_prefix(concat!("longspan ", env!("CARGO_PKG_VERSION")));
    let commit = rest.expect(&out).trim_matches([' ', '(', ')']);
    if crate::structure::root().join(".git").exists() {
        let found = Command::new("git")
            .args(["cat-file", "-t", commit])
            .output();
        assert_eq!(found.expect("git runs").stdout, b"commit\n", "{out}");
    }
}

#[test]
fn wrong_usage_is_one_line_and_2() {
    refused(&["nod", "ls"], 2, &["nod", "node"]);
    refused(&["node", "ls", "--fast"], 2, &["--fast"]);
    refused(
        &["node", "show"],
        2,
        &["ID", "see longspan node show --help"],
    );
    refused(&["drain", "hk-relay-1"], 2, &["see longspan --help"]);
    for change in [
        &["node", "cordon", "hk-relay-1"][..],
        &["node", "drain", "hk-relay-1"],
        &["link", "cordon", "a", "b"],
        &["route", "unpin", "a", "b"],
    ] {
        refused(change, 2, &["--reason"]);
    }
    refused(
        &["link", "cost", "a", "b", "--reason", "r"],
        2,
        &["--add", "--factor", "--clear"],
    );
    refused(
        &["node", "cordon", "a", "--reason", "r", "--ttl", "30"],
        2,
        &["30", "30m"],
    );
    refused(
        &["up", "--regions", "hk,cn-shangai"],
        2,
        &["cn-shangai", "did you mean cn-shanghai?"],
    );
    refused(&["up", "--port-base", "80"], 2, &["1024"]);
    refused(
        &["up", "--profile", "cleen"],
        2,
        &["cleen", "did you mean clean?"],
    );
    refused(
        &["up", "--wan", "/nonexistent.csv"],
        2,
        &["/nonexistent.csv"],
    );
    refused(
        &["node", "ls", "--controller", "localhost:7480"],
        2,
        &["localhost:7480", "http://"],
    );
    refused(
        &["lab", "link", "degrade", "hk", "sg", "--delay", "300"],
        2,
        &["300ms"],
    );
    refused(
        &["relay", "--config", "/nonexistent.toml"],
        2,
        &["/nonexistent.toml"],
    );
}

#[test]
fn a_configuration_is_checked_by_name() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("relay.toml");
    let path = file.to_str().expect("text");
    let write = |text: &str| fs::write(&file, text).expect("written");
    let good = "[node]\nid = \"hk-relay-1\"\nregion = \"hk\"\n[tls]\nca = \"ca.pem\"\ncert = \"c.pem\"\n\
                key = \"k.pem\"\n[controller]\nurls = [\"http://127.0.0.1:7440\"]\n";
    write(good);
    let (code, _, errors) = run(&["config", "validate", "--keys-only", path]);
    assert_eq!(code, 0, "{errors}");
    // The files that it names are checked, too.
    refused(
        &["config", "validate", path],
        2,
        &["CA certificate", "ca.pem"],
    );
    let mut show = longspan(&["config", "show", path, "--set", "node.city=HK"]);
    let out = stdout_of(show.env("LONGSPAN_LOG_LEVEL", "debug"));
    assert!(
        out.lines()
            .any(|line| line.contains("log.level") && line.contains("LONGSPAN_LOG_LEVEL"))
    );
    assert!(
        out.lines()
            .any(|line| line.contains("node.city") && line.contains("--set"))
    );
    assert!(
        out.lines()
            .any(|line| line.contains("admin.listen") && line.contains("default"))
    );

    write(&good.replace("region", "regoin"));
    refused(
        &["config", "validate", path],
        2,
        &["node.regoin", "did you mean node.region?"],
    );
    refused(
        &["relay", "--config", path],
        2,
        &["node.regoin", "did you mean node.region?"],
    );
    write(&format!("{good}[quic]\nlisten = \"everywhere\"\n"));
    refused(
        &["config", "validate", path],
        2,
        &["quic.listen", "everywhere", "ip:port"],
    );
    write(&good.replace("\"hk-relay-1\"", "\"HK relay\""));
    refused(&["config", "validate", path], 2, &["HK relay", "a-z"]);
}

#[test]
fn a_port_in_use_is_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    fs::write(folder.path().join("token"), "0123456789abcdef").expect("written");
    let file = folder.path().join("controller.toml");
    fs::write(
        &file,
        "[controller]\nid = \"controller-1\"\n[store]\nkind = \"embedded\"\npath = \"store.redb\"\n\
         [admin]\ntoken_file = \"token\"\nlisten = \"127.0.0.1:0\"\n",
    )
    .expect("written");
    let path = file.to_str().expect("text");
    for key in [
        "admin.listen",
        "controller.grpc_listen",
        "controller.http_listen",
    ] {
        let free = "=127.0.0.1:0";
        let set = |name: &str| {
            if name == key {
                format!("{name}={address}")
            } else {
                format!("{name}{free}")
            }
        };
        let sets = [
            set("admin.listen"),
            set("controller.grpc_listen"),
            set("controller.http_listen"),
        ];
        let mut args = vec!["controller", "--config", path];
        sets.iter().for_each(|set| args.extend(["--set", set]));
        let (code, _, errors) = run(&args);
        assert_eq!(code, 1, "{key}: {errors}");
        assert!(errors.contains(&address), "{key}: {errors}");
    }
}

#[test]
fn without_a_controller_it_says_what_to_do() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().to_str().expect("text");
    refused(
        &["node", "ls", "--data-dir", dir],
        1,
        &[
            "--controller http://",
            "LONGSPAN_CONTROLLER",
            "LONGSPAN_ADMIN_TOKEN",
            dir,
        ],
    );
    refused(
        &["lab", "link", "ls", "--data-dir", dir],
        1,
        &[dir, "local backbone"],
    );
    refused(&["key", "ls", "--data-dir", dir], 1, &[dir, "--file"]);
    // Nobody listens on a port that was just given back.
    let nobody = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let url = format!("http://{}", nobody.expect("a port"));
    refused(
        &["node", "ls", "--controller", &url],
        1,
        &[
            &url,
            "refused",
            "streams are not affected",
            "/readyz",
            "longspan node status",
        ],
    );
    refused(
        &["node", "status", "--data-dir", dir],
        3,
        &["no relay or edge", "--admin-listen"],
    );
    let address = url.trim_start_matches("http://");
    refused(
        &["node", "status", "--admin-listen", address],
        1,
        &[&url, "refused"],
    );
}

#[test]
fn keys_sign_tokens() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("keys.toml");
    let file = file.to_str().expect("text");
    refused(
        &["key", "token", "--file", file, "--room", "math"],
        3,
        &["longspan key create"],
    );
    let (code, out, errors) = run(&[
        "key", "create", "--file", file, "--id", "school", "-o", "json",
    ]);
    assert_eq!(code, 0, "{errors}");
    assert!(errors.contains("only for the tenant default"), "{errors}");
    let key: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(key["secret"].as_str().map(str::len), Some(64));
    refused(
        &["key", "create", "--file", file, "--id", "school"],
        4,
        &["school"],
    );
    let (code, out, errors) = run(&[
        "key",
        "token",
        "--file",
        file,
        "--room",
        "math",
        "--publish",
    ]);
    assert_eq!(code, 0, "{errors}");
    assert_eq!(out.trim().split('.').count(), 3, "{out}");
    refused(
        &["key", "token", "--file", file, "--room", &"a/b".repeat(31)],
        2,
        &["room is 93 bytes long; the limit is 90"],
    );
    let (_, out, _) = run(&["key", "ls", "--file", file]);
    assert!(out.contains("school") && !out.contains(key["secret"].as_str().expect("text")));
    assert!(Path::new(file).is_file());
}
