//! A relay is restarted under a running lesson.

use std::{collections::BTreeSet, time::Duration};

use longspan_tests::eventually;

use crate::kit::{
    backbone::Backbone,
    flv::{Viewer, runs_on},
    http,
    process::signal,
};

const PATIENCE: Duration = Duration::from_secs(60);
pub const REGIONS: [&str; 3] = ["hk", "sg", "cn-shanghai"];

pub async fn watch(backbone: &Backbone, region: &str) -> Viewer {
    let url = format!("{}/live/lesson/teacher.flv", backbone.region(region).http);
    eventually("a viewer", PATIENCE, async || Viewer::open(&url).await.ok()).await
}

/// Ends a node as a service manager does, and waits until it is gone.
pub async fn stop(backbone: &Backbone, node: &str) {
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
