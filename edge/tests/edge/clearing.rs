//! One message clears a sheet of the whiteboard.

use std::{collections::BTreeSet, time::Instant};

use longspan_edge::Limits;
use longspan_proto::version::CURRENT;
use serde_json::{Value, json};

use super::logs::{JSON, Logs, Member};

/// More than the messages that a room retains, or that an edge keeps.
const STROKES: u64 = 1_100;

fn set(n: u64, key: &str, body: Value) -> Value {
    json!({ "t": "pub", "n": n, "class": "state", "topic": "board", "key": key, "body": body })
}

async fn backbone() -> Logs {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    limits.messages.member.rate = 100_000;
    limits.messages.member.burst = 100_000;
    Logs::with(2, true, limits).await
}

async fn acknowledged(member: &mut Member, message: Value) -> Value {
    member.send(message).await;
    let ack = member.answer().await;
    assert_eq!(ack["t"], "ack", "{ack}");
    ack["seq"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_each_deletion_without_a_gap_and_latecomers_no_stroke() {
    let logs = backbone().await;
    logs.send_directory_with(|directory| directory.backbone_version = CURRENT.to_wire());
    let mut teacher = logs.join(1).await;
    let (mut student, _) = logs.join_at(1, 2, None, JSON).await;
    let key = |n| format!("board/stroke/1/{n}");
    for first in (1..=STROKES).step_by(100) {
        for n in first..first + 100 {
            teacher.send(set(n, &key(n), json!(n))).await;
        }
        for _ in 0..100 {
            assert_eq!(teacher.answer().await["t"], "ack");
        }
        student.event(|event| event["seq"] == first + 99).await;
    }
    let other = "board/stroke/10/a";
    acknowledged(&mut teacher, set(STROKES + 1, other, json!(1))).await;
    student.event(|event| event["key"] == other).await;

    let began = Instant::now();
    let seq = acknowledged(&mut teacher, set(STROKES + 2, "board/clear/1", Value::Null)).await;
    assert_eq!(seq, 2 * STROKES + 2);
    let mut deleted = BTreeSet::new();
    for seq in STROKES + 2..2 * STROKES + 2 {
        let event = student.event(|_| true).await;
        assert_eq!((&event["seq"], &event["body"]), (&json!(seq), &Value::Null));
        deleted.insert(event["key"].as_str().unwrap().to_owned());
    }
    println!("{STROKES} strokes were cleared in {:?}", began.elapsed());
    assert_eq!(deleted, (1..=STROKES).map(key).collect());
    assert_eq!(student.event(|_| true).await["key"], "board/clear/1");

    let (_, welcome) = logs.join_at(1, 3, None, JSON).await;
    let keys = Vec::from_iter(welcome["state"].as_object().unwrap().keys());
    assert_eq!(keys, [other]);
}
