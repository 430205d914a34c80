//! By default, nothing of one class reaches the people of another.

use super::{
    erasure::{say, welcome},
    *,
};
use crate::{
    kit::{backbone::Backbone, rtmp::Encoder},
    system::recording::{items, text},
};

#[tokio::test(flavor = "multi_thread")]
async fn the_next_student_gets_neither_the_chat_the_state_nor_the_recording_of_the_last() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (edge, school) = (
        backbone.region("hk"),
        School::create(&Api::admin(&backbone), "north").await,
    );
    let api = &school.api;
    backbone.run_line("recording policy --tenant north --auto on");
    let replays = async |identity: &str, video: Value| {
        let mut claims = claims("math", identity);
        claims["video"] = video;
        let url = format!(
            "{}/recordings/math?token={}",
            edge.http,
            school.sign(&claims)
        );
        let listed = http::get_ok(&url).await.json();
        Vec::from_iter(
            items(&listed["recordings"])
                .iter()
                .map(|it| text(&it["state"]).to_owned()),
        )
    };
    let student = json!({"room": "math", "role": "student"});
    let parent = json!({"room": "math", "canReplay": true});
    let hold = async |identity: &str| {
        let token = school.teacher("math", "tutor");
        let url = format!("{}/live/math/teacher?token={token}", edge.rtmp);
        let encoder = Encoder::start(&url).await.unwrap();
        let mut socket =
            Socket::once_admitted(&edge.http, "math", &school.student("math", identity)).await;
        say(&mut socket, None, &format!("{identity}'s chat")).await;
        say(&mut socket, Some(&format!("hand/{identity}")), "raised").await;
        eventually("it is recorded", async || {
            replays(identity, student.clone())
                .await
                .contains(&"recording".into())
                && encoder.pictures().len() > 30
        })
        .await;
        (encoder, socket)
    };

    let first = hold("anna").await;
    api.post("/rooms", json!({"room": "math"})).await;
    assert!(
        welcome(&edge.http, &school, "math")
            .await
            .contains("anna's chat")
    );
    // Nobody creates the room again.
    api.post("/rooms/math/end", json!({"closed_for_s": 0}))
        .await;
    drop(first);
    let prepared = json!({"topic": "notes", "key": "agenda", "body": "fractions"});
    api.post("/rooms/math/state", prepared).await;
    let seen = welcome(&edge.http, &school, "math").await;
    assert!(
        seen.contains("fractions") && !seen.contains("anna's") && !seen.contains("hand/"),
        "{seen}"
    );

    let _second = hold("ben").await;
    eventually("Anna can replay her class", async || {
        replays("anna", json!({"room": "math"})).await == ["ready"]
    })
    .await;
    assert_eq!(replays("ben", student.clone()).await, ["recording"]);
    assert_eq!(replays("mother", parent).await, ["ready"]);
    assert_eq!(replays("anna", student.clone()).await, ["ready"]);
    let teacher = json!({"room": "math", "role": "teacher"});
    assert_eq!(replays("head", teacher).await, ["recording", "ready"]);

    let classes = api.get("/classes?room=math").await;
    let id = text(&items(&classes["classes"]).last().unwrap()["id"]).to_owned();
    let chat = backbone.run_line(&format!("class messages {id}"));
    assert!(
        chat.contains("anna's chat") && !chat.contains("ben's"),
        "{chat}"
    );
    let current = api.get("/rooms/math/messages").await.to_string();
    assert!(
        current.contains("ben's chat") && !current.contains("anna"),
        "{current}"
    );
}
