//! The previous release is upgraded, rolled back and upgraded again, one process at a time, while classes run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use longspan_proto::version::{CURRENT, PREVIOUS, RELEASE, Version};
use longspan_tests::{
    asserts_punctuality, eventually, http,
    process::{Process, stdout_of},
    within,
};
use serde_json::{Value, json};

use super::recording::{items, run, text};
use crate::{
    kit::{
        backbone::Backbone,
        command::binary,
        flv::{Viewer, assert_intact, runs_on},
        member::Member,
        rtmp::Encoder,
    },
    smoke::restart::{REGIONS, stop, watch},
    structure::root,
};

const CONTROLLER: &str = "controller-1";
const REASON: &str = "checks are running";
/// Longer than the 60 s after which a version that is not held rises.
const RISE_INTERVAL: Duration = Duration::from_secs(70);

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_release_is_upgraded_rolled_back_while_held_and_refused_afterwards() {
    let Some(previous) = previous_release() else {
        return;
    };
    let current = binary();
    let mut lesson = Lesson::start(&previous).await;
    let (code, _, errors) = lesson.backbone.run(&["version"]);
    assert_eq!(code, 3, "{errors}");

    lesson
        .roll_to(&current, async |backbone| {
            assert_all_nodes_are_behind(backbone);
            backbone.run_ok(&["version", "hold", "--reason", REASON]);
        })
        .await;
    // Only `dev/soak punctuality` has the time for this.
    if asserts_punctuality() {
        tokio::time::sleep(RISE_INTERVAL).await;
    }
    assert_only_the_hold_remains(&lesson.backbone).await;

    lesson.roll_to(&previous, assert_autonomy_is_on).await;

    lesson.roll_to(&current, async |_| ()).await;
    assert_only_the_hold_remains(&lesson.backbone).await;
    lesson.backbone.run_line("version release");
    await_version(&lesson.backbone, CURRENT).await;

    let logs = tempfile::tempdir().expect("a directory");
    let logs = ["controller", "edge"].map(|name| logs.path().join(name));
    let log = |index: usize| File::create(&logs[index]).expect("a file").into();
    lesson.restart(&current, CONTROLLER, log(0)).await;
    lesson.await_service(CONTROLLER).await;
    let version = run(&lesson.backbone, "version");
    let risen = json!({"version": CURRENT, "target": CURRENT, "hold": null, "behind": []});
    assert_eq!(version, risen);
    await_version(&lesson.backbone, CURRENT).await;

    let edge = lesson.backbone.region("cn-shanghai").edge;
    lesson.restart(&previous, &edge, log(1)).await;
    let refusal = [
        format!("{edge} runs release"),
        format!("but the backbone needs {CURRENT} or newer; upgrade {edge}"),
    ];
    for log in &logs {
        eventually("the refusal is logged", async || {
            let log = fs::read_to_string(log).expect("a log");
            let is_logged = refusal.iter().all(|part| log.contains(part));
            is_logged.then_some(()).ok_or(log)
        })
        .await;
    }
    let version = run(&lesson.backbone, "version");
    assert_eq!(version["version"], json!(CURRENT));
    assert_eq!(behind(&version), BTreeSet::from([edge]), "{version}");
    runs_on(&mut watch(&lesson.backbone, "sg").await, 1_000).await;
}

/// The binary that `dev/test` has built. `None` in a clone without its commit.
fn previous_release() -> Option<PathBuf> {
    let mut script = Command::new(root().join("dev/previous-release"));
    let path = stdout_of(script.stderr(Stdio::inherit()));
    path.lines().next().map(PathBuf::from)
}

fn behind(version: &Value) -> BTreeSet<String> {
    let all = items(&version["behind"]).iter();
    all.map(|it| text(&it["name"]).to_owned()).collect()
}

fn assert_all_nodes_are_behind(backbone: &Backbone) {
    let regions = REGIONS.map(|region| backbone.region(region));
    let nodes = BTreeSet::from_iter(regions.into_iter().flat_map(|it| [it.relay, it.edge]));
    let version = run(backbone, "version");
    assert_eq!(version["version"], json!(PREVIOUS));
    assert_eq!(version["target"], json!(CURRENT));
    assert_eq!(behind(&version), nodes, "{version}");
    for node in items(&version["behind"]) {
        assert_eq!(text(&node["release"]).parse(), Ok(PREVIOUS), "{node}");
        assert_eq!(node["is_up"], true, "{node}");
    }
    for command in ["version", "status"] {
        let (_, shown, _) = backbone.run(&[command]);
        for node in &nodes {
            assert!(shown.contains(node), "no {node} in {shown}");
        }
    }
}

async fn assert_only_the_hold_remains(backbone: &Backbone) {
    let version = run(backbone, "version");
    assert_eq!(version["version"], json!(PREVIOUS));
    assert_eq!(version["hold"]["reason"], REASON);
    assert_eq!(version["behind"], json!([]));
    await_version(backbone, PREVIOUS).await;
}

/// At a leader of the previous release, whose nodes all run the current one.
async fn assert_autonomy_is_on(backbone: &Backbone) {
    let nodes = backbone.api("/api/v1/nodes").await;
    let is_current = |node: &Value| node["version"] == RELEASE;
    assert!(items(&nodes).iter().all(is_current), "{nodes}");
    // It refuses a home while autonomy is off.
    backbone.run_line("room create art --home hk");
    backbone.await_snapshots().await;
}

/// Waits until the leader, a relay and an edge have this backbone version.
async fn await_version(backbone: &Backbone, version: Version) {
    eventually("the leader's version", async || {
        backbone.api("/api/v1/version").await["version"] == json!(version)
    })
    .await;
    let region = backbone.region("sg");
    for admin in [region.relay_admin, region.edge_admin] {
        eventually("a node's version", async || {
            let state = http::get_ok(&format!("{admin}/debug/state")).await.json();
            let found = state["state"]["backbone_version"].clone();
            (found == json!(version)).then_some(()).ok_or(found)
        })
        .await;
    }
}

/// The sample lesson, published in Hong Kong, with a chat.
struct Lesson {
    /// The processes that have replaced those of `up`.
    replaced: BTreeMap<String, Process>,
    backbone: Backbone,
    /// The number of messages so far.
    sent: u64,
}

impl Lesson {
    async fn start(release: &Path) -> Lesson {
        let data = tempfile::tempdir().expect("a directory");
        let args = ["--regions", &REGIONS.join(",")];
        let mut lesson = Lesson {
            backbone: Backbone::start_by(Command::new(release), data, &args, &[]),
            replaced: BTreeMap::new(),
            sent: 0,
        };
        lesson
            .chat("hk", &mut lesson.join("sg", "lesson").await)
            .await;
        lesson
    }

    /// Replaces every process, in the order of docs/operator/upgrades.md. A viewer and a member stay connected until it is
    /// the turn of their edge or the publisher's.
    async fn roll_to(&mut self, release: &Path, after_controller: impl AsyncFnOnce(&Backbone)) {
        let mut viewer = watch(&self.backbone, "sg").await;
        let mut member = self.join("sg", "lesson").await;
        runs_on(&mut viewer, 1_000).await;
        self.replace(release, CONTROLLER).await;
        after_controller(&self.backbone).await;
        self.chat("cn-shanghai", &mut member).await;
        runs_on(&mut viewer, 1_000).await;

        let relays = REGIONS.map(|region| self.backbone.region(region).relay);
        let edges = ["cn-shanghai", "hk", "sg"].map(|region| self.backbone.region(region).edge);
        for node in relays.iter().chain(&edges[..1]) {
            self.replace(release, node).await;
            self.chat("cn-shanghai", &mut member).await;
            runs_on(&mut viewer, 1_000).await;
        }
        // An edge of one release plays the stream of the other.
        let mut newcomer = watch(&self.backbone, "cn-shanghai").await;
        let live = newcomer.next_video().await.expect("a frame").timestamp;
        let reached = viewer.next_video().await.expect("a frame").timestamp;
        runs_on(&mut viewer, live.saturating_sub(reached) + 1_000).await;
        runs_on(&mut newcomer, 1_000).await;
        drop((viewer, newcomer, member));
        self.start_a_class("cn-shanghai", "sg").await;

        for edge in &edges[1..] {
            self.replace(release, edge).await;
        }
        self.backbone.await_snapshots().await;
        runs_on(&mut watch(&self.backbone, "sg").await, 1_000).await;
        self.chat("hk", &mut self.join("sg", "lesson").await).await;
        let kept = self.backbone.api("/api/v1/rooms/lesson/messages").await;
        let bodies = items(&kept["messages"])
            .iter()
            .filter_map(|message| message["body"].as_u64());
        assert!(bodies.eq(1..=self.sent), "{kept}");
    }

    /// In a new room, a teacher's video and message reach a student.
    async fn start_a_class(&self, teacher_at: &str, student_at: &str) {
        let room = format!("class-{}", self.sent);
        let [ingest, edge] = [teacher_at, student_at].map(|it| self.backbone.region(it));
        let encoder = Encoder::start(&format!("{}/live/{room}/teacher", ingest.rtmp)).await;
        let _encoder = encoder.expect("the edge accepts a publisher");
        let mut viewer = Viewer::once_live(&format!("{}/live/{room}/teacher.flv", edge.http)).await;
        let mut frames = Vec::new();
        for _ in 0..10 {
            let frame = within("a frame", viewer.next_video()).await;
            frames.push(frame.expect("the viewer stays"));
        }
        assert_intact(&frames, 110);
        let mut student = self.join(student_at, &room).await;
        say(self.join(teacher_at, &room).await, 1, &mut student).await;
    }

    async fn replace(&mut self, release: &Path, node: &str) {
        self.restart(release, node, Stdio::inherit()).await;
        self.await_service(node).await;
    }

    /// Starts a node's configuration and data with another binary.
    async fn restart(&mut self, release: &Path, node: &str, log: Stdio) {
        match self.replaced.remove(node) {
            Some(mut process) => {
                process.signal("TERM");
                assert!(process.wait().success(), "{node}");
            }
            None => stop(&self.backbone, node).await,
        }
        let role = node.rsplit('-').nth(1).expect("a name such as hk-edge-1");
        let mut command = Command::new(release);
        command
            .args([role, "--config"])
            .arg(self.config(node))
            .env("LONGSPAN_TRANSCODING_JOBS", "0")
            .stderr(log);
        self.replaced
            .insert(node.to_owned(), Process::spawn(node, &mut command));
    }

    /// Waits as an operator does after a restart.
    async fn await_service(&self, node: &str) {
        let config = fs::read_to_string(self.config(node)).expect("a configuration");
        let config: toml::Table = config.parse().expect("TOML");
        let admin = config["admin"]["listen"].as_str().expect("an address");
        let url = format!("http://{admin}/readyz");
        eventually(&format!("{node} is ready"), async || {
            http::get(&url)
                .await
                .is_ok_and(|answer| answer.status == 200)
        })
        .await;
        for (list, least, state) in [("nodes", 2 * REGIONS.len(), "up"), ("groups", 1, "whole")] {
            eventually(&format!("all {list} are {state}"), async || {
                let all = self.backbone.api(&format!("/api/v1/{list}")).await;
                items(&all).len() >= least && items(&all).iter().all(|one| one["state"] == state)
            })
            .await;
        }
    }

    fn config(&self, node: &str) -> PathBuf {
        let data = self.backbone.data();
        data.join(format!("nodes/{node}/config.toml"))
    }

    async fn join(&self, region: &str, room: &str) -> Member {
        let session = format!("{:032x}", rand::random::<u128>());
        Member::join(&self.backbone.region(region).http, room, &session).await
    }

    /// A new member in this region sends the lesson's next message, and the listener receives it.
    async fn chat(&mut self, region: &str, listener: &mut Member) {
        self.sent += 1;
        say(self.join(region, "lesson").await, self.sent, listener).await;
    }
}

async fn say(mut sender: Member, body: u64, listener: &mut Member) {
    let message = json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": body });
    sender.send(message).await;
    until(&mut sender, |answer| answer["t"] == "ack").await;
    until(listener, |received| {
        let mut events = items(&received["evs"]).iter().chain([received]);
        events.any(|event| event["body"] == body)
    })
    .await;
}

async fn until(member: &mut Member, is_wanted: impl Fn(&Value) -> bool) {
    while !is_wanted(&member.next().await.expect("the member stays")) {}
}
