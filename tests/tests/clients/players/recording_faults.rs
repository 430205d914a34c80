//! A class with a browser is recorded while recorders and the store fail.

use std::{
    collections::HashSet,
    fs,
    time::{Duration, UNIX_EPOCH},
};

use longspan_tests::{eventually, http, process::Process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{
    clients::{chromium::Browser, webrtc::browser},
    kit::{backbone::Backbone, member::Member},
    system::recording::{
        assert_same, configure,
        faults::write,
        get, has_problem, hashes, hashing, items, lesson, link, manifest, newest, parse_hashes,
        publish, run, running,
        s3::{S3, SECRET},
        text,
    },
};

const REGIONS: [&str; 4] = ["cn-shanghai", "cn-beijing", "hk", "sg"];

/// While a busy browser sends no video, the edge and the recording each repeat its last key frame. Different frames
/// that are repeated in a row are a part that was stored twice.
fn drop_repeated_key_frames(video: &mut Vec<String>) {
    let (mut known, mut repeated) = (HashSet::new(), None);
    video.retain(|hash| {
        let is_new = known.insert(hash.clone());
        if is_new {
            repeated = None;
        } else {
            let first = repeated.get_or_insert_with(|| hash.clone());
            assert_eq!(first.as_str(), hash, "a part of the video is repeated");
        }
        is_new
    });
}

/// If a browser's audio comes before its video, the edge starts a viewer with a black frame that nobody has published.
/// It is far smaller than a camera's key frame.
fn begins_with_black(listing: &str) -> bool {
    let first = listing.lines().find(|line| line.starts_with("0,")).unwrap();
    eprintln!("the viewer's first frame: {first}");
    let bytes: u32 = first.split(',').nth(4).unwrap().trim().parse().unwrap();
    bytes < 200
}

/// `LONGSPAN_TEST_CLASS_S` sets the length of the class. The store is down for three tenths of it.
#[tokio::test(flavor = "multi_thread")]
async fn every_frame_and_message_is_recorded_once_although_recorders_and_the_store_fail() {
    let seconds: u32 = std::env::var("LONGSPAN_TEST_CLASS_S").map_or(45, |it| it.parse().unwrap());
    let (folder, mut s3) = (TempDir::new().unwrap(), S3::new().await);
    let backbone = Backbone::start(&["--no-sample", "--regions", &REGIONS.join(",")]);
    // The publishers' edge must not be one of those that fail.
    configure(&backbone, "cn-shanghai-edge-1", "enabled = false").await;
    s3.configure(&backbone, SECRET);
    run(&backbone, "recording policy --auto on");
    let home = backbone.region(REGIONS[0]);
    let file = lesson(folder.path().join("lesson.flv"), seconds, "320x180", 1);
    let member = Member::join(&home.http, "math", &"a".repeat(32)).await;
    let welcome = member.welcome.clone();
    let browser = Browser::start().await;
    let mut pages = [
        browser::page(&browser, &home.http).await,
        browser::page(&browser, &home.http).await,
    ];

    let (began, mut teacher) = (
        Instant::now(),
        publish(&file, &format!("{}/live/math/teacher", home.rtmp), 1),
    );
    let first = running(
        &newest(&backbone, "math", "two recorders", |it| {
            running(it).len() == 2
        })
        .await,
    );
    let mut witnesses = Vec::new();
    for (page, name) in pages.iter_mut().zip(["anna", "ben"]) {
        let answer = browser::publish(page, &format!("{}/whip/math/{name}", home.http)).await;
        assert_eq!(answer["status"], 201, "{answer}");
        // What a browser has published is known only from a viewer at its edge.
        let listing = folder.path().join(name);
        let mut viewer = hashing(format!("{}/live/math/{name}.mp4?audio=opus", home.http));
        witnesses.push((
            name,
            Process::spawn("ffmpeg (viewer)", viewer.arg(&listing)),
            listing,
        ));
    }
    let at = |tenths: u32| {
        tokio::time::sleep_until(began + Duration::from_secs(seconds.into()) * tenths / 10)
    };
    let replaced = async |lost: &str| {
        let is_replaced =
            |it: &Value| running(it).len() == 2 && !running(it).contains(&lost.to_owned());
        newest(
            &backbone,
            "math",
            &format!("{lost} is replaced"),
            is_replaced,
        )
        .await
    };
    let links = |verb: &str| {
        for region in REGIONS {
            run(
                &backbone,
                &format!("lab link {verb} {} {region}-relay-1", first[1]),
            );
        }
    };
    let is_over = std::cell::Cell::new(false);
    let faults = async {
        at(2).await;
        run(&backbone, &format!("lab node kill {}", first[0]));
        replaced(&first[0]).await;
        run(&backbone, &format!("lab node restart {}", first[0]));
        at(4).await;
        s3.kill();
        newest(&backbone, "math", "the store's failure", |it| {
            has_problem(it, "the store failed to write")
        })
        .await;
        at(5).await;
        links("cut");
        replaced(&first[1]).await;
        at(7).await;
        s3.start().await;
        links("restore");
        let member = text(&welcome["member"]);
        let sent = run(
            &backbone,
            &format!(r#"message send math hint "confidential" --to {member}"#),
        );
        assert_eq!(sent["connections"], 1);
        at(10).await;
        eventually("the lesson is over", async || !teacher.is_running()).await;
        is_over.set(true);
    };
    let (acknowledged, ()) = tokio::join!(write(member, || is_over.get()), faults);
    for (_, viewer, _) in &mut witnesses {
        viewer.signal("INT");
        viewer.wait();
    }
    // Recorders wait only briefly after the end, and on a busy machine they are further behind than the viewers.
    let seen_until_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let live = link(&backbone.region("sg").http, "math").await;
    eventually("what the viewers saw is stored", async || {
        let answer = http::get(&format!("{live}manifest.json")).await.ok()?;
        let manifest = Some(answer).filter(|it| it.status == 200)?.json();
        let has_passed = |stream: &&Value| {
            let mut spans = items(&stream["spans"]).iter();
            spans.any(|span| span["end_ms"].as_u64() > Some(seen_until_ms))
        };
        let passed = items(&manifest["streams"]).iter().filter(has_passed);
        (passed.filter(|it| it["stream"] != "teacher").count() == witnesses.len()).then_some(())
    })
    .await;

    run(&backbone, "room end math");
    let ended = Instant::now();
    let link = link(&backbone.region("sg").http, "math").await;
    let playlist = get(format!("{link}streams/teacher/index.m3u8")).await;
    get(format!(
        "{link}streams/teacher/{}",
        playlist.lines().find(|it| it.ends_with(".m4s")).unwrap()
    ))
    .await;
    let replayed = ended.elapsed();
    let is_whole = |it: &Value| {
        it["state"] == "ready"
            && items(&it["recorders"])
                .iter()
                .all(|it| it["is_done"] == true)
    };
    newest(&backbone, "math", "it is ready", is_whole).await;
    eprintln!(
        "after the end: first segment in {replayed:?}, ready in {:?}",
        ended.elapsed()
    );
    let manifest = eventually("a complete manifest", async || {
        Some(manifest(&link).await)
            .filter(|it| it["is_complete"] == true && it["gaps"] == json!([]))
    })
    .await;

    let published = hashes(&file);
    for path in ["index.m3u8", "download.mp4"] {
        assert_same(
            path,
            &hashes(format!("{link}streams/teacher/{path}")),
            &published,
        );
    }
    for (name, _, listing) in &witnesses {
        let listing = fs::read_to_string(listing).unwrap();
        let mut seen = parse_hashes(&listing);
        let mut recorded = hashes(format!("{link}streams/{name}/download.mp4"));
        drop_repeated_key_frames(&mut seen[0]);
        drop_repeated_key_frames(&mut recorded[0]);
        if begins_with_black(&listing) {
            let black = seen[0].remove(0);
            recorded[0].retain(|hash| *hash != black);
        }
        // The viewer came later and left sooner. A fake microphone repeats itself.
        for (recorded, seen) in recorded.iter_mut().zip(&seen) {
            let mut rest = recorded.iter();
            let in_order = seen
                .iter()
                .take_while(|it| rest.any(|own| own == *it))
                .count();
            eprintln!(
                "{name}: of {} frames seen live, the first {in_order} are among the {} recorded, in order",
                seen.len(),
                recorded.len()
            );
            let missing = (0..seen.len()).filter(|at| !recorded.contains(&seen[*at]));
            eprintln!("{name}: not recorded: {:?}", Vec::from_iter(missing));
            let start = recorded
                .windows(seen.len())
                .position(|it| it == seen)
                .unwrap_or(0);
            *recorded = recorded.drain(start..).take(seen.len()).collect();
        }
        assert_same(name, &recorded, &seen);
    }
    let mut messages = Vec::<Value>::new();
    for page in 0..manifest["messages"]["pages"].as_u64().unwrap() {
        let lines = get(format!("{link}messages/{page}.jsonl")).await;
        assert!(!lines.contains("confidential"));
        messages.extend(
            lines
                .lines()
                .map(|it| serde_json::from_str::<Value>(it).unwrap()),
        );
    }
    messages.retain(|it| it["t"] == "ev" && it["topic"] != "presence");
    let (pen, ordered): (Vec<_>, Vec<_>) =
        messages.iter().partition(|it| it["class"] == "ephemeral");
    assert_eq!(
        Vec::from_iter(ordered.iter().map(|it| it["body"].clone())),
        acknowledged
    );
    assert!(
        pen.len() > acknowledged.len() / 4,
        "{} pen positions",
        pen.len()
    );
    eprintln!(
        "{:?} frames of the teacher, {} messages",
        published.each_ref().map(Vec::len),
        acknowledged.len()
    );

    let id = text(&manifest["id"]);
    let objects = s3.bucket().join("a/b/default/math").join(id);
    assert!(objects.exists());
    run(&backbone, &format!("recording rm {id}"));
    eventually("its objects are gone", async || !objects.exists()).await;
}
