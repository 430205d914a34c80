//! Members of a room while the leader of its log is killed: nothing is lost, repeated or out of
//! order, and no controller is needed.

use longspan_tests::{TIMEOUT, within};
use tokio::time::timeout;

use super::logs::{Logs, Member, Received};

/// Messages published by each member.
const EACH: u64 = 60;
/// Every tenth of them is ephemeral.
const EPHEMERAL: u64 = 10;

/// Publishes `EACH` messages, a few at a time, and receives until all messages of all members have
/// arrived.
async fn publish_all(mut member: Member, total: usize) -> Received {
    let mut received = Received::default();
    let mut sent = 0;
    let publishing = async {
        while received.acked.len() < EACH as usize || received.seen.len() < total {
            while sent < EACH && sent < received.acked.len() as u64 + 4 {
                sent += 1;
                let class = match sent.is_multiple_of(EPHEMERAL) {
                    true => "ephemeral",
                    false => "log",
                };
                member.publish(sent, class).await;
            }
            let message = member.next().await;
            received.record(&message);
        }
    };
    if timeout(TIMEOUT, publishing).await.is_err() {
        panic!(
            "{} acked, {} of {total} seen",
            received.acked.len(),
            received.seen.len()
        );
    }
    received
}

fn check(received: &[Received]) {
    let first = &received[0].seen;
    assert!(
        first
            .iter()
            .map(|(seq, ..)| *seq)
            .eq(1..=first.len() as u64),
        "in order, once, without a hole"
    );
    for received in received {
        assert_eq!(received.seen, *first, "all members receive the same");
        // A message in the log is acked at once; an ephemeral one before it may be acked later.
        let mut numbers: Vec<u64> = received.acked.iter().map(|(n, _)| *n).collect();
        numbers.sort_unstable();
        assert!(
            numbers.iter().copied().eq(1..=EACH),
            "each once: {numbers:?}"
        );
        for (n, seq) in &received.acked {
            match n.is_multiple_of(EPHEMERAL) {
                true => assert_eq!(*seq, 0),
                false => assert_eq!(first[*seq as usize - 1].2, *n, "what was acked is there"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_notice_nothing_when_the_leader_is_killed() {
    let mut logs = Logs::new().await;
    let ordered = EACH - EACH / EPHEMERAL;
    // All join before the first message.
    let mut members = Vec::new();
    for session in 1..=3 {
        members.push(logs.join(session).await);
    }
    let start = |member| tokio::spawn(publish_all(member, 3 * ordered as usize));
    let members: Vec<_> = members.into_iter().map(start).collect();
    let leader = logs.leader().await;
    logs.relays[leader].kill();
    let mut received = Vec::new();
    for member in members {
        received.push(member.await.unwrap());
    }
    check(&received);
    // After the first relay is back another one is killed: the log continues from the first one's
    // disk.
    logs.relays[leader].start().await;
    logs.send_directory();
    let next = logs.leader().await;
    let mut late = logs.join(9).await;
    logs.relays[next].kill();
    late.publish(1, "log").await;
    // Its own message may arrive before its ack.
    let mut received = Received::default();
    while received.acked.is_empty() {
        received.record(&within("an answer", late.next()).await);
    }
    assert_eq!(received.acked, [(1, 3 * ordered + 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_messages_are_unavailable_and_with_one_they_are_accepted() {
    let mut logs = Logs::new().await;
    let mut member = logs.join(1).await;
    member.publish(1, "log").await;
    let mut received = Received::default();
    while received.acked.is_empty() || received.seen.is_empty() {
        received.record(&within("a message", member.next()).await);
    }
    let leader = logs.leader().await;
    let other = (leader + 1) % 3;
    logs.relays[leader].kill();
    logs.relays[other].kill();
    member.publish(2, "log").await;
    let message = within("an answer", member.next()).await;
    assert_eq!(
        (message["error"].as_str(), message["n"].as_u64()),
        (Some("unavailable"), Some(2))
    );
    logs.relays[other].start().await;
    logs.send_directory();
    // Sends the same number again, as the error asked for.
    member.publish(2, "log").await;
    let mut received = Received::default();
    while received.acked.is_empty() || received.seen.is_empty() {
        received.record(&within("a message", member.next()).await);
    }
    assert_eq!(received.acked, [(2, 2)]);
    assert_eq!((received.seen[0].0, received.seen[0].2), (2, 2));
}
