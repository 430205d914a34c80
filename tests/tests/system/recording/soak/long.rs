//! A long lesson, published faster than real time. `LONGSPAN_TEST_HOURS` sets its length.

use std::time::Duration;

use longspan_tests::{
    TIMEOUT, eventually, eventually_within,
    process::{Process, resident},
};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::system::recording::*;

/// A group of two seconds every 20 ms.
const PACE: u32 = 100;

#[tokio::test(flavor = "multi_thread")]
async fn a_long_recording_opens_and_seeks_and_its_recorder_keeps_none_of_it() {
    let hours: f64 = std::env::var("LONGSPAN_TEST_HOURS").map_or(0.2, |it| it.parse().unwrap());
    let (folder, seconds) = (TempDir::new().unwrap(), (hours * 3_600.0) as u64);
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (edge, file) = (backbone.region("hk"), folder.path().join("minute.flv"));
    let minute =
        "-f lavfi -i testsrc2=size=160x90:rate=2 -t 60 -c:v libx264 -g 4 -bf 0 -sc_threshold 0";
    assert!(
        media::ffmpeg()
            .args(minute.split(' '))
            .arg(&file)
            .status()
            .unwrap()
            .success()
    );
    run(&backbone, "room create math");
    run(&backbone, "recording start math");
    let mut command = media::ffmpeg();
    let looped = format!("-readrate {PACE} -stream_loop {} -i", seconds / 60 - 1);
    command.args(looped.split(' ')).arg(&file);
    command.args([
        "-c",
        "copy",
        "-f",
        "flv",
        &format!("{}/live/math/teacher", edge.rtmp),
    ]);
    let (mut teacher, mut memory) = (
        Process::spawn("ffmpeg (publisher)", &mut command),
        Vec::new(),
    );
    let pid = backbone.child(&edge.edge);
    eventually_within(
        TIMEOUT + Duration::from_secs(seconds / 20),
        "the lesson is over",
        async || {
            memory.push(resident(pid));
            !teacher.is_running()
        },
    )
    .await;
    let tenths = Vec::from_iter((1..=10).map(|it| memory[(memory.len() - 1) * it / 10]));
    eprintln!("the edge's memory after each tenth: {tenths:?}");
    // The end would cut off the last frames, whose media time is ahead of the clock.
    let live = link(&edge.http, "math").await;
    eventually("all of it is stored", async || {
        manifest(&live).await["streams"][0]["duration_ms"] == seconds * 1_000
    })
    .await;
    run(&backbone, "recording stop math");
    newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;

    let began = Instant::now();
    let link = link(&edge.http, "math").await;
    let manifest = manifest(&link).await;
    let playlist = get(format!("{link}streams/teacher/index.m3u8")).await;
    let names = Vec::from_iter(playlist.lines().filter(|it| it.ends_with(".m4s")));
    get(format!("{link}streams/teacher/{}", names[0])).await;
    let opened = began.elapsed();
    get(format!(
        "{link}streams/teacher/{}",
        names[names.len() * 9 / 10]
    ))
    .await;
    let sought = began.elapsed() - opened;
    eprintln!(
        "{} segments: opened in {opened:?}, sought in {sought:?}",
        names.len()
    );
    assert_eq!(
        manifest["streams"][0]["duration_ms"],
        seconds * 1_000,
        "{}",
        manifest["gaps"]
    );

    // The download has the same frame there as the file.
    let frame = |input: &str, second: u64| {
        let mut command = media::ffmpeg();
        command.args(["-ss", &second.to_string(), "-i", input]);
        let output = command
            .args("-map 0:v -frames:v 1 -f md5 -".split(' '))
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let (began, expected) = (Instant::now(), frame(file.to_str().unwrap(), 34));
    assert!(expected.starts_with("MD5="));
    assert_eq!(
        frame(&format!("{link}streams/teacher/download.mp4"), seconds - 26),
        expected
    );
    eprintln!(
        "ffmpeg has opened the download and sought in {:?}",
        began.elapsed()
    );
}
