//! Events that only edges have, because their room has no log.

use std::fs;

use longspan_tests::{TIMEOUT, eventually, eventually_within};
use serde_json::json;
use tokio_tungstenite::connect_async;

use crate::{
    kit::backbone::Backbone,
    system::tenants::{Api, School},
};

fn has_stored(backbone: &Backbone, edge: &str, identity: &str) -> bool {
    let dir = backbone.data().join(format!("nodes/{edge}/data/events"));
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let complete = files.filter(|file| file.path().extension().is_none());
    let mut contents = complete.filter_map(|file| fs::read(file.path()).ok());
    contents.any(|content| String::from_utf8_lossy(&content).contains(identity))
}

#[tokio::test(flavor = "multi_thread")]
async fn two_edges_that_crashed_without_a_log_report_one_class_without_an_erased_student() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    backbone.await_snapshots().await;
    let school = School::create(&Api::admin(&backbone), "north").await;
    let api = &school.api;
    backbone.run_line("tenant set north --home sg");
    let homed = api.post("/rooms", json!({"room": "art"})).await;
    assert_eq!(homed["home"], "sg");
    eventually("the group at its home", async || {
        api.get("/rooms/art").await["placement"]["region"] == "sg"
    })
    .await;
    // The controller of `up` forgets its nodes when it restarts, so an erasure would not wait for them.
    backbone.run_line("lab node stop controller-1");

    let (hk, sg) = (backbone.region("hk"), backbone.region("sg"));
    let mut sockets = Vec::new();
    for (region, identity) in [(&sg, "anna"), (&sg, "erik"), (&hk, "benjamin")] {
        let (edge, token) = (
            region.http.replacen("http", "ws", 1),
            school.student("math", identity),
        );
        let url = format!("{edge}/rooms/math/messages?token={token}");
        sockets.push(eventually("admission", async || connect_async(&url).await.ok()).await);
        eventually("the join is on disk", async || {
            has_stored(&backbone, &region.edge, identity)
        })
        .await;
    }
    for step in ["kill hk-edge-1", "kill sg-edge-1", "continue controller-1"] {
        backbone.run_line(&format!("lab node {step}"));
    }
    // The controller first loses the term that it slept through.
    let erased = eventually("the erasure is stored", async || {
        let (status, erased) = api
            .try_post("/participants/erase", json!({"identity": "erik"}))
            .await;
        (status == 200).then_some(erased)
    })
    .await;
    for edge in [&hk.edge, &sg.edge] {
        backbone.run_line(&format!("lab node restart {edge}"));
    }

    let class = eventually_within(3 * TIMEOUT, "the class has ended", async || {
        let class = api.get("/classes").await["classes"][0].clone();
        class["ended_ms"].is_u64().then_some(class)
    })
    .await;
    assert_eq!(class["participants"], 2, "{class}");
    let events = api.get("/rooms/math/events").await;
    let events = events["events"].as_array().unwrap();
    let joins = events
        .iter()
        .filter(|event| event["type"] == "participant.joined");
    let identities = Vec::from_iter(joins.map(|event| &event["data"]["identity"]));
    assert_eq!(identities, ["anna", "benjamin"]);
    assert_eq!(events.len(), 6, "{events:?}");
    assert!(events[4]["data"]["at_ms"].as_u64() < erased["erasure"]["before_ms"].as_u64());
    assert!(!has_stored(&backbone, &sg.edge, ""));
}
