//! An earlier release is upgraded and rolled back, one process at a time, during a lesson.

use std::{collections::BTreeMap, path::Path, process::Command};

use longspan_tests::{eventually, http, process::Process};
use serde_json::{Value, json};

use super::recording::items;
use crate::{
    kit::{
        backbone::{Backbone, autonomy},
        command::binary,
        flv::runs_on,
        member::Member,
        releases,
    },
    smoke::restart::{REGIONS, stop, watch},
};

const CONTROLLER: &str = "controller-1";

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_release_is_upgraded_and_rolled_back() {
    let Some(previous) = releases::binary("previous") else {
        return;
    };
    let mut lesson = Lesson::start(&previous).await;
    lesson.roll_to(&binary()).await;
    lesson.roll_to(&previous).await;
}

/// The sample lesson, published in Hong Kong, with a chat.
pub struct Lesson {
    /// The processes that have replaced those of `up`.
    replaced: BTreeMap<String, Process>,
    backbone: Backbone,
    /// The number of messages so far.
    sent: u64,
    /// Its first release is older than 0.5.0.
    lacks_autonomy: bool,
}

impl Lesson {
    pub async fn start(release: &Path) -> Lesson {
        let data = tempfile::tempdir().expect("a directory");
        let args = ["--regions", &REGIONS.join(",")];
        let backbone = Backbone::start_by(Command::new(release), data, &args, &[]);
        let mut lesson = Lesson {
            lacks_autonomy: autonomy(&backbone.region("hk").edge_admin).await.is_null(),
            replaced: BTreeMap::new(),
            backbone,
            sent: 0,
        };
        lesson.chat("hk", &mut lesson.join("sg").await).await;
        lesson
    }

    /// Upgrades the controller and the publisher's region, and rolls them back to 0.3.0 before `autonomy` has switched on.
    pub async fn abandon_upgrade(&mut self, previous: &Path) {
        let hk = self.backbone.region("hk");
        for release in [&binary(), previous] {
            for (role, node) in [
                ("controller", CONTROLLER),
                ("relay", &hk.relay),
                ("edge", &hk.edge),
            ] {
                self.replace(release, role, node).await;
            }
            runs_on(&mut watch(&self.backbone, "sg").await, 1_000).await;
            self.chat("hk", &mut self.join("sg").await).await;
            self.assert_no_autonomy().await;
        }
    }

    async fn assert_no_autonomy(&self) {
        assert_eq!(self.backbone.snapshots().await, [false; 6]);
        let (code, ..) = self
            .backbone
            .run(&["room", "create", "art", "--home", "hk"]);
        assert_ne!(code, 0, "a home is stored while an older node runs");
    }

    /// Replaces every process, in the order of docs/operator/upgrades.md. A viewer and a member stay connected until it is
    /// the turn of their edge or the publisher's.
    pub async fn roll_to(&mut self, release: &Path) {
        let (mut viewer, mut member) = (watch(&self.backbone, "sg").await, self.join("sg").await);
        runs_on(&mut viewer, 1_000).await;
        let relays = REGIONS.map(|region| ("relay", self.backbone.region(region).relay));
        let edges = ["cn-shanghai", "hk", "sg"].map(|region| self.backbone.region(region).edge);
        let first = [("controller", CONTROLLER.to_owned())]
            .into_iter()
            .chain(relays);
        for (role, node) in first.chain([("edge", edges[0].clone())]) {
            self.replace(release, role, &node).await;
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
        let is_upgrade = release == binary();
        for edge in &edges[1..] {
            if is_upgrade && self.lacks_autonomy {
                self.assert_no_autonomy().await;
            }
            self.replace(release, "edge", edge).await;
        }
        if is_upgrade {
            self.backbone.await_snapshots().await;
        }
        runs_on(&mut watch(&self.backbone, "sg").await, 1_000).await;
        self.chat("hk", &mut self.join("sg").await).await;
        let kept = self.backbone.api("/api/v1/rooms/lesson/messages").await;
        let bodies = items(&kept["messages"])
            .iter()
            .filter_map(|message| message["body"].as_u64());
        assert!(bodies.eq(1..=self.sent), "{kept}");
    }

    /// Starts a node's configuration and data with another binary, and waits as an operator does after a restart.
    async fn replace(&mut self, release: &Path, role: &str, node: &str) {
        match self.replaced.remove(node) {
            Some(mut process) => {
                process.signal("TERM");
                assert!(process.wait().success(), "{node}");
            }
            None => stop(&self.backbone, node).await,
        }
        let config = self
            .backbone
            .data()
            .join("nodes")
            .join(node)
            .join("config.toml");
        let mut command = Command::new(release);
        command
            .args([role, "--config"])
            .arg(&config)
            .env("LONGSPAN_TRANSCODING_JOBS", "0");
        self.replaced
            .insert(node.to_owned(), Process::spawn(node, &mut command));
        let url = format!("http://{}/readyz", admin(&config));
        eventually(&format!("{node} is ready"), async || {
            http::get(&url)
                .await
                .is_ok_and(|answer| answer.status == 200)
        })
        .await;
        for (list, state) in [("nodes", "up"), ("groups", "whole")] {
            eventually(&format!("all {list} are {state}"), async || {
                let all = self.backbone.api(&format!("/api/v1/{list}")).await;
                all[0].is_object() && items(&all).iter().all(|one| one["state"] == state)
            })
            .await;
        }
    }

    async fn join(&self, region: &str) -> Member {
        let session = format!("{:032x}", rand::random::<u128>());
        Member::join(&self.backbone.region(region).http, "lesson", &session).await
    }

    /// A new member in this region sends the next message, and the listener receives it.
    async fn chat(&mut self, region: &str, listener: &mut Member) {
        self.sent += 1;
        let mut sender = self.join(region).await;
        let message =
            json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": self.sent });
        sender.send(message).await;
        until(&mut sender, |answer| answer["t"] == "ack").await;
        until(listener, |received| {
            let mut events = items(&received["evs"]).iter().chain([received]);
            events.any(|event| event["body"] == self.sent)
        })
        .await;
    }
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

async fn until(member: &mut Member, is_wanted: impl Fn(&Value) -> bool) {
    while !is_wanted(&member.next().await.expect("the member stays")) {}
}
