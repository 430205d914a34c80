//! WHIP and WHEP share authorization, limits and the lifecycle of publishers with the other protocols.

use futures_util::future::join_all;
use longspan_edge::Limits;
use serde_json::json;

use super::{
    backbone::Backbone,
    client::{Answer, get, get_until, post, request, spawn, token},
    expiry::ending_in,
};

/// A browser's, shortened.
pub const OFFER: &str = "v=0\r\no=- 1 2 IN IP4 127.0.0.1\r\ns=-\r\nt=0 0\r\na=group:BUNDLE 0\r\n\
    m=video 9 UDP/TLS/RTP/SAVPF 96\r\nc=IN IP4 0.0.0.0\r\na=mid:0\r\na=recvonly\r\na=rtcp-mux\r\n\
    a=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\na=setup:actpass\r\n\
    a=fingerprint:sha-256 AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:\
    AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB\r\n\
    a=rtpmap:96 H264/90000\r\n\
    a=fmtp:96 level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=42e01f\r\n";

pub async fn offer(edge: &Backbone) -> Answer {
    post(edge, "/whep/math/anna", "application/sdp", OFFER).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offer_above_the_limit_is_told_to_come_again() {
    let limits = Limits {
        webrtc_connecting: 2,
        ..Limits::default()
    };
    let edge = Backbone::with(true, limits).await;
    assert_eq!(offer(&edge).await.status, 201);
    assert_eq!(offer(&edge).await.status, 201);
    let refused = offer(&edge).await;
    assert_eq!(refused.status, 503);
    assert_eq!(refused.json()["error"], "too_many_connecting");
    assert!(
        refused.headers.contains("retry-after"),
        "{}",
        refused.headers
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_user_leaves_places_for_others_to_connect() {
    let limits = Limits {
        webrtc_connecting: 30,
        ..Limits::default()
    };
    let edge = Backbone::with(false, limits).await;
    let offer = async |identity| {
        let path = format!("/whep/math/li?token={}", token(identity, json!({})));
        post(&edge, &path, "application/sdp", OFFER).await.status
    };
    let statuses = join_all((0..30).map(|_| offer("anna"))).await;
    assert_eq!(statuses.iter().filter(|it| **it == 201).count(), 10);
    assert_eq!(offer("ben").await, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_and_sessions_answer_get() {
    let edge = Backbone::open().await;
    for path in ["/whip/math/anna", "/whep/math/anna"] {
        assert_eq!(get(&edge, path).await.status, 204);
    }
    let session = offer(&edge).await.location();
    assert_eq!(get(&edge, &session).await.status, 204);
    assert_eq!(get(&edge, "/whep/math/anna/ended").await.status, 404);
    let refused = post(
        &edge,
        "/whip/math/anna?content=film",
        "application/sdp",
        OFFER,
    )
    .await;
    assert_eq!(
        (refused.status, &refused.json()["error"]),
        (400, &json!("invalid_query"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_who_came_before_a_stream_with_b_frames_is_told_why_it_cannot_play() {
    let edge = Backbone::open().await;
    let session = offer(&edge).await.location();
    let encode = [
        "-re",
        "-f",
        "lavfi",
        "-i",
        "testsrc2=size=160x90",
        "-c:v",
        "libx264",
        "-bf",
        "2",
        "-f",
        "flv",
    ];
    let _encoder = spawn(&[&encode[..], &[&edge.rtmp("math/anna")]].concat());
    get_until(&edge, &session, |answer| answer.status == 404).await;
    assert_eq!(offer(&edge).await.status, 406);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whep_session_ends_with_its_token() {
    let edge = Backbone::with(false, Limits::default()).await;
    let open = async |token: String| {
        let path = format!("/whep/math/teacher?token={token}");
        let answer = post(&edge, &path, "application/sdp", OFFER).await;
        assert_eq!(answer.status, 201);
        answer.location()
    };
    // Neither client connects. If that ended the sessions, the first one would end first.
    let lasting = token("ben", json!({}));
    open(lasting.clone()).await;
    let session = open(ending_in(3)).await;
    let path = format!("/rooms/math?token={lasting}");
    get_until(&edge, &path, |room| room.json()["viewers"] == 1).await;
    // A client that deletes it a little later has made no mistake.
    get_until(&edge, &session, |answer| answer.status == 404).await;
    assert_eq!(request(&edge, "DELETE", &session, "").await.status, 200);
}
