//! A WHIP publisher has the lifecycle of any other. It needs a newer ffmpeg than Debian's.

use std::{process::Stdio, time::Duration};

use longspan_edge::Limits;
use longspan_tests::eventually;
use serde_json::json;
use tokio::process::{Child, Command};

use crate::{
    backbone::Backbone,
    client::{Answer, get_once_there, get_until, packets, post, token},
    stream_keys::KEY,
    webrtc::OFFER,
};

/// ffmpeg, which publishes `math/teacher` by WHIP with a bearer token.
fn publish(edge: &Backbone, secret: &str) -> Child {
    let ffmpeg = std::env::var("LONGSPAN_TEST_FFMPEG");
    Command::new(ffmpeg.expect("LONGSPAN_TEST_FFMPEG is set: dev/ffmpeg prints its value"))
        .args(["-nostdin", "-loglevel", "error", "-re"])
        .args(["-f", "lavfi", "-i", "testsrc2=size=160x90:rate=10"])
        .args(["-f", "lavfi", "-i", "sine=sample_rate=48000"])
        .args([
            "-c:v",
            "libx264",
            "-preset",
            "ultrafast",
            "-tune",
            "zerolatency",
        ])
        .args([
            "-g", "10", "-pix_fmt", "yuv420p", "-c:a", "libopus", "-ac", "2",
        ])
        .args([
            "-f",
            "whip",
            "-handshake_timeout",
            "60000",
            "-authorization",
            secret,
        ])
        .arg(edge.http("/whip/math/teacher"))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn whip_accepts_a_stream_key_until_it_is_revoked() {
    let mut limits = Limits::default();
    limits.streams.stream_key_check = Duration::from_millis(50);
    let edge = Backbone::with(false, limits).await;
    edge.controller.add_stream_key(KEY);
    for (path, key, status, error) in [
        ("whip/math/teacher", &KEY[..25], 401, "stream_key_invalid"),
        (
            "whip/math/teacher",
            &KEY.replace('9', "8"),
            401,
            "stream_key_invalid",
        ),
        ("whip/physics/board", KEY, 403, "forbidden"),
        ("whep/math/teacher", KEY, 401, "token_invalid"),
    ] {
        let answer = post(
            &edge,
            &format!("/{path}?token={key}"),
            "application/sdp",
            OFFER,
        )
        .await;
        assert_eq!(
            (answer.status, &answer.json()["error"]),
            (status, &json!(error)),
            "{path} {key}"
        );
    }

    let _publisher = publish(&edge, KEY);
    let student = token("anna", json!({}));
    get_once_there(
        &edge,
        &format!("/hls/math/teacher/index.m3u8?token={student}"),
    )
    .await;
    edge.controller.revoke_stream_keys();
    let is_gone = |room: &Answer| room.json()["streams"] == json!([]);
    get_until(&edge, &format!("/rooms/math?token={student}"), is_gone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whip_takes_a_stream_over_only_with_media() {
    let edge = Backbone::with(false, Limits::default()).await;
    let (teacher, student) = (token("ms-li", json!({})), token("anna", json!({})));
    let room = format!("/rooms/math?token={student}");
    let generation = async |expected: &str| {
        let is_listed = |room: &Answer| room.json()["streams"][0]["generation"] == expected;
        get_until(&edge, &room, is_listed).await;
    };
    let offer = async |token: &str| {
        let path = format!("/whip/math/teacher?token={token}");
        let sdp = OFFER.replace("recvonly", "sendonly");
        post(&edge, &path, "application/sdp", &sdp).await
    };
    assert_eq!(offer(&teacher).await.status, 201);
    generation("0.1").await;

    assert_eq!(offer(&student).await.json()["error"], "held");
    for _ in 0..2 {
        assert_eq!(offer(&teacher).await.status, 201);
    }
    let _publisher = publish(&edge, &teacher);
    get_once_there(
        &edge,
        &format!("/hls/math/teacher/index.m3u8?token={student}"),
    )
    .await;
    generation("0.2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whip_keeps_its_publisher_while_no_controller_accepts_its_claim() {
    let edge = Backbone::open().await;
    let _publisher = publish(&edge, &token("ms-li", json!({})));
    get_once_there(&edge, "/hls/math/teacher/index.m3u8").await;
    edge.controller.fail();
    eventually("a second attempt", async || {
        edge.controller.failed_claims() >= 2
    })
    .await;
    edge.controller.recover();
    let is_back = |room: &Answer| room.json()["streams"][0]["generation"] == "0.2";
    get_until(&edge, "/rooms/math", is_back).await;
    let played = packets(&edge.http("/live/math/teacher.flv"), 30).await;
    assert_eq!(played.len(), 30);

    let usage = edge.edge.streams().rooms.usage();
    let [usage] = &usage[..] else {
        panic!("one room is in use: {usage:?}");
    };
    assert_eq!((&*usage.tenant, &*usage.room), ("default", "math"));
    assert!(
        usage.sent_bytes > 10_000 && usage.received_bytes > 10_000,
        "{usage:?}"
    );
}
