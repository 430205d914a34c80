//! Several sounds of one encoder, to choose in HLS players.

use std::process::Command;

use longspan_tests::{eventually, hls, http, process::Process};

use crate::kit::{
    backbone::Backbone,
    media::{self, new_ffmpeg},
};

/// One picture with two sounds: a loud one, then silence. ffmpeg has sent several tracks since version 8.
fn publish(url: &str) -> Process {
    let mut command = new_ffmpeg();
    command
        .args(["-loglevel", "error"])
        .args(["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=15"])
        .args(["-f", "lavfi", "-i", "sine=frequency=440:sample_rate=44100"])
        .args(["-f", "lavfi", "-i", "anullsrc=r=44100:cl=mono"])
        .args(["-map", "0:v", "-map", "1:a", "-map", "2:a"])
        .args(["-c:v", "libx264", "-preset", "ultrafast", "-bf", "0"])
        .args(["-g", "30", "-pix_fmt", "yuv420p", "-c:a", "aac"])
        .args(["-f", "flv", url]);
    Process::spawn("ffmpeg (publisher)", &mut command)
}

#[tokio::test(flavor = "multi_thread")]
async fn hls_players_choose_a_sound() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let _encoder = publish(&format!(
        "{}/live/math/two",
        backbone.region("cn-beijing").rtmp
    ));
    let base = format!("{}/hls/math/two", backbone.region("sg").http);
    let master = format!("{base}/master.m3u8");
    let multivariant = eventually("a playlist that names the second sound", async || {
        let answer = http::get(&master).await.ok()?;
        let text = answer.text().into_owned();
        text.contains("URI=\"audio-1/index.m3u8\"").then_some(text)
    })
    .await;
    for (url, other, streams, is_loud) in [
        (format!("{base}/index.m3u8"), "audio-1", "audio+video", true),
        (format!("{base}/audio-1/index.m3u8"), "..", "audio", false),
    ] {
        let report = format!("#EXT-X-RENDITION-REPORT:URI=\"{other}/index.m3u8\"");
        eventually(&format!("segments at {url}"), async || {
            String::from_utf8_lossy(&http::get(&url).await.ok()?.body)
                .contains(&report)
                .then_some(())
        })
        .await;
        let [kinds, volume] = tokio::task::spawn_blocking(move || [kinds(&url), volume(&url)])
            .await
            .expect("ffmpeg ran");
        assert_eq!(kinds, streams);
        let volume: f64 = volume.parse().expect("a volume in dB");
        assert_eq!(volume > -50.0, is_loud, "{volume} dB");
    }
    let mut playlists = Vec::new();
    for uri in hls::media_uris(&multivariant) {
        let answer = http::get(&format!("{base}/{uri}"))
            .await
            .expect("an answer");
        playlists.push(answer.text().into_owned());
    }
    assert_eq!(
        hls::check_presentation(&multivariant, &playlists),
        Ok(()),
        "{playlists:#?}"
    );
}

/// Of the streams at `url`.
fn kinds(url: &str) -> String {
    let output = Command::new("ffprobe")
        .args(["-loglevel", "error", "-show_entries", "stream=codec_type"])
        .args(["-of", "csv=p=0", url])
        .output()
        .expect("ffprobe starts");
    let kinds = String::from_utf8_lossy(&output.stdout);
    // It lists the streams of each program, then all.
    let mut kinds: Vec<_> = kinds.split_whitespace().collect();
    kinds.sort();
    kinds.dedup();
    kinds.join("+")
}

/// The loudest sound in two seconds, in dB.
fn volume(url: &str) -> String {
    let output = media::ffmpeg()
        .args(["-loglevel", "info", "-i", url, "-t", "2", "-vn"])
        .args(["-af", "volumedetect", "-f", "null", "-"])
        .output()
        .expect("ffmpeg starts");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let volume = told
        .split_once("max_volume: ")
        .and_then(|(_, rest)| rest.split_once(" dB"));
    volume.map_or(told.clone(), |(volume, _)| volume.to_owned())
}
