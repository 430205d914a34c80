//! Browsers publish by WHIP and watch by WHEP, beside everybody else.

use std::process::Command;

use futures_util::future::join_all;
use longspan_tests::eventually;
use serde_json::Value;

use crate::{
    clients::chromium::{Browser, Page},
    kit::{
        backbone::{Backbone, Region},
        webrtc::encode,
    },
};

/// What ffmpeg says of silence, in dB.
const SILENCE: f64 = -91.0;

/// Opens a peer connection in the page as `pc`, and leaves the status of the answer in `status`.
const SESSION: &str = r#"
async (url, media, without) => {
  const pc = new RTCPeerConnection();
  if (media) {
    for (const track of media.getTracks()) {
      pc.addTransceiver(track, { direction: "sendonly", streams: [media] });
    }
  } else {
    pc.addTransceiver("video", { direction: "recvonly" });
    pc.addTransceiver("audio", { direction: "recvonly" });
    // Sound is only decoded for an element that plays it.
    const video = document.createElement("video");
    video.muted = true;
    video.srcObject = new MediaStream(pc.getReceivers().map((it) => it.track));
    document.body.append(video);
    video.play();
  }
  await pc.setLocalDescription();
  const headers = { "Content-Type": "application/sdp" };
  const response = await fetch(url, { method: "POST", headers, body: pc.localDescription.sdp });
  let text = await response.text();
  if (without) text = text.split("\r\n").filter((line) => !without.test(line)).join("\r\n");
  if (response.status === 201) await pc.setRemoteDescription({ type: "answer", sdp: text });
  window.pc = pc;
  window.session = response.headers.get("Location");
  return { status: response.status, text };
}"#;

/// How many pictures and how many samples of sound were decoded.
pub const HEARD: &str = r#"(async () => {
  const heard = { pictures: 0, samples: 0 };
  for (const [, it] of await pc.getStats()) {
    if (it.type === "inbound-rtp" && it.kind === "video") heard.pictures = it.framesDecoded ?? 0;
    if (it.type === "inbound-rtp" && it.kind === "audio") {
      heard.samples = (it.totalSamplesReceived ?? 0) - (it.concealedSamples ?? 0);
    }
  }
  return heard;
})()"#;

/// A page of an edge, from which scripts may use the camera and every edge.
pub async fn page(browser: &std::sync::Arc<Browser>, edge: &str) -> Page {
    let mut page = Page::open_in(browser, &format!("{edge}/edges"), [640, 480]).await;
    eventually("the page is open", async || {
        page.eval("location.protocol === 'http:' && !!navigator.mediaDevices")
            .await
            .as_bool()
            .filter(|open| *open)
    })
    .await;
    page
}

pub async fn publish(page: &mut Page, url: &str) -> Value {
    let camera = "await navigator.mediaDevices.getUserMedia({ audio: true, video: { width: 320, height: 180 } })";
    page.eval(&format!("(async () => ({SESSION})({url:?}, {camera}))()"))
        .await
}

pub async fn watch(page: &mut Page, url: &str) -> Value {
    page.eval(&format!("({SESSION})({url:?})")).await
}

pub async fn sees_and_hears(page: &mut Page, what: &str) {
    eventually(what, async || {
        let heard = page.eval(HEARD).await;
        let pictures = heard["pictures"].as_u64()?;
        (pictures > 5 && heard["samples"].as_u64()? > 48_000).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_publishes_to_every_kind_of_player() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let (beijing, singapore) = (backbone.region("cn-beijing"), backbone.region("sg"));
    let browser = Browser::start().await;

    // The viewer is early.
    let mut student = page(&browser, &singapore.http).await;
    let whep = format!("{}/whep/math/anna", singapore.http);
    let answer = watch(&mut student, &whep).await;
    assert_eq!(answer["status"], 201, "{answer}");
    let mut teacher = page(&browser, &beijing.http).await;
    let answer = publish(&mut teacher, &format!("{}/whip/math/anna", beijing.http)).await;
    assert_eq!(answer["status"], 201, "{answer}");
    sees_and_hears(&mut student, "a picture and a sound by WHEP").await;

    every_player_hears(&singapore, "math/anna").await;

    let ended = teacher
        .eval("fetch(session, { method: 'DELETE' }).then((it) => it.status)")
        .await;
    assert_eq!(ended, 200);
    eventually("the stream has ended", async || {
        let room = backbone.room("sg", "math").await;
        room["streams"].as_array()?.is_empty().then_some(())
    })
    .await;
}

/// Waits until players of every format but WebRTC have pictures and sound of `ROOM/STREAM`.
pub async fn every_player_hears(edge: &Region, stream: &str) {
    let urls = [
        format!("{}/live/{stream}.flv", edge.http),
        format!("{}/live/{stream}.mp4", edge.http),
        format!("{}/live/{stream}", edge.rtmp),
        format!("{}/hls/{stream}/index.m3u8", edge.http),
    ];
    join_all(urls.iter().map(async |url| {
        // The first player of AAC has silence until the conversion has caught up. The microphone beeps.
        eventually(&format!("sound at {url}"), async || {
            let url = url.clone();
            let volume = tokio::task::spawn_blocking(move || loudness(&url));
            let volume = volume.await.expect("ffmpeg ran")?;
            (volume > SILENCE + 30.0).then_some(())
        })
        .await;
    }))
    .await;
}

/// The loudest sound in four seconds with pictures, in dB.
pub fn loudness(url: &str) -> Option<f64> {
    let output = Command::new("ffmpeg")
        .args(["-hide_banner", "-nostdin", "-i", url, "-t", "4"])
        .args(["-map", "0:v:0", "-map", "0:a:0", "-af", "volumedetect"])
        .args(["-f", "null", "-"])
        .output()
        .expect("ffmpeg starts");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let (_, volume) = told.split_once("max_volume: ")?;
    volume.split_once(" dB")?.0.parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_watches_an_encoder_or_is_told_why_not() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let (beijing, singapore) = (backbone.region("cn-beijing"), backbone.region("sg"));
    let _encoder = encode(&format!("{}/live/math/obs", beijing.rtmp), "0");
    let _reordering = encode(&format!("{}/live/math/film", beijing.rtmp), "2");
    let browser = Browser::start().await;
    let mut student = page(&browser, &singapore.http).await;
    let answer = watch(&mut student, &format!("{}/whep/math/obs", singapore.http)).await;
    assert_eq!(answer["status"], 201, "{answer}");
    sees_and_hears(&mut student, "an encoder's picture and sound").await;

    let url = format!("{}/whep/math/film", singapore.http);
    let told = eventually("the stream with B-frames", async || {
        let answer = watch(&mut student, &url).await;
        (answer["status"] == 406).then(|| answer["text"].to_string())
    })
    .await;
    assert!(
        told.contains("B-frames") && told.contains("zerolatency"),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_without_udp_watches_over_tcp() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let region = backbone.region("sg");
    let _encoder = encode(&format!("{}/live/math/obs", region.rtmp), "0");
    let browser = Browser::start().await;
    let mut student = page(&browser, &region.http).await;
    let url = format!("{}/whep/math/obs", region.http);
    let without_udp = format!("({SESSION})({url:?}, null, /^a=candidate:.* udp /i)");
    let answer = student.eval(&without_udp).await;
    assert_eq!(answer["status"], 201, "{answer}");
    assert!(
        answer["text"].to_string().contains("tcptype passive"),
        "{answer}"
    );
    sees_and_hears(&mut student, "a picture and a sound over TCP").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_are_refused_with_the_reason() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let edge = backbone.region("sg").http;
    let browser = Browser::start().await;
    let mut page = page(&browser, &edge).await;
    let mut status = async |path: &str, options: &str| {
        let request = format!("fetch({:?}, {options})", format!("{edge}{path}"));
        let script =
            format!("{request}.then(async (it) => [it.status, (await it.text()).slice(0, 400)])");
        let answer = page.eval(&script).await;
        (answer[0].as_u64().unwrap_or(0), answer[1].to_string())
    };
    let sdp = |method: &str, kind: &str, body: &str| {
        format!("{{ method: {method:?}, headers: {{ 'Content-Type': {kind:?} }}, body: {body:?} }}")
    };
    let whep = "/whep/math/anna";
    for (path, options, expected, word) in [
        (whep, sdp("POST", "application/sdp", "hello"), 400, "SDP"),
        (
            whep,
            sdp("POST", "text/plain", "v=0"),
            415,
            "application/sdp",
        ),
        (whep, "{ method: 'PUT' }".to_owned(), 405, "POST"),
        (
            "/whip/math/@own",
            sdp("POST", "application/sdp", "v=0"),
            400,
            "",
        ),
        (
            "/whep/math/anna/nobody",
            "{ method: 'DELETE' }".to_owned(),
            404,
            "session",
        ),
    ] {
        let (code, text) = status(path, &options).await;
        assert_eq!(code, expected, "{path} {options}: {text}");
        assert!(text.contains(word), "{text}");
    }

    // A session, and changes that do not fit it.
    let answer = watch(&mut page, &format!("{edge}{whep}")).await;
    assert_eq!(answer["status"], 201);
    for (tag, expected) in [("", 428), ("'If-Match': '\"other\"'", 412)] {
        let headers = format!("'Content-Type': 'application/trickle-ice-sdpfrag', {tag}");
        let change = format!(
            "fetch(session, {{ method: 'PATCH', headers: {{ {headers} }}, body: '' }}).then((it) => it.status)"
        );
        assert_eq!(page.eval(&change).await, expected);
    }
}
