//! Recordings that begin, resume and end while the controller is dead.

use std::fs;

use longspan_api::Recording;
use longspan_tests::websocket::WebSocket;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::{
    kit::flv::Viewer,
    system::tenants::{Api, School},
};

/// The recording that users are shown, once it is another than `earlier`.
async fn shown_after(edge: &str, room: &str, earlier: &str) -> String {
    eventually("users are shown the recording", async || {
        let info = http::get(&format!("{edge}/rooms/{room}"))
            .await
            .ok()?
            .json();
        info["recording"]
            .as_str()
            .filter(|id| *id != earlier)
            .map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn edges_start_resume_and_stop_recordings_and_the_controller_gets_each_once() {
    let folder = TempDir::new().unwrap();
    let [long, short] = [(120, 1), (4, 2)].map(|(seconds, seed)| {
        lesson(
            folder.path().join(format!("{seed}.flv")),
            seconds,
            "64x64",
            seed,
        )
    });
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (edge, api) = (backbone.region("hk"), Api::admin(&backbone));
    let events = lifecycle::webhook(&backbone).await;
    run(&backbone, "recording policy --auto on");
    run(&backbone, "recording policy manual --auto off");
    let key = api.post("/keys", json!({"tenant": "default"})).await;
    let school = School { api, key };
    let teach =
        |room: &str, file: &Path| publish(file, &format!("{}/live/{room}/teacher", edge.rtmp), 1);
    let request = async |room: &str, verb: &str| {
        let api = Api {
            base: edge.http.clone(),
            token: school.teacher(room, "anna"),
        };
        let reply = api
            .post(&format!("/rooms/{room}/recordings/{verb}"), json!({}))
            .await;
        serde_json::from_value::<Recording>(reply).unwrap()
    };
    let shown = async |room: &str| shown_after(&edge.http, room, "").await;

    let _earlier = teach("earlier", &long);
    let url = link(&edge.http, "earlier").await;
    eventually("something is stored", async || {
        !items(&manifest(&url).await["streams"]).is_empty()
    })
    .await;

    run(&backbone, "lab node kill controller-1");
    let manual = request("manual", "start").await;
    assert_eq!(request("manual", "start").await.id, shown("manual").await);
    assert!(teach("manual", &short).wait().success());
    let mut teacher = teach("automatic", &short);
    let id = shown("automatic").await;
    let earlier = request("earlier", "stop").await;
    assert!(teacher.wait().success());
    let automatic = request("automatic", "stop").await;
    assert!(backbone.room("hk", "earlier").await["recording"].is_null());
    let spooled = |id: &str, part: &str| {
        let spool = backbone.data().join("nodes/hk-edge-1/data/spool").join(id);
        let files = fs::read_dir(spool)
            .unwrap()
            .flat_map(|it| fs::read(it?.path()));
        files
            .filter(|file| String::from_utf8_lossy(file).contains(part))
            .count()
    };
    let segment = r#""t":"segment""#;
    eventually("nothing is only in memory", async || {
        [spooled(&manual.id, segment), spooled(&id, segment)] == [2; 2]
    })
    .await;
    run(&backbone, "lab node kill hk-edge-1");
    run(&backbone, "lab node restart hk-edge-1");
    assert_eq!(shown("manual").await, manual.id);
    assert!(teach("manual", &short).wait().success());
    let _running = teach("running", &long);
    let running = shown("running").await;

    run(&backbone, "lab node restart controller-1");
    eventually("the controller leads", async || {
        backbone.run(&["recording", "ls"]).0 == 0
    })
    .await;
    let ready =
        async |room| newest(&backbone, room, "it is ready", |it| it["state"] == "ready").await;
    for stopped in [&earlier, &automatic] {
        let stored = ready(&stopped.room).await;
        assert_eq!(
            json!([stored["id"], stored["started_ms"], stored["ended_ms"]]),
            json!([stopped.id, stopped.started_ms, stopped.ended_ms])
        );
        assert_eq!(stored["is_complete"], true, "{stored}");
    }
    for (room, id, is_complete) in [("running", &running, true), ("manual", &manual.id, false)] {
        newest(&backbone, room, "it continues", |it| {
            it["state"] == "recording"
        })
        .await;
        assert_eq!(request(room, "stop").await.id, *id);
        let stored = ready(room).await;
        assert_eq!(stored["is_complete"], is_complete, "{stored}");
    }
    let url = link(&edge.http, "manual").await;
    let twice = hashes(&short).map(|once| [once.clone(), once].concat());
    assert_same(
        "both sides of the restart",
        &hashes(format!("{url}streams/teacher/download.mp4")),
        &twice,
    );
    assert_eq!(
        items(&backbone.api("/api/v1/recordings").await["recordings"]).len(),
        4
    );
    let count = |kind: &str| events.lock().iter().filter(|it| it["type"] == kind).count();
    eventually("the webhook has all", async || {
        count("recording.ready") == 4
    })
    .await;
    assert_eq!(
        (count("recording.started"), count("recording.failed")),
        (4, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_that_has_lost_its_relays_too_records_by_the_policy() {
    let folder = TempDir::new().unwrap();
    let file = lesson(folder.path().join("lesson.flv"), 120, "64x64", 1);
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let edge = backbone.region("hk");
    backbone.await_snapshots().await;
    run(&backbone, "recording policy --auto on");
    let teach = |room: &str| publish(&file, &format!("{}/live/{room}/teacher", edge.rtmp), 1);
    let earlier = teach("math");
    let url = link(&edge.http, "math").await;
    eventually("something is stored", async || {
        !items(&manifest(&url).await["streams"]).is_empty()
    })
    .await;
    let first = shown_after(&edge.http, "math", "").await;
    run(&backbone, "room end math --closed-for 0s");
    drop(earlier);
    let messages = format!("{}/rooms/math/messages", edge.http);
    let _student = WebSocket::connect(&messages, &[]).await.unwrap();
    newest(&backbone, "math", "it has ended", |it| {
        it["state"] == "ready"
    })
    .await;

    run(&backbone, "lab node kill controller-1");
    run(&backbone, "lab node kill hk-relay-1");
    let _teacher = teach("math");
    let id = shown_after(&edge.http, "math", &first).await;
    run(&backbone, "lab node restart hk-relay-1");
    run(&backbone, "lab node restart controller-1");
    eventually("the controller leads", async || {
        backbone.run(&["recording", "ls"]).0 == 0
    })
    .await;
    newest(&backbone, "math", "it is listed", |it| it["id"] == id).await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_publishers_edge_records_when_the_only_recorder_has_died() {
        let folder = TempDir::new().unwrap();
        let file = lesson(folder.path().join("lesson.flv"), 240, "64x64", 1);
        let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,cn-guangzhou"]);
        let [first, second] = ["cn-shanghai", "cn-guangzhou"].map(|it| backbone.region(it));
        let directory = format!("directory = {:?}", folder.path().join("recordings"));
        configure(&backbone, &second.edge, &directory).await;
        backbone.await_snapshots().await;
        run(&backbone, "recording policy --auto on");

        let begin = async |room: &'static str| {
            let teacher = publish(&file, &format!("{}/live/{room}/teacher", first.rtmp), 1);
            let id = shown_after(&second.http, room, "").await;
            let student = publish(&file, &format!("{}/live/{room}/student", second.rtmp), 1);
            Viewer::once_live(&format!("{}/live/{room}/student.flv", first.http)).await;
            (room, id, [teacher, student])
        };
        let before = begin("before").await;
        newest(&backbone, "before", "the first edge records", |it| {
            running(it) == [first.edge.as_str()]
        })
        .await;
        run(&backbone, "lab node kill controller-1");
        let classes = [before, begin("during").await];

        run(&backbone, &format!("lab node kill {}", first.edge));
        let mut successors = Vec::new();
        for (room, id, _) in &classes {
            successors.push(shown_after(&second.http, room, id).await);
        }
        run(&backbone, &format!("lab node restart {}", first.edge));
        run(&backbone, "lab node restart controller-1");
        eventually("the controller leads", async || {
            backbone.run(&["recording", "ls"]).0 == 0
        })
        .await;

        for ((room, id, _), successor) in classes.iter().zip(&successors) {
            eventually("only the second recording continues", async || {
                let all = backbone
                    .api(&format!("/api/v1/recordings?room={room}"))
                    .await;
                let states = Value::from_iter(
                    items(&all["recordings"])
                        .iter()
                        .map(|it| json!([it["id"], it["ended_ms"].is_null()])),
                );
                (states == json!([[successor, true], [id, false]]))
                    .then_some(())
                    .ok_or(states)
            })
            .await;
            run(&backbone, &format!("recording stop {room}"));
        }
        for (room, ..) in &classes {
            newest(&backbone, room, "it is ready", |it| it["state"] == "ready").await;
            let url = link(&second.http, room).await;
            let [video, _] = hashes(format!("{url}streams/student/download.mp4"));
            assert!(!video.is_empty(), "{room}");
        }
    }
}
