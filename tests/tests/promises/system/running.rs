//! A backbone with a lesson, a viewer, members and changes by an operator: its routes, metrics, JSON and messages.

use std::time::Duration;

use longspan_tests::{TIMEOUT, http};
use serde_json::Value;
use tokio::time::Instant;

use crate::{
    kit::backbone::Backbone,
    promises::{
        fields,
        list::{List, Names},
        messages::Talk,
        metrics,
        routes::{self, Real},
    },
};

/// What operators do, so that there is something to read. Each gets a reason.
const CHANGES: [&str; 10] = [
    "node cordon jp-tokyo-edge-1",
    "link cordon jp-tokyo-edge-1 hk-relay-1",
    "link cost hk-relay-1 sg-relay-1 --add 10ms --ttl 1h",
    "link cost sg-relay-1 hk-relay-1 --factor 2",
    "link price hk-relay-1 sg-relay-1 0.5",
    "tariff set internet --budget 100",
    "cdn set other --url https://cdn.example.org",
    // Not the way that is best: the lesson moves, and the best one is ruled out.
    "route pin sg-edge-1 hk-relay-1 --via sg-relay-1,jp-tokyo-relay-1",
    "room policy lesson --messages 500 --bytes 1M --age 8h --mode lecture --residency HK,SG,JP --residency-scope media",
    "node drain sg-edge-1 --detach",
];

/// What reads; first of all a room that is being moved.
const READS: [&str; 22] = [
    "room show lesson",
    "room ls",
    "node ls",
    "node show sg-edge-1",
    "node drain hk-relay-1 --dry-run --reason test",
    "link ls",
    "link show hk-relay-1 sg-relay-1",
    "room groups",
    "room trace lesson",
    "room policy",
    "room policy lesson",
    "route explain lesson --from sg",
    "route table sg-edge-1",
    "override ls",
    "tariff ls",
    "cdn ls",
    "audit ls",
    "key ls",
    "key stream ls",
    "config schema",
    "lab node ls",
    "lab link ls",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_running_backbone_has_every_listed_route_metric_field_and_message() {
    let backbone = Backbone::start(&["--regions", "hk,sg,jp-tokyo"]);
    let edge = backbone.region("sg").http;
    // A viewer, until this is dropped.
    let viewer = http::Request::new("GET", &format!("{edge}/live/lesson/teacher.flv"))
        .open()
        .await;
    let viewer = viewer.expect("pictures");
    let talk = Talk::all(&edge, "lesson").await;

    let listed = List::open("routes.txt");
    let real = Real {
        room: "lesson",
        stream: "teacher",
        node: "sg-edge-1",
        link: ["hk-relay-1", "sg-relay-1"],
    };
    let routes = listed.compare(&routes::served(&backbone, &listed.names, &real).await);
    let json = json(&backbone).await;
    let metrics = metrics(&backbone).await;
    // The edge is drained by now: it tells members to leave.
    let messages = List::open("messages.txt").compare(&talk.found().await);
    drop(viewer);
    let compared = [routes, json, metrics, messages].into_iter();
    let gone: Vec<String> = compared.filter_map(Result::err).collect();
    assert!(gone.is_empty(), "{}", gone.join("\n\n"));
}

async fn json(backbone: &Backbone) -> Result<(), String> {
    let mut found = Names::new();
    fields::add("up", &backbone.info, &mut found);
    let fault = "lab link degrade hk sg --extra 5ms --loss 1% --rate 500";
    read(backbone, fault, &mut found);
    read(backbone, "key create --id school", &mut found);
    read(backbone, "key token --room lesson", &mut found);
    let create = "key stream create --room lesson --stream board --identity anna --ttl 1h";
    let key = read(backbone, create, &mut found);
    let revoke = format!("key stream revoke {}", key["id"].as_str().expect("an id"));
    read(backbone, &revoke, &mut found);
    read(backbone, "version hold --reason test", &mut found);
    let version = backbone.api("/api/v1/version").await;
    fields::add("GET /api/v1/version", &version, &mut found);
    read(backbone, "version release", &mut found);
    for change in CHANGES {
        // The policy gives the running stream the paths of a new class, which have never moved.
        if change.starts_with("room policy") {
            until(async || {
                read(backbone, "route explain lesson --from sg", &mut found);
                found.contains("route explain streams[].why.moves[].to")
            })
            .await;
        }
        let mut answer = Names::new();
        read(backbone, &format!("{change} --reason test"), &mut answer);
        // Rooms are answered with as they are: what reads them is below.
        if !change.starts_with("room") {
            found.append(&mut answer);
        }
    }
    let config = config(backbone);
    let reads = READS.map(str::to_owned).into_iter();
    let reads = reads.chain(["show", "validate"].map(|verb| format!("config {verb} {config}")));
    let reads: Vec<String> = reads.collect();
    let edge = backbone.region("sg").http;
    let listed = List::open("json.txt");
    let mut regions = ["sg", "hk"].iter().cycle();
    until(async || {
        // That a room is being moved is to be seen for a moment only. While one move is under way another is refused.
        let of_moves = ["room show move", "room ls [].move"];
        if of_moves.iter().any(|name| !found.contains(*name)) {
            let region = regions.next().expect("one after the other");
            let to = ["room", "move", "lesson", "--region", region];
            backbone.run(&[&to[..], &["--detach", "--reason", "test"]].concat());
        }
        for command in &reads {
            read(backbone, command, &mut found);
        }
        for (url, path) in [("/rooms/lesson", "/rooms/ROOM"), ("/edges", "/edges")] {
            let answer = http::get(&format!("{edge}{url}")).await;
            let answer = answer.expect("the edge answers").json();
            fields::add(&format!("GET {path}"), &answer, &mut found);
        }
        let status = backbone.run(&["status", "-o", "json"]).1;
        let status = serde_json::from_str(&status).expect("JSON");
        fields::add("status", &status, &mut found);
        let controllers = backbone.api("/api/v1/controllers").await;
        fields::add("GET /api/v1/controllers", &controllers, &mut found);
        let topology = backbone.api("/api/v1/topology").await;
        fields::add("GET /api/v1/topology", &topology, &mut found);
        listed.is_in(&found)
    })
    .await;
    listed.compare(&found)
}

/// Of a node of each role, and of the sources.
async fn metrics(backbone: &Backbone) -> Result<(), String> {
    let shown = read(
        backbone,
        &format!("config show {}", config(backbone)),
        &mut Names::new(),
    );
    let mut keys = shown.as_array().expect("keys").iter();
    let listen = keys.find(|key| key["key"] == "admin.listen");
    let listen = listen.and_then(|key| key["value"].as_str());
    let region = &backbone.info["regions"][0];
    let admins = [
        &format!("http://{}", listen.expect("an address")),
        region["relay"]["admin"].as_str().expect("a URL"),
        region["edge"]["admin"].as_str().expect("a URL"),
    ];
    let listed = List::open("metrics.txt");
    let mut found = metrics::recorded();
    until(async || {
        for admin in admins {
            let shown = http::get(&format!("{admin}/metrics")).await;
            let shown = shown.expect("metrics").body;
            metrics::shown(&String::from_utf8_lossy(&shown), &mut found);
        }
        listed.is_in(&found)
    })
    .await;
    listed.compare(&found)
}

/// The controller's configuration. Nothing else names its private listener.
fn config(backbone: &Backbone) -> String {
    let file = backbone.data().join("nodes/controller-1/config.toml");
    file.to_str().expect("text").to_owned()
}

/// Does it until it says so, or for long enough.
async fn until(mut is_done: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !is_done().await && start.elapsed() < TIMEOUT {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// The fields of a command's JSON, which is given back.
fn read(backbone: &Backbone, command: &str, into: &mut Names) -> Value {
    let words: Vec<&str> = command.split(' ').collect();
    let out = backbone.run_ok(&[&words[..], &["-o", "json"]].concat());
    let answer = serde_json::from_str(&out);
    let mut answer: Value = answer.unwrap_or_else(|e| panic!("{command}: {e}: {out}"));
    if let (true, Some(records)) = (command.starts_with("audit"), answer.as_array_mut()) {
        // What controllers write there depends on what happens.
        records.retain(|record| record["what"]["owner"].is_string());
    }
    let is_nested = matches!(words[..2], ["lab", _] | ["key", "stream"]);
    let verb = words[..if is_nested { 3 } else { 2 }].join(" ");
    fields::add(&verb, &answer, into);
    answer
}
