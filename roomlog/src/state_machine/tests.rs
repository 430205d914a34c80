use std::collections::HashMap;

use bytes::Bytes;
use longspan_proto::{
    ids::{Room as Name, SessionId, Tenant},
    wire::room::Answer,
};
use proptest::{collection::vec, prelude::*};

use super::{
    super::room::{Retention, Snapshot},
    *,
};

fn room(id: u8) -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Name::new(&format!("room-{id}")).unwrap(),
    }
}

fn session(id: u8) -> SessionId {
    SessionId([id; 16])
}

/// Message `n` of session `id`; which room and what class follow from the two.
fn message(id: u8, n: u64) -> Envelope {
    let state = n.is_multiple_of(3);
    Envelope {
        room: room(id % 2),
        session: session(id),
        n,
        class: if state { Class::State } else { Class::Log },
        topic: "t".into(),
        key: state.then(|| format!("k{}", n % 2)),
        expected: None,
        revision: 0,
        from: format!("m{id}"),
        recipient: None,
        at: 0,
        seq: 0,
        body: Bytes::from(vec![id; (n % 7) as usize * 10]),
    }
}

fn publish(at: u64, id: u8, n: u64) -> Entry {
    Entry {
        at,
        command: Command::Publish(message(id, n)),
    }
}

fn roster(id: u8, version: u64, names: std::ops::Range<u16>) -> Roster {
    Roster {
        session: session(id),
        version,
        whole: !names.len().is_multiple_of(7),
        count: names.len() as u64,
        joins: 10 * version,
        leaves: version,
        names: names.map(|n| format!("m{n}")).collect(),
    }
}

fn limits() -> Limits {
    Limits {
        history_messages: 8,
        acks: 4,
        ..Limits::default()
    }
}

fn acked(applied: &Applied) -> Option<u64> {
    match applied.answer {
        Some(Answer::Acked { seq, .. }) => Some(seq),
        _ => None,
    }
}

fn slug(applied: &Applied) -> &str {
    match &applied.answer {
        Some(Answer::Refused { slug, .. }) => slug,
        other => panic!("{other:?} is no refusal"),
    }
}

fn state(machine: &StateMachine, id: u8) -> Snapshot {
    machine.room(&room(id)).unwrap().snapshot()
}

#[test]
fn a_duplicate_gets_the_same_answer_also_after_a_restore() {
    let mut machine = StateMachine::new(limits());
    let first = machine.apply(publish(1_000, 1, 1));
    assert_eq!(acked(&first), Some(1));
    assert_eq!(first.published.first().map(|m| m.at), Some(1_000));
    let mut machine = StateMachine::restore(machine.snapshot()).unwrap();
    let again = machine.apply(publish(2_000, 1, 1));
    assert_eq!((acked(&again), again.published), (Some(1), vec![]));
}

#[test]
fn sessions_expire_by_the_logs_time() {
    let mut machine = StateMachine::new(limits());
    machine.apply(publish(1_000, 1, 1));
    // The clock of this leader is behind.
    machine.apply(publish(0, 3, 1));
    assert_eq!(machine.time(), 1_000);
    machine.apply(publish(601_000, 3, 2));
    assert_eq!(acked(&machine.apply(publish(601_000, 1, 1))), Some(1));
    machine.apply(publish(1_201_001, 3, 3));
    let mut restored = StateMachine::restore(machine.snapshot()).unwrap();
    for machine in [&mut machine, &mut restored] {
        assert_eq!(
            slug(&machine.apply(publish(1_201_001, 1, 1))),
            "session_expired"
        );
    }
}

#[test]
fn a_removed_room_does_not_reuse_sequence_numbers() {
    let mut machine = StateMachine::new(limits());
    for n in 1..=5 {
        machine.apply(publish(1_000 + n, 0, n));
    }
    let forget = |unused_since| Entry {
        at: 5_000,
        command: Command::RemoveIdle {
            room: room(0),
            unused_since,
        },
    };
    assert_eq!(machine.apply(forget(1_004)).removed, None);
    assert_eq!(machine.apply(forget(1_005)).removed, Some(room(0)));
    assert_eq!(machine.apply(forget(1_005)).removed, None);
    assert_eq!(machine.cost(), 0);
    let mut machine = StateMachine::restore(machine.snapshot()).unwrap();
    assert_eq!(
        acked(&machine.apply(publish(6_000, 0, 1))),
        Some(MESSAGES_PER_GROUP + 1)
    );
}

#[test]
fn messages_are_retained_by_number_bytes_and_age() {
    let mut machine = StateMachine::new(Limits {
        history_messages: 4,
        ..Limits::default()
    });
    let retain = |messages, age| Entry {
        at: 0,
        command: Command::SetRetention {
            room: room(0),
            retention: Retention {
                messages,
                bytes: usize::MAX,
                age: Duration::from_millis(age),
            },
        },
    };
    let kept = |machine: &StateMachine| -> Vec<u64> {
        let kept = state(machine, 0).history;
        kept.iter().map(|message| message.seq).collect()
    };
    machine.apply(retain(99, 1_000));
    for n in 1..=6 {
        machine.apply(publish(n * 100, 0, n));
    }
    assert_eq!(
        kept(&machine),
        [3, 4, 5, 6],
        "the limit, not what was asked"
    );
    machine.apply(retain(2, 1_000));
    assert_eq!(kept(&machine), [5, 6]);
    machine.apply(publish(1_500, 0, 7));
    assert_eq!(kept(&machine), [6, 7]);
    machine.apply(publish(1_601, 0, 8));
    assert_eq!(kept(&machine), [7, 8]);
    let room = machine.room(&room(0)).unwrap();
    let since = |seq| {
        room.messages_after(seq)
            .map(|m| m.map(|m| m.seq).collect::<Vec<_>>())
    };
    assert_eq!(since(8), Some(vec![]));
    assert_eq!(since(7), Some(vec![8]));
    assert_eq!(since(6), Some(vec![7, 8]));
    assert_eq!(since(5), None, "6 is gone");
    assert_eq!(since(9), None, "it was never given");
}

#[test]
fn retained_messages_are_removed_before_others_are_refused() {
    let one = {
        let mut machine = StateMachine::new(Limits::default());
        machine.apply(publish(0, 0, 1));
        machine.cost()
    };
    let mut machine = StateMachine::new(Limits {
        rooms: 2,
        acks: 4,
        log_bytes: one + 4_000,
        ..Limits::default()
    });
    for n in 1..200 {
        let applied = machine.apply(publish(0, 0, n));
        assert!(acked(&applied).is_some(), "{n}: {applied:?}");
        assert!(machine.cost() <= one + 4_500, "{n}: {}", machine.cost());
    }
    let big = |n| {
        let mut message = message(0, n);
        message.class = Class::State;
        message.key = Some(format!("big{n}"));
        message.body = vec![0; 3_000].into();
        Entry {
            at: 0,
            command: Command::Publish(message),
        }
    };
    machine.apply(big(200));
    let refused = machine.apply(big(201));
    assert_eq!(slug(&refused), "room_full");
    let deletes = {
        let mut message = message(0, 201);
        message.class = Class::State;
        message.key = Some("big200".into());
        message.body = Bytes::new();
        Entry {
            at: 0,
            command: Command::Publish(message),
        }
    };
    assert!(acked(&machine.apply(deletes)).is_some());

    let mut machine = StateMachine::new(Limits {
        rooms: 1,
        ..Limits::default()
    });
    machine.apply(publish(0, 0, 1));
    assert_eq!(slug(&machine.apply(publish(0, 1, 1))), "too_many_rooms");
}

#[test]
fn the_state_of_one_member_is_limited() {
    let mut machine = StateMachine::new(Limits {
        member_keys: 3,
        member_bytes: 2_000,
        ..Limits::default()
    });
    let mut numbers = [0; 3];
    let mut put = |machine: &mut StateMachine, id: u8, key: &str, body: usize| {
        numbers[usize::from(id)] += 1;
        let mut message = message(id, numbers[usize::from(id)]);
        message.room = room(0);
        message.class = Class::State;
        message.key = Some(key.into());
        message.body = vec![0; body].into();
        let command = Command::Publish(message);
        machine.apply(Entry { at: 0, command })
    };
    for key in ["a", "b", "c"] {
        assert!(acked(&put(&mut machine, 1, key, 10)).is_some());
    }
    let mut machine = StateMachine::restore(machine.snapshot()).unwrap();
    let refused = put(&mut machine, 1, "d", 10).answer.unwrap();
    let Answer::Refused {
        slug,
        limit,
        message,
        ..
    } = refused
    else {
        panic!("{refused:?}");
    };
    assert_eq!((&slug[..], limit), ("member_full", Some(3)));
    assert_eq!(message, "\"m1\" has reached the limit of 3 keys per member");
    // It may change its own keys. Others may overwrite them, and then the keys count as theirs.
    assert!(acked(&put(&mut machine, 1, "a", 20)).is_some());
    assert!(acked(&put(&mut machine, 2, "d", 10)).is_some());
    assert!(acked(&put(&mut machine, 2, "a", 10)).is_some());
    assert!(acked(&put(&mut machine, 1, "e", 10)).is_some());
    assert_eq!(
        slug_of(&put(&mut machine, 1, "e", 1_700)),
        Some("member_full")
    );
    assert!(acked(&put(&mut machine, 1, "b", 0)).is_some());
    assert!(acked(&put(&mut machine, 1, "f", 10)).is_some());
}

fn slug_of(applied: &Applied) -> Option<&str> {
    matches!(applied.answer, Some(Answer::Refused { .. })).then(|| slug(applied))
}

#[test]
fn a_query_creates_no_room() {
    let mut machine = StateMachine::new(limits());
    let ask = Entry {
        at: 0,
        command: Command::QueryHeld {
            room: room(0),
            session: session(1),
        },
    };
    let answer = machine.apply(ask.clone()).answer;
    assert_eq!(
        answer,
        Some(Answer::Held {
            session: session(1),
            n: 0
        })
    );
    assert!(machine.is_empty());
    machine.apply(publish(0, 2, 1));
    let mut ask = ask;
    ask.command = Command::QueryHeld {
        room: room(0),
        session: session(2),
    };
    assert_eq!(
        machine.apply(ask).answer,
        Some(Answer::Held {
            session: session(2),
            n: 1
        })
    );
}

#[test]
fn ephemeral_messages_are_refused() {
    let mut machine = StateMachine::new(limits());
    let entry = Entry {
        at: 0,
        command: Command::Publish(Envelope {
            class: Class::Ephemeral,
            ..message(0, 1)
        }),
    };
    assert_eq!(slug(&machine.apply(entry)), "wrong_class");
}

#[test]
fn presence_is_keyed_state_and_keeps_the_room() {
    let mut machine = StateMachine::new(limits());
    let entry = |at, command| Entry { at, command };
    let tell = |version, names| Command::SetRoster {
        room: room(1),
        roster: roster(7, version, names),
    };
    let present = |version| {
        Some(Answer::RosterHeld {
            session: session(7),
            version,
        })
    };
    let nobody = machine.apply(entry(1_000, tell(1, 0..0)));
    assert_eq!((nobody.answer, machine.len()), (present(1), 0));
    let told = machine.apply(entry(1_000, tell(2, 0..2)));
    assert_eq!(told.answer, present(2));
    let keys = |applied: &Applied| -> Vec<(u64, String, bool)> {
        let published = applied.published.iter();
        published
            .map(|m| (m.seq, m.key.clone().unwrap(), m.body.is_empty()))
            .collect()
    };
    let here = |seq, key: &str| (seq, key.to_owned(), false);
    assert_eq!(
        keys(&told),
        [here(1, "presence/m0"), here(2, "presence/m1")]
    );
    let first = &told.published[0];
    assert_eq!(
        (&first.topic[..], &first.from[..], first.at),
        ("presence", "", 1_000)
    );
    assert_eq!(state(&machine, 1).keys.len(), 2);

    // A room with members is not removed.
    let forget = Command::RemoveIdle {
        room: room(1),
        unused_since: 9_999,
    };
    assert_eq!(machine.apply(entry(5_000, forget.clone())).removed, None);
    let lapse = |version| Command::ExpireRoster {
        room: room(1),
        session: session(7),
        version,
    };
    let mut machine = StateMachine::restore(machine.snapshot()).unwrap();
    assert!(machine.apply(entry(5_000, lapse(1))).published.is_empty());
    let gone = machine.apply(entry(5_000, lapse(2)));
    assert_eq!(
        keys(&gone),
        [
            (3, "presence/m0".into(), true),
            (4, "presence/m1".into(), true)
        ]
    );
    assert!(state(&machine, 1).keys.is_empty());
    assert_eq!(machine.apply(entry(5_000, forget)).removed, Some(room(1)));
}

#[test]
fn a_held_room_keeps_the_applications_messages_for_weeks() {
    const WEEK: u64 = 7 * 24 * 3_600_000;
    let mut machine = StateMachine::new(limits());
    let entry = |at, command| Entry { at, command };
    let hold = |until| Command::Hold {
        room: room(1),
        until,
    };
    let remove = |unused_since| Command::RemoveIdle {
        room: room(1),
        unused_since,
    };
    let join = |version, names| Command::SetRoster {
        room: room(1),
        roster: roster(2, version, names),
    };
    let welcome = Envelope {
        from: String::new(),
        ..message(1, 1)
    };
    machine.apply(entry(1_000, hold(0)));
    assert!(machine.is_empty());
    machine.apply(entry(1_000, hold(4 * WEEK)));
    machine.apply(entry(1_000, Command::Publish(welcome)));
    let mut machine = StateMachine::restore(machine.snapshot()).unwrap();
    assert_eq!(machine.apply(entry(WEEK, remove(WEEK))).removed, None);

    // The class begins, and from then on its messages age as usual.
    machine.apply(entry(3 * WEEK, join(1, 0..2)));
    machine.apply(entry(3 * WEEK + 1, hold(0)));
    machine.apply(entry(3 * WEEK + 2, join(2, 0..0)));
    let first = state(&machine, 1).history.remove(0);
    assert_eq!((first.seq, first.at), (1, 3 * WEEK));
    let removed = machine
        .apply(entry(3 * WEEK + 3, remove(3 * WEEK + 2)))
        .removed;
    assert_eq!(removed, Some(room(1)));
}

#[test]
fn golden_bytes() {
    let entry = Entry {
        at: 5,
        command: Command::Skip {
            room: room(1),
            session: session(0xab),
            first: 1,
            last: 2,
        },
    };
    let golden = [
        &b"\x05\x02\x07default\x06room-1"[..],
        &[0xab; 16],
        b"\x01\x02",
    ]
    .concat();
    assert_eq!(entry.encode(), golden);
    assert_eq!(Entry::decode(golden.into()), Ok(entry));
    let unknown = Entry::decode(Bytes::from_static(b"\x00\xff")).unwrap_err();
    assert_eq!(unknown.to_string(), "unknown command 255");
    let room = room(1);
    for (command, golden) in [
        (
            Command::ExpireRoster {
                room: room.clone(),
                session: session(0xab),
                version: 3,
            },
            [&b"\x05\x07\x07default\x06room-1"[..], &[0xab; 16], b"\x03"].concat(),
        ),
        (
            Command::Hold {
                room: room.clone(),
                until: 9,
            },
            b"\x05\x11\x07default\x06room-1\x09".to_vec(),
        ),
        (
            Command::CountMembers { room },
            b"\x05\x08\x07default\x06room-1".to_vec(),
        ),
    ] {
        let entry = Entry { at: 5, command };
        assert_eq!(entry.encode(), golden);
        assert_eq!(Entry::decode(golden.into()), Ok(entry));
    }
    let other = StateMachine::restore(Bytes::from_static(b"\x09")).unwrap_err();
    assert_eq!(other.to_string(), "unknown snapshot version 9");
}

/// A step: a session publishes its next number or one of the last ones again, or something else.
#[derive(Debug, Clone)]
enum Op {
    Publish {
        id: u8,
        back: u64,
    },
    Skip {
        id: u8,
        skip: u64,
    },
    QueryHeld {
        id: u8,
    },
    SetRetention {
        id: u8,
        messages: usize,
    },
    RemoveIdle {
        id: u8,
        age: u64,
    },
    Wait {
        ms: u64,
    },
    SetRoster {
        id: u8,
        version: u64,
        first: u16,
        len: u16,
    },
    ExpireRoster {
        id: u8,
        version: u64,
    },
    BeginClass {
        id: u8,
        age: u64,
    },
    CountMembers {
        id: u8,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let id = 0u8..6;
    prop_oneof![
        8 => (id.clone(), 0u64..4).prop_map(|(id, back)| Op::Publish { id, back }),
        1 => (id.clone(), 0u64..3).prop_map(|(id, skip)| Op::Skip { id, skip }),
        1 => id.clone().prop_map(|id| Op::QueryHeld { id }),
        1 => (id.clone(), 0usize..10).prop_map(|(id, messages)| Op::SetRetention { id, messages }),
        1 => (id, 0u64..700_000).prop_map(|(id, age)| Op::RemoveIdle { id, age }),
        2 => (0u64..400_000).prop_map(|ms| Op::Wait { ms }),
        2 => (0u8..6, 1u64..5, 0u16..9, 0u16..400)
            .prop_map(|(id, version, first, len)| Op::SetRoster { id, version, first, len }),
        1 => (0u8..6, 1u64..5).prop_map(|(id, version)| Op::ExpireRoster { id, version }),
        1 => (0u8..6).prop_map(|id| Op::CountMembers { id }),
        1 => (0u8..6, 0u64..9_000).prop_map(|(id, age)| Op::BeginClass { id, age }),
    ]
}

fn entries(ops: &[Op]) -> Vec<Entry> {
    let mut next: HashMap<u8, u64> = HashMap::new();
    let mut at = 1_000_000;
    ops.iter()
        .map(|op| {
            let command = match *op {
                Op::Wait { ms } => {
                    at += ms;
                    Command::QueryHeld {
                        room: room(0),
                        session: session(99),
                    }
                }
                Op::Publish { id, back } => {
                    let next = next.entry(id).or_insert(1);
                    let n = next.saturating_sub(back).max(1);
                    *next = (*next).max(n + 1);
                    Command::Publish(message(id, n))
                }
                Op::Skip { id, skip } => {
                    let next = next.entry(id).or_insert(1);
                    let first = *next;
                    *next += skip;
                    Command::Skip {
                        room: room(id % 2),
                        session: session(id),
                        first,
                        last: first + skip,
                    }
                }
                Op::QueryHeld { id } => Command::QueryHeld {
                    room: room(id % 2),
                    session: session(id),
                },
                Op::SetRetention { id, messages } => Command::SetRetention {
                    room: room(id % 2),
                    retention: Retention {
                        messages,
                        bytes: 500,
                        age: Duration::from_secs(60),
                    },
                },
                Op::SetRoster {
                    id,
                    version,
                    first,
                    len,
                } => Command::SetRoster {
                    room: room(id % 2),
                    roster: roster(id, version, first..first + len),
                },
                Op::ExpireRoster { id, version } => Command::ExpireRoster {
                    room: room(id % 2),
                    session: session(id),
                    version,
                },
                Op::CountMembers { id } => Command::CountMembers { room: room(id % 2) },
                Op::BeginClass { id, age } => Command::BeginClass {
                    room: room(id % 2),
                    after_ms: at - age,
                },
                Op::RemoveIdle { id, age } => Command::RemoveIdle {
                    room: room(id % 2),
                    unused_since: at - age,
                },
            };
            Entry { at, command }
        })
        .collect()
}

proptest! {
    /// The same entries give the same bytes, also if a snapshot replaces the first ones. The cost is right, and entries
    /// round-trip.
    #[test]
    fn the_same_entries_give_the_same_state(ops in vec(op(), 1..150), cut in 0usize..150) {
        let entries = entries(&ops);
        let cut = cut.min(entries.len());
        let mut whole = StateMachine::new(limits());
        let mut cut_at = None;
        let mut results = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            if index == cut {
                cut_at = Some(whole.snapshot());
            }
            prop_assert_eq!(Entry::decode(entry.encode()), Ok(entry.clone()));
            results.push(whole.apply(entry.clone()));
        }
        let snapshot = cut_at.unwrap_or_else(|| whole.snapshot());
        let mut restored = StateMachine::restore(snapshot.clone()).unwrap();
        prop_assert_eq!(restored.snapshot(), snapshot);
        for (entry, applied) in entries.iter().zip(&results).skip(cut) {
            prop_assert_eq!(&restored.apply(entry.clone()), applied);
        }
        prop_assert_eq!(restored.snapshot(), whole.snapshot());
        prop_assert_eq!(restored.cost(), whole.cost());
        let read = StateMachine::restore(whole.snapshot()).unwrap();
        prop_assert_eq!(read.cost(), whole.cost());
    }

    /// With duplicates at any time and under any leader's clock, no message has two sequence numbers as long as its room
    /// exists, and sequence numbers are consecutive.
    #[test]
    fn no_message_has_two_sequence_numbers(ops in vec(op(), 1..200)) {
        let mut machine = StateMachine::new(limits());
        let mut places: HashMap<(SessionId, u64), u64> = HashMap::new();
        let mut newest: HashMap<RoomName, u64> = HashMap::new();
        for entry in entries(&ops) {
            let applied = machine.apply(entry);
            if let Some(room) = applied.removed {
                places.retain(|(session, _), _| room != self::room(session.0[0] % 2));
            }
            for message in &applied.published {
                let seq = message.seq;
                if message.n > 0 {
                    prop_assert_eq!(places.insert((message.session, message.n), seq), None);
                }
                let newest = newest.entry(message.room.clone()).or_default();
                prop_assert!(seq == *newest + 1 || (seq > *newest && seq % MESSAGES_PER_GROUP == 1));
                *newest = seq;
            }
            if let Some(Answer::Acked { session, n, seq }) = applied.answer {
                prop_assert_eq!(places.get(&(session, n)), Some(&seq));
            }
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..300)) {
        let _ = Entry::decode(bytes.clone().into());
        let mut versioned = vec![2];
        versioned.extend(bytes);
        let _ = StateMachine::restore(versioned.into());
    }
}
