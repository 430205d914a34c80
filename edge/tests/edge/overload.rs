//! An edge that is short of CPU keeps its present users, and refuses new ones.

use longspan_relay::forward::Headroom;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, copy, sink},
    net::TcpStream,
    time::timeout,
};

use super::{
    backbone::{Backbone, CLOSE_DEADLINE},
    client::{ask, get, get_once_there, get_until, last_words, publish, token},
};

const FLV: &str = "/live/math/teacher.flv";
const HLS: &str = "/hls/math/teacher/index.m3u8";

async fn viewer(backbone: &Backbone) -> TcpStream {
    let mut viewer = ask(backbone, "GET", FLV, "").await;
    let mut status = [0; 12];
    viewer.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    viewer
}

async fn assert_refused(backbone: &Backbone, path: &str) {
    let answer = get(backbone, path).await;
    assert_eq!(answer.status, 503, "{path}");
    assert_eq!(answer.json()["error"], "overloaded", "{path}");
    assert!(answer.headers.contains("retry-after: 10"), "{path}");
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_are_refused_first_and_the_newest_is_disconnected() {
    let backbone = Backbone::open().await;
    let set = |headroom| backbone.edge.streams().set_headroom(headroom);
    let _teacher = publish(&backbone.rtmp("math/teacher"));
    get_once_there(&backbone, HLS).await;
    let (mut older, mut newer) = (viewer(&backbone).await, viewer(&backbone).await);

    set(Headroom::Grow(0.0));
    assert_refused(&backbone, FLV).await;
    let newcomer = format!("{HLS}?token={}", token("anna", json!({})));
    assert_refused(&backbone, &newcomer).await;
    assert_eq!(get(&backbone, HLS).await.status, 200, "a known viewer");
    let member = "/rooms/math/messages";
    assert_eq!(
        get(&backbone, member).await.json()["error"],
        "not_a_websocket"
    );

    set(Headroom::Shed(0.1));
    let ended = timeout(CLOSE_DEADLINE, copy(&mut newer, &mut sink())).await;
    assert!(ended.is_ok(), "the newest viewer is still connected");
    assert_refused(&backbone, member).await;
    let output = last_words(publish(&backbone.rtmp("math/second"))).await;
    assert!(output.contains("overloaded"), "{output}");
    get_until(&backbone, "/rooms/math", |room| room.json()["viewers"] == 1).await;
    older.read_exact(&mut [0; 1_000]).await.unwrap();

    set(Headroom::Unlimited);
    viewer(&backbone).await;
    assert_eq!(get(&backbone, &newcomer).await.status, 200);
}
