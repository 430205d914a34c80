//! An edge that stops first sends its members to other edges.

use std::time::Duration;

use longspan_edge::Limits;
use longspan_tests::TIMEOUT;
use serde_json::json;
use tokio::time::timeout;

use super::{
    backbone::CLOSE_DEADLINE,
    logs::{CBOR, JSON, Logs},
};

#[tokio::test(flavor = "multi_thread")]
async fn members_move_to_the_named_edge_and_lose_nothing() {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    // Longer than this test takes: the edge stops only because its members have left.
    limits.messages.goaway = TIMEOUT * 10;
    let logs = Logs::with(2, true, limits).await;
    let (mut observer, _) = logs.join_at(1, 9, None, JSON).await;
    let (mut mover, _) = logs.join_at(0, 1, None, JSON).await;
    let (mut silent, _) = logs.join_at(0, 2, None, CBOR).await;
    mover.publish(1, "log").await;
    let first = mover.answer().await;
    assert_eq!((&first["t"], &first["n"]), (&json!("ack"), &json!(1)));

    logs.edges[0].stop();
    let url = logs.edges[1].url();
    for member in [&mut mover, &mut silent] {
        let goaway = member.answer().await;
        assert_eq!(goaway["t"], "goaway", "{goaway}");
        assert_eq!(goaway["alternatives"], json!([url]));
        assert!(
            goaway["deadline_ms"].as_u64().unwrap() >= 10_000,
            "{goaway}"
        );
    }
    // Until they leave they are served, but nobody else is admitted.
    mover.publish(2, "log").await;
    assert_eq!(mover.answer().await["n"], 2);
    let refused = logs
        .try_connect(0, None, JSON)
        .await
        .expect_err("it is refused");
    assert_eq!(refused["error"], "going_away");
    assert!(
        refused["message"].as_str().unwrap().contains(&url),
        "{refused}"
    );
    drop((mover, silent));

    // The same session at another edge: acked messages are not repeated, new ones are accepted.
    let (mut mover, _) = logs.join_at(1, 1, None, JSON).await;
    mover.publish(2, "log").await;
    let again = mover.answer().await;
    assert_eq!(
        (&again["t"], &again["seq"]),
        (&json!("ack"), &json!(2)),
        "{again}"
    );
    mover.publish(3, "log").await;
    for n in 1..=3 {
        let event = observer.event(|event| event["topic"] == "chat").await;
        assert_eq!((&event["seq"], &event["body"]), (&json!(n), &json!(n)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_stay_are_closed_with_a_reason() {
    let mut limits = Limits::default();
    limits.messages.goaway = Duration::from_millis(100);
    let logs = Logs::with(1, true, limits).await;
    let (mut member, _) = logs.join_at(0, 1, None, JSON).await;
    logs.edges[0].stop();
    let goaway = member.answer().await;
    assert_eq!(
        (&goaway["t"], &goaway["alternatives"]),
        (&json!("goaway"), &json!([]))
    );
    let ended = async {
        let mut reason = None;
        loop {
            match member.next_or_close().await {
                Ok(message) if message["t"] == "err" => reason = Some(message["error"].clone()),
                Ok(_) => {}
                Err(close) => return (reason, close),
            }
        }
    };
    let (reason, close) = timeout(CLOSE_DEADLINE, ended).await.expect("it is closed");
    assert_eq!(reason, Some(json!("going_away")));
    assert_eq!(close, Some((1001, "going_away".into())));
}
