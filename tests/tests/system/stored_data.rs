//! The current binary on data that earlier releases stored.
//!
//! Each `fixtures/NAME.tar.gz` is the data directory of a `longspan up` with three regions, and `fixtures/NAME.json` has, by
//! path, what the operator API must return for it. When a format changes, a new fixture is added and the old ones stay.
//!
//! Idle rooms are deleted after an hour, so each fixture needs a suitable clock:
//!
//! * `v1` continues `48ceaba` with the clock set to 2080. It has no certificates, and relative paths in its configurations.
//! * The others are named for the commit that wrote them, and are opened with the clock set back. `e32e0c8` has a stream
//!   key in `stream-key.txt`, and the later ones describe themselves in `expected.json`.

mod autonomy;
mod classes;
mod platform;

use std::{
    fs,
    iter::zip,
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    time::UNIX_EPOCH,
};

use longspan_relay::tls::Identity;
use longspan_tests::{
    eventually, free_address, http,
    nodes::Ca,
    process::{Process, stdout_of},
};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::recording::items;
use crate::{
    kit::{backbone::Backbone, command::longspan, flv::Viewer, media, namespace::has_run_inside},
    promises::messages::{JSON, Socket, hello, with},
};

const REGIONS: &str = "cn-beijing,hk,de-frankfurt";
const ARGS: [&str; 3] = ["--no-sample", "--regions", REGIONS];

/// A wall clock that runs from another time on, for child processes.
struct Clock {
    offset: String,
}

impl Clock {
    fn at(unix_time: i64) -> Clock {
        let now = UNIX_EPOCH.elapsed().expect("a clock after 1970").as_secs() as i64;
        let offset = format!("{:+}", unix_time - now);
        Clock { offset }
    }

    fn env(&self) -> [(&str, &str); 3] {
        [
            // The dynamic linker expands `$LIB`.
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            ("FAKETIME", &self.offset),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]
    }
}

fn stored(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/stored_data/fixtures");
    folder.join(name)
}

/// A copy of a fixture's data directory.
fn unpack(fixture: &str) -> TempDir {
    let data = tempfile::tempdir().expect("a folder");
    let mut tar = Command::new("tar");
    tar.arg("-xzf")
        .arg(stored(&format!("{fixture}.tar.gz")))
        .arg("-C")
        .arg(data.path());
    assert!(tar.status().expect("tar runs").success());
    data
}

#[test]
fn configurations_are_still_valid() {
    let data = unpack("v1");
    for folder in fs::read_dir(data.path().join("nodes")).expect("nodes") {
        let file = folder.expect("a folder").path().join("config.toml");
        let file = file.to_str().expect("text");
        // No certificates are stored.
        stdout_of(&mut longspan(&["config", "validate", "--keys-only", file]));
    }
}

/// Starts a backbone on a fixture, and checks the operator API's responses.
async fn open(fixture: &str, args: &[&str], env: &[(&str, &str)]) -> Backbone {
    let backbone = Backbone::start_in(unpack(fixture), args, env);
    assert_responses(&backbone, fixture).await;
    backbone
}

/// A list may have more items than expected.
async fn assert_responses(backbone: &Backbone, fixture: &str) {
    let responses = fs::read(stored(&format!("{fixture}.json"))).expect("the responses");
    let responses: Value = serde_json::from_slice(&responses).expect("JSON");
    for (path, expected) in responses.as_object().expect("paths") {
        // A room's log answers once it has a leader, and a report is complete once every node has answered.
        let found = eventually(path, async || {
            let found = backbone.api(&format!("/api/v1/{path}")).await;
            let is_complete = items(&found["incomplete"]).is_empty();
            (is_complete && found["error"] != "unavailable").then_some(found)
        })
        .await;
        match (found.as_array(), expected.as_array()) {
            (Some(found), Some(expected)) => {
                for item in expected {
                    let count = found.iter().filter(|found| holds(found, item)).count();
                    assert_eq!(count, 1, "{path}: {item} in {found:#?}");
                }
            }
            _ => assert!(holds(&found, expected), "{path}: {found} lacks {expected}"),
        }
    }
}

/// Joins a room. Returns the member and its `welcome`.
async fn join(backbone: &Backbone, room: &str, query: &str, more: Value) -> (Socket, Value) {
    let edge = backbone.region("cn-beijing").http.replacen("http", "ws", 1);
    let mut member = Socket::open(&format!("{edge}/rooms/{room}/messages{query}"), JSON).await;
    let session = format!("{:02x}", room.len());
    let welcome = member.ask(with(hello(&session), more), "welcome").await;
    (member, welcome)
}

#[tokio::test(flavor = "multi_thread")]
async fn rooms_and_messages_of_48ceaba_are_there() {
    if has_run_inside() {
        return;
    }
    let backbone = open("48ceaba", &ARGS, &Clock::at(1_798_063_500).env()).await;
    let (mut member, welcome) = join(&backbone, "alpha", "", json!({})).await;
    assert_eq!(welcome["state"]["k1-2"]["body"], json!({ "v": 2 }));
    let message = json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": "again" });
    let ack = member.ask(message, "ack").await;
    assert!(ack["seq"].as_u64() > welcome["seq"].as_u64(), "{ack}");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_state_and_the_stream_key_of_e32e0c8_are_there() {
    // A minute after the fixture was created.
    let backbone = open("e32e0c8", &ARGS, &Clock::at(1_798_238_800).env()).await;
    let (_, welcome) = join(&backbone, "alpha", "", json!({})).await;
    for i in 0..60 {
        let state = json!({ "revision": 3 + 2 * i, "topic": "board", "body": { "i": i } });
        assert!(
            holds(&welcome["state"][format!("k{i}")], &state),
            "{welcome}"
        );
    }
    let (mut member, _) = join(&backbone, "beta", "", json!({ "resume": { "seq": 0 } })).await;
    let expected: Vec<String> = (0..60).map(|i| format!("beta message {i}")).collect();
    assert_eq!(said(&mut member, 121).await, expected);

    // The key alone selects room and stream.
    let key = fs::read_to_string(backbone.data().join("stream-key.txt")).expect("the key");
    let ingest = format!("{}/live/{}", backbone.region("cn-beijing").rtmp, key.trim());
    let _encoder = media::publish(&ingest, None);
    let url = format!("{}/live/alpha/teacher.flv", backbone.region("hk").http);
    eventually("video of the stream key's publisher", async || {
        Viewer::open(&url).await.ok()?.next_video().await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rooms_messages_policies_overrides_and_audit_records_are_there() {
    let backbone = open("v1", &ARGS, &[]).await;
    // State, from the log and from before its last snapshot.
    let (mut member, welcome) = join(&backbone, "alpha", "", json!({})).await;
    let first = json!({
        "revision": 85, "from": "m-f2c5986b8cc7ba11", "at": 1_798_063_432_475_u64, "topic": "board", "body": { "v": 0 },
    });
    assert!(holds(&welcome["state"]["k0-0"], &first), "{welcome}");
    let page = json!({ "revision": 148, "body": { "page": 8, "title": "Fractions" } });
    assert!(holds(&welcome["state"]["board/page"], &page), "{welcome}");
    assert!(
        welcome["state"]["board/gone"].is_null(),
        "it was deleted: {welcome}"
    );
    // And the room goes on.
    let word = json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": "again" });
    let ack = member.ask(word, "ack").await;
    assert!(ack["seq"].as_u64() > welcome["seq"].as_u64(), "{ack}");

    // What was said, for whoever comes back.
    let (mut member, _) = join(&backbone, "beta", "", json!({ "resume": { "seq": 126 } })).await;
    let said = said(&mut member, 137).await;
    let mut expected: Vec<Value> = (1..=5)
        .map(|n| json!({ "text": format!("message {n}"), "name": "Anna" }))
        .collect();
    expected.push(json!({ "text": "ünïcode ✓", "list": [1, 2.5, null, true] }));
    assert_eq!(said, expected);

    // More than a room keeps by its policy.
    let (mut member, _) = join(&backbone, "count", "", json!({ "resume": { "seq": 100 } })).await;
    let gap = member.hear("gap").await;
    assert_eq!(gap["from"], 101, "{gap}");
    let state = member.hear("state").await;
    let count = json!({ "revision": 4201, "body": 4200 });
    assert!(holds(&state["state"]["count"], &count), "{state}");

    // Another tenant's, with a token of the key that was there.
    let binds = async || backbone.run(&["key", "bind", "up", "--all-tenants"]).0 == 0;
    eventually("an edge has reported its key", binds).await;
    let args = ["key", "token", "--room", "gamma", "--tenant", "school"];
    let token = backbone.run_ok(&args);
    let (_, welcome) = join(
        &backbone,
        "gamma",
        &format!("?token={}", token.trim()),
        json!({}),
    )
    .await;
    let page = json!({ "revision": 10, "from": "guest", "body": { "page": 8 } });
    assert!(holds(&welcome["state"]["board/page"], &page), "{welcome}");
    let keys = fs::read_to_string(backbone.data().join("jwt-keys.toml")).expect("keys");
    assert_eq!(keys.trim(), format!("up = \"{}\"", "5e".repeat(32)));
}

/// The bodies of class `log` up to a place.
async fn said(member: &mut Socket, last: u64) -> Vec<Value> {
    let (mut bodies, mut seq) = (Vec::new(), 0);
    while seq < last {
        let message = member.next().await;
        let events = match message["t"].as_str() {
            Some("ev") => vec![message],
            Some("evs") => message["evs"].as_array().expect("events").clone(),
            _ => panic!("unexpected: {message}"),
        };
        for event in events {
            seq = event["seq"].as_u64().expect("a place");
            if event["class"] == "log" {
                bodies.push(event["body"].clone());
            }
        }
    }
    bodies
}

/// Whether everything that is expected is there; there may be more fields.
fn holds(found: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields.iter().all(|(key, value)| holds(&found[key], value)),
        Value::Array(expected) => found.as_array().is_some_and(|found| {
            found.len() == expected.len()
                && zip(found, expected).all(|(found, item)| holds(found, item))
        }),
        _ => found == expected,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_without_a_controller_lives_on_its_stored_table() {
    let data = unpack("v1");
    let folder = data.path().join("nodes/cn-beijing-edge-1");
    let write =
        |file: &str, content: &[u8]| fs::write(folder.join(file), content).expect("written");
    let Identity::Pem { ca, cert, key } = Ca::default().identity("cn-beijing-edge-1") else {
        panic!("it is made in memory");
    };
    write("../../ca.pem", ca.as_bytes());
    write("cert.pem", cert.as_bytes());
    write("key.pem", key.as_bytes());

    // In the place of the controller and of all other nodes: they take what comes, and never answer.
    let controller = TcpListener::bind("127.0.0.1:0").expect("a port");
    let others = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let address = others.local_addr().expect("an address").to_string();
    let directory = fs::read(folder.join("data/directory.pb")).expect("a directory");
    write("data/directory.pb", &moved(directory, address.as_bytes()));
    let config = fs::read_to_string(folder.join("config.toml")).expect("a configuration");
    let real = config.replace("[lab]\nworld = \"../../world.json\"\n", "");
    assert_ne!(real, config, "it lived in an emulated world");
    write("config.toml", real.as_bytes());

    let (http, admin) = (free_address(), free_address());
    let url = format!("http://{}", controller.local_addr().expect("an address"));
    let config = folder.join("config.toml");
    let mut command = longspan(&["edge", "--config", config.to_str().expect("text")]);
    for set in [
        format!("controller.urls={url}"),
        format!("http.listen={http}"),
        format!("admin.listen={admin}"),
        "rtmp.listen=127.0.0.1:0".to_owned(),
        "quic.listen=127.0.0.1:0".to_owned(),
        "log.level=error".to_owned(),
    ] {
        command.args(["--set", &set]);
    }
    let _edge = Process::spawn("an edge", &mut command);
    let epoch = eventually("the edge's table", async || {
        http::scrape(&format!("http://{admin}"), "longspan_route_epoch", &[]).await
    });
    assert_eq!(epoch.await, 11.0);
    // The others were not to be sent to: one was cordoned, one drained.
    let edges = http::get(&format!("http://{http}/edges")).await;
    let edges = edges.expect("an answer").json();
    let stored = json!({ "id": "cn-beijing-edge-1", "city": "Beijing", "http": format!("http://{address}") });
    assert!(
        edges.as_array().map(Vec::len) == Some(1) && holds(&edges[0], &stored),
        "{edges}"
    );
}

/// A stored directory whose nodes are all at this address, which is as long as theirs.
fn moved(mut directory: Vec<u8>, to: &[u8]) -> Vec<u8> {
    let from = b"127.0.0.1:";
    assert_eq!(to.len(), from.len() + 5);
    let mut at = 0;
    while let Some(next) = directory[at..]
        .windows(from.len())
        .position(|it| it == from)
    {
        at += next;
        directory[at..at + to.len()].copy_from_slice(to);
        at += to.len();
    }
    directory
}
