//! Encoders with unusual streams, and the status codes of rejected ones.

use std::time::Duration;

use longspan_edge::Limits;
use longspan_media::flv;
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::Backbone,
    client::{LESSON, claims, get_once_there, get_until, publish, run, sign, token},
    rtmp::{AUDIO, Client, DATA, VIDEO},
};

const BAD_NAME: &str = "NetStream.Publish.BadName";
const DENIED: &str = "NetStream.Publish.Denied";
const REJECTED: &str = "NetStream.Publish.Rejected";

/// The status after `publish` for `key`.
async fn publish_status(edge: &Backbone, key: &str) -> (String, String) {
    Client::publish(edge, "live", key).await.status().await
}

/// Asserts the code, and that the description contains `why`.
#[track_caller]
fn assert_status((code, description): &(String, String), expected: &str, why: &str) {
    assert_eq!(code, expected, "{description}");
    assert!(description.contains(why), "{description}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_reason_has_the_status_code_that_encoders_show() {
    let edge = Backbone::with(false, Limits::default()).await;
    let mut expired = claims("anna");
    expired["exp"] = json!(1_000_000_000);
    let key = |token: &str| format!("math/teacher?token={token}");
    for (key, code, why) in [
        ("teacher".to_owned(), BAD_NAME, "does not name a stream"),
        ("ma th/teacher".to_owned(), BAD_NAME, "contains ' '"),
        ("math/teacher".to_owned(), DENIED, "a token is required"),
        (key(&sign(&expired)), DENIED, "expired"),
        (
            key(&token("anna", json!({"canPublish": false}))),
            DENIED,
            "canPublish",
        ),
        (
            format!("math/@own?token={}", token("anna", json!({}))),
            BAD_NAME,
            "is reserved",
        ),
    ] {
        assert_status(&publish_status(&edge, &key).await, code, why);
    }
    let mut vod = Client::publish(&edge, "vod", "math/teacher").await;
    assert_status(
        &vod.status().await,
        BAD_NAME,
        r#"application "vod" is unknown"#,
    );
    // Published by another identity.
    let _anna = publish(&edge.rtmp(&key(&token("anna", json!({})))));
    let watch = token("watcher", json!({}));
    get_once_there(
        &edge,
        &format!("/hls/math/teacher/index.m3u8?token={watch}"),
    )
    .await;
    let bert = publish_status(&edge, &key(&token("bert", json!({})))).await;
    assert_status(&bert, BAD_NAME, "published by another identity");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_draining_or_isolated_edge_rejects_with_the_reason() {
    let mut full = Limits::default();
    full.streams.publishers = 0;
    let edge = Backbone::with(true, full).await;
    let status = publish_status(&edge, "math/teacher").await;
    assert_status(&status, REJECTED, "limits.publishers");
    let edge = Backbone::open().await;
    edge.controller.drain(Some(Duration::from_secs(600)));
    get_until(&edge, "/live/math/teacher.flv", |answer| {
        answer.status == 307
    })
    .await;
    let status = publish_status(&edge, "math/teacher").await;
    assert_status(
        &status,
        REJECTED,
        "this edge is draining or stopping; try rtmp://other",
    );
    let edge = Backbone::open().await;
    edge.stop_controller();
    let status = publish_status(&edge, "math/teacher").await;
    assert_status(&status, REJECTED, "no controller responds");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_codec_is_rejected_by_name() {
    let edge = Backbone::open().await;
    let mut client = Client::publish(&edge, "live", "math/teacher").await;
    assert_eq!(client.status().await.0, "NetStream.Publish.Start");
    client.send(VIDEO, 0, b"\x90vp09").await;
    assert_status(
        &client.status().await,
        REJECTED,
        "VP9 (Enhanced RTMP) is not",
    );
}

/// Publishes the lesson once like an encoder that writes ADTS headers before its AAC frames, sends no decoder
/// config for them, and has invalid metadata.
async fn publish_adts(mut client: Client) {
    let name = b"\x02\x00\x0d@setDataFrame\x02\x00\x0aonMetaData";
    let amf3 = b"\x11\x0a\x0b\x01\x0bwidth\x04\x82\x40\x01";
    client.send(DATA, 0, &[&name[..], amf3].concat()).await;
    let mut reader = flv::Reader::new();
    reader.push(&std::fs::read(LESSON).unwrap());
    let begin = Instant::now();
    while let Some(tag) = reader.next_tag().unwrap() {
        sleep_until(begin + Duration::from_millis(tag.timestamp.into())).await;
        match (tag.tag_type, &tag.body[..]) {
            (AUDIO, [_, 0, ..]) | (DATA, _) => {}
            (AUDIO, [first, second, frame @ ..]) => {
                // AAC-LC, 48,000 Hz, one channel, 13 bits of length (ISO/IEC 14496-3 §1.A.3.2).
                let len = frame.len() as u16 + 7;
                let [high, low] = (len << 5 | 0x1f).to_be_bytes();
                let adts = [0xff, 0xf1, 0x4c, 0x40 | (len >> 11) as u8, high, low, 0xfc];
                let body = [&[*first, *second], &adts[..], frame].concat();
                client.send(AUDIO, tag.timestamp, &body).await;
            }
            (kind, body) => client.send(kind, tag.timestamp, body).await,
        }
    }
}

/// The MD5 of each of the first `frames` AAC frames that ffmpeg reads from `input`.
async fn audio_frames(input: &str, frames: u32) -> Vec<String> {
    let frames = frames.to_string();
    let args = [
        "-i",
        input,
        "-map",
        "0:a",
        "-c",
        "copy",
        "-frames:a",
        &frames,
        "-f",
        "framemd5",
        "-",
    ];
    let (success, output, errors) = run(&args).await;
    assert!(success, "{errors}");
    let frames = output.lines().filter(|line| !line.starts_with('#'));
    let md5 = |line: &str| line.split(',').nth(5).map(|md5| md5.trim().to_owned());
    frames.filter_map(md5).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn audio_with_adts_headers_is_played() {
    let edge = Backbone::open().await;
    let mut client = Client::publish(&edge, "live", "math/teacher").await;
    assert_eq!(client.status().await.0, "NetStream.Publish.Start");
    let _publisher = AbortOnDropHandle::new(tokio::spawn(publish_adts(client)));
    get_once_there(&edge, "/hls/math/teacher/index.m3u8").await;
    let played = audio_frames(&edge.http("/live/math/teacher.flv"), 100).await;
    let lesson = audio_frames(LESSON, 10_000).await;
    assert_eq!(played.len(), 100);
    assert!(played.iter().all(|frame| lesson.contains(frame)));
}
