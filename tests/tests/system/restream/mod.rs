//! Restreaming to real servers.

pub mod servers;

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use longspan_tests::{eventually, http, process::Process};
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;

use self::servers::{MediaMtx, Nginx};
use super::recording::{hashes, items, lesson, lifecycle::webhook_for, run, text};
use crate::kit::{backbone::Backbone, flv, media};

/// Every stream key begins with it.
pub const SECRET: &str = "s3cr3t";

/// `restream add`, with the key in a file. Returns the ID.
pub fn add(backbone: &Backbone, arguments: &str, key: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{key}\n")).unwrap();
    let line = format!(
        "restream add math {arguments} --key-file {}",
        file.path().display()
    );
    text(&run(backbone, &line)["id"]).into()
}

async fn status(backbone: &Backbone, id: &str) -> Value {
    let all = backbone.api("/api/v1/restreams").await;
    items(&all)
        .iter()
        .find(|it| it["id"] == id)
        .cloned()
        .unwrap_or_default()
}

async fn live(backbone: &Backbone, id: &str) -> Value {
    let mut shown = Value::Null;
    eventually(&format!("{id} is live"), async || {
        let status = status(backbone, id).await;
        if !status["error"].is_null()
            && std::mem::replace(&mut shown, status["error"].clone()) != shown
        {
            eprintln!("{id}: {shown}");
        }
        Some(status).filter(|it| it["state"] == "live")
    })
    .await
}

/// Waits until a destination's error contains `part`.
async fn fails(backbone: &Backbone, id: &str, part: &str) {
    let mut shown = Value::Null;
    eventually(part, async || {
        let error = status(backbone, id).await["error"].take();
        if std::mem::replace(&mut shown, error) != shown {
            eprintln!("{id}: {shown}");
        }
        text(&shown).contains(part)
    })
    .await;
}

/// Publishes a file in a loop, at this multiple of its pace.
fn publish(file: &Path, url: &str, pace: u32) -> Process {
    let mut command = media::ffmpeg();
    command
        .args(["-stream_loop", "-1", "-readrate", &pace.to_string(), "-i"])
        .arg(file);
    Process::spawn(
        "ffmpeg (publisher)",
        command.args(["-c", "copy", "-f", "flv", url]),
    )
}

/// What was received is an unbroken run of the frames of a file that is published in a loop.
#[track_caller]
fn assert_same_frames(what: &str, received: &Path, published: &[Vec<String>; 2]) {
    for (received, published) in hashes(received).into_iter().zip(published) {
        let first = published.iter().position(|it| Some(it) == received.first());
        let expected = published.iter().cycle().skip(first.expect(what));
        let same = received
            .iter()
            .zip(expected)
            .take_while(|(a, b)| a == b)
            .count();
        assert!(
            same >= 10 && same == received.len(),
            "{what}: {same} of {} frames",
            received.len()
        );
        eprintln!("{what}: {same} frames are equal by hash");
    }
}

/// How much later a viewer gets the frames of a stream that was restreamed to the same edge.
async fn print_delay(edge: &str) {
    let open = async |stream| {
        let url = format!("{edge}/live/math/{stream}.flv");
        flv::Viewer::open(&url).await.unwrap().record()
    };
    let (original, copy) = (open("anna").await, open("copy").await);
    // The first frames come from the caches.
    let since = Instant::now() + Duration::from_millis(500);
    let mut delays = eventually("20 frames in both", async || {
        let (originals, copies) = (original.pictures(), copy.pictures());
        let delays = originals
            .iter()
            .filter(|it| it.arrived > since)
            .filter_map(|frame| {
                let same = copies
                    .iter()
                    .find(|it| it.arrived > since && it.body == frame.body)?;
                Some(same.arrived.saturating_duration_since(frame.arrived))
            });
        Some(Vec::from_iter(delays)).filter(|it| it.len() >= 20)
    })
    .await;
    delays.sort();
    eprintln!(
        "a push and a second ingest add {:.1?} (median)",
        delays[delays.len() / 2]
    );
}

/// The type and reason of a destination's events, once it has ended.
async fn history(events: &Mutex<Vec<Value>>, id: &str) -> Vec<String> {
    eventually("restream.ended", async || {
        let mut events = events.lock().clone();
        events.retain(|it| it["data"]["restream"] == id);
        events.dedup();
        let line = |it: &Value| format!("{} {}", text(&it["type"]), text(&it["data"]["reason"]));
        (events.last()?["type"] == "restream.ended").then(|| events.iter().map(line).collect())
    })
    .await
}

async fn assert_no_key_is_visible(backbone: &Backbone, region: &str, events: &Mutex<Vec<Value>>) {
    let mut texts = vec![format!("{:?}", events.lock())];
    for line in ["restream ls", "audit ls", "status"] {
        texts.push(format!(
            "{:?}",
            backbone.run(&Vec::from_iter(line.split(' ').chain(["-o", "json"])))
        ));
    }
    assert!(texts[2].contains("restream"), "{}", texts[2]);
    for path in ["debug/state", "metrics"] {
        let answer = http::get(&format!("{}/{path}", backbone.region(region).edge_admin)).await;
        texts.push(String::from_utf8_lossy(&answer.unwrap().body).into());
    }
    for text in texts {
        assert!(!text.contains(SECRET), "{text}");
    }
    // The logs, the records and the store.
    let found = Command::new("grep")
        .args(["-rl", SECRET])
        .arg(backbone.data())
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_has_the_same_frames_and_outlasts_publisher_controller_destination_and_edge() {
    let directory = TempDir::new().unwrap();
    let first = lesson(directory.path().join("first.flv"), 8, "160x90", 1);
    let second = lesson(directory.path().join("second.flv"), 8, "128x72", 2);
    let (mut nginx, mut mediamtx) = (Nginx::new().await, MediaMtx::new().await);
    let trusted = [("SSL_CERT_FILE", &*mediamtx.certificate())];
    let backbone = Backbone::start_with(&["--no-sample", "--regions", "hk,sg"], &trusted);
    let events = webhook_for(&backbone, |_| true).await;
    let (key, ingest) = (
        format!("{SECRET}a"),
        format!("{}/live/math/anna", backbone.region("hk").rtmp),
    );

    // One destination is there before the stream, and one is added while it is live.
    let to_nginx = add(
        &backbone,
        &format!("anna {} --region sg", nginx.url()),
        &key,
    );
    assert_eq!(status(&backbone, &to_nginx).await["state"], "waiting");
    let publisher = publish(&first, &ingest, 1);
    assert_eq!(live(&backbone, &to_nginx).await["edge"], "sg-edge-1");
    let to_mediamtx = add(
        &backbone,
        &format!("anna {} --country sg", mediamtx.secure_url()),
        &key,
    );
    let both = async || {
        [
            live(&backbone, &to_nginx).await,
            live(&backbone, &to_mediamtx).await,
        ]
    };
    both().await;
    let published = hashes(&first);
    assert_same_frames("MediaMTX", &mediamtx.play(&key), &published);
    assert_same_frames("nginx-rtmp", &nginx.snapshot(&key, 0), &published);

    // Neither another publisher with another resolution nor another leader interrupts the connections.
    drop(publisher);
    eventually("the stream has ended", async || {
        items(&backbone.room("hk", "math").await["streams"]).is_empty()
    })
    .await;
    let _publisher = publish(&second, &ingest, 1);
    run(&backbone, "lab node restart controller-1");
    eventually("the new leader has a status", async || {
        let (_, listed, _) = backbone.run(&["restream", "ls", "-o", "json"]);
        serde_json::from_str::<Value>(&listed).is_ok_and(|it| it[0]["connections"] == 1)
    })
    .await;
    let published = hashes(&second);
    eventually("the second publisher's frames", async || {
        hashes(nginx.snapshot(&key, 0))[0].contains(&published[0][25])
    })
    .await;
    assert_same_frames(
        "MediaMTX, second publisher",
        &mediamtx.play(&key),
        &published,
    );
    for kind in [8, 9] {
        let tags = nginx
            .tags(&key, 0)
            .into_iter()
            .filter(|it| it.kind == kind && !it.config);
        let times: Vec<_> = tags.map(|it| it.timestamp).collect();
        assert!(times.is_sorted(), "{times:?}");
    }
    assert_eq!(
        (nginx.files(&key).len(), mediamtx.publications(&key)),
        (1, 1)
    );

    (nginx.process, mediamtx.process) = (None, None);
    for id in [&to_nginx, &to_mediamtx] {
        fails(&backbone, id, "connection refused").await;
    }
    tokio::join!(nginx.start(), mediamtx.start());
    assert_eq!(both().await.map(|it| it["connections"] == 2), [true; 2]);

    let killed = Instant::now();
    longspan_tests::process::signal(backbone.child("sg-edge-1"), "KILL");
    eventually("nginx-rtmp has video again", async || {
        nginx.frames(&key, 2) > 0
    })
    .await;
    eprintln!(
        "nginx-rtmp has video {:.1?} after the edge was killed",
        killed.elapsed()
    );
    eventually("MediaMTX has the stream again", async || {
        mediamtx.publications(&key) == 3
    })
    .await;
    eprintln!(
        "MediaMTX has the stream {:.1?} after the edge was killed",
        killed.elapsed()
    );
    assert_eq!(both().await.map(|it| it["edge"] == "hk-edge-1"), [true; 2]);
    assert_same_frames(
        "nginx-rtmp, second edge",
        &nginx.snapshot(&key, 2),
        &published,
    );

    run(&backbone, &format!("restream rm {to_nginx}"));
    let history = history(&events, &to_nginx).await;
    for line in [
        "restream.started ",
        "restream.failed edge sg-edge-1 does not respond",
        "restream.ended removed",
    ] {
        assert!(history.iter().any(|it| it == line), "{history:?}");
    }
    assert_no_key_is_visible(&backbone, "hk", &events).await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn twenty_destinations_fail_each_on_its_own() {
        let directory = TempDir::new().unwrap();
        let file = lesson(directory.path().join("lesson.flv"), 8, "160x90", 3);
        let (nginx, mediamtx) = (Nginx::new().await, MediaMtx::new().await);
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let events = webhook_for(&backbone, |_| true).await;
        let _publisher = publish(
            &file,
            &format!("{}/live/math/anna", backbone.region("hk").rtmp),
            1,
        );
        let (url, key) = (nginx.url(), |n| format!("{SECRET}{n}"));
        let refused = |arguments: &str, part: &str| {
            let line = format!("restream add math anna {arguments}");
            let (code, _, errors) = backbone.run(&Vec::from_iter(line.split(' ')));
            assert!(
                code != 0 && errors.contains(part) && !errors.contains(SECRET),
                "{errors}"
            );
        };
        let healthy =
            Vec::from_iter((0..16).map(|n| add(&backbone, &format!("anna {url}"), &key(n))));
        refused(&format!("{url}/{}", key(0)), "has this destination already");
        refused(&url, "the stream key is missing");
        refused(
            &format!("{}/{SECRET}", url.replace("rtmp", "http")),
            "must start with rtmp://",
        );
        refused(
            &format!("{url}/{SECRET} --region sg"),
            "no edge is in the region sg",
        );
        refused(
            &format!("{url} --key-file {SECRET}"),
            "cannot read --key-file",
        );
        let edge = backbone.region("hk");
        let to_itself = add(&backbone, &format!("anna {}/live/math", edge.rtmp), "copy");
        live(&backbone, &to_itself).await;
        live(&backbone, &healthy[0]).await;
        print_delay(&edge.http).await;

        let in_use = "the destination reported: NetStream.Publish.BadName: Already publishing";
        let failing = [
            (url.clone(), format!("{}?again", key(0)), in_use),
            (
                format!("{url}2"),
                key(0),
                "closed the connection after the connect command",
            ),
            (mediamtx.secure_url(), key(0), "TLS with 127.0.0.1 failed"),
        ];
        let failing =
            failing.map(|(url, key, error)| (add(&backbone, &format!("anna {url}"), &key), error));
        refused(
            &format!("{url}/{SECRET}"),
            "the limit of 20 restream destinations per stream",
        );
        for (id, error) in &failing {
            fails(&backbone, id, error).await;
        }
        for id in &healthy {
            assert_eq!(live(&backbone, id).await["connections"], 1);
        }
        assert_same_frames(
            "the last destination",
            &nginx.snapshot(&key(15), 0),
            &hashes(&file),
        );

        run(&backbone, &format!("restream rm {}", healthy[0]));
        run(&backbone, &format!("restream rm {}", failing[0].0));
        let expected = format!("restream.failed {in_use}");
        assert_eq!(history(&events, &failing[0].0).await[0], expected);
        // Both connections with this key are closed, so it is free.
        live(&backbone, &add(&backbone, &format!("anna {url}"), &key(0))).await;
        assert_no_key_is_visible(&backbone, "hk", &events).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_destination_that_stalls_loses_only_its_own_frames() {
        /// More than a viewer may fall behind.
        const AHEAD: u64 = 6 << 20;
        let directory = TempDir::new().unwrap();
        let file = lesson(directory.path().join("lesson.flv"), 2, "960x540", 4);
        let (fast, slow) = (Nginx::new().await, Nginx::new().await);
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let ids = [&fast, &slow].map(|it| add(&backbone, &format!("anna {}", it.url()), SECRET));
        let _publisher = publish(
            &file,
            &format!("{}/live/math/anna", backbone.region("hk").rtmp),
            3,
        );
        live(&backbone, &ids[1]).await;

        slow.process.as_ref().unwrap().signal("STOP");
        let sent = async |id| status(&backbone, id).await["sent_bytes"].as_u64().unwrap();
        eventually("the other is far ahead", async || {
            sent(&ids[0]).await > sent(&ids[1]).await + AHEAD
        })
        .await;
        slow.process.as_ref().unwrap().signal("CONT");
        eventually("it has skipped or reconnected", async || {
            let status = live(&backbone, &ids[1]).await;
            status["skipped_frames"] != 0 || status["connections"] != 1
        })
        .await;
        eprintln!("{}", backbone.run(&["restream", "ls"]).1);
        let status = live(&backbone, &ids[0]).await;
        assert!(
            status["skipped_frames"] == 0 && status["connections"] == 1,
            "{status}"
        );
        assert_same_frames(
            "the fast destination",
            &fast.snapshot(SECRET, 0),
            &hashes(&file),
        );
    }
}
