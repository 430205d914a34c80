//! Claims: two publishers of one stream, and lost controllers.

use longspan_edge::Limits;
use serde_json::json;

use super::{
    backbone::Backbone,
    client::{
        Answer, LESSON, get, get_once_there, get_until, last_words, packets, publish, run, token,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_with_the_same_identity_takes_over_and_viewers_stay() {
    let backbone = Backbone::open().await;
    let first = publish(&backbone.rtmp("math/teacher"));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    let url = backbone.http("/live/math/teacher.flv");
    // More packets than the first publisher sends.
    let viewer = tokio::spawn(async move { packets(&url, 100).await });
    let watched = |room: &Answer| room.json()["streams"][0]["viewers"] == 1;
    get_until(&backbone, "/rooms/math", watched).await;
    let _second = publish(&backbone.rtmp("math/teacher"));
    let errors = last_words(first).await;
    assert!(errors.contains("took over the stream"), "{errors}");
    assert_eq!(viewer.await.unwrap().len(), 100);
    let room = get(&backbone, "/rooms/math").await.json();
    assert_eq!(room["streams"][0]["generation"], "0.2");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_identity_is_refused_while_the_stream_is_held() {
    let backbone = Backbone::with(false, Limits::default()).await;
    let url = |identity| {
        let token = token(identity, json!({}));
        backbone.rtmp(&format!("math/teacher?token={token}"))
    };
    let _first = publish(&url("anna"));
    let watch = token("watcher", json!({"canPublish": false}));
    let playlist = format!("/hls/math/teacher/index.m3u8?token={watch}");
    let playlist = get_once_there(&backbone, &playlist).await;
    let file = playlist.text().lines().find(|line| !line.starts_with('#'));
    assert!(file.unwrap().ends_with(&format!("?token={watch}")));
    let errors = last_words(publish(&url("bert"))).await;
    assert!(errors.contains("published by another identity"), "{errors}");
    let errors = last_words(publish(
        &backbone.rtmp(&format!("math/teacher?token={watch}")),
    ))
    .await;
    assert!(errors.contains("canPublish is false"), "{errors}");
    let errors = last_words(publish(&backbone.rtmp("math/teacher"))).await;
    assert!(errors.contains("a token is required"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ended_stream_is_released() {
    let backbone = Backbone::open().await;
    let mut publisher = publish(&backbone.rtmp("math/teacher"));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    publisher.kill().await.unwrap();
    let has_no_streams = |room: &Answer| room.json()["streams"][0].is_null();
    get_until(&backbone, "/rooms/math", has_no_streams).await;
    assert_eq!(get(&backbone, "/live/math/teacher.flv").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_lost_by_the_controllers_is_claimed_again_and_viewers_stay() {
    let backbone = Backbone::open().await;
    let generation = |wanted: &'static str| {
        move |room: &Answer| room.json()["streams"][0]["generation"] == wanted
    };
    let _first = publish(&backbone.rtmp("math/teacher"));
    get_until(&backbone, "/rooms/math", generation("0.1")).await;
    let _second = publish(&backbone.rtmp("math/teacher"));
    get_until(&backbone, "/rooms/math", generation("0.2")).await;
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    let url = backbone.http("/live/math/teacher.flv");
    // Plays longer than the edge waits before it claims the stream again.
    let viewer = tokio::spawn(async move { packets(&url, 150).await });
    let watched = |room: &Answer| room.json()["streams"][0]["viewers"] == 1;
    get_until(&backbone, "/rooms/math", watched).await;
    backbone.controller.restore("math", "teacher");
    get_until(&backbone, "/rooms/math", generation("0.3")).await;
    let played = viewer.await.unwrap();
    let lesson = packets(LESSON, 10_000).await;
    assert_eq!(played.len(), 150);
    assert!(played.iter().all(|packet| lesson.contains(packet)));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_controller_streams_continue_and_new_ones_are_refused() {
    let backbone = Backbone::open().await;
    let _publisher = publish(&backbone.rtmp("math/teacher"));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    backbone.stop_controller();
    assert_eq!(
        packets(&backbone.http("/live/math/teacher.flv"), 60)
            .await
            .len(),
        60
    );
    let errors = last_words(publish(&backbone.rtmp("math/student"))).await;
    assert!(errors.contains("no controller responds"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_codec_is_refused_by_name() {
    let backbone = Backbone::open().await;
    let url = backbone.rtmp("math/teacher");
    let source = "testsrc2=size=64x64:rate=10:duration=20";
    let args = [
        "-re", "-f", "lavfi", "-i", source, "-c:v", "flv1", "-f", "flv", &url,
    ];
    let (success, _, errors) = run(&args).await;
    assert!(!success);
    assert!(
        errors.contains("Sorenson H.263 is not supported"),
        "{errors}"
    );
}
