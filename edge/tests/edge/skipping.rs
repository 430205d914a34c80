//! `?skips=1`: a member that lags does not get state that is overwritten later.

use std::collections::BTreeMap;

use longspan_edge::Limits;
use longspan_tests::within;
use serde_json::{Value, json};

use super::logs::{CBOR, JSON, Logs, Member};

/// More than a batch, fewer than the edge holds. Every third message is state, of four keys.
const MESSAGES: u64 = 400;
const KEYS: u64 = 4;

/// What a member received that started before the first message.
#[derive(Debug, Default, PartialEq)]
struct Received {
    chat: Vec<u64>,
    state: BTreeMap<String, u64>,
    skipped: u64,
    /// The number of ordered messages received.
    count: u64,
}

/// Receives everything up to the last message, and checks that gaps match `skipped`.
async fn receive(member: &mut Member) -> Received {
    let (mut received, mut seq) = (Received::default(), 0);
    while seq < MESSAGES {
        let message = within("a message", member.next()).await;
        let events = match message["t"].as_str() {
            Some("ev") => vec![message.clone()],
            Some("evs") => message["evs"].as_array().unwrap().clone(),
            _ => panic!("{message}"),
        };
        let skipped = message["skipped"].as_u64().unwrap_or(0);
        let mut left = skipped;
        for event in &events {
            let at = event["seq"].as_u64().unwrap();
            left -= at - seq - 1;
            seq = at;
            received.count += 1;
            match event["key"].as_str() {
                Some(key) => drop(received.state.insert(key.to_owned(), at)),
                None => received.chat.push(event["body"].as_u64().unwrap()),
            }
        }
        assert_eq!(left, 0, "`skipped` is wrong");
        received.skipped += skipped;
    }
    received
}

fn message(n: u64) -> Value {
    let mut message = json!({ "t": "pub", "n": n, "class": "log", "topic": "t", "body": n });
    if n.is_multiple_of(3) {
        message["class"] = "state".into();
        message["key"] = format!("key-{}", n % KEYS).into();
    }
    message
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_skips_gets_all_other_messages_and_the_same_state() {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    limits.messages.member.rate = 100_000;
    limits.messages.member.burst = 100_000;
    let logs = Logs::with(1, true, limits).await;
    let mut writer = logs.join(1).await;
    for n in 1..=MESSAGES {
        writer.send(message(n)).await;
        // Stay below the limit of unanswered messages.
        if n % 100 == 0 {
            let acked = async { while writer.answer().await["n"] != n {} };
            within("acks", acked).await;
        }
    }
    let mut all = Vec::new();
    for (session, query, protocol) in [(2, "", JSON), (3, "?skips=1", JSON), (4, "?skips=1", CBOR)]
    {
        let mut reader = logs.try_connect_with(0, query, protocol).await.unwrap();
        let session = format!("{session:02x}").repeat(16);
        let resume = json!({ "seq": 0 });
        reader
            .send(json!({ "t": "hello", "session": session, "resume": resume }))
            .await;
        logs.welcome(0, &mut reader).await;
        all.push(receive(&mut reader).await);
    }
    let full = &all[0];
    assert_eq!((full.count, full.skipped), (MESSAGES, 0));
    assert_eq!(full.chat.len() as u64, MESSAGES - MESSAGES / 3);
    for skipping in &all[1..] {
        assert_eq!((&skipping.chat, &skipping.state), (&full.chat, &full.state));
        assert_eq!(skipping.count + skipping.skipped, MESSAGES);
        // Nothing is left out of the last batch.
        assert!(
            skipping.skipped > (MESSAGES - 128) / 3 - KEYS,
            "{}",
            skipping.skipped
        );
    }
    // A member that does not lag gets everything.
    let mut quick = logs.try_connect_with(0, "?skips=1", JSON).await.unwrap();
    quick
        .send(json!({ "t": "hello", "session": "05".repeat(16) }))
        .await;
    logs.welcome(0, &mut quick).await;
    for n in MESSAGES + 1..=MESSAGES + 20 {
        writer.send(message(n)).await;
        let event = quick.event(|event| event["body"] == n).await;
        assert_eq!(event["seq"], n);
    }
}
