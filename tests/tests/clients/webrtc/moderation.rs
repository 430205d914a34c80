//! A student who ignores the teacher and keeps reconnecting, at another region's edge and on every protocol.

use std::collections::HashSet;

use longspan_tests::{eventually, http, within};
use serde_json::{Value, json};

use super::browser;
use crate::{
    clients::chromium::Browser,
    kit::{backbone::Backbone, flv::Viewer, media, rtmp::Publisher, webrtc},
    system::tenants::{Api, School, Socket, claims},
};

const ARGS: [&str; 3] = ["--no-sample", "--regions", "hk,sg"];

/// Waits until 20 consecutive tags of this kind are all the same, or until they are not. Silence and black repeat.
async fn until_constant(viewer: &mut Viewer, kind: u8, expected: bool) {
    let window = if kind == 8 { 20 } else { 4 };
    let waiting = async {
        let mut bodies = Vec::new();
        loop {
            let tag = viewer.next().await.expect("the stream continues");
            bodies.extend((tag.kind == kind && !tag.config).then_some(tag.body));
            let distinct = bodies
                .iter()
                .rev()
                .take(window)
                .collect::<HashSet<_>>()
                .len();
            if bodies.len() >= window && distinct == if expected { 1 } else { window } {
                return;
            }
        }
    };
    within(
        &format!("tags of kind {kind}, constant: {expected}"),
        waiting,
    )
    .await;
}

async fn until_closed(viewer: &mut Viewer) {
    let closed = async { while viewer.next().await.is_some() {} };
    within("the viewer is disconnected", closed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_student_is_silenced_and_removed_whatever_her_client_does() {
    // Her FLV viewer reads nothing until the end, and must not wait for an encoder too.
    media::Publisher::prepare(&[0]);
    let backbone = Backbone::start(&ARGS);
    let (near, far) = (backbone.region("hk"), backbone.region("sg"));
    let school = School::create(&Api::admin(&backbone), "north").await;
    let (token, anna) = (
        school.teacher("math", "ms-li"),
        school.student("math", "anna"),
    );
    let teacher = Api {
        base: near.http.clone(),
        token: token.clone(),
    };
    let rtmp = |stream: &str| format!("{}/live/math/{stream}?token={anna}", far.rtmp);
    let flv = |edge: &str, stream: &str, token: &str| {
        format!("{edge}/live/math/{stream}.flv?token={token}")
    };
    let watch = async |url: String| Viewer::once_live(&url).await;
    let moderate = async |verb: &str, body: Value| {
        eventually("all edges confirm", async || {
            let reply = teacher
                .post(
                    &format!("/rooms/math/participants/anna/{verb}"),
                    body.clone(),
                )
                .await;
            reply["unreached"] == json!([])
        })
        .await
    };

    let mut lesson = webrtc::encode(
        &format!("{}/live/math/teacher?token={token}", near.rtmp),
        "0",
    );
    let mut by_flv = watch(flv(&far.http, "teacher", &anna)).await;
    let mut socket = Socket::join(&far.http, "math", &anna).await.unwrap();
    assert!(socket.chats().await);
    let misspelt = school
        .api
        .try_post("/rooms/mth/participants/anna/remove", json!({}));
    assert_eq!(misspelt.await.0, 404);
    let student = Api {
        base: far.http.clone(),
        token: anna.clone(),
    };
    assert_eq!(student.try_post("/rooms/math/end", json!({})).await.0, 403);
    assert!(
        Publisher::connect(&rtmp("anna"))
            .await
            .err()
            .unwrap()
            .contains("canPublish")
    );

    moderate("permissions", json!({"audio": true, "video": true})).await;
    assert!(
        Publisher::connect(&rtmp("screen"))
            .await
            .err()
            .unwrap()
            .contains("only the streams anna")
    );
    let mut on_stage = media::publish(&rtmp("anna"), None);
    let mut class = watch(flv(&near.http, "anna", &token)).await;
    until_constant(&mut class, 8, false).await;
    moderate("permissions", json!({"audio": false, "messages": false})).await;
    assert!(!socket.chats().await);
    assert!(
        !Socket::join(&far.http, "math", &anna)
            .await
            .unwrap()
            .chats()
            .await
    );
    until_constant(&mut class, 8, true).await;
    moderate(
        "permissions",
        json!({"audio": true, "video": false, "messages": true}),
    )
    .await;
    assert!(socket.chats().await);
    until_constant(&mut class, 8, false).await;
    until_constant(&mut class, 9, true).await;
    moderate("permissions", json!({"video": true})).await;
    until_constant(&mut class, 9, false).await;

    // Her edge enforces "Mute all" by itself: the teacher has gone.
    for (rule, is_silent) in [(json!({"all": true}), true), (Value::Null, false)] {
        let mut page = Socket::once_admitted(&near.http, "math", &token).await;
        page.set("room/mute", rule).await;
        drop(page);
        until_constant(&mut class, 8, is_silent).await;
    }

    let browser = Browser::start().await;
    let mut pages = [
        browser::page(&browser, &far.http).await,
        browser::page(&browser, &far.http).await,
    ];
    let whep = format!("{}/whep/math/teacher?token={anna}", far.http);
    let whip = format!("{}/whip/math/anna-screen?token={anna}", far.http);
    assert_eq!(browser::watch(&mut pages[0], &whep).await["status"], 201);
    assert_eq!(browser::publish(&mut pages[1], &whip).await["status"], 201);
    browser::sees_and_hears(&mut pages[0], "the lesson").await;
    let hls = format!("{}/hls/math/teacher/index.m3u8?token={anna}", far.http);
    eventually("she uses every protocol", async || {
        http::get(&hls).await.map_err(|why| format!("{why:?}"))?;
        let all = teacher.get("/rooms/math/participants").await;
        (all["participants"][0]["protocols"] == json!(["flv", "hls", "rtmp", "whep", "whip", "ws"]))
            .then_some(())
            .ok_or(all.to_string())
    })
    .await;

    moderate("remove", json!({"reason": "spam"})).await;
    assert_eq!(socket.next(&[]).await, Err("removed".into()));
    until_closed(&mut by_flv).await;
    on_stage.wait();
    for page in &mut pages {
        eventually("the WebRTC session is closed", async || {
            page.eval("fetch(session).then((it) => it.status)").await == 404
        })
        .await;
    }
    assert_eq!(http::get(&hls).await.unwrap().json()["error"], "removed");
    assert!(
        Viewer::open(&flv(&far.http, "teacher", &anna))
            .await
            .err()
            .unwrap()
            .contains("removed")
    );
    assert!(
        Publisher::connect(&rtmp("anna"))
            .await
            .err()
            .unwrap()
            .contains("removed")
    );
    assert_eq!(browser::watch(&mut pages[0], &whep).await["status"], 403);
    assert_eq!(browser::publish(&mut pages[1], &whip).await["status"], 403);
    assert_eq!(Socket::refusal(&near.http, "math", &anna).await, "removed");
    drop((pages, browser));
    let mut undated = claims("math", "anna");
    undated["iat"] = Value::Null;
    assert_eq!(
        Socket::refusal(&far.http, "math", &school.sign(&undated)).await,
        "removed"
    );
    assert_eq!(
        Socket::refusal(&far.http, "math", &school.student("math", "anna")).await,
        "ok"
    );
    moderate("ban", json!({"ttl_s": 3_600})).await;

    teacher
        .post("/rooms/math/streams/teacher/stop", json!({}))
        .await;
    lesson.wait();
    let again = Publisher::connect(&format!("{}/live/math/teacher?token={token}", near.rtmp)).await;
    assert!(again.err().unwrap().contains("stopped"));
    let ben = school.student("math", "ben");
    let mut socket = Socket::join(&far.http, "math", &ben).await.unwrap();
    teacher.post("/rooms/math/end", json!({})).await;
    assert_eq!(socket.next(&[]).await, Err("room_ended".into()));

    let backbone = backbone.start_again(&ARGS);
    let edge = backbone.region("sg").http;
    let until = async |token: &str, slug: &str| {
        eventually(slug, async || {
            let answer = http::get_as(&format!("{edge}/rooms/math"), Some(token))
                .await
                .ok()?
                .json();
            (answer["error"].as_str().unwrap_or("ok") == slug).then_some(())
        })
        .await
    };
    until(&ben, "room_ended").await;
    let backend = Api {
        base: Api::admin(&backbone).base,
        ..school.api.clone()
    };
    backend.post("/rooms", json!({"room": "math"})).await;
    until(&ben, "ok").await;
    until(&school.student("math", "anna"), "banned").await;
    backend
        .post("/rooms/math/participants/anna/unban", json!({}))
        .await;
    until(&anna, "ok").await;
}
