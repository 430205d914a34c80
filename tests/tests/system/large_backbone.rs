//! Edges that get only the nodes and routes which they need, as in a large backbone.

use longspan_tests::{etcd::Etcd, eventually, http, process::signal};
use serde_json::Value;

use crate::kit::{
    controllers::{Controller, start_with},
    flv::{Viewer, runs_on},
    media,
    member::Member,
};

/// A path that costs this much is in no table.
const LAST_RESORT_US: u64 = 1_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_gets_the_paths_of_its_rooms_also_from_a_new_leader() {
    let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let standby = [Controller::plan("controller-8")];
    let env = [("LONGSPAN_CONTROLLER_LARGE_BACKBONE", "0")];
    let regions = "cn-shanghai,hk,sg,de-frankfurt";
    let (backbone, _standby) = start_with(&etcd, folder.path(), &standby, regions, &env);
    let student = backbone.region("sg");
    let has_path = async |admin: &str, region: &str| {
        let state = http::get(&format!("{admin}/debug/state")).await;
        let state = state.expect("the node answers").json();
        let best = &state["state"]["table"]["paths"][backbone.region(region).relay][0];
        best["cost_us"]
            .as_u64()
            .is_some_and(|it| it < LAST_RESORT_US)
    };
    let gets_path = async |region: &str| {
        eventually("the edge has the path", async || {
            has_path(&student.edge_admin, region).await
        })
        .await;
    };
    let lesson = async |region: &str| {
        let teacher = backbone.region(region);
        let publisher = media::publish(&format!("{}/live/{region}/teacher", teacher.rtmp), None);
        let member = Member::join(&teacher.http, region, &"0a".repeat(16)).await;
        let url = format!("{}/live/{region}/teacher.flv", student.http);
        let viewer = Viewer::once_live(&url).await;
        Member::join(&student.http, region, &"0b".repeat(16)).await;
        (viewer, publisher, member)
    };

    eventually("only the relay has far paths", async || {
        let has = async |admin| has_path(admin, "de-frankfurt").await;
        has(&student.relay_admin).await && !has(&student.edge_admin).await
    })
    .await;
    let mut first = lesson("cn-shanghai").await;
    runs_on(&mut first.0, 2_000).await;
    gets_path("cn-shanghai").await;
    assert!(
        !backbone
            .path("sg", "cn-shanghai", "teacher")
            .await
            .is_empty()
    );

    signal(backbone.child("controller-1"), "KILL");
    runs_on(&mut first.0, 6_000).await;
    eventually("all nodes are back", async || {
        let nodes = standby[0].leads("/api/v1/nodes").await?;
        let is_back = |node: &Value| node["up"] == true && node["table_acked"].is_string();
        nodes.as_array()?.iter().all(is_back).then_some(())
    })
    .await;
    let mut second = lesson("de-frankfurt").await;
    runs_on(&mut second.0, 2_000).await;
    gets_path("de-frankfurt").await;
}
