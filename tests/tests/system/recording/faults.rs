//! Stores and disks that fail during a class.

use std::time::Duration;

use longspan_tests::{eventually, http, process::Process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::interval;

use super::{
    s3::{S3, SECRET},
    *,
};
use crate::kit::{
    flv::{Viewer, assert_intact},
    member::Member,
};

/// Publishes chat, strokes and pen positions until `is_over`. Returns the bodies of the ordered ones.
pub async fn write(mut member: Member, is_over: impl Fn() -> bool) -> Vec<Value> {
    let (mut acknowledged, mut pace) = (Vec::new(), interval(Duration::from_millis(100)));
    for n in (1..).take_while(|_| !is_over()) {
        pace.tick().await;
        let (class, topic, key) = match n % 3 {
            0 => ("log", "chat", None),
            1 => ("ephemeral", "board", Some("board/pen/li".to_owned())),
            _ => (
                "state",
                "board",
                Some(format!("board/stroke/1/{}", n % 100)),
            ),
        };
        let body = json!({"text": format!("message {n}")});
        let mut message = json!({"t": "pub", "n": n, "class": class, "topic": topic, "body": body});
        key.into_iter().for_each(|key| message["key"] = key.into());
        member.send(message.clone()).await;
        loop {
            match member.next().await.expect("its edge stays") {
                ack if ack["t"] == "ack" && ack["n"] == n => break,
                error if error["t"] == "err" => member.send(message.clone()).await,
                _ => {}
            }
        }
        acknowledged.extend((class != "ephemeral").then_some(body));
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_credentials_and_a_full_spool_are_reported_and_disturb_no_viewer() {
    let (folder, s3) = (TempDir::new().unwrap(), S3::new().await);
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    configure(&backbone, "sg-edge-1", "spool_mb = 2").await;
    let errors = eventually("an edge tests the bucket", async || {
        let (code, _, errors) = s3.set_store(&backbone, s3.address, "not-the-secret", "");
        (code != 0).then_some(errors)
    })
    .await;
    assert!(errors.contains("SignatureDoesNotMatch"), "{errors}");
    s3.configure_at(&backbone, s3.address, "not-the-secret", "--skip-test");
    let edge = backbone.region("sg");
    let file = lesson(folder.path().join("lesson.flv"), 4, "640x360", 1);
    let mut command = media::ffmpeg();
    command
        .args("-readrate 3 -stream_loop -1 -i".split(' '))
        .arg(&file);
    command.args([
        "-c",
        "copy",
        "-f",
        "flv",
        &format!("{}/live/math/teacher", edge.rtmp),
    ]);
    let _teacher = Process::spawn("ffmpeg (publisher)", &mut command);
    let url = format!("{}/live/math/teacher.flv", edge.http);
    let viewer = Viewer::once_live(&url).await.record();

    let started = run(&backbone, "recording start math");
    assert_eq!(running(&started), ["sg-edge-1"]);
    for problem in ["SignatureDoesNotMatch", "recording.spool_mb"] {
        newest(&backbone, "math", problem, |it| has_problem(it, problem)).await;
    }
    s3.configure(&backbone, SECRET);
    let link = link(&edge.http, "math").await;
    eventually("the recording continues after a gap", async || {
        let answer = http::get(&format!("{link}manifest.json")).await.unwrap();
        answer.json()["gaps"][0]["reason"] == "lost"
    })
    .await;
    run(&backbone, "recording stop math");
    let ready = newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;
    assert!(ready["gaps"].as_u64() > Some(0), "{ready}");
    assert!(hashes(format!("{link}streams/teacher/index.m3u8"))[0].len() > 20);
    assert_intact(&viewer.pictures(), 499);
    assert!(!viewer.is_over());

    let (code, _, errors) = backbone.run(&["recording", "store", "rm", "main"]);
    assert!(code != 0 && errors.contains("has recordings"), "{errors}");
}
