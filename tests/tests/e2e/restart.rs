//! Nodes are restarted and upgraded under a running lesson.

use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

use longspan_tests::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    backbone::{Backbone, binary},
    controllers::runs_on,
    flv::Viewer,
    http,
    messages::Member,
    process::{Process, signal},
    releases,
};

const PATIENCE: Duration = Duration::from_secs(60);
const REGIONS: [&str; 3] = ["hk", "sg", "cn-shanghai"];

async fn watch(backbone: &Backbone, region: &str) -> Viewer {
    let url = format!("{}/live/lesson/teacher.flv", backbone.region(region).http);
    eventually("a viewer", PATIENCE, async || Viewer::open(&url).await.ok()).await
}

/// Ends a node as a service manager does, and waits until it is gone.
async fn stop(backbone: &Backbone, node: &str) {
    let pid = backbone.child(node);
    signal(pid, "TERM");
    let is_gone = async || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // Its parent may not have taken note of its end yet.
        (stat.is_empty() || stat.contains(") Z ")).then_some(())
    };
    eventually("the node's end", PATIENCE, is_gone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_restarts_and_its_neighbours_have_left_it_before() {
    let backbone = Backbone::start(&["--regions", &REGIONS.join(",")]);
    let mut viewer = watch(&backbone, "sg").await;
    runs_on(&mut viewer, 2_000).await;
    let path = backbone.path("sg", "lesson", "teacher").await;
    let relay = backbone.region(&path[0]).relay;
    stop(&backbone, &relay).await;
    runs_on(&mut viewer, 1_000).await;
    let mut causes = BTreeSet::new();
    for region in REGIONS {
        let region = backbone.region(region);
        if region.relay != relay {
            let url = format!("{}/debug/state", region.relay_admin);
            let state = http::get(&url).await.expect("it answers").json();
            let failovers = state["state"]["failovers"]
                .as_array()
                .expect("a list")
                .clone();
            causes.extend(failovers.iter().map(|it| it["trouble"].to_string()));
        }
    }
    // None was left with a closed connection.
    assert!(!causes.contains("\"closed\""), "{causes:?}");
    let (code, _, errors) = backbone.run(&["lab", "node", "restart", &relay]);
    assert_eq!(code, 0, "{errors}");
    runs_on(&mut viewer, 3_000).await;
}

/// A process of this release in place of one of the release before, with its configuration and data.
async fn replace(backbone: &Backbone, role: &str, node: &str) -> Process {
    stop(backbone, node).await;
    let config = backbone.data().join("nodes").join(node).join("config.toml");
    let mut command = Command::new(binary());
    command.args([role, "--config"]).arg(&config);
    let process = Process::spawn(node, &mut command);
    let admin = admin(&config);
    eventually("the new process is ready", PATIENCE, async || {
        let answer = http::get(&format!("http://{admin}/readyz")).await.ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
    process
}

/// `admin.listen` of a configuration.
fn admin(config: &Path) -> String {
    let text = std::fs::read_to_string(config).expect("a configuration");
    let section = text.split("[admin]").nth(1).expect("a section");
    let listen = section
        .lines()
        .find_map(|line| line.strip_prefix("listen = "));
    listen.expect("an address").trim_matches('"').to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_before_is_replaced_one_process_after_the_other() {
    let Some(before) = releases::previous() else {
        return;
    };
    let data: TempDir = tempfile::tempdir().expect("a folder");
    let backbone = Backbone::start_by(
        Command::new(before),
        data,
        &["--regions", &REGIONS.join(",")],
        &[],
    );
    let mut viewer = watch(&backbone, "sg").await;
    runs_on(&mut viewer, 1_000).await;
    // Both are in the room before anything changes, and one stays at an edge of the release before.
    let members = ["sg", "cn-shanghai"].map(|region| backbone.region(region).http);
    let session = ["a1", "b2"].map(|byte| byte.repeat(16));
    let join = async |who: usize| {
        eventually("a place in the room", PATIENCE, async || {
            Member::join(&members[who], "lesson", &session[who]).await
        })
        .await
    };
    let mut old = join(0).await;
    say(&mut old, 1).await;

    let mut replaced = Vec::new();
    for region in REGIONS {
        let relay = backbone.region(region).relay;
        replaced.push(replace(&backbone, "relay", &relay).await);
        runs_on(&mut viewer, 1_000).await;
    }
    let edge = backbone.region("cn-shanghai").edge;
    replaced.push(replace(&backbone, "edge", &edge).await);
    let mut near = watch(&backbone, "cn-shanghai").await;
    runs_on(&mut near, 1_000).await;
    let mut new = join(1).await;
    for n in 2..10 {
        say(&mut old, n).await;
        hear(&mut new, n).await;
    }
    say(&mut new, 1).await;
    hear(&mut old, 1).await;
    // A busy machine can stall a node until its links count as down. A route table without them would stay in force
    // until the next controller's grace period ends.
    eventually("the publisher's links are up", PATIENCE, async || {
        let links = backbone.api("/api/v1/links").await;
        let links = links.as_array().expect("a list");
        let is_up = |from: &str, to: &str| {
            links
                .iter()
                .any(|link| link["from"] == from && link["to"] == to && link["up"] == true)
        };
        is_up("hk-edge-1", "hk-relay-1") && is_up("hk-relay-1", "hk-edge-1")
    })
    .await;
    replaced.push(replace(&backbone, "controller", "controller-1").await);
    runs_on(&mut viewer, 1_000).await;
    runs_on(&mut near, 1_000).await;
    let nodes = backbone.api("/api/v1/nodes").await;
    let nodes = nodes.as_array().expect("a list");
    assert!(nodes.iter().all(|node| node["state"] == "up"), "{nodes:?}");
}

/// Says one message and waits until it is kept.
async fn say(member: &mut Member, n: u64) {
    let word = json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": n });
    member.send(word).await;
    until(member, |word| word["t"] == "ack" && word["n"] == n).await;
}

async fn hear(member: &mut Member, n: u64) {
    until(member, |word| {
        let batch = word["evs"].as_array().into_iter().flatten();
        batch.chain([word]).any(|event| event["body"] == n)
    })
    .await;
}

async fn until(member: &mut Member, is: impl Fn(&Value) -> bool) {
    while !is(&member.next().await.expect("the edge goes on")) {}
}
