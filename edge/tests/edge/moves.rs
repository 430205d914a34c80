//! A room moves between placement groups while its members publish. No controller is needed: the
//! groups carry out the move and redirect the edges.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use longspan_edge::Limits;
use longspan_proto::control::move_status::Stage;
use longspan_tests::eventually;
use serde_json::{Value, json};

use super::{
    client::{claims, sign},
    logs::{GROUP, JSON, Logs, Member, OTHER},
};

/// Most unanswered messages of a member here: below the edge's limit.
const WINDOW: u64 = 20;

/// Waits until a move is finished.
async fn moved(logs: &Logs, transfer: u64) {
    eventually("the move is over", async || {
        let moves = logs.moves();
        let of_it = moves.iter().filter(|status| status.word == transfer);
        for status in of_it.clone() {
            assert!(
                status.stage() != Stage::Back,
                "the move was cancelled: {status:?}"
            );
        }
        of_it.clone().any(|status| status.stage() == Stage::Gone)
    })
    .await;
}

/// Publishes numbers until it is stopped, and checks that acks are in order and messages
/// contiguous. Returns the received messages by `seq`, and how many it published.
async fn publish_and_check(
    mut member: Member,
    who: &str,
    mut seq: u64,
    all_acked: Arc<AtomicU64>,
    stop: tokio::sync::watch::Receiver<bool>,
) -> (BTreeMap<u64, (String, u64)>, u64) {
    let (mut published, mut acked) = (0, 0);
    let mut received: BTreeMap<u64, (String, u64)> = BTreeMap::new();
    let mut interval = tokio::time::interval(std::time::Duration::from_millis(25));
    loop {
        let stopped = *stop.borrow();
        let last = u64::saturating_sub(published, u64::from(published % 3 == 0));
        if stopped && acked == published && received.values().any(|h| *h == (who.to_owned(), last))
        {
            return (received, published);
        }
        tokio::select! {
            _ = interval.tick(), if !stopped && published - acked < WINDOW => {
                published += 1;
                member.publish(published, if published % 3 == 0 { "ephemeral" } else { "log" }).await;
            }
            message = member.next() => {
                let events = match message["t"].as_str().unwrap() {
                    "ack" => {
                        acked += 1;
                        all_acked.fetch_add(1, Ordering::Relaxed);
                        assert_eq!(message["n"], acked, "acks come in order");
                        continue;
                    }
                    "ev" => vec![message],
                    "evs" => message["evs"].as_array().unwrap().clone(),
                    _ => panic!("neither ack nor message: {message}"),
                };
                for event in events.iter().filter(|event| !event["seq"].is_null()) {
                    seq += 1;
                    assert_eq!(event["seq"], seq, "contiguous");
                    if event["topic"] == "chat" {
                        let from = event["from"].as_str().unwrap().to_owned();
                        received.insert(seq, (from, event["body"].as_u64().unwrap()));
                    }
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_go_on_while_their_room_moves_back_and_forth() {
    let logs = Logs::of(&[GROUP, OTHER], 2, false, Limits::default()).await;
    let names = ["anna", "ben", "carl"];
    let tokens = names.map(|name| sign(&claims(name)));
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let acked = Arc::new(AtomicU64::new(0));
    let mut members = Vec::new();
    for (edge, token) in tokens.iter().enumerate().take(2) {
        let (member, welcome) = logs.join_at(edge, edge as u8 + 1, Some(token), JSON).await;
        let seq = welcome["seq"].as_u64().unwrap();
        assert_eq!(welcome["log"], "group-9-1");
        members.push(tokio::spawn(publish_and_check(
            member,
            names[edge],
            seq,
            acked.clone(),
            stopped.clone(),
        )));
    }
    let (mut from, mut to) = (GROUP, OTHER);
    for transfer in 1..=3 {
        let before = acked.load(Ordering::Relaxed);
        eventually("more messages", async || {
            acked.load(Ordering::Relaxed) >= before + 40
        })
        .await;
        logs.move_room(transfer, from, to);
        moved(&logs, transfer).await;
        std::mem::swap(&mut from, &mut to);
    }
    // The room is now in the other group. A new member is redirected there and gets the same log.
    let (mut carl, welcome) = logs.join_at(0, 3, Some(&tokens[2]), JSON).await;
    assert_eq!(welcome["log"], "group-9-1");
    carl.send(json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": 0 }))
        .await;
    assert_eq!(carl.answer().await["t"], "ack");
    stop.send_replace(true);
    let mut ends = Vec::new();
    for task in members {
        ends.push(task.await.expect("a member received everything"));
    }
    // Both received the same order, and each message of the other once.
    let ((anna, annas), (ben, bens)) = (&ends[0], &ends[1]);
    let both = anna.keys().filter(|seq| ben.contains_key(seq));
    assert!(
        both.clone().count() > 50,
        "messages were published during the moves"
    );
    for seq in both {
        assert_eq!(anna[seq], ben[seq]);
    }
    for (received, published, of) in [(anna, annas, "anna"), (ben, bens, "ben")] {
        let own = received
            .values()
            .filter(|(from, _)| from == of)
            .map(|(_, n)| *n);
        let own: Vec<u64> = own.collect();
        let wanted: Vec<u64> = (1..=*published).filter(|n| n % 3 != 0).collect();
        assert_eq!(own, wanted, "{of}'s ordered messages, each once");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_resumes_after_a_move_with_the_same_state() {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    let logs = Logs::of(&[GROUP, OTHER], 2, true, limits).await;
    let mut member = logs.join(1).await;
    for n in 1..=5 {
        member
            .send(json!({ "t": "pub", "n": n, "class": "state", "topic": "board", "key": format!("k{n}"), "body": n }))
            .await;
        assert_eq!(member.answer().await["seq"], n);
    }
    let mut seen = 0;
    while seen < 3 {
        seen = member.event(|event| event["seq"].is_u64()).await["seq"]
            .as_u64()
            .unwrap();
    }
    drop(member);
    logs.move_room(1, GROUP, OTHER);
    moved(&logs, 1).await;

    // Resumes at the other edge, which has not followed the room, with a position from before the
    // move.
    let session = "01".repeat(16);
    let hello =
        json!({ "t": "hello", "session": session, "resume": { "seq": 3, "log": "group-9-1" } });
    let mut member = logs.connect(1, None, JSON).await;
    member.send(hello).await;
    let welcome = logs.welcome(1, &mut member).await;
    assert_eq!(
        (&welcome["n"], &welcome["log"]),
        (&json!(5), &json!("group-9-1"))
    );
    for seq in 4..=5 {
        let event = member.event(|_| true).await;
        assert_eq!((&event["seq"], &event["body"]), (&json!(seq), &json!(seq)));
    }
    // A repeated message gets its old answer, and new ones are accepted.
    member
        .send(json!({ "t": "pub", "n": 5, "class": "state", "topic": "board", "key": "k5", "body": 5 }))
        .await;
    assert_eq!(member.answer().await["seq"], 5);
    member
        .send(json!({ "t": "pub", "n": 6, "class": "state", "topic": "board", "key": "k1", "if": 1, "body": 6 }))
        .await;
    assert_eq!(
        member.answer().await["seq"],
        6,
        "the revision is the one of before"
    );
    let (mut late, mut welcome) = logs.join_at(0, 2, None, JSON).await;
    if welcome["seq"] == 5 {
        // This edge had not received the last message yet.
        let last = late.event(|event| event["seq"] == 6).await;
        welcome["state"]["k1"] = last;
    }
    let body = |key: &str| welcome["state"][key]["body"].clone();
    let all: Vec<Value> = ["k1", "k2", "k5"].map(body).to_vec();
    assert_eq!(all, [json!(6), json!(2), json!(5)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_a_group_without_a_leader_is_cancelled_unnoticed() {
    let mut limits = Limits::default();
    limits.messages.presence = false;
    let logs = Logs::of(&[GROUP], 1, true, limits).await;
    let mut member = logs.join(1).await;
    member.publish(1, "log").await;
    assert_eq!(member.answer().await["seq"], 1);
    logs.move_room(1, GROUP, OTHER);
    // The room stays open while the other group is contacted.
    let mut n = 1;
    let why = eventually("the leader says why it cancelled", async || {
        n += 1;
        member.publish(n, "log").await;
        assert_eq!(member.answer().await["seq"], n);
        // A follower may report the cancellation first, without a reason.
        let mut moves = logs.moves().into_iter();
        Some(
            moves
                .find(|it| it.stage() == Stage::Back && !it.why.is_empty())?
                .why,
        )
    })
    .await;
    assert!(why.contains("is not a member of group 10"), "{why}");
    member.publish(n + 1, "log").await;
    assert_eq!(member.answer().await["seq"], n + 1);
}
