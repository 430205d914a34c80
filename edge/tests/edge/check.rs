//! The tests of the check before class are bounded.

use longspan_edge::Limits;
use serde_json::json;

use super::{
    backbone::Backbone,
    client::{get, post, token},
};

const BYTES: &str = "application/octet-stream";

#[tokio::test(flavor = "multi_thread")]
async fn checks_have_a_budget() {
    let edge = Backbone::with(false, Limits::default()).await;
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
