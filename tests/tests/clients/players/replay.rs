//! From a policy to retention, in a directory: players, files, damage, webhooks and tokens.

use std::{
    fs,
    path::{Path, PathBuf},
};

use longspan_tests::{eventually, http};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::player::{Pages, Player};
use crate::{
    clients::chromium::Browser,
    kit::backbone::Backbone,
    system::recording::{
        assert_same, get, hashes, items, lesson, lifecycle::webhook, link, manifest, publish, run,
        text,
    },
};

/// The file and the offset of each segment of a stored playlist.
fn segments(playlist: &Path) -> Vec<(PathBuf, usize)> {
    let text = fs::read_to_string(playlist).unwrap();
    let place = |rest: &str| {
        let mut words = rest.split(['@', '\n']).skip(1);
        let offset = words.next().unwrap().parse().unwrap();
        (playlist.with_file_name(words.next().unwrap()), offset)
    };
    text.split("#EXT-X-BYTERANGE:").skip(1).map(place).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lesson_of_two_publishers_plays_everywhere_as_one_until_it_expires() {
    let folder = TempDir::new().unwrap();
    let no_cache = [("LONGSPAN_RECORDING_CACHE_MB", "0")];
    let backbone = Backbone::start_with(&["--no-sample", "--regions", "hk,sg"], &no_cache);
    let (events, edges) = (
        webhook(&backbone).await,
        ["hk", "sg"].map(|it| backbone.region(it)),
    );
    run(&backbone, "recording policy math --auto on");
    // The second has another edge and another resolution.
    let mut published = [Vec::new(), Vec::new()];
    for (seed, (edge, size)) in (1..).zip(edges.iter().zip(["320x180", "160x120"])) {
        let file = lesson(folder.path().join(format!("{seed}.flv")), 6, size, seed);
        let mut teacher = publish(&file, &format!("{}/live/math/teacher", edge.rtmp), 1);
        eventually("users are told", async || {
            backbone.room("sg", "math").await["recording"].is_string()
        })
        .await;
        assert!(teacher.wait().success());
        (published.iter_mut().zip(hashes(&file))).for_each(|(all, more)| all.extend(more));
    }
    let link = link(&edges[1].http, "math").await;
    let in_progress = get(format!("{link}streams/teacher/index.m3u8")).await;
    assert!(
        in_progress.contains(".m4s") && !in_progress.contains("ENDLIST"),
        "{in_progress}"
    );
    let id = text(&run(&backbone, "recording stop math")["id"]).to_owned();
    let root = backbone.data().join("recordings/default/math").join(&id);
    eventually("it is ready", async || events.lock().len() == 2).await;
    let told = Vec::from_iter(
        events
            .lock()
            .iter()
            .map(|it| json!([it["type"], it["data"]["is_complete"]])),
    );
    assert_eq!(
        told,
        [
            json!(["recording.started", null]),
            json!(["recording.ready", true])
        ]
    );
    assert_eq!(backbone.room("sg", "math").await["recording"], Value::Null);
    let manifest = eventually("a complete manifest", async || {
        Some(manifest(&link).await).filter(|it| it["is_complete"] == true)
    })
    .await;
    assert_eq!(manifest["gaps"], json!([]));

    let (hls, mp4) = (
        format!("{link}streams/teacher/index.m3u8"),
        format!("{link}streams/teacher/download.mp4"),
    );
    assert_same(
        "the files",
        &hashes(root.join("streams/teacher/index.m3u8")),
        &published,
    );
    assert_same("HLS", &hashes(&hls), &published);
    assert_same("the download", &hashes(&mp4), &published);
    let (browser, pages) = (Browser::start().await, Pages::serve().await);
    let hls_js = Player::page(&browser, format!("{}/hls.html?url={hls}", pages.url)).await;
    for (name, mut player) in [("hls.js", hls_js), ("mpv", Player::mpv(hls.clone()))] {
        eventually(
            &format!("{name} plays into the second publisher"),
            async || {
                let sample = player.sample().await.unwrap()?;
                assert!(!sample.said.contains("fatal"), "{name}: {sample:?}");
                (sample.time > 8.0).then_some(())
            },
        )
        .await;
    }
    drop(browser);
    let exported = folder.path().join("lesson.mp4");
    let made = run(
        &backbone,
        &format!("recording export {id} {} --height 180", exported.display()),
    );
    let (frames, expected) = (
        hashes(&exported)[0].len() as u64,
        made["duration_ms"].as_u64().unwrap() / 40,
    );
    assert!(
        expected >= 295 && frames.abs_diff(expected) <= 2,
        "{frames} frames: {made}"
    );

    // Two segments are damaged in all copies.
    let originals = Vec::from_iter([1, 4].map(|at| {
        let (file, offset) = &segments(&root.join("streams/teacher/index.m3u8"))[at];
        fs::read(file).unwrap()[*offset..][..2_000].to_vec()
    }));
    for edge in fs::read_dir(root.join("copies")).unwrap() {
        for pack in fs::read_dir(edge.unwrap().path().join("packs")).unwrap() {
            let pack = pack.unwrap().path();
            let mut bytes = fs::read(&pack).unwrap();
            for original in &originals {
                let found = bytes.windows(original.len()).position(|it| it == original);
                found.into_iter().for_each(|at| bytes[at + 1_999] ^= 1);
            }
            fs::write(pack, bytes).unwrap();
        }
    }
    let other = crate::system::recording::link(&edges[0].http, "math").await;
    let playlist = get(hls.clone()).await;
    let damaged = playlist
        .lines()
        .filter(|it| it.ends_with(".m4s"))
        .nth(1)
        .unwrap();
    let answer = http::get(&format!("{other}streams/teacher/{damaged}")).await;
    assert_eq!(answer.unwrap().json()["error"], "segment_damaged");
    eventually("it is verified", async || events.lock().len() == 3).await;
    let event = events.lock()[2].clone();
    assert_eq!(
        json!([event["type"], event["data"]["gaps"]]),
        json!(["recording.updated", 2])
    );
    eventually("all edges know", async || {
        items(&self::manifest(&link).await["gaps"]).len() == 2
    })
    .await;
    assert_eq!([&hls, &mp4].map(|it| hashes(it)[0].len()), [80, 80]);

    let forged = link.replace(&format!("{id}."), &format!("{id}.1"));
    assert_eq!(
        http::get(&format!("{forged}manifest.json"))
            .await
            .unwrap()
            .status,
        403
    );
    run(&backbone, "recording policy --keep 1s");
    eventually("it is deleted", async || {
        let is_refused = http::get(&hls).await.unwrap().status == 403;
        is_refused && !root.exists() && run(&backbone, "recording ls")["recordings"] == json!([])
    })
    .await;
    let audit = run(&backbone, "audit ls").to_string();
    assert!(
        audit.contains(&id) && audit.contains("retention"),
        "{audit}"
    );
}
