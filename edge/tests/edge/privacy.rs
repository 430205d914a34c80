//! What LiveKit's grants and subscription permissions mean for the other protocols.

use http_body_util::BodyExt;
use longspan_access::auth::Verb;
use longspan_edge::Limits;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::publish::Options;
use longspan_tests::{eventually, http::Request, within};
use serde_json::json;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    audio::publish_opus,
    backbone::Backbone,
    client::{get, get_once_there, get_until, post, publish, run, token},
    webrtc::OFFER,
};

/// Publishes the stream `anna` until it is dropped.
async fn camera(
    edge: &Backbone,
    audience: Option<watch::Receiver<Vec<String>>>,
) -> AbortOnDropHandle<()> {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().unwrap(),
    };
    let stream = "anna".parse().unwrap();
    let mut permit = Permit::internal(
        Protocol::http("livekit"),
        Verb::Publish,
        room,
        stream,
        "anna",
    );
    permit.meet.audience = audience;
    let publisher = edge
        .edge
        .streams()
        .publish(permit, Options::default())
        .await;
    AbortOnDropHandle::new(tokio::spawn(publish_opus(publisher.unwrap())))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_audience_watches_a_private_stream() {
    let edge = Backbone::with(false, Limits::default()).await;
    let [ben, proctor] =
        ["ben", "proctor"].map(|name| token(name, json!({"roomAdmin": name == "ben"})));
    let hls = |file: &str, token: &str| format!("/hls/math/anna/{file}?token={token}");
    let watch = async |token: &str| {
        let request = Request::new("GET", &edge.http("/live/math/anna.flv")).bearer(Some(token));
        let response = request.open().await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    };
    let public = camera(&edge, None).await;
    get_once_there(&edge, &hls("index.m3u8", &ben)).await;
    let watching = watch(&ben).await;

    drop(public);
    let (audience, followed) = watch::channel(vec!["proctor".to_owned()]);
    let _private = camera(&edge, Some(followed)).await;
    drop(within("Ben's playback ends", watching.collect()).await);
    get_until(&edge, &hls("index.m3u8", &ben), |it| it.status == 403).await;
    let segment = eventually("a private segment", async || {
        let playlist = get(&edge, &hls("index.m3u8", &proctor)).await;
        let segment = playlist
            .text()
            .lines()
            .find(|line| line.contains(".m4s") && !line.starts_with('#'));
        Some(segment?.split('?').next()?.to_owned())
    })
    .await;
    assert_eq!(get(&edge, &hls(&segment, &proctor)).await.status, 200);
    assert_ne!(get(&edge, &hls(&segment, &ben)).await.status, 200);
    for (token, is_allowed) in [(&ben, false), (&proctor, true)] {
        let path = format!("/whep/math/anna?token={token}");
        let whep = post(&edge, &path, "application/sdp", OFFER).await;
        assert_eq!(whep.status, if is_allowed { 201 } else { 403 });
        let url = edge.rtmp(&format!("math/anna?token={token}"));
        let (played, _, log) = run(&["-i", &url, "-frames:v", "1", "-f", "null", "-"]).await;
        assert_eq!(
            (played, log.contains("does not allow")),
            (is_allowed, !is_allowed),
            "{log}"
        );
    }
    for format in ["flv", "mp4"] {
        let refused = get(&edge, &format!("/live/math/anna.{format}?token={ben}")).await;
        assert_eq!(refused.json()["error"], "private_stream");
    }

    let watching = watch(&proctor).await;
    audience.send_replace(vec!["ben".to_owned()]);
    drop(within("the proctor's playback ends", watching.collect()).await);
    get_once_there(&edge, &hls("index.m3u8", &ben)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_a_screen_share_publishes_only_its_video_over_rtmp() {
    let edge = Backbone::with(false, Limits::default()).await;
    let anna = token("anna", json!({"canPublishSources": ["screen_share"]}));
    let _screen = publish(&edge.rtmp(&format!("math/anna-screen?token={anna}")));
    get_once_there(
        &edge,
        &format!("/hls/math/anna-screen/index.m3u8?token={anna}"),
    )
    .await;
    let url = edge.http(&format!("/live/math/anna-screen.flv?token={anna}"));
    let measure = [
        "-v",
        "info",
        "-i",
        &url,
        "-t",
        "2",
        "-af",
        "volumedetect",
        "-f",
        "null",
        "-",
    ];
    let (played, _, log) = run(&measure).await;
    assert!(played && log.contains("max_volume: -91.0 dB"), "{log}");
}
