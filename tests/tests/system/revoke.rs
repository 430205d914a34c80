//! An edge that was stolen is shut out under a running lesson.

use std::time::Duration;

use longspan_tests::{eventually, eventually_within, http};
use serde_json::Value;

use crate::kit::{
    backbone::Backbone,
    flv::{Viewer, runs_on},
    media,
};

/// How long a stolen node may take part at most.
const REVOCATION_DEADLINE: Duration = Duration::from_secs(10);

/// Whether a relay is connected to a node.
async fn is_connected(relay_admin: &str, node: &str) -> Option<bool> {
    let state = http::get(&format!("{relay_admin}/debug/state"))
        .await
        .ok()?;
    let state = state.json();
    let peers = state["state"]["peers"].as_array()?;
    Some(peers.iter().any(|peer| peer["node"] == node))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_edge_is_out_while_a_stream_runs_through_it_until_that_is_undone() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (hk, sg) = (backbone.region("hk"), backbone.region("sg"));
    let _publisher = media::publish(&format!("{}/live/class/teacher", hk.rtmp), None);
    let watch = async |edge: &str| {
        let url = format!("{edge}/live/class/teacher.flv");
        let open = async || Viewer::open(&url).await.ok();
        eventually("a viewer", open).await
    };
    let (mut near, mut stolen) = (watch(&hk.http).await, watch(&sg.http).await);
    runs_on(&mut near, 1_000).await;
    runs_on(&mut stolen, 1_000).await;
    let mut stranded = media::publish(&format!("{}/live/other/teacher", sg.rtmp), None);
    let other = format!("{}/live/other/teacher.flv", sg.http);
    Viewer::once_live(&other).await;
    let stolen = stolen.record();
    let relays = [&hk.relay_admin, &sg.relay_admin];

    let revoked = backbone.run(&["node", "revoke", &sg.edge, "--reason", "stolen"]);
    assert_eq!(revoked.0, 0, "{}", revoked.2);
    let is_out = async || {
        for relay in relays {
            if is_connected(relay, &sg.edge).await? {
                return None;
            }
        }
        Some(())
    };
    eventually_within(REVOCATION_DEADLINE, "no relay is connected to it", is_out).await;
    let listed = async || {
        let nodes = backbone.api("/api/v1/nodes").await;
        let node = nodes
            .as_array()?
            .iter()
            .find(|node| node["id"] == *sg.edge)?;
        (node["state"] == "revoked").then(|| node.clone())
    };
    let node: Value =
        eventually_within(REVOCATION_DEADLINE, "it is listed as revoked", listed).await;
    assert_eq!(node["revoked"]["reason"], "stolen");
    let have_left = async || stolen.is_over() && !stranded.is_running();
    eventually("its users are disconnected", have_left).await;
    let refused = http::get(&other).await.unwrap();
    assert_eq!(refused.status, 307, "new users are sent elsewhere");
    // Others notice nothing.
    runs_on(&mut near, 1_000).await;

    // The relay knows it from its disk, the controller from its store.
    for node in [&sg.relay, "controller-1"] {
        let restarted = backbone.run(&["lab", "node", "restart", node]);
        assert_eq!(restarted.0, 0, "{}", restarted.2);
    }
    eventually("the relay refuses it again", async || {
        let refused = http::scrape(
            &sg.relay_admin,
            "longspan_rejected_total",
            &["reason=\"revoked\""],
        )
        .await;
        refused.filter(|refused| *refused > 0.0)
    })
    .await;
    is_out().await.expect("it is still out");
    eventually("the controller lists it", listed).await;

    let undone = backbone.run(&["node", "unrevoke", &sg.edge, "--reason", "found"]);
    assert_eq!(undone.0, 0, "{}", undone.2);
    runs_on(&mut watch(&sg.http).await, 1_000).await;
}
