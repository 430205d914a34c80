//! Tests of [`Member`]: messages in, actions out.

mod permissions;

mod loading;
mod recipients;

use longspan_access::{auth::Access, grants::Grants};
use longspan_proto::{
    ids::{Room, RoomName, SessionId, Tenant},
    time::Time,
    wire::{
        envelope::{Class, Envelope},
        room::{Answer, Request},
    },
};
use longspan_roomlog::Snapshot;
use serde_json::{Value, json};

use super::{
    goaway::GoAway,
    member::{Action, Limits, Member},
    permissions::Permissions,
    view::{self, LogId, View},
    wire::{self, Encoding},
};

const SESSION: SessionId = SessionId([0xab; 16]);
const LOG: LogId = LogId { group: 9, era: 1 };

fn room() -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("math").unwrap(),
    }
}

fn anna(grants: Grants) -> Access {
    Access {
        grants,
        ..Access::without_grants(room(), "anna".into(), None)
    }
}

/// A member and its room.
struct Fixture {
    now: Time,
    member: Member,
    view: View,
}

impl Fixture {
    fn new(limits: Limits, grants: Grants) -> Fixture {
        let now = Time::ZERO + std::time::Duration::from_secs(100);
        let mut view = View::new(view::Limits::default());
        view.load(LOG, Snapshot::default());
        Fixture {
            now,
            member: Member::new(
                now,
                limits,
                room(),
                "anna".into(),
                Permissions::of(&anna(grants)),
            ),
            view,
        }
    }

    fn joined(limits: Limits, grants: Grants) -> Fixture {
        let mut test = Fixture::new(limits, grants);
        test.receive(json!({ "t": "hello", "session": "ab".repeat(16) }));
        assert_eq!(test.poll()[0]["t"], "welcome");
        test
    }

    fn receive(&mut self, message: Value) -> Vec<Value> {
        let message = wire::decode(Encoding::Json, message.to_string().as_bytes());
        as_json(self.member.receive(self.now, message, &self.view))
    }

    fn publish(&mut self, n: u64) -> Vec<Value> {
        self.receive(json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": n }))
    }

    fn answer(&mut self, answer: Answer) -> Vec<Value> {
        as_json(self.member.answer(answer))
    }

    fn ack(&mut self, n: u64) {
        let session = SESSION;
        self.answer(Answer::Acked { session, n, seq: n });
    }

    fn poll(&mut self) -> Vec<Value> {
        as_json(self.member.poll(self.now, &self.view))
    }
}

/// Actions as JSON: what is sent to the member, and what is asked of the leader.
fn as_json(actions: Vec<Action>) -> Vec<Value> {
    let mut as_json = Vec::new();
    for action in actions {
        match action {
            Action::Send(message) => {
                as_json.push(serde_json::from_slice(&message.encode(Encoding::Json)).unwrap());
            }
            Action::SendState(part) => {
                as_json.push(serde_json::from_slice(&part.encode(Encoding::Json)).unwrap());
            }
            Action::Deliver(batch) => {
                let written = wire::encode_batch(Encoding::Json, &batch.events, batch.skipped);
                as_json.push(serde_json::from_slice(&written).unwrap());
            }
            Action::AskLeader { preceding, request } => {
                as_json.extend(preceding.iter().map(request_json));
                as_json.push(request_json(&request));
            }
            Action::Close { code, slug, .. } => {
                as_json.push(json!({ "close": code, "slug": slug }))
            }
            Action::Ping => as_json.push(json!("ping")),
            Action::LeaveStage => as_json.push(json!("withdraw")),
            Action::CountGap => {}
        }
    }
    as_json
}

fn request_json(request: &Request) -> Value {
    match request {
        Request::Publish(message) => json!({ "publish": message.n }),
        Request::Skip { first, last, .. } => json!({ "pass": [first, last] }),
        Request::QueryHeld { .. } => json!("ask"),
        other => panic!("no member asks {other:?}"),
    }
}

fn slugs(as_json: &[Value]) -> Vec<(&str, u64, u64)> {
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    as_json
        .iter()
        .map(|sent| {
            let slug = sent["error"].as_str().or(sent["slug"].as_str());
            (slug.unwrap(), number(&sent["n"]), number(&sent["limit"]))
        })
        .collect()
}

fn after_pass_over(first: u64, last: u64, n: u64) -> Vec<Value> {
    vec![json!({ "pass": [first, last] }), json!({ "publish": n })]
}

#[test]
fn messages_that_the_token_forbids_are_refused_and_their_numbers_may_be_reused() {
    let claim = json!({ "publish": [{ "topic": "chat", "class": ["log"] }, { "topic": "hand", "keys": ["hand/$member"] }] });
    let grants = Grants::read(claim, "anna").unwrap();
    let mut test = Fixture::joined(Limits::default(), grants);
    let state = |n, topic: &str, key: &str| json!({ "t": "pub", "n": n, "class": "state", "topic": topic, "key": key, "body": 1 });
    let sent = test.receive(state(1, "board", "b"));
    assert_eq!(slugs(&sent), [("forbidden_topic", 1, 0)]);
    let sent = test.receive(state(2, "chat", "b"));
    assert_eq!(slugs(&sent), [("forbidden_class", 2, 0)]);
    let sent = test.receive(state(3, "hand", "hand/ben"));
    assert_eq!(slugs(&sent), [("forbidden_key", 3, 0)]);
    let sent = test.receive(state(4, "hand", "presence/anna"));
    assert_eq!(slugs(&sent), [("forbidden_key", 4, 0)]);
    // Numbers 2 and 3 are used again; 4 is left out.
    assert_eq!(
        test.receive(state(2, "hand", "hand/anna")),
        after_pass_over(1, 1, 2)
    );
    assert_eq!(test.publish(3), [json!({ "publish": 3 })]);
    assert_eq!(test.publish(5), after_pass_over(4, 4, 5));
    assert_eq!(test.publish(6), [json!({ "publish": 6 })]);
}

#[test]
fn the_rate_limit_refuses_messages_and_loses_none() {
    let limits = Limits {
        rate: 10,
        burst: 3,
        ..Limits::default()
    };
    let mut test = Fixture::joined(limits, Grants::All);
    for n in 1..=3 {
        assert_eq!(test.publish(n), [json!({ "publish": n })]);
    }
    let sent = test.publish(4);
    assert_eq!(slugs(&sent), [("rate_limited", 4, 10)]);
    assert_eq!(
        sent[0]["message"],
        "rate limit exceeded: 10 messages per second, with bursts of 3"
    );
    assert_eq!(slugs(&test.publish(5)), [("rate_limited", 5, 10)]);
    test.now = test.now + std::time::Duration::from_millis(100);
    assert_eq!(test.publish(4), [json!({ "publish": 4 })]);
    test.now = test.now + std::time::Duration::from_millis(100);
    assert_eq!(test.publish(6), after_pass_over(5, 5, 6));
}

#[test]
fn a_message_that_was_not_queued_may_be_sent_again() {
    let mut test = Fixture::joined(Limits::default(), Grants::All);
    let wrong = json!({ "t": "pub", "n": 1, "class": "loud", "topic": "chat" });
    assert_eq!(slugs(&test.receive(wrong)), [("wrong_class", 1, 0)]);
    assert_eq!(test.publish(2), after_pass_over(1, 1, 2));
    // Both numbers are given up.
    let sent = as_json(test.member.room_rate_limited(2, 1_000));
    assert_eq!(slugs(&sent), [("room_rate_limited", 2, 1_000)]);
    assert_eq!(test.publish(3), after_pass_over(1, 2, 3));
    let sent = as_json(test.member.busy(3, 4_096));
    assert_eq!(slugs(&sent), [("busy", 3, 4_096)]);
    assert_eq!(test.publish(2), after_pass_over(1, 1, 2));
    assert_eq!(test.publish(3), [json!({ "publish": 3 })]);
}

#[test]
fn unanswered_messages_are_bounded() {
    let limits = Limits {
        unanswered: 2,
        ..Limits::default()
    };
    let mut test = Fixture::joined(limits, Grants::All);
    test.publish(1);
    test.publish(2);
    assert_eq!(slugs(&test.publish(3)), [("too_many_unanswered", 3, 2)]);
    test.ack(1);
    assert_eq!(test.publish(3), [json!({ "publish": 3 })]);
}

#[test]
fn too_many_errors_in_a_row_close_the_connection() {
    let limits = Limits {
        errors: 2,
        ..Limits::default()
    };
    let mut test = Fixture::joined(limits, Grants::Nothing);
    for n in 1..=2 {
        assert_eq!(slugs(&test.publish(n)), [("forbidden", n, 0)]);
    }
    let sent = test.publish(3);
    assert_eq!(slugs(&sent)[1].0, "too_many_errors");
    assert_eq!(sent[1]["close"], 1008);
}

#[test]
fn a_member_resumes_or_gets_the_state_if_it_is_ahead_of_the_room() {
    for (resume, ahead) in [(3, false), (4, true)] {
        let mut test = Fixture::new(Limits::default(), Grants::All);
        let history = (1..=3).map(|seq| message(seq, None)).collect();
        let snapshot = Snapshot {
            seq: 3,
            history,
            ..Snapshot::default()
        };
        test.view.load(LOG, snapshot);
        let hello = json!({ "t": "hello", "session": "ab".repeat(16), "resume": { "seq": resume, "log": "group-9-1" } });
        assert_eq!(test.receive(hello), [json!("ask")]);
        assert!(test.poll().is_empty());
        test.answer(Answer::Held {
            session: SESSION,
            n: 17,
        });
        if ahead {
            assert!(
                test.poll().is_empty(),
                "this edge may be slower than the last"
            );
            test.now = test.now + Limits::default().join;
        }
        let mut sent = test.poll();
        if ahead {
            assert_eq!(slugs(&sent[..1]), [("resume_ahead", 0, 3)]);
            sent.remove(0);
        }
        assert_eq!(
            (&sent[0]["t"], &sent[0]["n"]),
            (&json!("welcome"), &json!(17))
        );
        let next = test.poll();
        match ahead {
            false => assert!(next.is_empty()),
            true => assert_eq!(
                (&next[0]["t"], &next[0]["to"], &next[1]["t"]),
                (&json!("gap"), &json!(3), &json!("state"))
            ),
        }
        assert_eq!(test.publish(18), [json!({ "publish": 18 })]);
    }
}

#[test]
fn a_member_that_lags_gets_gap_and_state_and_is_closed_after_too_many() {
    let mut test = Fixture::joined(Limits::default(), Grants::All);
    let mut seq = 0;
    for round in 0..=Limits::default().gaps {
        for _ in 0..=view::Limits::default().messages {
            seq += 1;
            test.view.apply(message(seq, Some("k")));
        }
        let sent = test.poll();
        if round == Limits::default().gaps {
            assert_eq!(sent, [json!({ "close": 1008, "slug": "too_slow" })]);
            return;
        }
        assert_eq!(
            (&sent[0]["t"], &sent[0]["to"]),
            (&json!("gap"), &json!(seq))
        );
        let state = &sent[1]["state"];
        assert_eq!(state["k"]["revision"], seq, "only the newest of the key");
        assert!(test.poll().is_empty());
    }
}

#[test]
fn goaway_names_other_edges_and_then_closes() {
    let mut test = Fixture::new(Limits::default(), Grants::All);
    let notice = GoAway::Notice {
        deadline: std::time::Duration::from_millis(2_500),
        alternatives: vec!["http://b".into(), "http://c".into()],
    };
    let sent = as_json(test.member.goaway(&notice));
    let want =
        json!({ "t": "goaway", "deadline_ms": 2_500, "alternatives": ["http://b", "http://c"] });
    assert_eq!(sent, [want]);
    let sent = as_json(test.member.goaway(&GoAway::Close));
    assert_eq!(sent, [json!({ "close": 1001, "slug": "going_away" })]);
}

#[test]
fn a_silent_connection_is_pinged_and_closed() {
    let mut test = Fixture::new(Limits::default(), Grants::All);
    let later = |test: &mut Fixture, seconds| {
        test.now = test.now + std::time::Duration::from_secs(seconds);
        as_json(test.member.handle_timeout(test.now))
    };
    assert!(later(&mut test, 9).is_empty());
    assert_eq!(later(&mut test, 1)[0]["slug"], "hello_timeout");
    let mut test = Fixture::joined(Limits::default(), Grants::All);
    assert_eq!(later(&mut test, 20), [json!("ping")]);
    test.member.keep_alive(test.now);
    assert!(later(&mut test, 19).is_empty());
    assert_eq!(later(&mut test, 1), [json!("ping")]);
    assert_eq!(later(&mut test, 40)[0]["slug"], "idle");

    let mut paused = Fixture::joined(Limits::default(), Grants::All);
    assert_eq!(later(&mut paused, 600), [json!("ping")]);
    assert_eq!(later(&mut paused, 20)[0]["slug"], "idle");
}

#[test]
fn unavailable_says_why_there_is_no_leader() {
    let mut test = Fixture::joined(Limits::default(), Grants::All);
    for (n, why, told_why) in [
        (1, None, "does not respond"),
        (2, Some("the disk is full".to_owned()), "(the disk is full)"),
    ] {
        test.publish(n);
        let as_json = as_json(test.member.unavailable(n, why));
        assert_eq!(slugs(&as_json), [("unavailable", n, 0)]);
        assert!(
            as_json[0]["message"].as_str().unwrap().contains(told_why),
            "{as_json:?}"
        );
    }
}

pub(super) fn message(seq: u64, key: Option<&str>) -> Envelope {
    Envelope {
        room: room(),
        session: SessionId([1; 16]),
        n: seq,
        class: if key.is_some() {
            Class::State
        } else {
            Class::Log
        },
        topic: "t".into(),
        key: key.map(str::to_owned),
        expected: None,
        revision: if key.is_some() { seq } else { 0 },
        from: "ben".into(),
        recipient: None,
        at: 0,
        seq,
        body: bytes::Bytes::from_static(b"\x01"),
    }
}
