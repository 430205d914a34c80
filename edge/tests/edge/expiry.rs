//! Sessions end with the token that began them, with the reason where the protocol has a place for it.

use std::time::SystemTime;

use longspan_edge::Limits;
use longspan_proto::user_token::LEEWAY;
use serde_json::json;

use super::{
    backbone::Backbone,
    client::{claims, get, get_once_there, publish, run, sign, token},
    rtmp::Client,
};

/// A token whose session ends in this many seconds.
pub fn ending_in(seconds: u64) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let mut claims = claims("anna");
    // With a fraction, as Python's time.time() gives it.
    claims["exp"] = json!(now.unwrap().as_secs_f64() + seconds as f64 - LEEWAY as f64);
    sign(&claims)
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_leave_with_their_token() {
    let backbone = Backbone::with(false, Limits::default()).await;
    let teacher = token("ms-li", json!({}));
    let _publisher = publish(&backbone.rtmp(&format!("math/teacher?token={teacher}")));
    let playlist = format!("/hls/math/teacher/index.m3u8?token={teacher}");
    get_once_there(&backbone, &playlist).await;

    let short = ending_in(6);
    let path = |path: &str| format!("{path}?token={short}");
    let rtmp = backbone.rtmp(&path("math/teacher"));
    let played = ["-i", &rtmp, "-f", "null", "-"];
    let [flv, mp4, events] = [
        "/live/math/teacher.flv",
        "/live/math/teacher.mp4",
        "/rooms/math/events",
    ]
    .map(path);
    // Each of these answers ends by itself.
    let (flv, mp4, events, (_, _, rtmp)) = tokio::join!(
        get(&backbone, &flv),
        get(&backbone, &mp4),
        get(&backbone, &events),
        run(&played),
    );
    for answer in [&flv, &mp4, &events] {
        assert_eq!(answer.status, 200, "{}", answer.headers);
        assert!(!answer.body.is_empty());
    }
    assert!(rtmp.contains("the token has expired"), "{rtmp}");
    let refused = get(&backbone, &path("/hls/math/teacher/index.m3u8")).await;
    assert_eq!(
        (refused.status, refused.json()["error"].as_str()),
        (401, Some("token_invalid"))
    );
    get_once_there(&backbone, &playlist).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_leaves_with_its_token_and_comes_back_with_a_new_one() {
    let backbone = Backbone::with(false, Limits::default()).await;
    let key = |token: &str| format!("math/teacher?token={token}");
    let mut first = Client::publish(&backbone, "live", &key(&ending_in(5))).await;
    assert_eq!(first.status().await.0, "NetStream.Publish.Start");
    let (code, why) = first.status().await;
    assert_eq!(code, "NetStream.Publish.Denied");
    assert!(why.contains("expired"), "{why}");
    let mut second = Client::publish(&backbone, "live", &key(&token("anna", json!({})))).await;
    assert_eq!(second.status().await.0, "NetStream.Publish.Start");
}
