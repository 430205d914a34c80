//! Edges that get only the nodes and routes which they need, as in a large backbone.

use std::time::Duration;

use longspan_tests::eventually;
use serde_json::Value;

use super::{
    controllers::{Controller, runs_on, start_with},
    flv::Viewer,
    http, media,
    messages::Member,
    process::signal,
    store::Etcd,
};

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_gets_the_paths_of_its_rooms_also_from_a_new_leader() {
    let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let standby = [Controller::plan("controller-8")];
    let env = [("LONGSPAN_CONTROLLER_LARGE_BACKBONE", "0")];
    let (backbone, _standby) =
        start_with(&etcd, folder.path(), &standby, "cn-shanghai,hk,sg", &env);
    let student = backbone.region("sg");
    let has_path = async |region: &str| {
        let state = http::get(&format!("{}/debug/state", student.edge_admin)).await;
        let state = state.expect("the edge answers").json();
        state["table"]["paths"][backbone.region(region).relay].is_array()
    };
    let lesson = async |region: &str| {
        let teacher = backbone.region(region);
        let publisher = media::publish(&format!("{}/live/{region}/teacher", teacher.rtmp), None);
        let join = async |http| Member::join(http, region, &"0a".repeat(16)).await;
        let member = eventually("the teacher joins", PATIENCE, async || {
            join(&teacher.http).await
        })
        .await;
        let url = format!("{}/live/{region}/teacher.flv", student.http);
        let viewer = eventually("a viewer", PATIENCE, async || Viewer::open(&url).await.ok()).await;
        let join = async || Member::join(&student.http, region, &"0b".repeat(16)).await;
        eventually("the student joins", PATIENCE, join).await;
        (viewer, publisher, member)
    };

    let mut first = lesson("cn-shanghai").await;
    runs_on(&mut first.0, 2_000).await;
    assert!(has_path("cn-shanghai").await && !has_path("hk").await);
    assert!(
        !backbone
            .path("sg", "cn-shanghai", "teacher")
            .await
            .is_empty()
    );

    signal(backbone.child("controller-1"), "KILL");
    runs_on(&mut first.0, 6_000).await;
    eventually("all nodes are back", PATIENCE, async || {
        let nodes = standby[0].leads("/api/v1/nodes").await?;
        let is_back = |node: &Value| node["up"] == true && node["table_acked"].is_string();
        nodes.as_array()?.iter().all(is_back).then_some(())
    })
    .await;
    let mut second = lesson("hk").await;
    runs_on(&mut second.0, 2_000).await;
    assert!(has_path("hk").await);
}
