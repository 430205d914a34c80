//! An encoder sends HEVC: players that take it play, and the others are told why not.

use longspan_tests::{eventually, process::Process};

use super::browser;
use crate::{
    clients::chromium::Browser,
    kit::{backbone::Backbone, media::new_ffmpeg},
};

fn publish(url: &str) -> Process {
    let mut command = new_ffmpeg();
    command
        .args(["-loglevel", "error"])
        .args(["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=15"])
        .args(["-f", "lavfi", "-i", "sine=frequency=440:sample_rate=44100"])
        .args(["-c:v", "libx265", "-preset", "ultrafast", "-g", "30"])
        .args(["-x265-params", "log-level=error:keyint=30:bframes=0"])
        .args(["-pix_fmt", "yuv420p", "-c:a", "aac", "-f", "flv", url]);
    Process::spawn("ffmpeg (publisher)", &mut command)
}

#[tokio::test(flavor = "multi_thread")]
async fn hevc_reaches_those_who_play_it() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let (beijing, singapore) = (backbone.region("cn-beijing"), backbone.region("sg"));
    let _encoder = publish(&format!("{}/live/math/anna", beijing.rtmp));
    for url in [
        format!("{}/live/math/anna.flv", singapore.http),
        format!("{}/live/math/anna.mp4", singapore.http),
        format!("{}/hls/math/anna/index.m3u8", singapore.http),
        format!("{}/live/math/anna", singapore.rtmp),
    ] {
        eventually(&format!("HEVC at {url}"), async || {
            let url = url.clone();
            let decoded = tokio::task::spawn_blocking(move || decoded(&url));
            let decoded = decoded.await.expect("ffmpeg ran");
            decoded.contains("Video: hevc") && decoded.contains("Audio: aac")
        })
        .await;
    }

    let browser = Browser::start().await;
    let mut student = browser::page(&browser, &singapore.http).await;
    let url = format!("{}/whep/math/anna", singapore.http);
    let answer = browser::watch(&mut student, &url).await;
    assert_eq!(answer["status"], 406, "{answer}");
    let told = answer["text"].to_string();
    assert!(told.contains("hvc1") && told.contains("HLS"), "{told}");
}

/// What ffmpeg says of a stream of which it has decoded a second.
fn decoded(url: &str) -> String {
    let mut command = new_ffmpeg();
    if url.starts_with("rtmp") {
        command.args(["-rtmp_enhanced_codecs", "hvc1"]); // what it takes
    }
    let output = command
        .args(["-i", url, "-t", "1"])
        .args(["-map", "0:v:0", "-map", "0:a:0", "-f", "null", "-"])
        .output()
        .expect("ffmpeg starts");
    match output.status.success() {
        true => String::from_utf8_lossy(&output.stderr).into_owned(),
        false => String::new(),
    }
}
