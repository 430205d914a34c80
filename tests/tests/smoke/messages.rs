//! Members in different regions talk.

use serde_json::json;

use crate::kit::{backbone::Backbone, member::Member};

const EACH: u64 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_each_way_all_arrive_in_each_publishers_order() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,hk,sg"]);
    let mut members = Vec::new();
    for (region, session) in [("cn-beijing", "0a"), ("sg", "0b")] {
        let http = backbone.region(region).http;
        let session = session.repeat(16);
        members.push(Member::join(&http, "talk", &session).await);
    }
    let mut tasks = Vec::new();
    for (who, mut member) in members.into_iter().enumerate() {
        tasks.push(tokio::spawn(async move {
            for n in 1..=EACH {
                let body = json!({ "who": who, "n": n });
                member.send(json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": body })).await;
            }
            let (mut acked, mut last_seq, mut heard) = (0, 0, [0, 0]);
            while acked < EACH || heard != [EACH, EACH] {
                let message = member.next().await.expect("the edge stays");
                let events = match message["t"].as_str().expect("t") {
                    "ack" => {
                        acked += 1;
                        assert_eq!(message["n"], acked, "acks come in order");
                        continue;
                    }
                    "ev" => vec![message.clone()],
                    "evs" => message["evs"].as_array().expect("evs").clone(),
                    _ => panic!("unexpected: {message}"),
                };
                for event in events {
                    let seq = event["seq"].as_u64().expect("seq");
                    assert!(seq > last_seq, "in order");
                    last_seq = seq;
                    let from = event["body"]["who"].as_u64().expect("who") as usize;
                    heard[from] += 1;
                    assert_eq!(event["body"]["n"], heard[from], "each publisher's order is kept");
                }
            }
            (heard, last_seq)
        }));
    }
    let mut ends = Vec::new();
    for task in tasks {
        ends.push(task.await.expect("a member saw everything"));
    }
    assert_eq!(ends[0], ends[1], "both members saw the same");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_room_goes_on_when_up_is_started_again_and_begins_anew_in_other_regions() {
    const REGIONS: [&str; 2] = ["cn-beijing,hk", "hk,sg"];
    let args = |regions| ["--no-sample", "--regions", regions];
    let session = "0a".repeat(16);
    let join = async |backbone: &Backbone| {
        let http = backbone.region("hk").http;
        Member::join(&http, "talk", &session).await
    };
    let backbone = Backbone::start(&args(REGIONS[0]));
    let mut member = join(&backbone).await;
    let message = json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": "kept" });
    member.send(message).await;
    while member.next().await.expect("the edge stays")["t"] != "ack" {}
    let log = member.welcome["log"].clone();

    let backbone = backbone.start_again(&args(REGIONS[0]));
    let again = join(&backbone).await;
    assert_eq!(again.welcome["log"], log);
    assert!(again.seq >= member.seq, "{}", again.welcome);

    let backbone = backbone.start_again(&args(REGIONS[1]));
    join(&backbone).await;
}
