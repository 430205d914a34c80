//! A relay is restarted under a running lesson.

use std::collections::BTreeSet;

use longspan_tests::{
    eventually, http,
    process::{is_alive, signal},
};

use crate::kit::{
    backbone::Backbone,
    flv::{Viewer, runs_on},
};

pub const REGIONS: [&str; 3] = ["hk", "sg", "cn-shanghai"];

pub async fn watch(backbone: &Backbone, region: &str) -> Viewer {
    let url = format!("{}/live/lesson/teacher.flv", backbone.region(region).http);
    Viewer::once_live(&url).await
}

/// Ends a node as a service manager does, and waits until it is gone.
pub async fn stop(backbone: &Backbone, node: &str) {
    let pid = backbone.child(node);
    signal(pid, "TERM");
    eventually("the node's end", async || !is_alive(pid)).await;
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
    backbone.run_ok(&["lab", "node", "restart", &relay]);
    runs_on(&mut viewer, 3_000).await;
}
