//! `longspan room why` after real faults, and what else comes of the nodes' records.

use std::time::Duration;

use axum::{Router, http::HeaderMap, routing::post};
use bytes::Bytes;
use longspan_tests::{
    eventually, http,
    process::{Process, signal},
};

use super::*;
use crate::kit::{
    flv::{Recording, Viewer},
    media::ffmpeg,
    rtmp::Encoder,
};

/// Much longer than a busy machine interrupts a stream.
const FAULT: Duration = Duration::from_secs(6);

fn unix_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

/// A teacher in Hong Kong, and anna in Singapore.
pub(super) struct Lesson {
    pub backbone: Backbone,
    school: School,
    teacher: Process,
    anna: Recording,
}

impl Lesson {
    pub async fn begin(backbone: Backbone) -> Lesson {
        let school = School::create(&Api::admin(&backbone), "north").await;
        let (rtmp, token) = (backbone.region("hk").rtmp, school.teacher("math", "lee"));
        let sample = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../lab/sample/sample-lesson.flv"
        );
        let mut command = ffmpeg();
        command.args([
            "-re",
            "-stream_loop",
            "-1",
            "-i",
            sample,
            "-c",
            "copy",
            "-f",
            "flv",
        ]);
        let teacher = Process::spawn(
            "ffmpeg",
            command.arg(format!("{rtmp}/live/math/camera?token={token}")),
        );
        let (http, token) = (backbone.region("sg").http, school.student("math", "anna"));
        let url = format!("{http}/live/math/camera.flv?token={token}");
        let anna = Viewer::once_live(&url).await.record();
        let lesson = Lesson {
            backbone,
            school,
            teacher,
            anna,
        };
        lesson.plays().await;
        lesson
    }

    pub async fn plays(&self) {
        let before = self.anna.pictures().len();
        let plays = async || (self.anna.pictures().len() > before + 30).then_some(());
        eventually("anna gets video", plays).await;
    }

    /// Waits until anna's diagnosis of the time since `from_ms` is accepted.
    async fn why(&self, from_ms: u64, accepts: impl Fn(&Value) -> bool) -> Value {
        let path = format!(
            "/rooms/math/why?member=anna&window_ms=200000&at_ms={}",
            from_ms + 100_000
        );
        eventually("the diagnosis", async || {
            let why = self.school.api.get(&path).await;
            println!("{}", why["summary"]);
            accepts(&why).then_some(why)
        })
        .await
    }

    /// Injects a fault of this cause, and checks the diagnosis.
    async fn diagnose(&self, cause: &str) {
        let (from_ms, edge) = (unix_ms(), self.backbone.region("sg").edge);
        let stop = async |pid| {
            signal(pid, "STOP");
            tokio::time::sleep(FAULT).await;
            signal(pid, "CONT");
        };
        let lab = async |verb: &str, regions: &[&str]| {
            for region in regions {
                self.backbone
                    .run_line(&format!("lab link {verb} hk {region}"));
            }
            tokio::time::sleep(FAULT).await;
            for region in regions {
                self.backbone
                    .run_line(&format!("lab link restore hk {region}"));
            }
        };
        match cause {
            "publisher" => stop(self.teacher.id()).await,
            "stopped" => stop(self.backbone.child(&edge)).await,
            "failover" => lab("cut", &["sg"]).await,
            // The detour is no better.
            _ => lab("degrade --rate 0.15", &["jp-tokyo", "sg"]).await,
        }
        let culprit = match cause {
            "publisher" => "lee",
            "stopped" => &edge,
            _ => "hk-",
        };
        self.plays().await;
        let repaired_ms = unix_ms();
        let is_complete = |why: &Value| {
            let viewer = why["timeline"].as_array().and_then(|it| it.last());
            let last = viewer.and_then(|it| it["spans"].as_array()?.last()?["to_ms"].as_u64());
            last > Some(repaired_ms) && why["cause"] == cause
        };
        let why = self.why(from_ms, is_complete).await;
        assert!(why["culprit"].as_str().unwrap().contains(culprit), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_with_a_fault_is_listed_as_impaired_and_sent_to_webhooks() {
    let lesson = Lesson::begin(Backbone::start(&["--no-sample", "--regions", "hk,sg"])).await;
    let (backbone, school) = (&lesson.backbone, &lesson.school);
    let (url, mut received, _receiver) = collector().await;
    school.api.post("/webhooks", json!({"url": url})).await;

    // In another room, a viewer of another format comes and goes.
    let (hk, sg) = (backbone.region("hk"), backbone.region("sg").http);
    let url = format!(
        "{}/live/art/camera?token={}",
        hk.rtmp,
        school.teacher("art", "kim")
    );
    let _encoder = Encoder::start(&url).await.unwrap();
    let url = |file, identity| {
        format!(
            "{sg}/live/art/{file}?token={}",
            school.student("art", identity)
        )
    };
    let ben = Viewer::once_live(&url("camera.flv", "ben")).await.record();
    let chen = http::Request::new("GET", &url("camera.mp4", "chen"))
        .open()
        .await;
    assert_eq!(chen.unwrap().status(), 200);

    signal(lesson.teacher.id(), "STOP");
    tokio::time::sleep(FAULT).await;
    signal(lesson.teacher.id(), "CONT");
    lesson.plays().await;
    eventually("chen's feed has lingered and ended", async || {
        let times = ben.timestamps(9);
        times
            .last()
            .zip(times.get(1))
            .is_some_and(|(last, first)| last - first > 20_000)
    })
    .await;
    for room in ["math", "art"] {
        school
            .api
            .post(&format!("/rooms/{room}/end"), json!({}))
            .await;
    }

    let mut events = std::collections::BTreeMap::new();
    eventually("both classes are assessed", async || {
        for (_, body) in std::iter::from_fn(|| received.try_recv().ok()) {
            let event: Value = serde_json::from_slice(&body).unwrap();
            if event["type"] == "class.assessed" {
                events.insert(event["data"]["room"].to_string(), event["data"].clone());
            }
        }
        events.len() == 2
    })
    .await;
    let (math, art) = (&events[r#""math""#], &events[r#""art""#]);
    println!("{math}\n{art}");
    let anna = &math["participants"][0];
    assert_eq!(
        [
            &anna["identity"],
            &anna["role"],
            &anna["cause"],
            &anna["culprit"]
        ],
        ["anna", "student", "publisher", "lee"]
    );
    assert!(anna["without_video_s"].as_f64() > Some(FAULT.as_secs_f64() / 2.0));
    // A busy machine may interrupt it, but then a record shows why.
    assert!(
        art["participants"]
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["cause"] != "unknown")
    );
    let id = math["class"].as_str().unwrap();
    for line in [
        "class ls --impaired",
        "class ls --impaired --excel --utc-offset 8",
    ] {
        let list = backbone.run_line(line);
        let worst = list.lines().nth(1).unwrap();
        assert!(worst.contains(id) && worst.contains("publisher"), "{list}");
    }
    assert!(
        backbone
            .run_line(&format!("class why {id}"))
            .contains("from the publisher, lee")
    );
    school
        .api
        .post("/participants/erase", json!({"identity": "lee"}))
        .await;
    let report = school
        .api
        .get(&format!("/classes/{id}/why"))
        .await
        .to_string();
    assert!(
        report.contains("anna") && !report.contains("lee"),
        "{report}"
    );
}

/// A collector that passes on the headers and the body of each request.
async fn collector() -> (
    String,
    mpsc::UnboundedReceiver<(HeaderMap, Bytes)>,
    AbortOnDropHandle<()>,
) {
    let (sender, requests) = mpsc::unbounded_channel();
    let accept = async move |headers: HeaderMap, body: Bytes| drop(sender.send((headers, body)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/logs", listener.local_addr().unwrap());
    let app = Router::new().route("/v1/logs", post(accept));
    let serve = tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
    (url, requests, AbortOnDropHandle::new(serve))
}

/// `dev/soak why` injects further causes.
#[tokio::test(flavor = "multi_thread")]
async fn a_fault_is_named_to_its_tenant_and_its_records_are_exported() {
    let (url, mut exported, _collector) = collector().await;
    let env = [
        ("LONGSPAN_RECORDS_OTLP_URL", &*url),
        ("LONGSPAN_RECORDS_OTLP_AUTHORIZATION", "Basic eDp5"),
    ];
    let lesson = Lesson::begin(Backbone::start_with(
        &["--no-sample", "--regions", "hk,sg,jp-tokyo"],
        &env,
    ))
    .await;
    let causes = std::env::var("LONGSPAN_TEST_WHY_CAUSES").unwrap_or("publisher".into());
    for (at, cause) in causes.split(',').enumerate() {
        // The records of the fault before end first.
        let (from_ms, has_ended) = (unix_ms() + 10_000, |why: &Value| {
            why["cause"] != "no_records"
        });
        if at > 0 {
            lesson.why(from_ms, has_ended).await;
        }
        lesson.diagnose(cause).await;
    }
    let report = lesson.backbone.run_line("room why math --tenant north");
    assert!(
        report.starts_with("Video was interrupted for 1 of 1 viewers"),
        "{report}"
    );
    eventually("the service level", async || {
        let status: Value =
            serde_json::from_str(&lesson.backbone.run_line("status -o json")).unwrap();
        let is_measured = |kind: &str| status["on_time"][kind].as_f64() > Some(0.0);
        is_measured("audio") && is_measured("video")
    })
    .await;
    let admin = Api::admin(&lesson.backbone);
    let foreign = School::create(&admin, "south").await.api;
    assert_eq!(foreign.get("/rooms/math/why").await["cause"], "no_records");

    let has = |body: &[u8], text: &str| body.windows(text.len()).any(|it| it == text.as_bytes());
    let session = eventually("anna's session at the collector", async || {
        std::iter::from_fn(|| exported.try_recv().ok()).find(|(_, body)| has(body, "anna"))
    });
    let (headers, body) = session.await;
    assert_eq!(headers["content-type"], "application/x-protobuf");
    assert_eq!(headers["authorization"], "Basic eDp5");
    assert!(has(&body, "127.0.0.0/24") && !has(&body, "127.0.0.1"));

    lesson
        .backbone
        .run_line("link cost hk-relay-1 sg-relay-1 --add 5ms --reason maintenance");
    lesson.backbone.run_line("lab node kill hk-relay-1");
    eventually("the link's history", async || {
        let history = admin.get("/links/hk-relay-1/sg-relay-1/history").await;
        let marks = history["marks"].as_array().unwrap();
        let has_marks = ["change", "down"]
            .iter()
            .all(|kind| marks.iter().any(|it| it["kind"] == *kind));
        has_marks && history["points"][0]["rtt_ms"].is_number()
    })
    .await;
    let why = ["room", "why", "math", "--tenant=north", "--member=anna"];
    let (code, report, _) = lesson.backbone.run(&why);
    assert!(
        code == 5 && report.contains("records are missing:\n  hk-relay-1: "),
        "{report}"
    );

    let backbone = lesson
        .backbone
        .start_again(&["--no-sample", "--regions", "hk,sg,jp-tokyo"]);
    eventually("the events of the leader before", async || {
        let events = backbone.run(&["events", "--type", "link_down"]).1;
        events.contains("from hk-relay-1 to sg-relay-1")
    })
    .await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_full_disk_loses_records_says_so_and_disturbs_no_class() {
        let backbone =
            Backbone::start_on_small_disks(&["--no-sample", "--regions", "hk,sg"], &["sg-relay-1"]);
        let from_ms = unix_ms();
        backbone.fill_disk("sg-relay-1");
        let lesson = Lesson::begin(backbone).await;
        let says = |text: &'static str| {
            move |why: &Value| {
                why["missing"][0]["reason"]
                    .as_str()
                    .is_some_and(|it| it.contains(text))
            }
        };
        let why = lesson.why(from_ms, says("cannot write records")).await;
        assert_eq!(why["missing"][0]["node"], "sg-relay-1");
        let metrics = http::get(&format!(
            "{}/metrics",
            lesson.backbone.region("sg").relay_admin
        ))
        .await
        .unwrap();
        let lost = http::metric(&metrics.text(), "longspan_records_lost_total", &[]);
        assert!(lost > Some(0.0), "{lost:?}");
        lesson.plays().await;
        lesson.backbone.free_disk("sg-relay-1");
        lesson.why(from_ms, says("lost its records")).await;
        assert!(!lesson.anna.is_over());
    }
}
