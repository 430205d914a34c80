//! Programs that publish by WHIP: ffmpeg 8, GStreamer and aiortc. (Chromium is in [`super::webrtc`].)

use std::process::Command;

use futures_util::future::join_all;
use longspan_tests::{eventually, process::Process};

use super::browser::{every_player_hears, page, sees_and_hears, watch};
use crate::{
    clients::chromium::Browser,
    kit::{
        backbone::Backbone,
        flv::Viewer,
        media::{new_ffmpeg, program},
        webrtc::rejected,
    },
};

/// Longer than ICE waits for a consent check (15 s) and the edge for an absent client (20 s) together.
const BEYOND_TIMEOUTS_MS: u32 = 40_000;

fn ffmpeg(url: &str) -> Process {
    let mut command = new_ffmpeg();
    command
        .args(["-loglevel", "error"])
        .args(["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=5"])
        .args(["-f", "lavfi", "-i", "sine=frequency=440:sample_rate=48000"])
        .args(["-c:v", "libx264", "-preset", "ultrafast"])
        .args(["-tune", "zerolatency", "-g", "10", "-pix_fmt", "yuv420p"])
        .args(["-c:a", "libopus", "-ac", "2"])
        // By itself it gives up after 5 s, which a busy machine may take.
        .args(["-f", "whip", "-handshake_timeout", "60000", url]);
    Process::spawn("ffmpeg (WHIP)", &mut command)
}

fn aiortc(url: &str) -> Process {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/whip.py");
    let mut command = program("LONGSPAN_TEST_AIORTC", "dev/aiortc");
    Process::spawn("aiortc (WHIP)", command.args([script, url]))
}

/// With a certificate of this kind. Its own is ECDSA from 1.28 on, and RSA before.
fn gstreamer(url: &str, kind: &'static rcgen::SignatureAlgorithm) -> Process {
    let key = rcgen::KeyPair::generate_for(kind).expect("a key");
    let certificate = rcgen::CertificateParams::default().self_signed(&key);
    let pem = certificate.expect("a certificate").pem() + &key.serialize_pem();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/whip_gstreamer.py");
    // Debian's own Python has the bindings.
    let mut command = Command::new("/usr/bin/python3");
    Process::spawn("GStreamer (WHIP)", command.args([script, url, &pem]))
}

#[tokio::test(flavor = "multi_thread")]
async fn gstreamer_with_an_rsa_certificate_is_refused_and_counted() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let edge = backbone.region("sg");
    let url = format!("{}/whip/math/anna", edge.http);
    let _publisher = gstreamer(&url, &rcgen::PKCS_RSA_SHA256);
    eventually("the handshake fails", async || {
        rejected(&edge, "webrtc_handshake").await == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_client_reaches_every_kind_of_player_and_outlasts_all_timeouts() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let (beijing, singapore) = (backbone.region("cn-beijing"), backbone.region("sg"));
    let browser = Browser::start().await;
    let mut student = page(&browser, &singapore.http).await;
    // After the browser, whose start would take the machine from the handshakes.
    let url = |stream| format!("{}/whip/math/{stream}", beijing.http);
    let mut publishers = [
        ("ffmpeg", ffmpeg(&url("ffmpeg"))),
        ("aiortc", aiortc(&url("aiortc"))),
        (
            "gstreamer",
            gstreamer(&url("gstreamer"), &rcgen::PKCS_ECDSA_P256_SHA256),
        ),
    ];
    let played = join_all(publishers.each_ref().map(async |(stream, _)| {
        let url = format!("{}/live/math/{stream}.flv", singapore.http);
        let mut viewer = Viewer::once_live(&url).await;
        loop {
            let frame = viewer.next_video().await;
            let frame = frame.unwrap_or_else(|| panic!("{stream} was disconnected"));
            if frame.timestamp >= BEYOND_TIMEOUTS_MS {
                break;
            }
        }
    }));
    let heard = async {
        for (stream, _) in &publishers {
            let answer = watch(
                &mut student,
                &format!("{}/whep/math/{stream}", singapore.http),
            )
            .await;
            assert_eq!(answer["status"], 201, "{answer}");
            sees_and_hears(
                &mut student,
                &format!("video and audio of {stream} by WHEP"),
            )
            .await;
            student.eval("pc.close()").await;
            every_player_hears(&singapore, &format!("math/{stream}")).await;
        }
    };
    tokio::join!(played, heard);

    let room = backbone.room("sg", "math").await;
    assert_eq!(room["streams"].as_array().map(Vec::len), Some(3), "{room}");
    for (stream, publisher) in &mut publishers {
        assert!(publisher.is_running(), "{stream} continues");
        publisher.signal("INT");
    }
    eventually("the streams end with their publishers", async || {
        let room = backbone.room("sg", "math").await;
        room["streams"].as_array()?.is_empty().then_some(())
    })
    .await;
}
