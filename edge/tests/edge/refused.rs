//! Invalid messages, in both encodings: the error names the limit, the connection stays, and other
//! members notice nothing.

use longspan_edge::Limits;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::{
    client::token,
    logs::{CBOR, JSON, Logs, Member, RETRY_INTERVAL},
};

fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    limits
}

fn publish(n: u64, fields: Value) -> Value {
    let mut message = json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": n });
    for (name, value) in fields.as_object().unwrap() {
        message[name] = value.clone();
    }
    message
}

/// The slug, the number and the limit of the error that arrives next.
async fn refusal(member: &mut Member) -> (String, Option<u64>, Option<u64>) {
    let error = member.answer().await;
    assert_eq!(error["t"], "err", "{error}");
    assert!(error["message"].as_str().unwrap().len() > 10, "{error}");
    let slug = error["error"].as_str().unwrap().to_owned();
    (slug, error["n"].as_u64(), error["limit"].as_u64())
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_limit_in_both_encodings() {
    let logs = Logs::with(1, true, limits()).await;
    let mut listener = logs.join(9).await;
    let long = |len: usize| "x".repeat(len);
    let state = |key: &str| json!({ "class": "state", "key": key });
    for (session, protocol) in [(1, JSON), (2, CBOR)] {
        let (mut member, _) = logs.join_at(0, session, None, protocol).await;
        let (n1, n2) = (Some(1), Some(2));
        for (message, slug, n, limit) in [
            (json!([1]), "invalid", None, None),
            (json!({ "t": "sing" }), "unknown_type", None, None),
            (
                publish(1, json!({ "class": "loud" })),
                "wrong_class",
                n1,
                None,
            ),
            (
                publish(1, json!({ "class": "state" })),
                "wrong_class",
                n1,
                None,
            ),
            (publish(1, json!({ "key": "k" })), "wrong_class", n1, None),
            (publish(1, json!({ "if": 3 })), "wrong_class", n1, None),
            (publish(1, json!({ "colour": "red" })), "invalid", n1, None),
            (publish(1, json!({ "topic": 7 })), "invalid", n1, None),
            (
                publish(1, json!({ "topic": long(65) })),
                "too_long",
                n1,
                Some(64),
            ),
            (publish(1, state(&long(129))), "too_long", n1, Some(128)),
            (
                publish(1, json!({ "body": long(16_382) })),
                "too_long",
                n1,
                Some(16_384),
            ),
            (
                publish(1, json!({ "body": long(200_000) })),
                "too_long",
                n1,
                Some(102_400),
            ),
            (
                publish(1, json!({ "topic": "presence" })),
                "forbidden_topic",
                n1,
                None,
            ),
            (publish(1, state("presence/me")), "forbidden_key", n1, None),
            (
                publish(1 << 53, json!({})),
                "invalid",
                None,
                Some((1 << 53) - 1),
            ),
            // Refused by the room: a number that jumps, an outdated compare-and-set.
            (publish(7, json!({})), "n_jumped", Some(7), n2),
            (
                publish(2, json!({ "class": "state", "key": "k", "if": 5 })),
                "conflict",
                n2,
                Some(0),
            ),
        ] {
            member.send(message.clone()).await;
            assert_eq!(
                refusal(&mut member).await,
                (slug.to_owned(), n, limit),
                "{message}"
            );
        }
        let body = json!({ "words": session });
        member.send(publish(3, json!({ "body": body }))).await;
        assert_eq!(member.answer().await["n"], 3);
        // A number that goes back and whose answer is forgotten, and one that was used for another
        // message.
        member.send(publish(1, json!({}))).await;
        assert_eq!(
            refusal(&mut member).await,
            ("n_went_back".into(), n1, Some(3))
        );
        member.send(publish(3, json!({ "body": "other" }))).await;
        assert_eq!(
            refusal(&mut member).await,
            ("n_reused".into(), Some(3), None)
        );
        member.send(json!({ "t": "ping" })).await;
        assert_eq!(member.answer().await["t"], "pong");
        // Another member receives only this.
        assert_eq!(listener.event(|_| true).await["body"], body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_text_and_wrong_frames_are_refused_and_the_connection_stays() {
    let logs = Logs::with(1, true, limits()).await;
    let (mut member, _) = logs.join_at(0, 1, None, CBOR).await;
    // {"t": "pub", "n": 1, "class": "log", "topic": a text of one byte that is no UTF-8}
    let mut message = b"\xa4\x61t\x63pub\x61n\x01\x65class\x63log\x65topic\x61".to_vec();
    message.push(0xff);
    member.send_raw(Message::binary(message)).await;
    assert_eq!(refusal(&mut member).await.0, "invalid");
    for (protocol, wrong) in [
        (CBOR, Message::text("{\"t\":\"ping\"}")),
        (JSON, Message::binary(b"\xa1\x61t\x64ping".to_vec())),
    ] {
        let (mut member, _) = logs.join_at(0, 2, None, protocol).await;
        member.send_raw(wrong).await;
        assert_eq!(refusal(&mut member).await.0, "wrong_frame");
        member.publish(1, "log").await;
        assert_eq!(member.answer().await["t"], "ack");
    }
    member.publish(1, "log").await;
    assert_eq!(member.answer().await["t"], "ack");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_ahead_of_the_room_gets_an_error_and_the_state() {
    let logs = Logs::with(1, true, limits()).await;
    let mut writer = logs.join(9).await;
    writer
        .send(publish(
            1,
            json!({ "class": "state", "key": "page", "body": 4 }),
        ))
        .await;
    assert_eq!(writer.answer().await["seq"], 1);
    for (session, protocol) in [(1, JSON), (2, CBOR)] {
        let mut member = logs.connect(0, None, protocol).await;
        let hello = json!({ "t": "hello", "session": format!("{session:02x}").repeat(16), "resume": { "seq": 99 } });
        member.send(hello).await;
        assert_eq!(
            refusal(&mut member).await,
            ("resume_ahead".into(), None, Some(1))
        );
        assert_eq!(member.answer().await["t"], "welcome");
        let gap = member.answer().await;
        assert_eq!((&gap["t"], &gap["to"]), (&json!("gap"), &json!(1)), "{gap}");
        assert_eq!(member.answer().await["state"]["page"]["body"], 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_writes_ten_thousand_keys_reaches_its_own_limit() {
    const KEYS: u64 = 10_000;
    let mut limits = limits();
    limits.messages.room_rate = 1_000_000;
    limits.messages.room_burst = 1_000_000;
    limits.messages.member.rate = 1_000_000;
    limits.messages.member.burst = 1_000_000;
    limits.messages.member.errors = 1_000_000;
    let logs = Logs::with(1, true, limits).await;
    let mut flood = logs.join(1).await;
    let key = |n: u64, key: String| publish(n, json!({ "class": "state", "key": key }));
    let (mut sent, mut answered, mut acked, mut refused) = (0, 0, 0, 0);
    while answered < KEYS {
        while sent < KEYS && sent < answered + 100 {
            sent += 1;
            flood.send(key(sent, format!("k{sent}"))).await;
        }
        let answer = flood.answer().await;
        answered += 1;
        if answer["t"] == "ack" {
            acked += 1;
            continue;
        }
        refused += 1;
        assert_eq!(
            (&answer["error"], &answer["limit"]),
            (&json!("member_full"), &json!(2_000)),
            "{answer}"
        );
    }
    assert_eq!((acked, refused), (2_000, 8_000));
    let mut other = logs.join(2).await;
    other.send(key(1, "mine".into())).await;
    // The rest of the state arrives first.
    let answer = loop {
        let message = other.answer().await;
        if message["t"] != "state" {
            break message;
        }
    };
    assert_eq!(answer["t"], "ack", "{answer}");
}

/// Publishes `burst` messages and one more, which it repeats until it is accepted.
async fn one_too_many(limits: Limits, burst: u64, slug: &str) {
    let logs = Logs::with(1, true, limits).await;
    let mut member = logs.join(1).await;
    for n in 1..=burst + 1 {
        member.publish(n, "log").await;
    }
    let mut acked = Vec::new();
    while !acked.contains(&(burst + 1)) {
        let answer = member.answer().await;
        let n = answer["n"].as_u64().unwrap();
        if answer["t"] == "ack" {
            acked.push(n);
            continue;
        }
        let refusal = (&answer["error"], &answer["limit"], n);
        assert_eq!(refusal, (&json!(slug), &json!(1), burst + 1), "{answer}");
        tokio::time::sleep(RETRY_INTERVAL).await;
        member.publish(n, "log").await;
    }
    let mut want: Vec<u64> = (1..=burst + 1).collect();
    acked.sort_unstable();
    assert_eq!(acked, want, "each once");
    for n in want.drain(..) {
        let event = member.event(|_| true).await;
        assert_eq!((&event["seq"], &event["body"]), (&json!(n), &json!(n)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_members_rate_limit_loses_nothing() {
    let mut limits = limits();
    limits.messages.member.rate = 1;
    limits.messages.member.burst = 3;
    one_too_many(limits, 3, "rate_limited").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rooms_rate_limit_loses_nothing() {
    let mut limits = limits();
    limits.messages.room_rate = 1;
    limits.messages.room_burst = 3;
    one_too_many(limits, 3, "room_rate_limited").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_chat_refuses_only_new_messages_at_any_edge() {
    let logs = Logs::with(2, false, limits()).await;
    let [teacher, student] = ["teacher", "student"].map(|role| token(role, json!({"role": role})));
    let (mut teacher, _) = logs.join_at(0, 1, Some(&teacher), JSON).await;
    let (mut anna, _) = logs.join_at(0, 2, Some(&student), JSON).await;
    anna.publish(1, "log").await;
    let ack = anna.answer().await;
    assert_eq!(ack["t"], "ack");
    let chat = |open| json!({"class": "state", "topic": "room", "key": "room/chat", "body": {"open": open}});
    teacher.send(publish(1, chat(false))).await;
    anna.event(|event| event["key"] == "room/chat").await;

    let (mut anna, _) = logs.join_at(1, 2, Some(&student), JSON).await;
    anna.publish(1, "log").await;
    assert_eq!(anna.answer().await, ack);
    anna.publish(2, "log").await;
    assert_eq!(refusal(&mut anna).await.0, "chat_locked");
    teacher.send(publish(2, chat(true))).await;
    anna.event(|event| event["body"]["open"] == true).await;
    anna.publish(3, "log").await;
    assert_eq!(anna.answer().await["t"], "ack");
}
