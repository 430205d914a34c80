//! Recording and replay.

mod codecs;
mod copies;
mod ends;
pub mod faults;
pub mod lifecycle;
mod outage;
mod reception;
mod recovery;
pub mod s3;
mod soak;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use longspan_tests::{
    eventually, http,
    process::{Process, stdout_of},
};
use serde_json::Value;

use crate::kit::{backbone::Backbone, media};

/// Runs a command that must succeed, and returns its JSON.
pub fn run(backbone: &Backbone, line: &str) -> Value {
    let args: Vec<_> = line.split(' ').chain(["-o", "json"]).collect();
    let output = backbone.run_ok(&args);
    serde_json::from_str(&output).unwrap_or_default()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Waits until a room's newest recording matches.
pub async fn newest(
    backbone: &Backbone,
    room: &str,
    what: &str,
    matches: impl Fn(&Value) -> bool,
) -> Value {
    let shown = std::cell::RefCell::new(Value::Null);
    eventually(what, async || {
        let all = backbone
            .api(&format!("/api/v1/recordings?room={room}"))
            .await;
        let newest = &all["recordings"][0];
        let state = serde_json::json!([newest["state"], newest["problems"], running(newest)]);
        if shown.replace(state.clone()) != state {
            eprintln!("{what}: {state}");
        }
        all["recordings"].get(0).filter(|it| matches(it)).cloned()
    })
    .await
}

/// The edges that record now.
pub fn running(recording: &Value) -> Vec<String> {
    let all = items(&recording["recorders"]).iter();
    all.filter(|it| it["until_ms"].is_null())
        .map(|it| text(&it["edge"]).into())
        .collect()
}

pub fn has_problem(recording: &Value, part: &str) -> bool {
    items(&recording["problems"])
        .iter()
        .any(|it| text(it).contains(part))
}

/// The link to a room's newest recording, as a user at this edge gets it.
pub async fn link(edge: &str, room: &str) -> String {
    eventually("a link", async || {
        let listed = http::get(&format!("{edge}/recordings/{room}"))
            .await
            .ok()?
            .json();
        let url = listed["recordings"][0]["url"].as_str()?;
        Some(if url.starts_with("http") {
            url.into()
        } else {
            format!("{edge}/{url}")
        })
    })
    .await
}

pub async fn get(url: String) -> String {
    http::get_ok(&url).await.text().into()
}

pub async fn manifest(link: &str) -> Value {
    serde_json::from_str(&get(format!("{link}manifest.json")).await).expect("JSON")
}

/// Changes an edge's `[recording]`, and restarts it.
pub async fn configure(backbone: &Backbone, edge: &str, setting: &str) {
    let folder = std::fs::read_dir(backbone.data().join("nodes").join(edge)).unwrap();
    let mut files = folder.map(|it| it.unwrap().path());
    let file = files
        .find(|it| it.extension().is_some_and(|it| it == "toml"))
        .unwrap();
    let mut config: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    let recording = config["recording"].as_table_mut().unwrap();
    recording.extend(setting.parse::<toml::Table>().unwrap());
    std::fs::write(&file, config.to_string()).unwrap();
    run(backbone, &format!("lab node restart {edge}"));
    let ready = format!(
        "{}/readyz",
        backbone.region(edge.trim_end_matches("-edge-1")).edge_admin
    );
    eventually("it is ready again", async || {
        http::get(&ready).await.is_ok_and(|it| it.status == 200)
    })
    .await;
}

/// A lesson in which no two frames are the same: H.264 with B-frames, and AAC.
pub fn lesson(file: PathBuf, seconds: u32, size: &str, seed: u32) -> PathBuf {
    let inputs = format!(
        "-f lavfi -i testsrc2=size={size}:rate=10,noise=alls=20:allf=t:all_seed={seed} \
         -f lavfi -i anoisesrc=sample_rate=44100:amplitude=0.1:seed={seed} -t {seconds}"
    );
    let codecs =
        "-c:v libx264 -preset veryfast -g 20 -sc_threshold 0 -pix_fmt yuv420p -c:a aac -b:a 32k";
    let mut command = media::ffmpeg();
    command
        .args(inputs.split_whitespace())
        .args(codecs.split(' '));
    assert!(command.arg(&file).status().unwrap().success());
    file
}

/// Publishes a file at this multiple of its pace.
pub fn publish(file: &Path, url: &str, pace: u32) -> Process {
    let mut command = media::ffmpeg();
    command
        .args(["-readrate", &pace.to_string(), "-i"])
        .arg(file);
    Process::spawn(
        "ffmpeg (publisher)",
        command.args(["-c", "copy", "-f", "flv", url]),
    )
}

/// Lists the hash of each packet. Recordings repeat the parameter sets in key frames, so those are left out.
pub fn hashing(input: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = media::ffmpeg();
    let options = "-map 0:v -map 0:a -c copy -bsf:v filter_units=remove_types=7|8 -f framemd5";
    command.arg("-i").arg(input).args(options.split(' '));
    command
}

/// The hashes of the video and the audio in a listing, without those of silent frames.
pub fn parse_hashes(listing: &str) -> [Vec<String>; 2] {
    let packets = listing.lines().filter(|it| !it.starts_with('#'));
    let packets: Vec<Vec<&str>> = packets
        .map(|it| it.split(',').map(str::trim).collect())
        .collect();
    ["0", "1"].map(|track| {
        let is_real =
            |it: &&Vec<&str>| it.len() > 5 && (track == "0" || it[4].parse::<u32>().unwrap() > 9);
        let own = packets.iter().filter(|it| it[0] == track).filter(is_real);
        own.map(|it| it[5].to_owned()).collect()
    })
}

pub fn hashes(input: impl AsRef<std::ffi::OsStr>) -> [Vec<String>; 2] {
    parse_hashes(&stdout_of(hashing(input).arg("-")))
}

#[track_caller]
pub fn assert_same(what: &str, recorded: &[Vec<String>; 2], published: &[Vec<String>; 2]) {
    for (track, (recorded, published)) in ["video", "audio"]
        .iter()
        .zip(recorded.iter().zip(published))
    {
        let same = recorded
            .iter()
            .zip(published)
            .take_while(|(a, b)| a == b)
            .count();
        let counts = (recorded.len(), published.len());
        assert!(
            same > 0 && counts == (same, same),
            "{track} of {what}: {counts:?} frames, the first {same} the same"
        );
    }
}
