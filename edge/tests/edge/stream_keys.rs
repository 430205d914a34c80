//! Publishers with stream keys, and encoders that have only a user name and a password to send.

use std::time::Duration;

use longspan_edge::Limits;

use super::{
    backbone::Backbone,
    client::{LESSON, run},
    rtmp::Client,
};

pub const KEY: &str = "lsk-05afms-y38d-jqw1-6bgn-tz49";
const DENIED: &str = "NetStream.Publish.Denied";
const START: &str = "NetStream.Publish.Start";

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_key_opens_its_stream_until_it_is_revoked() {
    let mut limits = Limits::default();
    limits.streams.stream_key_check = Duration::from_millis(50);
    let edge = Backbone::with(false, limits).await;
    let status = async |key: &str| Client::publish(&edge, "live", key).await.status().await;
    let (code, why) = status(KEY).await;
    assert_eq!(
        (code.as_str(), why.contains("not known")),
        (DENIED, true),
        "{why}"
    );
    let (code, why) = status(&KEY[..25]).await;
    assert_eq!(
        (code.as_str(), why.contains("malformed")),
        (DENIED, true),
        "{why}"
    );

    edge.controller.add_stream_key(KEY);
    let (code, why) = status(&format!("physics/board?token={KEY}")).await;
    assert_eq!(
        (code.as_str(), why.contains("math/teacher")),
        (DENIED, true),
        "{why}"
    );
    let mut encoder = Client::publish(&edge, "live", KEY).await;
    assert_eq!(encoder.status().await.0, START);
    edge.controller.revoke_stream_keys();
    let (code, why) = encoder.status().await;
    assert_eq!(
        (code.as_str(), why.contains("not known")),
        (DENIED, true),
        "{why}"
    );
}

/// Publishes a second of the lesson; returns whether that succeeded, and ffmpeg's log.
async fn publish(url: &str) -> (bool, String) {
    let args = ["-t", "1", "-i", LESSON, "-c", "copy", "-f", "flv", url];
    let (published, _, said) = run(&args).await;
    (published, said)
}

#[tokio::test(flavor = "multi_thread")]
async fn ffmpeg_publishes_with_a_key_as_its_user_name() {
    let edge = Backbone::with(false, Limits::default()).await;
    edge.controller.add_stream_key(KEY);
    let login = |user: &str, name: &str| {
        let address = edge.addresses.rtmp;
        format!("rtmp://{user}{address}/login/{name}")
    };
    for url in [edge.rtmp(KEY), login(&format!("{KEY}:any@"), "any")] {
        let (published, said) = publish(&url).await;
        assert!(published, "{url}: {said}");
    }
    for (user, why) in [
        ("anna:secret@", "the token is not valid"),
        ("", "No credentials"),
    ] {
        let (published, said) = publish(&login(user, "math/teacher")).await;
        assert!(!published && said.contains(why), "{said}");
    }
}
