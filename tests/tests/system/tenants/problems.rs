//! The list of problems and the report, through real faults.

use std::sync::Arc;

use axum::{Json, Router, routing::post};
use longspan_tests::{eventually, http};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::{why::Lesson, *};

/// Waits until `status` lists a problem of this object that is accepted.
async fn listed(backbone: &Backbone, object: &str, accepts: impl Fn(&Value) -> bool) -> Value {
    eventually(object, async || {
        let status =
            serde_json::from_str::<Value>(&backbone.run(&["status", "-o", "json"]).1).ok()?;
        let mut all = status["problems"].as_array()?.iter();
        all.find(|it| it["object"] == object && accepts(it))
            .cloned()
    })
    .await
}

/// Sets the problem webhook. Returns what it receives.
async fn webhook(backbone: &Backbone) -> Arc<Mutex<Vec<Value>>> {
    let (notices, listener) = (
        Arc::<Mutex<Vec<Value>>>::default(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let url = format!("http://{}/secret", listener.local_addr().unwrap());
    let received = notices.clone();
    let take = async move |Json(notice): Json<Value>| received.lock().push(notice);
    tokio::spawn(axum::serve(listener, Router::new().route("/secret", post(take))).into_future());
    assert!(
        backbone
            .run_ok(&["problem-webhook", "set", &url])
            .contains("whsec_")
    );
    assert!(!backbone.run_line("problem-webhook show").contains("secret"));
    notices
}

#[tokio::test(flavor = "multi_thread")]
async fn a_problem_names_its_classes_and_outlasts_the_leader() {
    let lesson = Lesson::begin(Backbone::start(&["--no-sample", "--regions", "hk,sg"])).await;
    let backbone = &lesson.backbone;
    let notices = webhook(backbone).await;
    backbone.run_line("lab link degrade --rate 0.15 hk sg");
    let is_critical = |it: &Value| it["severity"] == "critical";
    let narrow = listed(backbone, "link hk ↔ sg", is_critical).await;
    assert_eq!(
        (&narrow["rooms"], &narrow["people"]),
        (&json!(["north/math"]), &json!(1)),
        "{narrow}"
    );
    let preview = narrow["command"].as_str().unwrap().replace("longspan ", "");
    backbone.run_line(&preview);

    let config = backbone.data().join("nodes/controller-1/config.toml");
    let config: toml::Table = std::fs::read_to_string(config).unwrap().parse().unwrap();
    let url = format!(
        "http://{}/metrics",
        config["admin"]["listen"].as_str().unwrap()
    );
    let is_shown = |line: &str| {
        line.starts_with("longspan_problem_classes{")
            && line.contains("link hk ↔ sg")
            && line.ends_with(" 1")
    };
    eventually("the metric", async || {
        http::get(&url).await.unwrap().text().lines().any(is_shown)
    })
    .await;

    backbone.run_line("node cordon hk-edge-1 --reason evening --owner ann");
    backbone.run_line("lab link restore hk sg");
    lesson.plays().await;
    backbone.run_line("lab node kill sg-edge-1");
    let dead = listed(backbone, "node sg-edge-1", is_critical).await;
    assert_eq!(
        (&dead["rooms"], &dead["is_last_known"]),
        (&json!(["north/math"]), &json!(true)),
        "{dead}"
    );

    eventually("the links are well", async || {
        !backbone.run(&["status"]).1.contains("link hk ↔ sg")
    })
    .await;
    // That is announced 30 s after the end, and a problem is stored after 15 s.
    let is_announced = |kind: &str, problem: &Value| {
        let is_it = |it: &Value| {
            it["type"] == kind
                && it["data"]["id"] == problem["id"]
                && it["data"]["rooms"] == problem["rooms"]
        };
        notices.lock().iter().any(is_it)
    };
    eventually("the notice of its end", async || {
        is_announced("problem.ended", &narrow)
    })
    .await;
    assert!(is_announced("problem.began", &dead) || is_announced("problem.worsened", &dead));
    backbone.run_line("lab node restart controller-1");
    listed(backbone, "node sg-edge-1", |it| {
        it["id"] == dead["id"] && it["classes"] == 1
    })
    .await;
    let report = backbone.run(&["report"]).1;
    for expected in [
        "critical  link hk ↔ sg",
        "round trip up to",
        "north/math",
        "cordon set by ann: evening",
    ] {
        assert!(report.contains(expected), "no {expected} in {report}");
    }
}
