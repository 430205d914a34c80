//! Values of the right type that cannot work.

use std::process::Stdio;

use longspan_tests::process::Process;

use super::{
    Role,
    files::{DAY, Files},
};
use crate::kit::command::longspan;

/// A valid configuration of each role.
fn configuration(files: &Files, role: &str) -> String {
    files.issue("node-1", &["node-1"], -DAY..DAY);
    let relay = files.relay("node-1", "http://127.0.0.1:1");
    match role {
        "relay" => relay,
        "edge" => {
            let any = "listen = \"127.0.0.1:0\"";
            format!("{relay}[http]\n{any}\n[rtmp]\n{any}\n[webrtc]\n{any}\n[auth]\nopen = true\n")
        }
        _ => files.controller("node-1"),
    }
}

/// The error of `config validate` with these arguments.
fn validate(role: &str, args: &[&str]) -> Option<String> {
    let files = Files::new();
    let file = files.write("config.toml", &configuration(&files, role));
    let output = longspan(&["config", "validate", &file]).args(args).output();
    let output = output.expect("longspan runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(0 | 2)), "{error}");
    (!output.status.success()).then_some(error)
}

fn assert_refused(role: &str, set: &str, more: &[&str]) {
    let error = validate(role, &[&["--set", set], more].concat());
    let error = error.unwrap_or_else(|| panic!("{set} is accepted"));
    let (key, _) = set.split_once('=').expect("key=value");
    assert!(error.contains(key), "{set}: {error}");
}

#[test]
fn validation_and_startup_refuse_what_cannot_work() {
    for (role, set) in [
        ("relay", "node.lat=103.8"),
        ("relay", "node.lon=nan"),
        ("relay", &format!("node.city={}", "x".repeat(513))),
        ("relay", "quic.advertise=0.0.0.0:7443"),
        ("relay", "quic.advertise=127.0.0.1:0"),
        ("relay", "controller.urls=127.0.0.1:7440"),
        ("relay", "controller.urls=http://127.0.0.1:74400"),
        ("relay", "cache.size_mb=0"),
        ("edge", "overload.cpu_percent=101"),
        ("edge", "http.public_url=sg.example.org"),
        ("edge", "http.public_url=https://"),
        ("edge", "http.public_url=https://sg example.org"),
        ("edge", "http.public_url=https://sg.example.org/?a=b"),
        ("edge", "rtmp.public_url=https://sg.example.org"),
        ("edge", "auth.webhook=app.example.org/hook"),
        ("edge", "limits.viewers=-1"),
        ("edge", "proxy.protocol=v2"),
        ("edge", "proxy.protocol=rtmp"),
        ("edge", "proxy.drain_delay_s=61"),
        ("edge", "webrtc.ice_servers=stun://stun.example.org"),
        ("edge", "webrtc.ice_servers=turn:turn.example.org"),
        ("controller", "controller.grpc_url=ctl.example.org:7440"),
        ("controller", "controller.http_url=http://2001:db8::1:7480"),
        ("controller", "store.endpoints=127.0.0.1:2379"),
        ("controller", "links.capacity_mbps=0"),
        ("controller", "tls.lifetime_hours=0"),
    ] {
        assert_refused(role, set, &[]);
        assert_refused(role, set, &["--keys-only"]);
        let files = Files::new();
        let file = files.write("config.toml", &configuration(&files, role));
        let (key, value) = set.split_once('=').expect("key=value");
        let variable = format!("LONGSPAN_{}", key.to_uppercase().replace('.', "_"));
        let mut command = longspan(&[role, "--config", &file]);
        command.env(variable, value).stderr(Stdio::null());
        let status = Process::spawn(role, &mut command).wait();
        assert_eq!(status.code(), Some(2), "{set}");
    }
}

#[test]
fn validation_refuses_what_startup_only_warns_of() {
    for (role, set) in [
        ("relay", "log.level=warning"),
        ("relay", "quic.advertise=127.0.0.1:7443,0.0.0.0:7443"),
        ("edge", "quic.advertise=0.0.0.0:7443"),
        ("edge", "webrtc.addresses=0.0.0.0"),
        ("edge", "limits.rooms=0"),
        ("edge", "messages.goaway_seconds=1e9"),
    ] {
        assert_refused(role, set, &[]);
    }
    let files = Files::new();
    let advertise = "[quic]\nadvertise = [\"127.0.0.1:7443\", \"0.0.0.0:7443\"]";
    let config = configuration(&files, "relay").replace("[quic]", advertise);
    let relay = Role::start("relay", &files, &config);
    let warning = "line 5: quic.advertise";
    assert!(relay.log[0].contains(warning), "{:?}", relay.log);
}

#[test]
fn validation_finds_what_would_fail_to_open() {
    let etcd = "store.kind=etcd store.endpoints=https://127.0.0.1:2379";
    for (role, sets, expected) in [
        ("edge", "webrtc.listen=192.0.2.1:8189", "webrtc.listen"),
        (
            "edge",
            "webrtc.listen=0.0.0.0:9 quic.listen=127.0.0.1:9",
            "conflicts",
        ),
        (
            "edge",
            "http.listen=0.0.0.0:9 admin.listen=127.0.0.1:9",
            "conflicts",
        ),
        ("controller", "store.path=/", "store.path"),
        ("controller", etcd, "store.ca"),
    ] {
        let args: Vec<&str> = sets.split(' ').flat_map(|set| ["--set", set]).collect();
        let error = validate(role, &args).unwrap_or_default();
        assert!(error.contains(expected), "{sets}: {error}");
    }
}

#[test]
fn unusual_values_that_work_are_accepted() {
    for set in [
        "node.lat=-90",
        "http.public_url=HTTPS://课堂.example.cn/school/",
        "http.public_url=http://[2001:db8::1]",
        "rtmp.public_url=rtmps://edge_1:1936",
        "auth.webhook=https://app.example.org/hook?secret=a:b",
        "limits.rtmp_connections=0",
        "log.level=longspan_relay=debug",
    ] {
        assert_eq!(validate("edge", &["--set", set]), None);
    }
}

#[test]
fn flags_are_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("node");
    let join = ["join", "https://127.0.0.1:1"];
    for (command, flag, value) in [
        (&["init"][..], "--advertise", "ctl.example.org:7440"),
        (&["init"], "--advertise", "0.0.0.0"),
        (&join, "--advertise", "https://sg.example.org"),
        (&join, "--public-url", "sg.example.org"),
    ] {
        let mut command = longspan(command);
        let output = command
            .args([flag, value, "--data-dir"])
            .arg(&data)
            .output();
        let error = output.expect("longspan runs").stderr;
        let error = String::from_utf8_lossy(&error);
        assert!(error.contains(&format!("'{value}' for '{flag}")), "{error}");
        assert!(!data.exists());
    }
}
