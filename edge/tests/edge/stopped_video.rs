//! What viewers see who join after the publisher's video has stopped.

use longspan_media::flv::{Loop, tag_type};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::Backbone,
    client::{LESSON, get_until, run},
    rtmp::Client,
};

/// The luma of black.
const BLACK: f64 = 16.0;

/// Publishes the sample lesson by RTMP, its video only for the first second.
async fn publish(edge: &Backbone, key: &str) -> AbortOnDropHandle<()> {
    let mut client = Client::publish(edge, "live", key).await;
    assert_eq!(client.status().await.0, "NetStream.Publish.Start");
    let mut tags = Loop::new(&std::fs::read(LESSON).unwrap(), None).unwrap();
    AbortOnDropHandle::new(tokio::spawn(async move {
        let started = Instant::now();
        loop {
            let (due, tag) = tags.next_tag();
            sleep_until(started + due).await;
            if tag.tag_type != tag_type::VIDEO || due.as_secs() == 0 {
                client.send(tag.tag_type, tag.timestamp, &tag.body).await;
            }
        }
    }))
}

/// The mean luma of the first frame that a new viewer decodes.
async fn first_frame(url: &str) -> f64 {
    let filter = "signalstats,metadata=print:key=lavfi.signalstats.YAVG:file=-";
    let (played, output, log) = run(&[
        "-i",
        url,
        "-vf",
        filter,
        "-frames:v",
        "1",
        "-an",
        "-f",
        "null",
        "-",
    ])
    .await;
    assert!(played, "{url}: {log}");
    let mut values = output
        .lines()
        .filter_map(|line| line.strip_prefix("lavfi.signalstats.YAVG="));
    values.next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_camera_turns_black_and_a_screen_keeps_its_image() {
    let edge = Backbone::open().await;
    let _publishers = [
        publish(&edge, "math/camera").await,
        publish(&edge, "math/screen?content=screen").await,
    ];
    for (stream, is_black) in [("camera", true), ("screen", false)] {
        let has_segments =
            |answer: &super::client::Answer| answer.text().matches("#EXTINF").count() >= 3;
        get_until(
            &edge,
            &format!("/hls/math/{stream}/index.m3u8"),
            has_segments,
        )
        .await;
        for format in ["flv", "mp4"] {
            let luma = first_frame(&edge.http(&format!("/live/math/{stream}.{format}"))).await;
            assert_eq!(
                (luma - BLACK).abs() < 1.0,
                is_black,
                "{stream}.{format}: {luma}"
            );
        }
    }
    let (code, why) = Client::publish(&edge, "live", "math/film?content=film")
        .await
        .status()
        .await;
    assert!(
        code.ends_with("BadName") && why.contains("camera or screen"),
        "{code}: {why}"
    );
}
