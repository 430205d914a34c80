//! The end of a recorded class, when an edge or the controller learns of it late.

use serde_json::json;

use super::*;
use crate::{
    kit::rtmp::Encoder,
    system::tenants::{Api, School},
};

/// The video frames of a recording, as their positions in the [clip](Encoder::clip).
fn frames(backbone: &Backbone, recording: &Value) -> Vec<usize> {
    let [clip, _] = hashes(Encoder::clip());
    let link = run(
        backbone,
        &format!("recording link {}", text(&recording["id"])),
    );
    let [video, _] = hashes(format!(
        "{}streams/teacher/download.mp4",
        text(&link["url"])
    ));
    let position = |hash| clip.iter().position(|own| own == hash);
    video.iter().filter_map(position).collect()
}

async fn await_frames(encoder: &Encoder, count: usize) {
    eventually("the frames are sent", async || {
        encoder.pictures().len() >= count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_that_wait_at_a_paused_edge_when_the_class_ends_are_recorded() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let edge = backbone.region("hk");
    run(&backbone, "recording policy --auto on");
    let url = format!("{}/live/math/teacher", edge.rtmp);
    let encoder = Encoder::start(&url).await.unwrap();
    link(&edge.http, "math").await;
    await_frames(&encoder, 10).await;

    run(&backbone, &format!("lab node stop {}", edge.edge));
    let sent = encoder.pictures().len() + 20;
    await_frames(&encoder, sent + 1).await;
    backbone.run(&["room", "end", "math"]);
    run(&backbone, &format!("lab node continue {}", edge.edge));

    let stored = newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;
    let recorded = frames(&backbone, &stored);
    assert!(
        (0..sent).all(|it| recorded.contains(&it)),
        "{sent}: {recorded:?}"
    );
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_class_that_follows_an_end_behind_a_closed_border_gets_its_own_recordings() {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk,cn-shanghai"]);
        let [abroad, behind] = ["hk", "cn-shanghai"].map(|it| backbone.region(it));
        let api = Api::admin(&backbone);
        let key = api.post("/keys", json!({"tenant": "default"})).await;
        let school = School { api, key };
        backbone.await_snapshots().await;
        run(&backbone, "recording policy --auto on");
        let url = |rtmp: &str| format!("{rtmp}/live/math/teacher");
        let first = Encoder::start(&url(&behind.rtmp)).await.unwrap();
        let is_copied = |it: &Value| running(it).len() == 2;
        let id = newest(&backbone, "math", "both edges record", is_copied).await["id"].clone();
        await_frames(&first, 30).await;

        run(&backbone, "lab link cut hk cn-shanghai");
        let teacher = Api {
            base: behind.http.clone(),
            token: school.teacher("math", "anna"),
        };
        teacher.post("/rooms/math/end", json!({})).await;
        let next = eventually("the stream is free", async || {
            Encoder::start_at(&url(&abroad.rtmp), 30).await
        })
        .await;
        await_frames(&next, 150).await;
        run(&backbone, "lab link restore hk cn-shanghai");

        let all = eventually("the first one has a sequel", async || {
            let all = backbone.api("/api/v1/recordings").await;
            let all = items(&all["recordings"]).to_vec();
            let ready = all.iter().filter(|it| it["state"] == "ready");
            (ready.count() == 2 && all.len() == 3).then_some(all)
        })
        .await;
        assert!(!next.is_over());
        assert_eq!(all[2]["id"], id);
        assert!(frames(&backbone, &all[2]).iter().all(|it| *it < 300));
        let sequel = all.iter().find(|it| has_problem(it, text(&id))).unwrap();
        assert_eq!(frames(&backbone, sequel)[..140], Vec::from_iter(300..440));
    }
}
