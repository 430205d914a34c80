//! Browsers and other viewers share transcoded renditions.

use std::time::Instant;

use longspan_tests::{eventually, http};

use super::browser;
use crate::{
    clients::chromium::Browser,
    kit::{flv::Tag, media},
    system::{
        recording::{items, run, text},
        transcoding::{
            assert_unbroken, only_transcoder, plays, publish, start, stream_info, transcoders, url,
            watch,
        },
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_rendition_is_transcoded_once_for_all_regions_while_somebody_watches() {
    let backbone = start("hk,sg", &[]);
    let browser = Browser::start().await;
    let mut page = browser::page(&browser, &backbone.region("sg").http).await;
    let _publisher = publish(&backbone, "teacher", "");
    let info = stream_info(&backbone, "teacher", "renditions", |it| {
        items(&it["renditions"]).len() == 2
    })
    .await;
    let names = Vec::from_iter(
        items(&info["renditions"])
            .iter()
            .map(|it| text(&it["name"])),
    );
    assert_eq!(names, ["h264", "180p"]);
    let source = watch(url(&backbone, "sg", "teacher.flv")).await;
    plays(&source).await;
    let hls = format!("{}/hls/math/teacher", backbone.region("sg").http);
    let master = http::get(&format!("{hls}/master.m3u8")).await.unwrap().body;
    assert!(
        String::from_utf8_lossy(&master).contains("RESOLUTION=320x180"),
        "{master:?}"
    );
    eventually("no transcoder", async || {
        transcoders(&backbone, "hk").is_empty()
    })
    .await;

    let asked = Instant::now();
    let near = watch(url(&backbone, "hk", "teacher.flv?track=180p")).await;
    eprintln!(
        "the first frame of a new rendition took {:.0?}",
        asked.elapsed()
    );
    let far = watch(url(&backbone, "sg", "teacher.flv?track=180p")).await;
    plays(&far).await;
    only_transcoder(&backbone, "hk", 0).await;
    assert!(transcoders(&backbone, "sg").is_empty());
    assert_eq!(
        run(&backbone, "tenant show default")["usage"]["transcodes"],
        1
    );
    let key_intervals = |frames: Vec<Tag>| {
        let keys = Vec::from_iter(frames.iter().filter(|it| it.key).map(|it| it.timestamp));
        keys[keys.len() - 1] - keys[keys.len() - 2]
    };
    assert_eq!(
        key_intervals(far.pictures()),
        key_intervals(source.pictures())
    );
    let decoded = media::decode(&url(&backbone, "sg", "teacher.mp4?track=180p"), 20);
    assert_eq!((decoded.0, &*decoded.2), (20, ""));
    assert_unbroken(&far);
    drop((near, far));
    eventually("the transcoder ends", async || {
        transcoders(&backbone, "hk").is_empty()
    })
    .await;
    eventually("its time is counted", async || {
        items(&run(&backbone, "usage")["rows"])
            .iter()
            .any(|row| row["transcoded_minutes"].as_f64() > Some(0.05))
    })
    .await;

    // It starts again, and its segments have the numbers of the source's.
    let newest = async |playlist: &str| {
        let body = http::get(&format!("{hls}/{playlist}")).await.unwrap().body;
        let body = String::from_utf8_lossy(&body).into_owned();
        (
            body.lines()
                .rfind(|line| line.ends_with(".m4s"))
                .map(str::to_owned),
            body,
        )
    };
    let (segment, playlist) = newest("180p/index.m3u8").await;
    assert!(
        newest("index.m3u8")
            .await
            .1
            .contains(&segment.expect(&playlist)),
        "{playlist}"
    );
    browser::watch(&mut page, "/whep/math/teacher").await;
    browser::sees_and_hears(&mut page, "a stream with B-frames").await;
    assert_unbroken(&source);
}
