//! From a policy to retention, in a directory: players, files, damage, webhooks and tokens.

use std::{fs, sync::Arc};

use axum::{Router, routing::post};
use longspan_tests::eventually;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::{
    super::{
        chromium::Browser,
        player::{Pages, Player},
    },
    *,
};

/// Collects the types of recordings' events.
async fn webhook(backbone: &Backbone) -> Arc<Mutex<Vec<String>>> {
    let (events, listener) = (
        Arc::new(Mutex::new(Vec::new())),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    run(
        backbone,
        &format!("webhook create http://{}/", listener.local_addr().unwrap()),
    );
    let received = events.clone();
    let take = async move |body: String| {
        let event: Value = serde_json::from_str(&body).unwrap();
        let is_of_recording = event["data"]["recording"].is_string();
        received
            .lock()
            .extend(is_of_recording.then(|| text(&event["type"]).to_owned()));
    };
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(take))).into_future());
    events
}

fn segments(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries.flat_map(|it| segments(&it.path())).collect();
    found.extend(
        folder
            .extension()
            .filter(|it| *it == "m4s")
            .map(|_| folder.to_owned()),
    );
    found.sort_by_key(|it| it.file_name().map(ToOwned::to_owned));
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lesson_of_two_publishers_plays_everywhere_as_one_until_it_expires() {
    let folder = TempDir::new().unwrap();
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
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
        eventually("users are told", BOUND, async || {
            backbone.room("sg", "math").await["recording"].is_string()
        })
        .await;
        assert!(teacher.wait(BOUND).success());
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
    eventually("duplicates are pruned", BOUND, async || {
        events.lock().len() == 2 && segments(&root).len() == 6
    })
    .await;
    assert_eq!(*events.lock(), ["recording.started", "recording.ready"]);
    assert_eq!(backbone.room("sg", "math").await["recording"], Value::Null);
    let manifest = eventually("a complete manifest", BOUND, async || {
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
            BOUND,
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

    // One object is truncated and one is missing.
    let stored = segments(&root);
    fs::write(&stored[1], &fs::read(&stored[1]).unwrap()[..5_000]).unwrap();
    fs::remove_file(&stored[4]).unwrap();
    let playlist = get(hls.clone()).await;
    let mut errors = Vec::new();
    for name in playlist.lines().filter(|it| it.ends_with(".m4s")) {
        let answer = http::get(&format!("{link}streams/teacher/{name}"))
            .await
            .unwrap();
        errors.extend((answer.status != 200).then(|| answer.json()["error"].clone()));
    }
    assert_eq!(errors, ["segment_damaged"; 2]);
    assert_eq!([&hls, &mp4].map(|it| hashes(it)[0].len()), [80, 80]);
    assert_eq!(items(&self::manifest(&link).await["gaps"]).len(), 2);

    let forged = link.replace(&format!("{id}."), &format!("{id}.1"));
    assert_eq!(
        http::get(&format!("{forged}manifest.json"))
            .await
            .unwrap()
            .status,
        403
    );
    run(&backbone, "recording policy --keep 1s");
    eventually("it is deleted", BOUND, async || {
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

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_not_shared_is_reported_and_a_stop_overrides_the_policy() {
    let backbone = Backbone::start(&["--regions", "hk,sg"]);
    let other = backbone.data().join("other");
    configure(&backbone, "sg-edge-1", &format!("directory = {other:?}")).await;
    run(&backbone, "recording policy --auto on");
    let is_reported = |it: &Value| has_problem(it, "sg-edge-1 cannot read its directory");
    let recording = newest(&backbone, "lesson", "the other directory", is_reported).await;
    assert_eq!(items(&recording["recorders"]).len(), 1, "{recording}");
    let (_, status, _) = backbone.run(&["status"]);
    assert!(status.contains("cannot read its directory"), "{status}");
    let link = link(&backbone.region("sg").http, "lesson").await;
    assert!(link.starts_with(&backbone.region("hk").http), "{link}");

    run(&backbone, "recording stop lesson");
    newest(&backbone, "lesson", "it has ended", |it| {
        it["state"] == "ready" || it["state"] == "failed"
    })
    .await;
    // The next leader knows of the stop, too.
    run(&backbone, "lab node restart controller-1");
    let started = eventually("another recording starts", BOUND, async || {
        let (code, output, _) = backbone.run(&["recording", "start", "lesson", "-o", "json"]);
        (code == 0).then(|| serde_json::from_str::<Value>(&output).unwrap())
    })
    .await;
    assert!(
        started["started_by"] != "policy" && started["id"] != recording["id"],
        "{started}"
    );
    assert_eq!(
        items(&run(&backbone, "recording ls")["recordings"]).len(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_tenants_store_is_removed() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let secret = backbone.data().join("secret.txt");
    fs::write(&secret, "secret").unwrap();
    run(&backbone, "tenant create north");
    for (name, tenant) in [("common", ""), ("north", " --tenant north")] {
        let bucket = "--country HK --endpoint http://127.0.0.1:1 --bucket lessons --access-key key";
        let secret = secret.display();
        run(
            &backbone,
            &format!("recording store set {name}{tenant} {bucket} --secret-key-file {secret}"),
        );
    }
    run(&backbone, "tenant rm north --force");
    eventually("only the common store is left", BOUND, async || {
        let stores = run(&backbone, "recording store ls");
        items(&stores)
            .iter()
            .map(|it| text(&it["name"]))
            .eq(["common"])
    })
    .await;
}
