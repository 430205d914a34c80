//! `longspan up` is told to stop: every node ends by itself, whatever its links are like.

use std::time::Duration;

use crate::kit::{backbone::Backbone, flv::Viewer};

/// Five seconds (`messages.goaway_seconds`), and what a busy machine adds.
const STOP_DEADLINE: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn every_node_ends_by_itself_with_dead_and_with_young_connections() {
    let mut backbone = Backbone::start(&["--regions", "cn-shanghai,hk,sg"]);
    let url = format!("{}/live/lesson/teacher.flv", backbone.region("sg").http);
    let mut viewer = Viewer::once_live(&url).await;
    assert!(viewer.next_video().await.is_some());
    let lab = |args: &[&str]| {
        backbone.run_ok(&[&["lab"], args].concat());
    };
    // Packets between these go nowhere, those of the one that is back are seconds old, and this
    // one hears nothing at all until it is told to stop.
    lab(&["link", "cut", "cn-shanghai", "hk"]);
    lab(&["node", "restart", &backbone.region("sg").relay]);
    lab(&["node", "stop", &backbone.region("hk").edge]);
    backbone.process.signal("TERM");
    let status = backbone.process.wait_within(STOP_DEADLINE);
    // It is 1 where a node was killed, or ended with another code than 0.
    assert_eq!(status.code(), Some(0));
}
