//! Server-sent events of a room.

use longspan_tests::within;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpStream,
};

use super::{
    backbone::Backbone,
    client::{ask, get, publish, request},
};

/// A client of `/rooms/math/events`.
struct Listener(BufReader<TcpStream>);

impl Listener {
    async fn open(edge: &Backbone) -> Listener {
        Listener(BufReader::new(
            ask(edge, "GET", "/rooms/math/events", "").await,
        ))
    }

    /// Waits for an event that matches.
    async fn wait_for(&mut self, what: &str, matches: impl Fn(&Value) -> bool) -> Value {
        let listening = async {
            let mut line = String::new();
            loop {
                line.clear();
                let read = self.0.read_line(&mut line).await.unwrap();
                assert!(read > 0, "the events ended");
                let data = line.strip_prefix("data: ");
                let event = data.map(|data| serde_json::from_str::<Value>(data).unwrap());
                if let Some(event) = event.filter(&matches) {
                    return event;
                }
            }
        };
        within(what, listening).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_a_room_are_sent() {
    let backbone = Backbone::open().await;
    let mut listener = Listener::open(&backbone).await;
    let empty = listener
        .wait_for("nothing is on", |room| room["streams"][0].is_null())
        .await;
    assert_eq!(empty, get(&backbone, "/rooms/math").await.json());
    let first = publish(&backbone.rtmp("math/teacher"));
    listener
        .wait_for("a stream is on", |room| {
            room["streams"][0]["generation"] == "0.1"
        })
        .await;
    let _viewer = ask(&backbone, "GET", "/live/math/teacher.flv", "").await;
    let watched = listener
        .wait_for("its path", |room| !room["streams"][0]["path"].is_null())
        .await;
    assert_eq!(watched["streams"][0]["path"][0]["node"], "here-edge-1");
    let _second = publish(&backbone.rtmp("math/teacher"));
    listener
        .wait_for("the next generation", |room| {
            room["streams"][0]["generation"] == "0.2"
        })
        .await;
    drop(first);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_need_access_to_the_room() {
    let backbone = Backbone::with(false, longspan_edge::Limits::default()).await;
    let refused = request(&backbone, "GET", "/rooms/math/events", "").await;
    assert_eq!(refused.status, 401);
    let wrong = request(&backbone, "GET", "/rooms/a%20b/events", "").await;
    assert_eq!(wrong.status, 400);
}
