//! Policies, directories that are not shared, and a removed tenant's store.

use std::{fs, sync::Arc};

use axum::{Router, routing::post};
use longspan_tests::eventually;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;

use super::*;

/// Collects the events of recordings.
pub async fn webhook(backbone: &Backbone) -> Arc<Mutex<Vec<Value>>> {
    webhook_for(backbone, |event| event["data"]["recording"].is_string()).await
}

/// Registers a webhook that keeps the wanted events.
pub async fn webhook_for(
    backbone: &Backbone,
    is_wanted: fn(&Value) -> bool,
) -> Arc<Mutex<Vec<Value>>> {
    let (events, listener) = (
        Arc::new(Mutex::new(Vec::new())),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    run(
        backbone,
        &format!("webhook create http://{}/", listener.local_addr().unwrap()),
    );
    let received = events.clone();
    let take = async move |body: String| {
        let event: Value = serde_json::from_str(&body).unwrap();
        received.lock().extend(Some(event).filter(is_wanted));
    };
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(take))).into_future());
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_with_another_directory_does_not_record_and_a_stop_overrides_the_policy() {
    let backbone = Backbone::start(&["--regions", "hk,sg"]);
    let other = backbone.data().join("other");
    configure(&backbone, "sg-edge-1", &format!("directory = {other:?}")).await;
    run(&backbone, "recording policy --auto on");
    let is_recorded = |it: &Value| !running(it).is_empty();
    let recording = newest(&backbone, "lesson", "it is recorded", is_recorded).await;
    assert_eq!(items(&recording["recorders"]).len(), 1, "{recording}");
    let link = link(&backbone.region("sg").http, "lesson").await;
    assert!(link.starts_with(&backbone.region("hk").http), "{link}");

    run(&backbone, "recording stop lesson");
    newest(&backbone, "lesson", "it has ended", |it| {
        it["state"] == "ready" || it["state"] == "failed"
    })
    .await;
    // The next leader knows of the stop, too.
    run(&backbone, "lab node restart controller-1");
    let started = eventually("another recording starts", async || {
        let (code, output, _) = backbone.run(&["recording", "start", "lesson", "-o", "json"]);
        (code == 0).then(|| serde_json::from_str::<Value>(&output).unwrap())
    })
    .await;
    assert!(
        started["started_by"] != "policy" && started["id"] != recording["id"],
        "{started}"
    );
    assert_eq!(
        items(&run(&backbone, "recording ls")["recordings"]).len(),
        2
    );

    // The command of the warning undoes a mistaken residency.
    run(&backbone, "recording policy --auto off");
    let confined = run(
        &backbone,
        "tenant set default --residency DE --residency-scope media --force --reason mistake",
    );
    assert!(
        text(&confined["impact"]["warning"]).contains("recordings (1)"),
        "{confined}"
    );
    newest(&backbone, "lesson", "the residency ends it", |it| {
        it["state"] != "recording"
    })
    .await;
    run(
        &backbone,
        &text(&confined["impact"]["undo"])["longspan ".len()..],
    );
    let next = newest(&backbone, "lesson", "its successor", |it| {
        it["state"] == "recording"
    })
    .await;
    assert!(
        next["id"] != started["id"] && next["started_by"] == started["started_by"],
        "{next}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_tenants_store_is_removed() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let secret = backbone.data().join("secret.txt");
    fs::write(&secret, "secret").unwrap();
    run(&backbone, "tenant create north");
    for (name, tenant) in [("common", ""), ("north", " --tenant north")] {
        let bucket = "--country HK --endpoint http://127.0.0.1:1 --bucket lessons --access-key key --skip-test";
        let secret = secret.display();
        run(
            &backbone,
            &format!("recording store set {name}{tenant} {bucket} --secret-key-file {secret}"),
        );
    }
    run(&backbone, "tenant rm north --force");
    eventually("only the common store is left", async || {
        let stores = run(&backbone, "recording store ls");
        items(&stores)
            .iter()
            .map(|it| text(&it["name"]))
            .eq(["common"])
    })
    .await;
}
