//! A class on both sides of a closed border, which only the side without its log can record.

use longspan_tests::{eventually, http};
use serde_json::json;

use super::Country;
use crate::{
    kit::rtmp::Encoder,
    system::{
        recording::{get, newest, text},
        tenants::{Api, Socket},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_gets_the_chat_from_the_other_side_of_the_border() {
    let country = Country::start(&["cn-shanghai"]).await;
    let (backbone, school) = (&country.backbone, &country.school);
    let (inside, outside) = (backbone.region("cn-shanghai"), backbone.region("hk"));
    backbone.run_line("room create math --tenant north --home hk");
    let (li, raj) = (school.teacher("math", "li"), school.student("math", "raj"));
    let _li = Socket::once_admitted(&inside.http, "math", &li).await;
    let mut raj = Socket::once_admitted(&outside.http, "math", &raj).await;
    country.close_border().await;

    let encoder = Encoder::start(&format!("{}/live/math/teacher?token={li}", inside.rtmp)).await;
    let encoder = encoder.expect("the encoder is accepted");
    eventually("it is recorded", async || {
        let room = http::get_as(&format!("{}/rooms/math", inside.http), Some(&li)).await;
        room.is_ok_and(|room| room.json()["recording"].is_string()) && encoder.pictures().len() > 20
    })
    .await;
    let message =
        json!({"t": "pub", "n": 1, "class": "log", "topic": "chat", "body": {"text": "hi"}});
    eventually("the log takes Raj's message", async || {
        raj.send(message.clone()).await;
        raj.next(&["ack", "err"]).await.unwrap()["t"] == "ack"
    })
    .await;
    let teacher = Api {
        base: inside.http,
        token: li,
    };
    teacher.post("/rooms/math/end", json!({})).await;
    country.open_border();

    let is_complete = |it: &serde_json::Value| it["is_complete"] == true;
    let recording = newest(backbone, "math&tenant=north", "it is complete", is_complete).await;
    let path = format!("/recordings/{}/link", text(&recording["id"]));
    let link = school.api.post(&path, json!({})).await;
    let chat = get(format!("{}chat.txt", text(&link["url"]))).await;
    assert!(chat.contains(" raj: hi"), "{chat}");
}
