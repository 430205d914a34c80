//! A browser's stream is restreamed.

use longspan_tests::eventually;

use super::browser;
use crate::{
    clients::chromium::Browser,
    kit::backbone::Backbone,
    system::restream::{SECRET, add, servers::Nginx},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_browsers_stream_arrives_with_aac() {
    let nginx = Nginx::new().await;
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    add(&backbone, &format!("anna {}", nginx.url()), SECRET);
    let edge = backbone.region("hk").http;
    let mut teacher = browser::page(&Browser::start().await, &edge).await;
    let answer = browser::publish(&mut teacher, &format!("{edge}/whip/math/anna")).await;
    assert_eq!(answer["status"], 201, "{answer}");
    eventually("four seconds of video", async || {
        nginx
            .tags(SECRET, 0)
            .iter()
            .any(|it| it.is_picture() && it.timestamp > 4_000)
    })
    .await;
    drop(teacher);
    // FLV's codec IDs of AAC and H.264.
    for tag in nginx.tags(SECRET, 0) {
        assert!(matches!(
            (tag.kind, tag.body[0] >> 4, tag.body[0] & 15),
            (8, 10, _) | (9, _, 7) | (18, ..)
        ));
    }
    let loudness = browser::loudness(&nginx.snapshot(SECRET, 0).display().to_string());
    assert!(loudness.is_some_and(|it| it > -40.0), "{loudness:?}");
}
