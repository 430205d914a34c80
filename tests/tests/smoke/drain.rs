//! A relay is drained under a running lesson.

use longspan_tests::eventually;
use serde_json::Value;

use crate::kit::{
    backbone::Backbone,
    flv::{Viewer, runs_on},
    media,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_is_drained_and_its_viewers_continue() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,hk,sg"]);
    let from = backbone.region("cn-shanghai");
    let hk = backbone.region("hk");
    let url = format!("{}/live/class/teacher.flv", backbone.region("sg").http);
    let near = format!("{}/live/class/teacher.flv", hk.http);
    let _publisher = media::publish(&format!("{}/live/class/teacher", from.rtmp), None);
    let (mut viewer, mut in_hk) = (
        Viewer::once_live(&url).await,
        Viewer::once_live(&near).await,
    );
    runs_on(&mut viewer, 3_000).await;
    runs_on(&mut in_hk, 1_000).await;

    let no_spare = "left with 2 of 3 replicas";
    eventually("the dry run warns", async || {
        let (_, plan, _) = backbone.run(&["node", "drain", &hk.relay, "--dry-run"]);
        plan.contains(no_spare)
    })
    .await;
    let plan = backbone.run(&["node", "drain", &hk.relay, "--dry-run", "-o", "json"]);
    let plan: Value = serde_json::from_str(&plan.1).unwrap_or_else(|e| panic!("{e}: {plan:?}"));
    assert_eq!(plan["edges"][0], hk.edge.as_str(), "{plan:#}");
    let nodes = backbone.api("/api/v1/nodes").await;
    let state = |nodes: &Value, id: &str| {
        let found = nodes
            .as_array()
            .and_then(|all| all.iter().find(|n| n["id"] == id).cloned());
        found.map(|node| node["state"].clone()).unwrap_or_default()
    };
    assert_eq!(state(&nodes, &hk.relay), "up", "a dry run changes nothing");

    let drained = tokio::task::spawn_blocking({
        let (data, relay) = (backbone.data().to_owned(), hk.relay.clone());
        move || {
            std::process::Command::new(crate::kit::command::binary())
                .args([
                    "node",
                    "drain",
                    &relay,
                    "--reason",
                    "new cables",
                    "--deadline",
                    "90s",
                ])
                .env("LONGSPAN_DATA_DIR", data)
                .output()
                .expect("longspan runs")
        }
    });
    let watching = async {
        loop {
            runs_on(&mut viewer, 1_000).await;
            runs_on(&mut in_hk, 1_000).await;
        }
    };
    let told = tokio::select! {
        never = watching => never,
        told = drained => told.expect("it ends"),
    };
    let (out, errors) = (
        String::from_utf8_lossy(&told.stdout).into_owned(),
        String::from_utf8_lossy(&told.stderr).into_owned(),
    );
    assert_eq!(told.status.code(), Some(0), "{out}{errors}");
    assert!(out.contains("drained"), "{out}");
    assert!(errors.contains(no_spare), "{errors}");
    runs_on(&mut viewer, 2_000).await;
    runs_on(&mut in_hk, 2_000).await;
    let nodes = backbone.api("/api/v1/nodes").await;
    assert_eq!(state(&nodes, &hk.relay), "drained");
    let trace = backbone.run(&["room", "trace", "class"]);
    assert!(!trace.1.contains(&hk.relay), "{}", trace.1);
    let audit = backbone.run(&["audit", "ls"]);
    assert!(audit.1.contains("new cables"), "{}", audit.1);

    backbone.run_ok(&["node", "undrain", &hk.relay, "--reason", "done"]);
    eventually("the edge comes back", async || {
        let nodes = backbone.api("/api/v1/nodes").await;
        let all = nodes.as_array()?.iter();
        let edge = all.clone().find(|n| n["id"] == hk.edge.as_str())?;
        (edge["attached"][0] == hk.relay.as_str()).then_some(())
    })
    .await;
    runs_on(&mut in_hk, 2_000).await;
}
