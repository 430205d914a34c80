//! A viewer's edge is cut off from the backbone for a while: viewers see a pause, and stay.

use std::time::Duration;

use http_body_util::BodyExt;
use longspan_tests::{eventually, http, within};

use crate::kit::{backbone::Backbone, flv::Viewer};

/// After so long without a frame, none is in flight any more.
const QUIET_INTERVAL: Duration = Duration::from_secs(3);

/// Between two pictures of the lesson there are 33 or 34 ms.
const STEP: u32 = 40;

#[tokio::test(flavor = "multi_thread")]
async fn viewers_stay_while_their_edge_is_cut_off() {
    let backbone = Backbone::start(&["--regions", "cn-shanghai,hk,sg"]);
    let base = format!("{}/live/lesson/teacher", backbone.region("sg").http);
    let mut flv = Viewer::once_live(&format!("{base}.flv")).await;
    let mp4 = http::Request::new("GET", &format!("{base}.mp4"))
        .open()
        .await;
    let mut mp4 = mp4.expect("a viewer of fragmented MP4").into_body();
    let playlist = format!(
        "{}/hls/lesson/teacher/index.m3u8",
        backbone.region("sg").http
    );
    let first = sequence(&playlist).await;
    let mut last = 0;
    for _ in 0..60 {
        let tag = flv.next_video().await.expect("the lesson runs");
        last = tag.timestamp;
    }

    let lab = |verb: &str| {
        for other in ["cn-shanghai", "hk"] {
            backbone.run_ok(&["lab", "link", verb, other, "sg"]);
        }
    };
    lab("cut");
    // What is on its way arrives, if anything is, then nothing.
    while let Ok(Some(tag)) = tokio::time::timeout(QUIET_INTERVAL, flv.next_video()).await {
        last = tag.timestamp;
    }
    lab("restore");

    let mut shown = 0;
    while shown < 90 {
        let tag = flv.next_video().await.expect("the viewer stays");
        let step = tag.timestamp.checked_sub(last).expect("time goes on");
        assert!(step > 0, "a picture came twice");
        // What was lost is left out up to a key frame.
        assert!(
            step <= STEP || tag.key,
            "a gap of {step} ms, not at a key frame"
        );
        (shown, last) = (shown + 1, tag.timestamp);
    }
    // The other one was not read meanwhile: what waits is read first, then what is new.
    let mut bytes = 0;
    while bytes < 100_000 {
        let frame = within("bytes", mp4.frame()).await;
        let frame = frame.expect("the viewer stays");
        bytes += frame
            .expect("bytes")
            .into_data()
            .map_or(0, |data| data.len());
    }
    eventually("newer segments", async || sequence(&playlist).await > first).await;
}

/// The number of the first segment in a playlist.
async fn sequence(playlist: &str) -> u64 {
    let text = eventually("a playlist", async || {
        let answer = http::get(playlist).await.ok()?;
        let text = String::from_utf8(answer.body.to_vec()).ok()?;
        text.contains("#EXT-X-MEDIA-SEQUENCE").then_some(text)
    })
    .await;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("#EXT-X-MEDIA-SEQUENCE:"));
    line.expect("a number").trim().parse().expect("a number")
}
