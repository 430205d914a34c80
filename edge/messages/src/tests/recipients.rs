//! What students receive of breakout groups and polls, and what they may send to them.

use longspan_proto::user_token::Role;

use super::{
    permissions::{grants_of, outcome, student},
    *,
};

impl Fixture {
    fn open_groups(&mut self, seats: &[(&str, &str)]) {
        for (member, group) in seats {
            self.set(
                "li",
                &format!("breakout/to/{member}"),
                json!({"room": group}),
            );
        }
        let rooms = json!({"rooms": [{"room": "one"}, {"room": "two"}]});
        self.set("li", "breakout/open", rooms);
    }

    fn say(&mut self, from: &str, group: &str) {
        let body = json!({"text": format!("in {group}"), "group": group});
        self.view.apply(Envelope {
            topic: "chat".into(),
            from: from.into(),
            body: wire::Body::from_json(body).to_bytes(),
            ..message(self.view.seq() + 1, None)
        });
    }

    fn ask(&mut self, id: &str, open: bool) {
        let poll = json!({"id": id, "question": "?", "options": ["yes", "no"], "open": open});
        self.set("li", "poll/open", poll);
    }

    /// All that the member gets until it has caught up, with batches unpacked.
    fn drain(&mut self) -> Vec<Value> {
        let polls = std::iter::from_fn(|| Some(self.poll()).filter(|sent| !sent.is_empty()));
        let unpack = |sent: Value| sent["evs"].as_array().cloned().unwrap_or(vec![sent]);
        polls.flatten().flat_map(unpack).collect()
    }

    /// Replaces the member with a new connection. Returns what that gets.
    fn rejoin(&mut self, access: &Access, resume: Value) -> Vec<Value> {
        let (name, permissions) = (access.identity.as_str().into(), Permissions::of(access));
        let member = Member::new(self.now, Limits::default(), room(), name, permissions);
        self.member = member.with_history(true);
        self.receive(json!({"t": "hello", "session": "ab".repeat(16), "resume": resume}));
        self.answer(Answer::Held {
            session: SESSION,
            n: 0,
        });
        self.drain()
    }

    fn write(&mut self, key: &str, body: Value, revision: Option<u64>) -> String {
        let topic = key.split('/').next();
        outcome(&self.receive(
            json!({"t": "pub", "n": 2, "class": "state", "topic": topic, "key": key, "body": body, "if": revision}),
        ))
    }
}

fn text(sent: &[Value]) -> String {
    json!(sent).to_string()
}

fn totals(sent: &[Value]) -> Vec<Value> {
    let totals = sent
        .iter()
        .filter(|sent| sent["topic"] == "longspan.totals");
    totals.map(|sent| sent["body"]["counts"].clone()).collect()
}

fn vote(poll: &str, option: usize) -> Value {
    json!({"poll": poll, "option": option})
}

#[test]
fn a_student_gets_only_her_groups_chat_also_in_the_history_and_after_a_resume() {
    let mut test = student();
    test.open_groups(&[("anna", "one"), ("ben", "two")]);
    test.say("cy", "one");
    test.say("ben", "two");
    let live = test.drain();
    let seqs = Value::from_iter(live.iter().map(|sent| sent["seq"].clone()));
    assert_eq!(seqs, json!([1, 2, 3, 4, 5]), "the numbers have no gap");
    assert_eq!(
        [&live[4]["topic"], &live[4]["from"]],
        ["longspan.withheld", ""]
    );
    let anna = anna(grants_of(Role::Student));
    let (joined, resumed) = (
        test.rejoin(&anna, Value::Null),
        test.rejoin(&anna, json!({"seq": 0})),
    );
    for sent in [live, joined, resumed].map(|sent| text(&sent)) {
        assert!(
            sent.contains("in one") && !sent.contains("in two"),
            "{sent}"
        );
    }

    // The next groups have the same names, but other members.
    test.set("li", "breakout/open", Value::Null);
    assert!(!text(&test.rejoin(&anna, Value::Null)).contains("in two"));
    test.open_groups(&[("anna", "two")]);
    assert!(!text(&test.rejoin(&anna, Value::Null)).contains("in two"));
    // A newcomer, perhaps of the next class, chooses a group that was left open.
    test.say("cy", "one");
    test.set("anna", "breakout/to/anna", json!({"room": "one"}));
    assert!(!text(&test.rejoin(&anna, Value::Null)).contains("in one"));
    let role = Some(Role::Assistant);
    assert!(text(&test.rejoin(&Access { role, ..anna }, Value::Null)).contains("in two"));
}

#[test]
fn a_student_writes_only_to_her_group_and_chooses_one_only_once() {
    let mut test = student();
    let (seat, two) = ("breakout/to/anna", json!({"room": "two"}));
    assert_eq!(
        test.write(seat, two.clone(), Some(0)),
        "forbidden_topic",
        "no group is open"
    );
    test.open_groups(&[]);
    assert_eq!(test.write(seat, two.clone(), None), "forbidden_topic");
    assert_eq!(
        test.write("breakout/to/ben", two.clone(), Some(0)),
        "forbidden_topic"
    );
    assert_eq!(test.write(seat, two.clone(), Some(0)), "sent");
    test.set("anna", seat, json!({"room": "one"}));
    assert_eq!(
        test.write(seat, two, Some(test.view.seq())),
        "forbidden_topic"
    );
    for (group, expected) in [("one", "sent"), ("two", "forbidden_group")] {
        let chat =
            json!({"t": "pub", "n": 2, "class": "log", "topic": "chat", "body": {"group": group}});
        assert_eq!(outcome(&test.receive(chat)), expected);
    }
}

#[test]
fn a_student_gets_totals_once_she_has_voted_and_never_anothers_vote() {
    let mut test = student();
    test.ask("p", true);
    test.set("ben", "vote/ben", vote("p", 1));
    test.set("cy", "vote/cy", vote("earlier", 0));
    let mut all = test.drain();
    assert!(totals(&all).is_empty());
    test.set("anna", "vote/anna", vote("p", 0));
    all.extend(test.drain());
    test.set("ben", "vote/ben", vote("p", 0));
    all.extend(test.drain());
    assert_eq!(totals(&all), [json!([1, 1]), json!([2, 0])]);

    let anna = anna(grants_of(Role::Student));
    let joined = test.rejoin(&anna, Value::Null);
    let after_gap = test.rejoin(&anna, json!({"seq": 1, "log": "other"}));
    assert_eq!(
        [totals(&joined), totals(&after_gap)],
        [[json!([2, 0])], [json!([2, 0])]]
    );
    for sent in [all, joined, after_gap].map(|sent| text(&sent)) {
        assert!(
            sent.contains("vote/anna") && !sent.contains("ben"),
            "{sent}"
        );
    }
    let is_admin = true;
    assert!(text(&test.rejoin(&Access { is_admin, ..anna }, Value::Null)).contains("vote/ben"));
}

#[test]
fn of_a_vote_with_a_status_others_get_only_the_status() {
    let mut test = student();
    let with_status = |option| json!({"poll": "p", "option": option, "status": {"camera": "off"}});
    test.set("ben", "vote/ben", with_status(0));
    test.set("ben", "vote/ben", with_status(1));
    let (live, status) = (test.drain(), json!({"status": {"camera": "off"}}));
    assert_eq!(
        [&live[0]["body"], &live[1]["topic"]],
        [&status, &json!("longspan.withheld")]
    );
    let joined = test.rejoin(&anna(Grants::Nothing), Value::Null);
    assert_eq!(joined[0]["state"]["vote/ben"]["body"], status);
}

#[test]
fn a_teacher_can_vote_before_her_poll_is_committed_but_not_after_its_end() {
    let mut test = student();
    let is_admin = true;
    test.rejoin(
        &Access {
            is_admin,
            ..anna(Grants::All)
        },
        Value::Null,
    );
    assert_eq!(test.write("vote/anna", vote("p", 0), None), "sent");
    test.ask("p", false);
    assert_eq!(test.write("vote/anna", vote("p", 1), None), "poll_ended");
}

#[test]
fn the_result_is_final_when_the_poll_ends() {
    let mut test = student();
    assert_eq!(test.write("vote/anna", vote("p", 0), None), "poll_ended");
    test.ask("p", true);
    assert_eq!(test.write("vote/anna", vote("p", 0), None), "sent");
    assert_eq!(
        test.write("vote/anna", vote("earlier", 0), None),
        "poll_ended"
    );
    test.set("anna", "vote/anna", vote("p", 0));
    test.ask("p", false);
    for changed in [vote("p", 1), json!({"status": {}}), Value::Null] {
        assert_eq!(test.write("vote/anna", changed, None), "poll_ended");
    }
    assert_eq!(
        test.write("vote/anna", vote("p", 0), None),
        "sent",
        "it changes nothing"
    );
    assert_eq!(totals(&test.drain()), [json!([1, 0])]);

    // A vote that another edge had forwarded is committed after the end.
    let ended = json!({"id": "p", "options": ["yes", "no"], "open": false, "counts": [1, 0]});
    test.set("li", "poll/open", ended);
    test.set("ben", "vote/ben", vote("p", 1));
    assert_eq!(totals(&test.drain()), [json!([1, 0])]);
}

#[test]
fn a_grant_for_a_vote_covers_the_status_and_none_covers_the_totals() {
    let mut test = student();
    assert_eq!(test.write("longspan.status/anna", json!({}), None), "sent");
    assert_eq!(
        test.write("longspan.status/ben", json!({}), None),
        "forbidden_key"
    );
    let mut test = Fixture::joined(Limits::default(), Grants::All);
    assert_eq!(
        test.write("longspan.totals", json!({}), None),
        "forbidden_key"
    );
}

#[test]
fn a_slide_is_shown_only_once_the_board_has_had_it_in_sight() {
    let mut test = student();
    test.set("li", "board/page", json!({"deck": "a", "page": 2}));
    let shown = [("a", 2), ("a", 3), ("b", 2)].map(|(deck, page)| test.view.has_shown(deck, page));
    assert_eq!(shown, [true, false, false]);
    test.set(
        "li",
        "board/page",
        json!({"deck": "a", "page": 3, "hidden": true}),
    );
    assert!(test.view.has_shown("a", 2) && !test.view.has_shown("a", 3));
}
