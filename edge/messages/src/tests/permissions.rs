//! The chat lock and the pen.

use longspan_proto::user_token::Role;

use super::*;

pub(super) fn grants_of(role: Role) -> Grants {
    Grants::of_token(Some(role), None, false, "anna").unwrap()
}

pub(super) fn student() -> Fixture {
    Fixture::joined(Limits::default(), grants_of(Role::Student))
}

impl Fixture {
    /// Commits the first message of a session.
    pub(super) fn set(&mut self, from: &str, key: &str, body: Value) {
        let seq = self.view.seq() + 1;
        self.view.apply(Envelope {
            room: room(),
            session: if from == "anna" {
                SESSION
            } else {
                SessionId([1; 16])
            },
            n: 1,
            class: Class::State,
            topic: key.split('/').next().unwrap().into(),
            key: Some(key.into()),
            expected: None,
            revision: seq,
            from: from.into(),
            recipient: None,
            at: 0,
            seq,
            body: match body {
                Value::Null => Default::default(),
                body => serde_json::from_value::<wire::Body>(body)
                    .unwrap()
                    .to_bytes(),
            },
        });
    }

    fn chat(&mut self, n: u64) -> String {
        outcome(&self.publish(n))
    }

    fn draw(&mut self, n: u64, class: &str, key: &str) -> String {
        outcome(&self.receive(
            json!({"t": "pub", "n": n, "class": class, "topic": "board", "key": key, "body": 1}),
        ))
    }
}

pub(super) fn outcome(actions: &[Value]) -> String {
    actions[0]["error"].as_str().unwrap_or("sent").to_owned()
}

#[test]
fn the_chat_is_locked_for_all_or_for_one() {
    let mut test = student();
    for (from, key, body, expected) in [
        ("li", "room/chat", json!({"open": false}), "chat_locked"),
        ("li", "room/chat", json!({"open": true}), "sent"),
        ("li", "room/chat", json!(false), "sent"),
        ("li", "room/chat/ben", json!({"open": false}), "sent"),
        ("", "room/chat/anna", json!({"open": false}), "chat_locked"),
        ("", "room/chat/anna", Value::Null, "sent"),
        ("anna", "room/chat", json!({"open": false}), "sent"),
    ] {
        test.set(from, key, body.clone());
        assert_eq!(test.chat(2), expected, "{from} sets {key} to {body}");
    }
}

#[test]
fn moderators_and_users_without_tokens_ignore_the_lock() {
    let mut test = student();
    test.set("li", "room/chat", json!({"open": false}));
    let is_locked = |access| Permissions::of(&access).is_chat_locked("anna", &test.view);
    assert!(is_locked(anna(Grants::All)));
    assert!(!is_locked(anna(grants_of(Role::Teacher))));
    assert!(!is_locked(Access {
        is_admin: true,
        ..anna(Grants::All)
    }));
    assert!(!is_locked(Access {
        identity: String::new(),
        ..anna(Grants::All)
    }));
}

#[test]
fn an_assistant_does_not_change_a_teachers_place_on_the_stage() {
    let mut test = student();
    test.set("li", "longspan.name/li", json!({"role": "teacher"}));
    test.set("ben", "longspan.name/ben", json!({"name": "teacher"}));
    let may_set = |role, key: &str| {
        let message = json!({"t": "pub", "n": 1, "class": "state", "topic": "stage", "key": key, "body": null});
        let Ok(wire::Incoming::Publish(message)) =
            wire::decode(Encoding::Json, message.to_string().as_bytes())
        else {
            panic!("{message}");
        };
        let access = Access {
            role: Some(role),
            ..anna(grants_of(role))
        };
        let checked = Permissions::of(&access).check("anna", &message, &test.view, || false);
        checked.is_ok()
    };
    assert!(!may_set(Role::Assistant, "stage/li"));
    assert!(may_set(Role::Assistant, "stage/ben") && may_set(Role::Teacher, "stage/li"));
}

#[test]
fn a_message_that_was_committed_before_the_lock_can_be_repeated() {
    let mut resumed = Fixture::new(Limits::default(), grants_of(Role::Student));
    resumed.receive(json!({"t": "hello", "session": "ab".repeat(16), "resume": {"seq": 0}}));
    resumed.answer(Answer::Held {
        session: SESSION,
        n: 1,
    });
    resumed.poll();
    let (mut acknowledged, mut unanswered) = (student(), student());
    acknowledged.ack(1);
    unanswered.set("anna", "hand/anna", json!({}));
    for mut test in [resumed, acknowledged, unanswered] {
        test.set("li", "room/chat", json!({"open": false}));
        assert_eq!([test.chat(1), test.chat(2)], ["sent", "chat_locked"]);
    }
}

#[test]
fn the_pen_allows_only_a_members_own_strokes() {
    let mut test = student();
    test.set("li", "room/pen/ben", json!({}));
    assert_eq!(test.draw(1, "state", "board/ink/1/a"), "forbidden_topic");
    for key in ["room/pen/anna", "board/stroke/1/li", "board/ink/1/li"] {
        test.set("li", key, json!({}));
    }
    test.set("anna", "board/ink/1/a", json!({}));
    for (class, key, expected) in [
        ("state", "board/stroke/1/new", "sent"),
        ("state", "board/ink/1/a", "sent"),
        ("ephemeral", "board/pen/anna", "sent"),
        ("state", "board/stroke/1/li", "forbidden_key"),
        ("state", "board/ink/1/li", "forbidden_key"),
        ("state", "board/page", "forbidden_topic"),
        ("state", "board/pen/anna", "forbidden_topic"),
        ("ephemeral", "board/pen/li", "forbidden_topic"),
    ] {
        assert_eq!(test.draw(2, class, key), expected, "{class} {key}");
    }
    test.set("li", "room/pen/anna", Value::Null);
    assert_eq!(test.draw(1, "state", "board/ink/1/a"), "sent", "repeated");
    assert_eq!(test.draw(2, "state", "board/ink/1/a"), "forbidden_topic");
}

#[test]
fn the_pen_does_not_help_a_member_who_may_publish_nothing() {
    let mut muted = student();
    muted.member.set_muted(true);
    let silent = Fixture::joined(Limits::default(), Grants::These(Vec::new()));
    for (mut test, expected) in [(muted, "forbidden"), (silent, "forbidden_topic")] {
        test.set("li", "room/pen/anna", json!({}));
        assert_eq!(test.draw(1, "state", "board/stroke/1/a"), expected);
    }
}

#[test]
fn a_grant_for_strokes_covers_their_bundles() {
    let claim = json!({"publish": [{"topic": "board", "keys": ["board/stroke/1/*"]}]});
    let mut test = Fixture::joined(Limits::default(), Grants::read(claim, "anna").unwrap());
    assert_eq!(test.draw(1, "state", "board/ink/1/a"), "sent");
    assert_eq!(test.draw(2, "state", "board/ink/2/a"), "forbidden_key");
}

#[test]
fn only_a_member_who_may_erase_every_stroke_of_a_sheet_clears_it() {
    let claim = |key: &str| {
        let claim = json!({"publish": [{"topic": "board", "keys": [key]}]});
        Grants::read(claim, "anna").unwrap()
    };
    let without_role = Grants::of_token(None, None, false, "anna").unwrap();
    for (grants, expected) in [
        (grants_of(Role::Teacher), "sent"),
        (grants_of(Role::Assistant), "sent"),
        (claim("board/stroke/1/*"), "sent"),
        (grants_of(Role::Student), "forbidden_topic"),
        (without_role, "forbidden_key"),
        (claim("board/clear/*"), "forbidden_key"),
        (claim("board/ink/*"), "forbidden_key"),
        (claim("board/stroke/2/*"), "forbidden_key"),
        (claim("board/stroke/1/"), "forbidden_key"),
        (claim("board/stroke/1/$member*"), "forbidden_key"),
    ] {
        let mut test = Fixture::joined(Limits::default(), grants.clone());
        test.set("li", "room/pen/anna", json!({}));
        let clear =
            json!({"t": "pub", "n": 1, "class": "state", "topic": "board", "key": "board/clear/1"});
        assert_eq!(outcome(&test.receive(clear)), expected, "{grants:?}");
    }
}

fn write(test: &mut Fixture, n: u64, key: &str, body: Value) -> Vec<Value> {
    let topic = key.split('/').next().unwrap();
    test.receive(
        json!({"t": "pub", "n": n, "class": "state", "topic": topic, "key": key, "body": body}),
    )
}

#[test]
fn a_student_leaves_the_stage_and_loses_her_permission_once() {
    let (mut test, place) = (student(), json!({"audio": true, "video": true}));
    for key in ["stage/anna", "stage/ben"] {
        test.set("li", key, place.clone());
    }
    for (key, body) in [("stage/anna", place.clone()), ("stage/ben", Value::Null)] {
        assert_eq!(outcome(&write(&mut test, 1, key, body)), "forbidden_topic");
    }
    let withdraws = |actions: Vec<Value>| {
        assert_eq!(outcome(&actions), "sent");
        actions.contains(&json!("withdraw"))
    };
    assert!(withdraws(write(&mut test, 1, "stage/anna", Value::Null)));
    test.set("anna", "stage/anna", Value::Null);
    let uninvited = write(&mut test, 2, "stage/anna", Value::Null);
    assert_eq!(outcome(&uninvited), "forbidden_topic");

    test.set("li", "stage/anna", place);
    let repeated = write(&mut test, 1, "stage/anna", Value::Null);
    assert!(!withdraws(repeated), "she has been invited again");
    test.set("li", "breakout/open", json!({"rooms": [{"room": "one"}]}));
    assert!(!withdraws(write(&mut test, 3, "stage/anna", Value::Null)));
}

#[test]
fn a_member_whose_messages_are_muted_still_reports_its_devices() {
    let mut test = student();
    test.member.set_muted(true);
    for (n, key, expected) in [
        (1, "longspan.status/anna", "sent"),
        (2, "longspan.status/ben", "forbidden"),
        (3, "hand/anna", "forbidden"),
    ] {
        assert_eq!(outcome(&write(&mut test, n, key, json!({}))), expected);
    }
}

#[test]
fn a_place_on_the_stage_overrides_mute_all() {
    let mut test = student();
    let except = json!({"all": true, "except": ["anna"]});
    for (key, body, is_muted) in [
        ("room/mute", json!({"all": false}), false),
        ("room/mute", json!({"all": true}), true),
        ("stage/anna", json!({"audio": true}), false),
        ("stage/anna", json!({"audio": false}), true),
        ("room/mute", except, false),
        ("room/mute", Value::Null, true),
        ("stage/anna", json!("odd"), false),
    ] {
        let arrangement = test.view.arrangement();
        test.set("li", key, body.clone());
        assert_eq!(test.view.is_muted("anna"), is_muted, "{key} {body}");
        assert_ne!(test.view.arrangement(), arrangement);
    }
}
