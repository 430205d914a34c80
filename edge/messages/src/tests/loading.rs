//! A member loads a large state.

use std::{sync::Arc, time::Duration};

use super::*;

fn set(view: &mut View, key: &str, body: Value) {
    let body: wire::Body = serde_json::from_value(body).unwrap();
    view.apply(Envelope {
        body: body.to_bytes(),
        ..message(view.seq() + 1, Some(key))
    });
}

fn empty() -> Fixture {
    Fixture::new(Limits::default(), Grants::Nothing)
}

/// A member that has said hello to a room with this many bundles of 2 KB.
fn joining(bundles: usize) -> Fixture {
    let mut test = empty();
    for id in 0..bundles {
        set(
            &mut test.view,
            &format!("board/ink/1/{id}"),
            json!("A".repeat(2_000)),
        );
    }
    test.receive(json!({ "t": "hello", "session": "ab".repeat(16) }));
    test
}

fn chat(view: &mut View, messages: usize) {
    for _ in 0..messages {
        view.apply(message(view.seq() + 1, None));
    }
}

#[test]
fn the_current_sheet_comes_before_other_strokes() {
    let mut view = empty().view;
    for key in [
        "board/ink/10/a",
        "board/ink/2/b",
        "board/stroke/1/c",
        "board/stroke/2/d",
        "board/stroke/deck.2/f",
        "vote/v",
    ] {
        set(&mut view, key, json!(1));
    }
    let last_letters = |view: &View| -> String {
        let keys = view.state(1).concat().into_iter();
        keys.filter_map(|it| it.message().key.clone()?.pop())
            .collect()
    };
    assert_eq!(last_letters(&view), "vcabdf");
    for (page, order) in [
        (json!({"page": 2, "pages": 10}), "evbdacf"),
        (json!({"page": 2, "deck": "deck"}), "evfabcd"),
        (json!("invalid"), "evcabdf"),
    ] {
        set(&mut view, "board/page", page);
        assert_eq!(last_letters(&view), order);
    }
}

#[test]
fn a_part_has_the_same_entries_in_both_encodings() {
    for count in [0, 1, 24, 256] {
        let mut view = empty().view;
        for id in 0..count {
            set(&mut view, &format!("\"键{id}"), json!({"id": [id]}));
        }
        let keys = view.state(usize::MAX).concat();
        let state = wire::entries(&keys);
        let want = json!({"t": "state", "log": "l", "seq": 7, "state": state, "more": true});
        let part = wire::StatePart {
            log: "l".into(),
            seq: 7,
            keys,
            more: true,
        };
        let json: Value = serde_json::from_slice(&part.encode(Encoding::Json)).unwrap();
        let cbor: Value = ciborium::from_reader(&part.encode(Encoding::Cbor)[..]).unwrap();
        assert_eq!((&json, &cbor), (&want, &want));
    }
}

#[test]
fn three_megabytes_load_at_500_kilobits_while_the_room_is_busy() {
    let mut test = joining(1_500);
    let (mut keys, mut seqs) = (0, Vec::new());
    while let Some(sent) = test.poll().pop() {
        assert_ne!(sent["t"], "gap");
        keys += sent["state"].as_object().map_or(0, |state| state.len());
        assert!(keys <= 1_500 && (keys == 1_500 || test.member.cursor().is_none()));
        let events = sent["evs"]
            .as_array()
            .map_or(std::slice::from_ref(&sent), |evs| evs);
        seqs.extend(
            events
                .iter()
                .filter(|it| it["t"] == "ev")
                .map(|it| it["seq"].clone()),
        );
        let ms = sent.to_string().len() * 8 / 500;
        test.now = test.now + Duration::from_millis(ms as u64);
        chat(&mut test.view, ms / 10);
        for action in test.member.handle_timeout(test.now) {
            assert!(matches!(action, Action::Ping));
            test.member.keep_alive(test.now);
        }
    }
    assert!(keys == 1_500 && seqs.len() > 4 * view::Limits::default().messages);
    assert_eq!(seqs, Vec::from_iter(1_501..=test.view.seq()));
    assert_eq!(test.member.cursor(), Some(test.view.latest()));
}

#[test]
fn a_full_backlog_ends_in_a_gap() {
    let mut test = joining(200);
    let (mut next, mut has_state) = (201, false);
    let gap = loop {
        let sent = test.poll().remove(0);
        if sent["t"] == "gap" {
            break sent;
        } else if let Some(events) = sent["evs"].as_array() {
            assert_eq!(events[0]["seq"], next);
            next += events.len();
        } else {
            assert!(next <= 201 + 4_096, "a client holds back no more");
            has_state = sent["more"] == false;
        }
        if !has_state {
            chat(&mut test.view, 800);
        }
    };
    assert_eq!(gap["from"], next);
}

#[test]
fn messages_overtake_the_strokes_and_no_older_value_follows_them() {
    let mut test = joining(10);
    assert_eq!(test.poll()[0]["more"], true);
    let event = Arc::new(wire::Event::new(message(0, None)));
    assert!(test.member.direct(event).is_empty());
    set(&mut test.view, "board/ink/1/9", Value::Null);
    assert_eq!(test.poll()[0]["t"], "ev");
    assert_eq!(test.poll()[0]["key"], "board/ink/1/9");
    let last = test.poll().remove(0);
    assert_eq!(last["more"], false);
    assert!(last["state"]["board/ink/1/8"].is_object() && last["state"]["board/ink/1/9"].is_null());
}

#[test]
fn no_message_overtakes_the_other_keys() {
    let mut test = empty();
    for id in 0..10 {
        set(
            &mut test.view,
            &format!("notes/{id}"),
            json!("A".repeat(2_000)),
        );
    }
    test.receive(json!({ "t": "hello", "session": "ab".repeat(16) }));
    assert_eq!(test.poll()[0]["more"], true);
    chat(&mut test.view, 1);
    assert_eq!(test.poll()[0]["more"], false);
    assert_eq!(test.poll()[0]["t"], "ev");
}
