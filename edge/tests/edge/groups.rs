//! Breakout groups and polls at two edges: what a student's connection gets, and which streams she may use.

use longspan_edge::Limits;
use serde_json::{Value, json};

use super::{
    client::token,
    logs::{JSON, Logs, Member},
};

struct User {
    member: Member,
    token: String,
    n: u64,
}

impl User {
    async fn join(logs: &Logs, edge: usize, identity: &str, role: &str) -> User {
        let token = token(identity, json!({"role": role, "canPublish": true}));
        let session = identity.as_bytes()[0];
        let (member, _) = logs.join_at(edge, session, Some(&token), JSON).await;
        User {
            member,
            token,
            n: 0,
        }
    }

    async fn send(&mut self, topic: &str, key: Option<&str>, body: Value) {
        self.n += 1;
        let class = key.map_or("log", |_| "state");
        let message = json!({"t": "pub", "n": self.n, "class": class, "topic": topic, "key": key, "body": body});
        self.member.send(message).await;
        let answer = self.member.answer().await;
        assert_eq!(answer["t"], "ack", "{answer}");
    }

    async fn seat(&mut self, member: &str, group: &str) {
        let key = format!("breakout/to/{member}");
        self.send("breakout", Some(&key), json!({"room": group}))
            .await;
    }
}

/// The teacher, Anna in the first group, and Ben in the second one and at another edge.
async fn class() -> (Logs, [User; 3]) {
    let logs = Logs::with(2, false, Limits::default()).await;
    let mut teacher = User::join(&logs, 0, "li", "teacher").await;
    let anna = User::join(&logs, 0, "anna", "student").await;
    let ben = User::join(&logs, 1, "ben", "student").await;
    teacher.seat("anna", "one").await;
    teacher.seat("ben", "two").await;
    let open = json!({"rooms": [{"room": "one"}, {"room": "two"}], "inside": true});
    teacher.send("breakout", Some("breakout/open"), open).await;
    (logs, [teacher, anna, ben])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_student_gets_totals_but_neither_votes_nor_another_groups_chat() {
    let (_logs, [mut teacher, mut anna, mut ben]) = class().await;
    let poll = json!({"id": "p", "question": "?", "options": ["yes", "no"], "open": true});
    teacher.send("poll", Some("poll/open"), poll).await;
    for student in [&mut anna, &mut ben] {
        student.member.event(|event| event["topic"] == "poll").await;
    }
    ben.send("vote", Some("vote/ben"), json!({"poll": "p", "option": 1}))
        .await;
    anna.send("chat", None, json!({"text": "among us", "group": "one"}))
        .await;
    anna.send("vote", Some("vote/anna"), json!({"poll": "p", "option": 0}))
        .await;
    let has_both = |event: &Value| {
        assert_ne!(event["from"], "anna", "{event}");
        event["body"]["counts"] == json!([1, 1])
    };
    ben.member.event(has_both).await;
    teacher
        .member
        .event(|event| event["body"]["text"] == "among us")
        .await;
    teacher
        .member
        .event(|event| event["key"] == "vote/anna")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_groups_streams_are_for_its_members_and_staff() {
    let (logs, [teacher, anna, ben]) = class().await;
    let is_allowed = async |user: &User, stream: &str| {
        let path = format!("/hls/math/{stream}/cdn.json?token={}", user.token);
        logs.edges[1].get(&path).await["error"] != "forbidden"
    };
    assert!(is_allowed(&anna, "cy~g1").await && is_allowed(&teacher, "cy~g1").await);
    assert!(is_allowed(&ben, "li").await);
    assert!(!is_allowed(&ben, "cy~g1-screen").await);
}
