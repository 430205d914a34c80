//! A browser sends its picture in several sizes, and each viewer gets the one that its link and the backbone carry.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_tests::eventually_within;
use serde_json::Value;

use super::{
    browser::{page, sees_and_hears},
    slow_link::SlowLink,
};
use crate::{
    clients::chromium::{Browser, Page},
    kit::backbone::Backbone,
};

/// A busy machine encodes the larger size late, and each trial of it that fails makes the next one wait longer.
const SWITCH_DEADLINE: Duration = Duration::from_secs(150);

/// Publishes a picture in two sizes. The browser's test camera needs so few bits that every link carries both.
const PUBLISH: &str = r#"
async (url) => {
  const media = await navigator.mediaDevices.getUserMedia({ audio: true });
  const canvas = Object.assign(document.createElement("canvas"), { width: 640, height: 360 });
  const context = canvas.getContext("2d");
  setInterval(() => {
    for (let i = 0; i < 100; i++) {
      context.fillStyle = `hsl(${Math.random() * 360} 40% 50%)`;
      context.fillRect(Math.random() * 640, Math.random() * 360, 30, 30);
    }
  }, 100);
  media.addTrack(canvas.captureStream().getVideoTracks()[0]);
  // A busy machine is to send fewer pictures, not smaller ones: the sizes tell the layers apart.
  const keepSize = (sender) => sender.setParameters({ ...sender.getParameters(), degradationPreference: "maintain-resolution" });
  const pc = window.pc = new RTCPeerConnection();
  pc.addTransceiver(media.getAudioTracks()[0], { direction: "sendonly", streams: [media] });
  const sendEncodings = [
    { rid: "l", scaleResolutionDownBy: 2, maxBitrate: 150000 },
    { rid: "h", maxBitrate: 600000 },
  ];
  const video = pc.addTransceiver(media.getVideoTracks()[0], { direction: "sendonly", streams: [media], sendEncodings });
  const codecs = RTCRtpSender.getCapabilities("video").codecs;
  video.setCodecPreferences(codecs.filter(({ mimeType }) => /h264|rtx/i.test(mimeType)));
  await keepSize(video.sender);
  await pc.setLocalDescription();
  const headers = { "Content-Type": "application/sdp" };
  const response = await fetch(url, { method: "POST", headers, body: pc.localDescription.sdp });
  const sdp = await response.text();
  if (response.status === 201) await pc.setRemoteDescription({ type: "answer", sdp });
  return response.status;
}"#;

/// The width of the picture that a viewer decodes.
const WIDTH: &str = r#"(async () => {
  for (const [, it] of await pc.getStats()) {
    if (it.type === "inbound-rtp" && it.kind === "video") return it.frameWidth ?? 0;
  }
})()"#;

async fn sees_width(page: &mut Page, width: u64) {
    eventually_within(
        SWITCH_DEADLINE,
        &format!("a picture of {width} pixels"),
        async || page.eval(WIDTH).await == width,
    )
    .await;
}

/// A teacher in Beijing, and a viewer in Singapore who sees the larger size.
struct Lesson {
    backbone: Backbone,
    browser: Arc<Browser>,
    _teacher: Page,
    viewer: Page,
    whep: String,
}

impl Lesson {
    async fn begin(env: &[(&str, &str)]) -> Lesson {
        let backbone = Backbone::start_with(&["--no-sample", "--regions", "cn-beijing,sg"], env);
        let (beijing, singapore) = (backbone.region("cn-beijing"), backbone.region("sg"));
        let browser = Browser::start().await;
        let mut teacher = page(&browser, &beijing.http).await;
        let url = format!("{}/whip/math/anna", beijing.http);
        assert_eq!(teacher.eval(&format!("({PUBLISH})({url:?})")).await, 201);

        let mut viewer = page(&browser, &singapore.http).await;
        let whep = format!("{}/whep/math/anna", singapore.http);
        let answer = crate::clients::webrtc::browser::watch(&mut viewer, &whep).await;
        assert_eq!(answer["status"], 201, "{answer}");
        sees_and_hears(&mut viewer, "a picture and a sound").await;
        sees_width(&mut viewer, 640).await;
        eventually_within(SWITCH_DEADLINE, "the smaller size is a track", async || {
            let room = backbone.room("sg", "math").await;
            (!room["streams"][0]["renditions"].as_array()?.is_empty()).then_some(())
        })
        .await;
        Lesson {
            backbone,
            browser,
            _teacher: teacher,
            viewer,
            whep,
        }
    }

    fn change_link(&self, change: &[&str]) {
        self.backbone.run_ok(&[&["lab", "link"], change].concat());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_on_a_slow_link_gets_a_smaller_picture() {
    let mut lesson = Lesson::begin(&[]).await;
    let near = &mut lesson.viewer;
    let mut far = page(&lesson.browser, &lesson.backbone.region("sg").http).await;
    let link = watch_over(&mut far, &lesson.whep, 3_000_000).await;
    sees_and_hears(&mut far, "a picture and a sound over the link").await;
    sees_width(&mut far, 640).await;
    // The fewer pictures a busy machine encodes, the slower a link still carries the larger size.
    let slowed = Instant::now();
    let mut bits_per_s = 400_000;
    eventually_within(SWITCH_DEADLINE, "the smaller picture", async || {
        link.set_bits_per_s(bits_per_s);
        bits_per_s = (bits_per_s - 1_000).max(120_000);
        far.eval(WIDTH).await == 320 && near.eval(WIDTH).await == 640
    })
    .await;
    eprintln!("the smaller picture came after {:.1?}", slowed.elapsed());
    link.set_bits_per_s(5_000_000);
    sees_width(&mut far, 640).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_behind_a_backbone_that_falls_behind_get_a_smaller_picture() {
    // Without parity, loss makes frames late at whatever rate a busy machine encodes them.
    let mut lesson = Lesson::begin(&[("LONGSPAN_QUIC_REPAIR", "false")]).await;
    let degraded = Instant::now();
    lesson.change_link(&["degrade", "cn-beijing", "sg", "--one-way", "--loss", "30%"]);
    sees_width(&mut lesson.viewer, 320).await;
    eprintln!("the smaller picture came after {:.1?}", degraded.elapsed());
    lesson.change_link(&["restore", "cn-beijing", "sg"]);
    sees_width(&mut lesson.viewer, 640).await;
}

/// Watches with a link in between.
async fn watch_over(page: &mut Page, url: &str, bits_per_s: u64) -> SlowLink {
    let offer = "(window.pc = new RTCPeerConnection(), pc.addTransceiver('video', { direction: 'recvonly' }), \
                 pc.addTransceiver('audio', { direction: 'recvonly' }), \
                 pc.setLocalDescription().then(() => pc.localDescription.sdp))";
    let offer = page.eval(offer).await;
    let headers = "{ 'Content-Type': 'application/sdp' }";
    let request = format!("{{ method: 'POST', headers: {headers}, body: {offer} }}");
    let answer = page
        .eval(&format!(
            "fetch({url:?}, {request}).then((it) => it.text())"
        ))
        .await;
    let sdp = answer.as_str().expect("a text");
    let candidate = sdp.lines().find(|line| line.starts_with("a=candidate:"));
    let words: Vec<&str> = candidate.expect("a candidate").split(' ').collect();
    let edge = format!("{}:{}", words[4], words[5]);
    let link = SlowLink::start(edge.parse().expect("an address"), bits_per_s).await;
    let port = link.address.port().to_string();
    let lines = sdp
        .lines()
        .map(|line| match line.split(' ').collect::<Vec<_>>() {
            mut words if line.starts_with("a=candidate:") => {
                (words[4], words[5]) = ("127.0.0.1", &port);
                words.join(" ")
            }
            _ => line.to_owned(),
        });
    let sdp = lines.collect::<Vec<_>>().join("\r\n") + "\r\n";
    let answer = Value::from(sdp);
    let connect = format!(
        "pc.setRemoteDescription({{ type: 'answer', sdp: {answer} }}).then(() => {{ \
           const video = document.createElement('video'); \
           video.muted = true; \
           video.srcObject = new MediaStream(pc.getReceivers().map((it) => it.track)); \
           document.body.append(video); \
           video.play(); return 1; }})"
    );
    assert_eq!(page.eval(&connect).await, 1);
    link
}
