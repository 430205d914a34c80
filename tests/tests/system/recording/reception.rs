//! A recorder that responds to the controller, but is cut off from the publisher.

use tempfile::TempDir;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_teacher_is_told_while_her_stream_reaches_no_recorder() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    configure(&backbone, "hk-edge-1", "enabled = false").await;
    run(&backbone, "recording policy --auto on");
    let (folder, edge) = (TempDir::new().unwrap(), backbone.region("hk"));
    let file = lesson(folder.path().join("lesson.flv"), 120, "64x64", 1);
    let _teacher = publish(&file, &format!("{}/live/math/teacher", edge.rtmp), 1);
    let link = link(&edge.http, "math").await;
    eventually("something is stored", async || {
        !items(&manifest(&link).await["streams"]).is_empty()
    })
    .await;

    for (verb, is_cut) in [("cut", true), ("restore", false)] {
        // Not the regions, because both edges keep their controller.
        for from in ["hk-edge-1", "hk-relay-1"] {
            for to in ["sg-edge-1", "sg-relay-1"] {
                run(&backbone, &format!("lab link {verb} {from} {to}"));
            }
        }
        newest(&backbone, "math", "the operator is told", |it| {
            has_problem(it, "sg-edge-1: it does not receive teacher") == is_cut
        })
        .await;
        eventually("the teacher is told", async || {
            backbone.room("hk", "math").await["recording_interrupted"] == is_cut
        })
        .await;
    }
}
