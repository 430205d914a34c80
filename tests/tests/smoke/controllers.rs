//! Several controllers over one etcd: the leading one is killed under a running lesson.

use std::time::Instant;

use longspan_tests::{etcd::Etcd, eventually, process::signal};
use serde_json::Value;
use tempfile::TempDir;

use crate::kit::{
    controllers::{Controller, TOKEN, start},
    flv::{Viewer, runs_on},
    media,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_leading_controller_is_killed_and_no_route_changes() {
    let etcd = Etcd::start();
    let folder: TempDir = tempfile::tempdir().expect("a folder");
    let controllers = ["controller-8", "controller-9"].map(Controller::plan);
    let (backbone, _processes) = start(&etcd, folder.path(), &controllers, "cn-shanghai,hk,sg");

    let from = backbone.region("cn-shanghai");
    let to = backbone.region("sg");
    let url = format!("{}/live/class/teacher.flv", to.http);
    let _publisher = media::publish(&format!("{}/live/class/teacher", from.rtmp), None);
    let mut viewer = Viewer::once_live(&url).await;
    runs_on(&mut viewer, 5_000).await;
    let before = backbone.api("/api/v1/topology").await["routes"].clone();
    let way = backbone.path("sg", "class", "teacher").await;
    assert!(!way.is_empty());

    signal(backbone.child("controller-1"), "KILL");
    let killed = Instant::now();
    let next = async || {
        for controller in &controllers {
            let all = controller.leads("/api/v1/controllers").await;
            if all.is_some_and(|all| all["leader"] == *controller.id) {
                return Some((controller, controller.leads("/api/v1/topology").await?));
            }
        }
        None
    };
    let (leader, _) = eventually("another controller leads", next).await;
    println!(
        "another controller leads {:?} after kill -9",
        killed.elapsed()
    );
    let nodes = eventually("all nodes came to it, and took its table", async || {
        let nodes = leader.leads("/api/v1/nodes").await?;
        let all = nodes.as_array()?.iter();
        let is_in = |n: &Value| n["up"] == true && n["table_acked"].is_string();
        (nodes.as_array()?.len() == 6 && all.clone().all(is_in)).then_some(nodes)
    })
    .await;
    println!(
        "all {} nodes are back after {:?}",
        nodes.as_array().map_or(0, Vec::len),
        killed.elapsed()
    );
    runs_on(&mut viewer, 8_000).await;
    let after = leader.leads("/api/v1/topology").await.expect("it leads")["routes"].clone();
    assert_eq!(after, before, "a new leader is no reason to move");
    assert_eq!(backbone.path("sg", "class", "teacher").await, way);

    let follower = controllers.iter().find(|it| it.id != leader.id);
    let url = format!("http://{}", follower.expect("a follower").http);
    for (command, expected) in [
        ("status", format!("{} (leader)", leader.id)),
        ("status", "controller-1 (unreachable)".to_owned()),
        (
            "events --limit 500",
            "node hk-relay-1: connected".to_owned(),
        ),
    ] {
        let args: Vec<&str> = command.split(' ').chain(["--controller", &url]).collect();
        let mut command = crate::kit::command::longspan(&args);
        let output = command.env("LONGSPAN_ADMIN_TOKEN", TOKEN).output();
        let output = output.expect("longspan runs");
        let out = String::from_utf8_lossy(&output.stdout);
        assert!(out.contains(&expected), "{expected} is not in {output:?}");
    }
    drop(etcd);
}
