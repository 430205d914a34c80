//! Single roles with files of their own: what they refuse at the start, and what `/readyz` says.

mod files;
mod values;

use std::process::Stdio;

use files::{DAY, Files};
use longspan_tests::{
    TIMEOUT, eventually, http,
    process::{self, Process},
};
use serde_json::Value;

use crate::kit::command::longspan;

/// A running role.
struct Role {
    _process: Process,
    /// Its private listener.
    admin: String,
    /// Its log until it was started.
    log: Vec<String>,
}

impl Role {
    fn start(role: &str, files: &Files, config: &str) -> Role {
        let file = files.write(&format!("{role}.toml"), config);
        let mut command = longspan(&[role, "--config", &file]);
        command.stderr(Stdio::piped());
        let mut process = Process::spawn(role, &mut command);
        let stderr = process.child().stderr.take().expect("piped");
        let lines = process::lines(stderr);
        let mut log = Vec::new();
        loop {
            let line = lines.recv_timeout(TIMEOUT);
            let line = line.unwrap_or_else(|_| panic!("the {role} is not started: {log:?}"));
            let admin = line
                .split_once("admin=")
                .map(|(_, rest)| rest.trim().to_owned());
            log.push(line);
            if let Some(admin) = admin {
                return Role {
                    _process: process,
                    admin,
                    log,
                };
            }
        }
    }

    /// The value of a field in its log.
    fn told(&self, field: &str) -> &str {
        let field = format!(" {field}=");
        let mut values = self.log.iter().filter_map(|line| line.split_once(&field));
        let (_, rest) = values
            .next()
            .unwrap_or_else(|| panic!("no{field}: {:?}", self.log));
        rest.split(' ').next().unwrap_or_default()
    }

    async fn readyz(&self) -> (u16, String) {
        let answer = http::get(&format!("{}/readyz", self.admin)).await;
        let answer = answer.expect("it answers");
        (answer.status, answer.text().into_owned())
    }

    /// Waits until `/readyz` tells this.
    async fn says(&self, status: u16, words: &[&str]) {
        eventually(&format!("{status} {words:?}"), async || {
            let (found, text) = self.readyz().await;
            let matches = found == status && words.iter().all(|word| text.contains(word));
            matches.then_some(()).ok_or(format!("{found} {text}"))
        })
        .await;
    }
}

fn validate(files: &Files, config: &str) -> (i32, String) {
    let file = files.write("checked.toml", config);
    let output = longspan(&["config", "validate", &file, "-o", "json"]).output();
    let output = output.expect("longspan runs");
    let text = match output.status.success() {
        true => output.stdout,
        false => output.stderr,
    };
    let text = String::from_utf8_lossy(&text).into_owned();
    (output.status.code().unwrap_or(-1), text)
}

#[test]
fn a_configuration_is_checked_with_its_files() {
    let files = Files::new();
    files.issue("relay-1", &["relay-1"], -DAY..DAY);
    files.issue("relay-2", &["relay-2"], -DAY..DAY);
    files.issue("old", &["relay-1"], -3 * DAY..-2 * DAY);
    let good = files.relay("relay-1", "http://127.0.0.1:7440");
    let (code, text) = validate(&files, &good);
    assert_eq!(code, 0, "{text}");
    let answer: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(answer["warnings"], serde_json::json!([]));
    let no_disk = good.replace("[data]\ndir = \"data\"", "");
    let (code, text) = validate(&files, &no_disk);
    assert!(code == 0 && text.contains("stores no messages"), "{text}");

    files.write("foreign.pem", &Files::new().ca());
    let foreign = good.replace("\"ca.pem\"", "\"foreign.pem\"");
    let (code, text) = validate(&files, &foreign);
    assert!(code == 0 && text.contains("signed by another CA"), "{text}");

    let etcd = files.controller("relay-1").replace("embedded", "etcd");
    let etcd = etcd.replace("path =", "endpoints = [\"http://127.0.0.1:1\"]\n#");
    let several = etcd.replace(
        "grpc_listen = \"127.0.0.1:0",
        "grpc_listen = \"0.0.0.0:7440",
    );
    let (code, text) = validate(&files, &several);
    assert!(
        code == 0 && text.contains("controller.grpc_url is not set"),
        "{text}"
    );

    files.write("nothing.pem", "");
    for (from, to, words) in [
        (
            "relay-1.pem",
            "relay-2.pem",
            &[
                "relay-2.pem",
                "not valid for node relay-1",
                "valid for relay-2",
            ][..],
        ),
        ("relay-1.", "old.", &["old.pem", "expired 2 days ago"]),
        ("relay-1.key", "gone.key", &["private key", "gone.key"]),
        (
            "relay-1.key",
            "relay-2.key",
            &["relay-1.pem", "does not match the certificate"],
        ),
        ("ca.pem", "nothing.pem", &["CA certificate", "nothing.pem"]),
        (
            "127.0.0.1:0\"\n[tls]",
            "0.0.0.0:7443\"\n[tls]",
            &["quic.advertise", "loopback"],
        ),
        (
            "127.0.0.1:0\"\n[tls]",
            "192.0.2.1:7443\"\n[tls]",
            &["quic.listen", "192.0.2.1"],
        ),
        (
            "dir = \"data\"",
            "dir = \"ca.pem/data\"",
            &["data.dir", "ca.pem"],
        ),
        ("level = \"info\"", "level = \"a=b=c\"", &["log.level"]),
        ("http://127", "ftp://127", &["ftp://127.0.0.1:7440", "http"]),
    ] {
        assert!(good.contains(from), "{from}");
        let config = good.replace(from, to);
        let (code, text) = validate(&files, &config);
        assert!(
            code == 2 && text.lines().count() == 1,
            "{to}: {code}: {text}"
        );
        for word in words {
            assert!(text.contains(word), "{to}: {word:?} is not in {text}");
        }
        // An old certificate may be replaced while the relay runs; all else keeps it from starting.
        if to != "old." {
            let file = files.write("refused.toml", &config);
            let mut command = longspan(&["relay", "--config", &file]);
            let mut relay = Process::spawn("relay", command.stderr(Stdio::null()));
            assert!(!relay.wait().success(), "{to}: it ran");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_says_why_it_is_not_ready() {
    let files = Files::new();
    files.issue("relay-1", &["relay-1"], -3 * DAY..-DAY);
    let controller = Role::start("controller", &files, &files.controller(""));
    let url = format!("http://{}", controller.told("grpc"));
    let relay = Role::start("relay", &files, &files.relay("relay-1", &url));
    relay
        .says(503, &["relay-1.pem", "expired 24 hours ago"])
        .await;
    // It is taken within seconds, without a restart.
    files.issue("relay-1", &["relay-1"], -DAY..DAY);
    relay.says(200, &["ready\n"]).await;
    assert_eq!(relay.readyz().await.1, "ready\n");

    // Without a disk it carries streams all the same.
    files.issue("relay-2", &["relay-2"], -DAY..DAY);
    let config = files
        .relay("relay-2", &url)
        .replace("[data]\ndir = \"data\"", "");
    let diskless = Role::start("relay", &files, &config);
    diskless
        .says(200, &["ready\n", "warning: data.dir is not set"])
        .await;

    // Connections outlive a certificate, and with them the relay's work.
    let connected = async || {
        let state = http::get(&format!("{}/debug/state", relay.admin)).await;
        let state = state.expect("it answers").json();
        let peers = state["state"]["peers"].as_array().expect("peers").len();
        (peers == 1).then_some(())
    };
    eventually("the relays are connected", connected).await;
    files.issue("relay-1", &["relay-1"], -3 * DAY..-DAY);
    relay
        .says(
            200,
            &[
                "ready\n",
                "warning: invalid certificate",
                "expired 24 hours ago",
            ],
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_towards_a_controller_name_their_cause() {
    let files = Files::new();
    files.issue("ctl", &["127.0.0.1"], -DAY..DAY);
    files.issue("other-host", &["ctl.example.org"], -DAY..DAY);
    files.issue("relay-1", &["relay-1"], -DAY..DAY);
    files.issue("old", &["relay-1"], -3 * DAY..-2 * DAY);
    let strange = Files::new();
    strange.issue("ctl", &["127.0.0.1"], -DAY..DAY);
    strange.issue("relay-1", &["relay-1"], -DAY..DAY);

    let plain = Role::start("controller", &files, &files.controller(""));
    let secure = Role::start("controller", &files, &files.controller("ctl"));
    let elsewhere = Role::start("controller", &files, &files.controller("other-host"));
    let foreign = Role::start("controller", &strange, &strange.controller("ctl"));
    let https = |role: &Role| format!("https://{}", role.told("grpc"));

    let good = |url: &str| files.relay("relay-1", url);
    for (config, words) in [
        (good(&https(&plain)), &["without TLS", "http://"][..]),
        (
            good(&https(&secure).replace("https", "http")),
            &["https://"],
        ),
        (
            good(&https(&elsewhere)),
            &["not valid for 127.0.0.1", "ctl.example.org"],
        ),
        (good(&https(&foreign)), &["not signed by this node's CA"]),
        (good("http://127.0.0.1:1"), &["refused"]),
        (
            good(&https(&secure))
                .replace("relay-1.pem", "old.pem")
                .replace("relay-1.key", "old.key"),
            &["rejected this node's certificate", "expired"],
        ),
    ] {
        let relay = Role::start("relay", &files, &config);
        let url = format!("{}/debug/state", relay.admin);
        let mut last = String::new();
        let told = async || {
            let state = http::get(&url).await.expect("it answers").json();
            last = state["state"]["controller"]
                .as_str()
                .unwrap_or("a session")
                .to_owned();
            words.iter().all(|word| last.contains(word)).then_some(())
        };
        eventually(&format!("{words:?}"), told).await;
        assert!(!last.contains("transport error"), "{last}");
    }
}
