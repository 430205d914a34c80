//! A drained edge admits nobody, gives connected users time, and keeps its publishers.

use std::time::Duration;

use longspan_edge::Limits;
use longspan_tests::controller::OTHER;
use serde_json::{Value, json};
use tokio::{io::AsyncReadExt, time::timeout};

use super::{
    backbone::{Backbone, CLOSE_DEADLINE},
    client::{Answer, ask, get, get_once_there, get_until, last_words, publish, request, token},
    logs::{CBOR, JSON, Logs},
};

/// A drain that outlasts any of these tests.
const LONG_DRAIN: Option<Duration> = Some(Duration::from_secs(600));
/// A drain whose deadline has passed.
const EXPIRED: Option<Duration> = Some(Duration::ZERO);

fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    // Members of a stopping edge would get no time; those of a drained edge do.
    limits.messages.goaway = Duration::ZERO;
    limits
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_one_goaway_and_nobody_joins_until_the_drain_ends() {
    let logs = Logs::with(2, true, limits()).await;
    let (mut stays, _) = logs.join_at(0, 1, None, JSON).await;
    let (mut other, _) = logs.join_at(0, 2, None, CBOR).await;
    logs.drain(0, LONG_DRAIN);
    let url = logs.edges[1].url();
    for member in [&mut stays, &mut other] {
        let goaway = member.answer().await;
        assert_eq!(goaway["t"], "goaway", "{goaway}");
        assert_eq!(goaway["alternatives"], json!([url]));
        let deadline = goaway["deadline_ms"].as_u64().unwrap();
        assert!((5_000..=30_000).contains(&deadline), "{goaway}");
    }
    let refused = logs.try_connect(0, None, JSON).await.expect_err("refused");
    assert_eq!(refused["error"], "going_away");
    assert_eq!(refused["alternatives"], json!([url]), "{refused}");
    assert!(
        refused["message"].as_str().unwrap().contains(&url),
        "{refused}"
    );
    assert_eq!(edges_of(&logs, 1).await, std::slice::from_ref(&url));

    // Another update of the directory repeats no goaway, and connections continue.
    logs.drain(0, LONG_DRAIN);
    stays.publish(1, "log").await;
    let answer = stays.answer().await;
    assert_eq!(
        (&answer["t"], &answer["n"]),
        (&json!("ack"), &json!(1)),
        "{answer}"
    );

    logs.drain(0, None);
    logs.wait_until_admitted(0).await;
    assert_eq!(edges_of(&logs, 1).await.len(), 2);
    stays.publish(2, "log").await;
    assert_eq!(stays.answer().await["n"], 2);
    // A second drain sends goaway again.
    logs.drain(0, LONG_DRAIN);
    assert_eq!(stays.answer().await["t"], "goaway");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_closed_at_the_deadline_and_the_edge_runs_on() {
    let logs = Logs::with(2, true, limits()).await;
    let (mut member, _) = logs.join_at(0, 1, None, JSON).await;
    logs.drain(0, Some(Duration::from_millis(300)));
    let goaway = member.answer().await;
    assert_eq!(goaway["t"], "goaway", "{goaway}");
    assert!(goaway["deadline_ms"].as_u64().unwrap() <= 300, "{goaway}");
    let ended = async {
        let mut reason = None;
        loop {
            match member.next_or_close().await {
                Ok(message) if message["t"] == "err" => reason = Some(message["error"].clone()),
                Ok(_) => {}
                Err(close) => return (reason, close),
            }
        }
    };
    let (reason, close) = timeout(CLOSE_DEADLINE, ended).await.expect("it is closed");
    assert_eq!(reason, Some(json!("going_away")));
    assert_eq!(close, Some((1001, "going_away".into())));
    let refused = logs.try_connect(0, None, JSON).await.expect_err("refused");
    assert_eq!(refused["error"], "going_away");
    logs.drain(0, None);
    logs.wait_until_admitted(0).await;
    let (mut back, _) = logs.join_at(0, 1, None, JSON).await;
    back.publish(1, "log").await;
    assert_eq!(back.answer().await["t"], "ack");
}

/// The response ends without its last chunk, and with a reset.
async fn assert_aborted(mut viewer: impl AsyncReadExt + Unpin) {
    let mut rest = Vec::new();
    let ended = timeout(CLOSE_DEADLINE, viewer.read_to_end(&mut rest)).await;
    let error = ended.expect("the viewer is ended").unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    assert!(!rest.ends_with(b"\r\n0\r\n\r\n"), "it looks complete");
}

/// The URLs that an edge lists in `/edges`.
async fn edges_of(logs: &Logs, edge: usize) -> Vec<String> {
    let edges: Value = logs.edges[edge].get("/edges").await;
    let all = edges.as_array().expect("a list").iter();
    all.map(|edge| edge["http"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn publishers_stay_and_viewers_have_time() {
    let backbone = Backbone::open().await;
    let mut publisher = publish(&backbone.rtmp("math/teacher"));
    let playlist = "/hls/math/teacher/index.m3u8";
    get_once_there(&backbone, playlist).await;
    let path = "/live/math/teacher.flv";
    let mut viewer = ask(&backbone, "GET", path, "").await;
    let mut bytes = [0; 4_096];
    viewer.read_exact(&mut bytes).await.unwrap();

    backbone.controller.drain(LONG_DRAIN);
    let unknown = "/live/math/nobody.flv";
    get_until(&backbone, unknown, |answer| answer.status == 307).await;
    let refused = get(&backbone, path).await.json();
    assert_eq!(refused["error"], "going_away");
    assert_eq!(refused["alternatives"], json!([OTHER.0]), "{refused}");
    let output = last_words(publish(&backbone.rtmp("math/student"))).await;
    assert!(
        output.contains(&format!("draining or stopping; try {}", OTHER.1)),
        "{output}"
    );
    // Those connected are still served.
    assert_eq!(get(&backbone, playlist).await.status, 200);
    for _ in 0..20 {
        viewer.read_exact(&mut bytes).await.unwrap();
    }

    backbone.controller.drain(EXPIRED);
    assert_aborted(viewer).await;
    get_until(&backbone, playlist, |answer| answer.status == 307).await;
    let counted = |room: &Answer| {
        let stream = &room.json()["streams"][0];
        stream["stream"] == "teacher" && stream["viewers"] == 0
    };
    get_until(&backbone, "/rooms/math", counted).await;
    assert!(
        publisher.try_wait().unwrap().is_none(),
        "the publisher stays"
    );

    backbone.controller.drain(None);
    get_once_there(&backbone, playlist).await;
    let mut viewer = ask(&backbone, "GET", path, "").await;
    viewer.read_exact(&mut bytes).await.unwrap();
    assert_eq!(&bytes[..12], b"HTTP/1.1 200");
    let _another = publish(&backbone.rtmp("math/student"));
    get_once_there(&backbone, "/hls/math/student/index.m3u8").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_edge_sends_its_viewers_to_another_one() {
    let backbone = Backbone::with(false, Limits::default()).await;
    let token = token("ann", json!({ "canPublish": true }));
    let _publisher = publish(&backbone.rtmp(&format!("math/teacher?token={token}")));
    let playlist = &format!("/hls/math/teacher/index.m3u8?token={token}");
    get_once_there(&backbone, playlist).await;
    let path = "/live/math/teacher.flv";
    let bearer = format!("Authorization: Bearer {token}\r\n");
    let mut viewer = ask(&backbone, "GET", path, &bearer).await;
    let mut bytes = [0; 4_096];
    viewer.read_exact(&mut bytes).await.unwrap();
    // The other edge appears.
    backbone.controller.drain(None);
    let there = |answer: &Answer| answer.json().as_array().map(Vec::len) == Some(2);
    get_until(&backbone, "/edges", there).await;

    backbone.stop();
    let moved = get_until(&backbone, playlist, |answer| answer.status == 307).await;
    let location = format!("location: {}{playlist}\r\n", OTHER.0);
    assert!(
        moved.headers.contains(&location.to_lowercase()),
        "{}",
        moved.headers
    );
    // Clients do not send this header to another host.
    let refused = request(&backbone, "GET", path, &bearer).await;
    assert_eq!(refused.status, 503);
    assert!(
        refused.headers.contains("retry-after: 2\r\n"),
        "{}",
        refused.headers
    );
    assert_aborted(viewer).await;
}
