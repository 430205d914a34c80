//! The tests of the check before class need a token, and are bounded.

use longspan_edge::Limits;
use serde_json::json;

use super::{
    backbone::Backbone,
    client::{get, post, token},
    webrtc::OFFER,
};

const BYTES: &str = "application/octet-stream";

#[tokio::test(flavor = "multi_thread")]
async fn checks_need_a_token_and_have_a_budget() {
    let edge = Backbone::with(false, Limits::default()).await;
    for answer in [
        get(&edge, "/check/math/download").await,
        get(&edge, "/check/math/socket").await,
        post(&edge, "/check/math/upload", BYTES, "").await,
        post(&edge, "/check/math/webrtc", "application/sdp", OFFER).await,
    ] {
        assert_eq!(answer.json()["error"], "token_missing");
    }
    assert_eq!(get(&edge, "/check/math").await.status, 200);
    let udp = edge.addresses.webrtc.unwrap().port();
    assert_eq!(get(&edge, "/ports").await.json()["udp"], udp);

    let upload = async |user: &str, body: &str| {
        let path = format!("/check/math/upload?token={}", token(user, json!({})));
        post(&edge, &path, BYTES, body).await.status
    };
    let largest = "x".repeat(2_000_000);
    for _ in 0..16 {
        assert_eq!(upload("anna", &largest).await, 204);
    }
    assert_eq!(upload("anna", "").await, 429);
    assert_eq!(upload("ben", "").await, 204);
    assert_eq!(upload("ben", &format!("{largest}x")).await, 400);
}
