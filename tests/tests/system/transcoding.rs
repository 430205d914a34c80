//! Video renditions on demand, with the real ffmpeg and with stand-ins for it.

use std::{
    fs,
    io::ErrorKind,
    net::TcpListener,
    ops::Deref,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use longspan_tests::{
    eventually,
    process::{Process, signal},
};
use serde_json::Value;
use tempfile::TempDir;

use super::recording::{items, run, text};
use crate::kit::{
    backbone::Backbone,
    flv::{Recording, Viewer, assert_intact},
    media,
};

/// Between two frames of the lesson, in ms.
const FRAME_MS: u32 = 100;

/// Prints what the nodes have logged of jobs, if the test fails.
pub struct Logged(Backbone);

impl Deref for Logged {
    type Target = Backbone;

    fn deref(&self) -> &Backbone {
        &self.0
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut grep = Command::new("grep");
            let _ = grep
                .args(["-r", "--include=log.txt", "transcode"])
                .arg(self.data())
                .status();
        }
    }
}

pub fn start(regions: &str, env: &[(&str, &str)]) -> Logged {
    let env = [&[("LONGSPAN_TRANSCODING_JOBS", "3")], env].concat();
    Logged(Backbone::start_with(
        &["--no-sample", "--profile", "clean", "--regions", regions],
        &env,
    ))
}

/// Publishes 480x270 with B-frames at the first edge, which suits the renditions `h264` and `180p`.
pub fn publish(backbone: &Backbone, stream: &str, options: &str) -> Process {
    let clip = media::clip("size=480x270:rate=10", 48_000, "-bf 2 -g 10 -b:a 32k");
    let url = format!("{}/live/math/{stream}", backbone.region("hk").rtmp);
    let mut command = media::play(&clip);
    command
        .args(options.split_whitespace())
        .args(["-f", "flv", &url]);
    Process::spawn("ffmpeg (publisher)", &mut command)
}

pub fn url(backbone: &Backbone, region: &str, track: &str) -> String {
    format!("{}/live/math/{track}", backbone.region(region).http)
}

pub async fn watch(url: String) -> Recording {
    let viewer = Viewer::once_live(&url);
    viewer.await.record()
}

/// Waits until a viewer has 30 more frames.
pub async fn plays(viewer: &Recording) {
    let before = viewer.pictures().len();
    eventually("more frames", async || {
        viewer.pictures().len() >= before + 30
    })
    .await;
}

/// The video is intact since the viewer's first key frame of the publisher's video.
#[track_caller]
pub fn assert_unbroken(viewer: &Recording) {
    assert_intact(&viewer.pictures()[10..], FRAME_MS + 1);
    assert!(!viewer.is_over());
}

/// The ffmpeg processes of a region's edge.
pub fn transcoders(backbone: &Backbone, region: &str) -> Vec<u32> {
    let threads = fs::read_dir(format!(
        "/proc/{}/task",
        backbone.child(&backbone.region(region).edge)
    ));
    let children = threads
        .unwrap()
        .flatten()
        .flat_map(|thread| fs::read_to_string(thread.path().join("children")));
    let children = Vec::from_iter(children).join(" ");
    children
        .split_whitespace()
        .map(|pid| pid.parse().unwrap())
        .collect()
}

pub async fn only_transcoder(backbone: &Backbone, region: &str, other_than: u32) -> u32 {
    eventually(
        &format!("one transcoder in {region}"),
        async || match transcoders(backbone, region)[..] {
            [pid] if pid != other_than => Some(pid),
            _ => None,
        },
    )
    .await
}

pub async fn stream_info(
    backbone: &Backbone,
    stream: &str,
    what: &str,
    matches: impl Fn(&Value) -> bool,
) -> Value {
    eventually(what, async || {
        let room = backbone.room("hk", "math").await;
        items(&room["streams"])
            .iter()
            .find(|it| it["stream"] == stream && matches(it))
            .cloned()
    })
    .await
}

async fn status_says(backbone: &Backbone, part: &str) -> String {
    eventually(part, async || {
        Some(backbone.run(&["status"]).1).filter(|it| it.contains(part))
    })
    .await
}

fn stand_in(file: PathBuf, script: &str) {
    let new = file.with_extension("new");
    fs::write(&new, format!("#!/bin/bash\n{script}\n")).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(new, file).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_moves_without_losing_a_frame_and_obeys_the_quota_and_the_room() {
    let backbone = start("hk,sg,jp-tokyo", &[]);
    let _publisher = publish(&backbone, "teacher", "");
    let source = watch(url(&backbone, "hk", "teacher.flv")).await;
    stream_info(&backbone, "teacher", "renditions", |it| {
        items(&it["renditions"]).len() == 2
    })
    .await;
    let low = watch(url(&backbone, "hk", "teacher.flv?track=180p")).await;
    plays(&low).await;

    let elsewhere = async |regions: &[&'static str]| {
        let has_job = |region: &&str| !transcoders(&backbone, region).is_empty();
        let region = eventually("the job moves", async || {
            regions.iter().copied().find(has_job)
        })
        .await;
        plays(&low).await;
        region
    };
    signal(only_transcoder(&backbone, "hk", 0).await, "KILL");
    let second = elsewhere(&["sg", "jp-tokyo"]).await;
    run(&backbone, "node cordon hk-edge-1 --reason test");
    run(
        &backbone,
        &format!("node drain {second}-edge-1 --reason test"),
    );
    let third = elsewhere(&[if second == "sg" { "jp-tokyo" } else { "sg" }]).await;
    run(&backbone, "node uncordon hk-edge-1 --reason test");
    let orphan = only_transcoder(&backbone, third, 0).await;
    run(&backbone, &format!("lab node kill {third}-edge-1"));
    elsewhere(&["hk"]).await;
    let state = fs::read_to_string(format!("/proc/{orphan}/stat")).unwrap_or_default();
    assert!(state.is_empty() || state.contains(") Z "), "{state}");
    let job = only_transcoder(&backbone, "hk", 0).await;
    run(&backbone, "lab node restart controller-1");
    eventually("the new leader counts it", async || {
        let shown = backbone.run(&["tenant", "show", "default", "-o", "json"]).1;
        serde_json::from_str(&shown).is_ok_and(|it: Value| it["usage"]["transcodes"] == 1)
    })
    .await;
    plays(&low).await;
    assert_eq!(transcoders(&backbone, "hk"), [job]);
    assert_unbroken(&low);

    run(&backbone, "tenant set default --transcodes 1");
    let has_error = |part| move |it: &Value| text(&it["transcoding_error"]).contains(part);
    let info = stream_info(&backbone, "teacher", "the quota", has_error("quota of 1")).await;
    assert_eq!(info["renditions"][0]["name"], "180p");
    run(&backbone, "tenant set default --unlimited transcodes");
    run(&backbone, "room create math --transcoding always");
    eventually("both renditions run", async || {
        transcoders(&backbone, "hk").len() == 2
    })
    .await;
    run(&backbone, "room create math --transcoding off");
    eventually("none runs", async || {
        transcoders(&backbone, "hk").is_empty()
    })
    .await;
    // Its viewer gets the source instead.
    plays(&low).await;
    assert_unbroken(&source);
}

#[tokio::test(flavor = "multi_thread")]
async fn ffmpeg_is_confined_and_its_failures_disturb_no_viewer_of_the_source() {
    let folder = TempDir::new().unwrap();
    let program = folder.path().join("ffmpeg");
    let backbone = start(
        "hk",
        &[("LONGSPAN_TRANSCODING_FFMPEG", program.to_str().unwrap())],
    );
    let _publisher = publish(&backbone, "teacher", "");
    let source = watch(url(&backbone, "hk", "teacher.flv")).await;
    status_says(&backbone, "No such file").await;

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (key, port) = (
        backbone.data().join("nodes/hk-edge-1/key.pem"),
        listener.local_addr().unwrap().port(),
    );
    let (key, written) = (key.display(), folder.path().join("written"));
    let attempts = format!(
        r#"try() {{ if eval "$2" 2>&-; then did+=" $1"; fi; }}
        try library ': </etc/ld.so.cache'
        try key 'read -r line <{key}'
        try environment 'read -r -d "" line </proc/$PPID/environ'
        try write ': >{}'
        try tcp 'echo >/dev/tcp/127.0.0.1/{port}'
        try udp 'echo >/dev/udp/127.0.0.1/{port}'
        try signal 'kill -0 $PPID'
        try variables '[ "$LONGSPAN_TRANSCODING_JOBS" ]'
        echo "it could:$did." >&2"#,
        written.display()
    );
    stand_in(program.clone(), &attempts);
    let status = status_says(&backbone, "it could:").await;
    assert!(status.contains("it could: library."), "{status}");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert!(!written.exists() && Path::new(&key.to_string()).exists());

    // It works, then hangs, and then crashes whenever it is started.
    stand_in(program.clone(), r#"exec /usr/bin/ffmpeg "$@""#);
    stream_info(&backbone, "teacher", "renditions", |it| {
        items(&it["renditions"]).len() == 2
    })
    .await;
    let low = watch(url(&backbone, "hk", "teacher.flv?track=180p")).await;
    plays(&low).await;
    let hung = only_transcoder(&backbone, "hk", 0).await;
    signal(hung, "STOP");
    let next = only_transcoder(&backbone, "hk", hung).await;
    plays(&low).await;
    stand_in(program.clone(), "echo broken >&2; exit 3");
    signal(next, "SEGV");
    status_says(
        &backbone,
        "the rendition 180p of default/math/teacher cannot be transcoded",
    )
    .await;
    plays(&low).await;

    stand_in(program, r#"exec /usr/bin/ffmpeg "$@""#);
    let _damaged = publish(&backbone, "damaged", "-bsf:v noise=amount=1");
    stream_info(&backbone, "damaged", "renditions", |it| {
        items(&it["renditions"]).len() == 2
    })
    .await;
    let _black = watch(url(&backbone, "hk", "damaged.flv?track=180p")).await;
    stream_info(&backbone, "damaged", "an error", |it| {
        text(&it["transcoding_error"]).contains("ffmpeg")
    })
    .await;
    assert_unbroken(&source);
}
