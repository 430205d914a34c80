//! The disks of relays are full, and have room again: rooms go on as soon as they can, with all that was acknowledged,
//! and lessons notice nothing.

use longspan_tests::{eventually, http};
use serde_json::{Value, json};

use crate::kit::{
    backbone::{Backbone, Region},
    flv::{Viewer, runs_on},
    member::Member,
};

const REGIONS: [&str; 3] = ["hk", "sg", "jp-tokyo"];
const RELAYS: [&str; 3] = ["hk-relay-1", "sg-relay-1", "jp-tokyo-relay-1"];
const FULL: &str = "No space left on device";

/// A member who publishes, and what it hears of the room.
struct Talker {
    member: Member,
    n: u64,
    /// What was said, in the room's order.
    heard: Vec<u64>,
}

impl Talker {
    /// Publishes the next message, or the same one again: nothing, or why it was not taken.
    async fn publish(&mut self, n: u64) -> Option<Value> {
        // Soon more than what is free within a full file.
        let body = json!({ "n": n, "filling": "x".repeat(10_000) });
        let message = json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": body });
        self.member.send(message).await;
        loop {
            let said = self.next().await;
            match said["t"].as_str() {
                Some("ack") => {
                    assert_eq!(said["n"], n);
                    self.n = n;
                    return None;
                }
                Some("err") => return Some(said),
                _ => {}
            }
        }
    }

    async fn next(&mut self) -> Value {
        let said = self.member.next().await.expect("the edge stays");
        let events = match said["t"].as_str() {
            Some("ev") => vec![said.clone()],
            Some("evs") => said["evs"].as_array().expect("evs").clone(),
            _ => Vec::new(),
        };
        let numbers = events.iter().map(|event| &event["body"]["n"]);
        self.heard
            .extend(numbers.map(|n| n.as_u64().expect("a number")));
        said
    }
}

async fn ready(relay: &Region) -> (u16, String) {
    let answer = http::get(&format!("{}/readyz", relay.relay_admin)).await;
    let answer = answer.expect("the relay answers");
    (answer.status, answer.text().into_owned())
}

/// Whether a relay leads the group of the only room.
async fn leads(relay: &Region) -> bool {
    let state = http::get(&format!("{}/debug/state", relay.relay_admin)).await;
    let group = &state.expect("the relay answers").json()["state"]["groups"][0];
    group["halted"] == "" && group["member"] == group["leader"]
}

#[tokio::test(flavor = "multi_thread")]
async fn rooms_leave_a_full_disk_and_come_back_when_there_is_room() {
    let backbone = Backbone::start_on_small_disks(&["--regions", &REGIONS.join(",")], &RELAYS);
    let relays = REGIONS.map(|name| backbone.region(name));
    let lesson = format!("{}/live/lesson/teacher.flv", relays[1].http);
    let mut viewer = Viewer::once_live(&lesson).await;
    let session = "0a".repeat(16);
    let member = Member::join(&relays[0].http, "talk", &session).await;
    let mut talker = Talker {
        member,
        n: 0,
        heard: Vec::new(),
    };
    assert_eq!(talker.publish(1).await, None);

    // One is full: another leads.
    let leader = eventually("somebody leads", async || {
        for (at, relay) in relays.iter().enumerate() {
            if leads(relay).await {
                return Some(at);
            }
        }
        None
    })
    .await;
    backbone.fill_disk(RELAYS[leader]);
    while ready(&relays[leader]).await.0 == 200 {
        assert_eq!(talker.publish(talker.n + 1).await, None);
    }
    let (status, why) = ready(&relays[leader]).await;
    assert_eq!(status, 503);
    assert!(why.contains("roomlog.redb") && why.contains(FULL), "{why}");
    for _ in 0..5 {
        assert_eq!(talker.publish(talker.n + 1).await, None);
    }
    let is_reduced =
        async || backbone.api("/api/v1/rooms/talk").await["placement"]["state"] == "reduced";
    eventually("its group is not called healthy", is_reduced).await;

    // All are: whoever publishes hears why.
    for relay in RELAYS {
        backbone.fill_disk(relay);
    }
    let refused = loop {
        if let Some(refused) = talker.publish(talker.n + 1).await {
            break refused;
        }
    };
    assert_eq!(refused["error"], "unavailable");
    let why = refused["message"].as_str().unwrap_or_default();
    assert!(why.contains(FULL), "{refused}");
    runs_on(&mut viewer, 3_300).await;

    // There is room again, and nobody does anything about it.
    let mut has_failed = Vec::new();
    for (relay, name) in relays.iter().zip(RELAYS) {
        // The last one may still have space in its file, and writes no more without a majority.
        has_failed.push(ready(relay).await.1.contains(FULL));
        backbone.free_disk(name);
    }
    assert!(has_failed.iter().filter(|it| **it).count() >= 2);
    while talker.publish(talker.n + 1).await.is_some() {}
    for relay in &relays {
        eventually("it is ready again", async || ready(relay).await.0 == 200).await;
    }
    assert_eq!(talker.publish(talker.n + 1).await, None);
    while talker.heard.last() != Some(&talker.n) {
        talker.next().await;
    }
    // Everything once, in order.
    assert!(
        talker.heard.iter().copied().eq(1..=talker.n),
        "{:?}",
        talker.heard
    );
    for (relay, has_failed) in relays.iter().zip(has_failed) {
        let log = backbone.data().join("nodes").join(&relay.relay);
        let log = std::fs::read_to_string(log.join("log.txt")).expect("its log");
        let lines = log
            .lines()
            .filter(|line| line.contains("cannot write the room log"));
        assert_eq!(lines.count(), usize::from(has_failed), "{log}");
    }
}
