//! The hub writes to idle members, and a member's own task to busy ones: both receive the same
//! messages.

use std::time::Duration;

use longspan_edge::Limits;
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

use super::logs::{CBOR, JSON, Logs, Member};

/// How long to wait for an event before the next one is sent.
const QUIET_INTERVAL: Duration = Duration::from_millis(2);

const MESSAGES: u64 = 300;

fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    limits.messages.member.rate = 100_000;
    limits.messages.member.burst = 100_000;
    limits
}

/// Receives all messages, and sends `message` every 2 ms at most in between.
async fn receive(mut member: Member, message: Option<Message>) {
    let mut received = Vec::new();
    while received.len() < MESSAGES as usize {
        let event = tokio::time::timeout(QUIET_INTERVAL, member.event(|_| true)).await;
        received.extend(event.ok().and_then(|event| event["body"].as_u64()));
        if let Some(message) = &message {
            member.send_raw(message.clone()).await;
        }
    }
    assert!(received.iter().copied().eq(1..=MESSAGES), "{received:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_and_idle_members_receive_the_same() {
    let logs = Logs::with(1, true, limits()).await;
    let mut receivers = Vec::new();
    let ping = || Message::Ping(vec![7; 100].into());
    for (session, protocol, message) in [
        (1, JSON, None),
        (2, CBOR, None),
        (3, JSON, Some(ping())),
        (4, CBOR, Some(ping())),
        (
            5,
            JSON,
            Some(Message::text(json!({ "t": "ping" }).to_string())),
        ),
    ] {
        let (member, _) = logs.join_at(0, session, None, protocol).await;
        receivers.push(tokio::spawn(receive(member, message)));
    }
    let mut publisher = logs.join(9).await;
    for n in 1..=MESSAGES {
        publisher.publish(n, "log").await;
        if n % 100 == 0 {
            // Stay below the limit of unanswered messages.
            for _ in 0..100 {
                assert_eq!(publisher.answer().await["t"], "ack");
            }
        }
    }
    for receiver in receivers {
        receiver.await.unwrap();
    }
}
