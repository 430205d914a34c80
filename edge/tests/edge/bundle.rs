//! `/webrtc/ROOM`: each stream of a shared session is authorized, counted and ended by itself.

use longspan_edge::Limits;
use serde_json::{Value, json};

use super::{
    backbone::Backbone,
    client::{Answer, get_until, request, send, token},
    webrtc::OFFER,
};

/// An offer with a video section for each direction. Their mids count from 0.
pub fn offer(directions: &[&str]) -> String {
    let (head, section) = OFFER.split_at(OFFER.find("m=video").unwrap());
    let mids = Vec::from_iter((0..directions.len()).map(|mid| mid.to_string()));
    let mut sdp = head.replace("BUNDLE 0", &format!("BUNDLE {}", mids.join(" ")));
    for (mid, direction) in mids.iter().zip(directions) {
        let section = section.replace("recvonly", direction);
        sdp += &section.replace("mid:0", &format!("mid:{mid}"));
    }
    sdp
}

fn watched(id: u32, mid: &str) -> Value {
    json!({"id": id, "stream": format!("student-{id}"), "video": mid})
}

async fn declare(edge: &Backbone, method: &str, path: &str, body: Value) -> Answer {
    send(edge, method, path, "application/json", &body.to_string()).await
}

/// The IDs and errors of the refused streams.
fn refused(answer: &Answer) -> Value {
    let json = answer.json();
    let streams = json["refused"].as_array().expect("a list").iter();
    Value::from_iter(streams.map(|stream| json!([stream["id"], stream["reason"]["error"]])))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_of_the_room_may_connect_before_she_names_a_stream() {
    let edge = Backbone::with(false, Limits::default()).await;
    let body = json!({"sdp": offer(&["recvonly"]), "streams": []});
    let anna = format!("?token={}", token("anna", json!({})));
    for (path, status) in [("math".to_owned(), 401), (format!("art{anna}"), 403)] {
        let answer = declare(&edge, "POST", &format!("/webrtc/{path}"), body.clone()).await;
        assert_eq!(answer.status, status, "{}", answer.text());
    }
    let opened = declare(&edge, "POST", &format!("/webrtc/math{anna}"), body).await;
    assert!(opened.text().contains("a=setup:active"));
    let (session, body) = (opened.location(), json!({"streams": [watched(1, "0")]}));
    let added = declare(&edge, "PUT", &format!("{session}{anna}"), body).await;
    assert_eq!(refused(&added), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_added_refused_and_removed_one_by_one() {
    let edge = Backbone::with(false, Limits::default()).await;
    let listener = token("anna", json!({"canPublish": false}));
    let room = format!("/rooms/math?token={listener}");
    let own = |id| json!({"id": id, "stream": "anna", "publish": true, "video": "1"});
    let mut directions = vec!["recvonly", "sendonly"];

    let body = json!({"sdp": offer(&directions), "streams": [watched(1, "0"), own(2)]});
    let path = format!("/webrtc/math?token={listener}");
    let opened = declare(&edge, "POST", &path, body).await;
    assert_eq!(refused(&opened), json!([[2, "forbidden"]]));

    // With a new token the student speaks, and watches one more stream in a new section.
    let session = opened.location();
    let path = format!("{session}?token={}", token("anna", json!({})));
    directions.push("recvonly");
    let streams = [watched(1, "0"), own(3), watched(4, "2"), watched(5, "0")];
    let body = json!({"sdp": offer(&directions), "streams": streams});
    let changed = declare(&edge, "PUT", &path, body).await;
    assert_eq!(refused(&changed), json!([[5, "invalid_streams"]]));
    assert!(changed.json()["sdp"].as_str().unwrap().contains("a=mid:2"));
    let has = |streams: usize, viewers: u64| {
        move |room: &Answer| {
            let room = room.json();
            room["streams"].as_array().unwrap().len() == streams && room["viewers"] == viewers
        }
    };
    get_until(&edge, &room, has(1, 2)).await;

    // The session's URL is enough to remove a stream, but not to add one.
    let body = json!({"streams": [watched(4, "2"), watched(6, "0")]});
    let changed = declare(&edge, "PUT", &session, body).await;
    assert_eq!(refused(&changed), json!([[6, "token_missing"]]));
    get_until(&edge, &room, has(0, 1)).await;

    assert_eq!(request(&edge, "DELETE", &session, "").await.status, 200);
    get_until(&edge, &room, has(0, 0)).await;
    let ended = declare(&edge, "PUT", &session, json!({"streams": []})).await;
    assert_eq!(ended.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_leave_the_session_as_it_is() {
    let edge = Backbone::open().await;
    let valid = json!({"sdp": offer(&["recvonly"]), "streams": [watched(1, "0")]});
    let opened = declare(&edge, "POST", "/webrtc/math", valid).await;
    let session = opened.location();
    let too_many = Vec::from_iter((0..33).map(|id| watched(id, "0")));
    for (body, status) in [
        (json!({"streams": too_many}), 400),
        (json!({"streams": [watched(2, "0"), watched(2, "0")]}), 400),
        (json!({"streams": [{"id": 2, "stream": "a/b"}]}), 400),
        (json!({"sdp": "v=0", "streams": []}), 400),
        (json!({"stream": []}), 422),
    ] {
        for (method, path) in [("POST", "/webrtc/math"), ("PUT", &session)] {
            let answer = declare(&edge, method, path, body.clone()).await;
            assert_eq!(answer.status, status, "{method} {body}: {}", answer.text());
        }
    }
    let other_room = session.replace("/math/", "/art/");
    let answer = declare(&edge, "PUT", &other_room, json!({"streams": []})).await;
    assert_eq!(answer.status, 404);
    get_until(&edge, "/rooms/math", |room| room.json()["viewers"] == 1).await;
}
