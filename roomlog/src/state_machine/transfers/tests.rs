use longspan_proto::{
    ids::{NodeId, Room as Name, SessionId, Tenant},
    wire::{
        envelope::{Class, Envelope},
        room::Answer,
        roster::Roster,
        transfer::PART,
    },
};
use proptest::{collection::vec, prelude::*};

use super::{
    super::{super::Limits, Applied, Entry},
    *,
};

const HERE: LogId = LogId { group: 1, era: 1 };

fn room(id: u8) -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Name::new(&format!("room-{id}")).unwrap(),
    }
}

fn to(transfer_id: u64) -> TransferTarget {
    TransferTarget {
        transfer_id,
        group: 2,
        nodes: vec![NodeId::new("relay-4").unwrap()],
    }
}

fn message(n: u64) -> Envelope {
    let state = n.is_multiple_of(2);
    Envelope {
        room: room(0),
        session: SessionId([7; 16]),
        n,
        class: if state { Class::State } else { Class::Log },
        topic: "t".into(),
        key: state.then(|| format!("k{n}")),
        expected: None,
        revision: 0,
        from: "m".into(),
        recipient: None,
        at: 0,
        seq: 0,
        body: vec![n as u8; 40].into(),
    }
}

fn apply(machine: &mut StateMachine, at: u64, command: Command) -> Applied {
    let entry = Entry { at, command };
    let read = Entry::decode(entry.encode()).unwrap();
    assert_eq!(read, entry);
    let applied = machine.apply(read);
    let again = StateMachine::restore(machine.snapshot()).unwrap();
    assert_eq!(again.snapshot(), machine.snapshot());
    assert_eq!(again.cost(), machine.cost());
    applied
}

fn publish(machine: &mut StateMachine, n: u64) -> Applied {
    apply(machine, 1_000, Command::Publish(message(n)))
}

fn seq(applied: &Applied) -> u64 {
    match applied.answer {
        Some(Answer::Acked { seq, .. }) => seq,
        ref other => panic!("{other:?}"),
    }
}

fn close(machine: &mut StateMachine, transfer_id: u64) {
    let (room, to) = (room(0), to(transfer_id));
    let log = HERE;
    apply(machine, 1_000, Command::Close { room, to, log });
}

fn act(
    machine: &mut StateMachine,
    command: fn(RoomName, u64) -> Command,
    transfer_id: u64,
) -> Applied {
    apply(machine, 1_000, command(room(0), transfer_id))
}

fn reopen(room: RoomName, transfer_id: u64) -> Command {
    Command::Reopen { room, transfer_id }
}
fn release(room: RoomName, transfer_id: u64) -> Command {
    Command::Release { room, transfer_id }
}
fn confirm(room: RoomName, transfer_id: u64) -> Command {
    Command::Confirm { room, transfer_id }
}
fn open(room: RoomName, transfer_id: u64) -> Command {
    Command::Open { room, transfer_id }
}
fn drop(room: RoomName, transfer_id: u64) -> Command {
    Command::Drop { room, transfer_id }
}

fn part(
    machine: &mut StateMachine,
    at: u64,
    transfer_id: u64,
    index: u64,
    last: bool,
    bytes: Bytes,
) -> Applied {
    let room = room(0);
    let part = Command::Part {
        room,
        transfer_id,
        index,
        last,
        bytes,
    };
    apply(machine, at, part)
}

/// Sends a closed room in parts of this size.
fn copy_room(from: &StateMachine, machine: &mut StateMachine, transfer_id: u64, size: usize) {
    let whole = from.export(&room(0)).expect("it is closed");
    let count = whole.len().div_ceil(size) as u64;
    for (index, bytes) in (0..).zip(whole.chunks(size)) {
        let last = index + 1 == count;
        part(
            machine,
            1_000,
            transfer_id,
            index,
            last,
            Bytes::copy_from_slice(bytes),
        );
    }
}

fn two() -> (StateMachine, StateMachine) {
    let machine = || StateMachine::new(Limits::default());
    (machine(), machine())
}

#[test]
fn a_transferred_room_continues_in_the_other_group() {
    let (mut a, mut b) = two();
    for n in 1..=5 {
        publish(&mut a, n);
    }
    let roster = Roster {
        session: SessionId([9; 16]),
        version: 3,
        whole: true,
        count: 1,
        joins: 1,
        leaves: 0,
        names: vec!["anna".into()],
    };
    let present = Command::SetRoster {
        room: room(0),
        roster,
    };
    apply(&mut a, 1_000, present);
    let before = a.room(&room(0)).unwrap().snapshot();
    close(&mut a, 7);
    // A closed room does not change, and nothing is answered.
    let held = publish(&mut a, 6);
    assert!(held.room_closed && held.answer.is_none() && held.published.is_empty());
    let lapse = Command::ExpireRoster {
        room: room(0),
        session: SessionId([9; 16]),
        version: 3,
    };
    assert!(apply(&mut a, 60_000, lapse).published.is_empty());
    assert_eq!(a.room(&room(0)).unwrap().snapshot(), before);

    copy_room(&a, &mut b, 7, 50);
    assert_eq!(b.transfer_status(&room(0), 7), TransferStatus::Complete);
    assert!(b.room(&room(0)).is_none(), "it is not served yet");
    assert!(publish(&mut b, 6).room_closed);
    assert_eq!(act(&mut a, release, 7).removed, Some(room(0)));
    assert_eq!(a.location(&room(0)), RoomLocation::Transferred(&to(7)));
    assert_eq!(a.unconfirmed_transfers().count(), 1);
    act(&mut b, open, 7);
    act(&mut a, confirm, 7);
    assert_eq!(a.unconfirmed_transfers().count(), 0);

    assert_eq!(b.room(&room(0)).unwrap().snapshot(), before);
    assert_eq!(
        b.transfer_source(&room(0)),
        Some(TransferSource {
            transfer_id: 7,
            log: HERE
        })
    );
    assert_eq!(
        seq(&publish(&mut b, 5)),
        5,
        "a duplicate of a message in the other group"
    );
    assert_eq!(seq(&publish(&mut b, 6)), before.seq + 1);
    assert!(publish(&mut a, 7).room_closed, "it was transferred");
    assert_eq!(
        b.room(&room(0)).unwrap().roster_version(SessionId([9; 16])),
        3
    );

    // Back again: it keeps the id of its first log.
    close(&mut b, 8);
    copy_room(&b, &mut a, 8, PART);
    act(&mut b, release, 8);
    act(&mut a, open, 8);
    assert_eq!(
        a.transfer_source(&room(0)),
        Some(TransferSource {
            transfer_id: 8,
            log: HERE
        })
    );
    assert_eq!(seq(&publish(&mut a, 7)), before.seq + 2);
}

#[test]
fn a_cancelled_transfer_changes_nothing_and_does_not_begin_again() {
    let (mut a, mut b) = two();
    publish(&mut a, 1);
    close(&mut a, 7);
    copy_room(&a, &mut b, 7, PART);
    act(&mut a, reopen, 7);
    assert_eq!(seq(&publish(&mut a, 2)), 2);
    // Late commands of the transfer have no effect.
    act(&mut a, release, 7);
    close(&mut a, 7);
    assert_eq!(seq(&publish(&mut a, 3)), 3);
    // The target group keeps the parts until it is told to drop them.
    assert_eq!(
        a.unconfirmed_transfers().collect::<Vec<_>>(),
        [(&room(0), &to(7), false)]
    );
    act(&mut b, drop, 7);
    assert_eq!(b.transfer_status(&room(0), 7), TransferStatus::Parts(0));
    act(&mut b, open, 7);
    assert_eq!(b.location(&room(0)), RoomLocation::Unknown);
    assert_eq!(b.cost(), 0);
    act(&mut a, confirm, 7);
    assert_eq!(a.unconfirmed_transfers().count(), 0);
    // A transfer that was cancelled before it began does not begin. The next one may.
    act(&mut a, reopen, 8);
    close(&mut a, 8);
    assert_eq!(seq(&publish(&mut a, 4)), 4);
    close(&mut a, 9);
    assert!(publish(&mut a, 5).room_closed);
}

#[test]
fn an_incoming_room_is_neither_created_nor_transferred() {
    let (mut a, mut b) = two();
    publish(&mut a, 1);
    close(&mut a, 7);
    copy_room(&a, &mut b, 7, PART);
    act(&mut a, release, 7);
    // The controllers already want the next transfer.
    close(&mut b, 8);
    act(&mut b, reopen, 8);
    assert_eq!(b.location(&room(0)), RoomLocation::Incoming);
    act(&mut b, open, 7);
    assert_eq!(seq(&publish(&mut b, 2)), 2);
}

#[test]
fn parts_are_accepted_in_order_and_incomplete_rooms_expire() {
    let (mut a, mut b) = two();
    publish(&mut a, 1);
    close(&mut a, 7);
    let whole = a.export(&room(0)).unwrap();
    let piece = |from, to| whole.slice(from..to);
    part(&mut b, 1_000, 7, 1, false, piece(10, 20));
    assert_eq!(
        b.transfer_status(&room(0), 7),
        TransferStatus::Parts(0),
        "the first is missing"
    );
    part(&mut b, 1_000, 7, 0, false, piece(0, 10));
    part(&mut b, 1_000, 7, 0, false, piece(0, 10));
    assert_eq!(
        b.transfer_status(&room(0), 7),
        TransferStatus::Parts(1),
        "once"
    );
    act(&mut b, open, 7);
    assert_eq!(
        b.location(&room(0)),
        RoomLocation::Incoming,
        "not all is there"
    );
    part(&mut b, 1_000, 6, 0, true, piece(0, 10));
    assert_eq!(
        b.transfer_status(&room(0), 7),
        TransferStatus::Parts(1),
        "a part of an earlier transfer"
    );
    assert!(matches!(
        b.transfer_status(&room(0), 6),
        TransferStatus::Refused(_)
    ));
    // A later transfer replaces it.
    part(&mut b, 2_000, 9, 0, false, piece(0, 10));
    assert_eq!(b.transfer_status(&room(0), 9), TransferStatus::Parts(1));
    // No part for a minute of the log's time.
    let nothing = Command::Drop {
        room: room(1),
        transfer_id: 1,
    };
    apply(&mut b, 2_000 + PARTS_AGE - 1, nothing.clone());
    assert_eq!(b.transfer_status(&room(0), 9), TransferStatus::Parts(1));
    apply(&mut b, 2_000 + PARTS_AGE, nothing);
    assert_eq!(b.location(&room(0)), RoomLocation::Unknown);
    assert_eq!(b.cost(), 0);
}

#[test]
fn refused_rooms_name_the_reason() {
    let (mut a, mut b) = two();
    let why = |applied: Applied| match applied.answer {
        Some(Answer::Refused { message, .. }) => message,
        other => panic!("{other:?}"),
    };
    let odd = part(&mut b, 0, 7, 0, true, Bytes::from_static(b"\x09"));
    assert_eq!(why(odd), "cannot decode the room: unknown room version 9");
    assert_eq!(b.location(&room(0)), RoomLocation::Unknown);
    // The limits of rooms and of bytes.
    publish(&mut a, 1);
    close(&mut a, 7);
    let whole = a.export(&room(0)).unwrap();
    let mut few = StateMachine::new(Limits {
        rooms: 1,
        ..Limits::default()
    });
    let mut other = message(1);
    other.room = room(1);
    apply(&mut few, 0, Command::Publish(other));
    let full = why(part(&mut few, 0, 7, 0, true, whole.clone()));
    assert_eq!(full, "this node has reached its limit of 1 rooms");
    let mut small = StateMachine::new(Limits {
        log_bytes: 100,
        ..Limits::default()
    });
    let full = why(part(&mut small, 0, 7, 0, true, whole));
    assert!(full.contains("its limit of 100 bytes"), "{full}");
    assert_eq!(small.cost(), 0);
    // The limit of incoming rooms.
    for id in 1..=MAX_TRANSFERS as u8 {
        let begin = Command::Part {
            room: room(id),
            transfer_id: 1,
            index: 0,
            last: false,
            bytes: Bytes::from_static(b"x"),
        };
        assert!(apply(&mut b, 0, begin).answer.is_none());
    }
    let full = why(part(&mut b, 0, 7, 0, false, Bytes::from_static(b"x")));
    assert_eq!(full, "the limit of 64 incoming rooms is reached");
}

#[test]
fn a_transferred_room_replaces_an_older_copy_and_its_record_expires_after_a_day() {
    let (mut a, mut b) = two();
    publish(&mut a, 1);
    publish(&mut a, 2);
    // An edge without news of the room created it there.
    publish(&mut b, 1);
    close(&mut a, 7);
    copy_room(&a, &mut b, 7, PART);
    act(&mut a, release, 7);
    assert_eq!(act(&mut b, open, 7).removed, Some(room(0)));
    assert_eq!(seq(&publish(&mut b, 3)), 3);
    let ask = |at, machine: &mut StateMachine| {
        let (room, session) = (room(0), SessionId([7; 16]));
        apply(machine, at, Command::QueryHeld { room, session }).room_closed
    };
    // The record does not expire before the target group has confirmed.
    assert!(ask(1_000 + 2 * TRANSFERRED_AGE, &mut a));
    act(&mut a, confirm, 7);
    assert!(!ask(1_000 + 2 * TRANSFERRED_AGE, &mut a));
}

/// A step of one of two groups. Drivers may take them in any order, late, and repeatedly.
#[derive(Debug, Clone, Copy)]
enum Op {
    Publish(usize),
    Close(usize),
    Reopen(usize, u64),
    Copy(usize),
    Release(usize),
    Open(usize, u64),
    Drop(usize, u64),
    Confirm(usize, u64),
}

fn op() -> impl Strategy<Value = Op> {
    let at = 0usize..2;
    prop_oneof![
        6 => at.clone().prop_map(Op::Publish),
        3 => at.clone().prop_map(Op::Close),
        1 => (at.clone(), 0u64..3).prop_map(|(at, back)| Op::Reopen(at, back)),
        4 => at.clone().prop_map(Op::Copy),
        3 => at.clone().prop_map(Op::Release),
        4 => (at.clone(), 0u64..3).prop_map(|(at, back)| Op::Open(at, back)),
        1 => (at.clone(), 0u64..3).prop_map(|(at, back)| Op::Drop(at, back)),
        2 => (at, 0u64..3).prop_map(|(at, back)| Op::Confirm(at, back)),
    ]
}

proptest! {
    /// At most one group serves the room, and its sequence numbers continue, if drivers keep the rules: release after all
    /// parts have arrived, open after the release, drop after the cancellation.
    #[test]
    fn at_most_one_group_serves_a_room(ops in vec(op(), 1..120)) {
        let (a, b) = two();
        let mut groups = [a, b];
        let (mut transfer_id, mut next, mut newest) = (0u64, 1u64, 0u64);
        let mut home = 0;
        for op in ops {
            match op {
                Op::Publish(at) => {
                    // Edges ask where they were told that the room is.
                    if at == home {
                        let applied = publish(&mut groups[at], next);
                        if !applied.room_closed {
                            prop_assert_eq!(seq(&applied), newest + 1);
                            (next, newest) = (next + 1, newest + 1);
                        }
                    }
                }
                Op::Close(at) => {
                    if at == home {
                        transfer_id += 1;
                        close(&mut groups[at], transfer_id);
                    }
                }
                // A group that never had the room has nothing to take back.
                Op::Reopen(at, back) => {
                    if at == home || groups[at].location(&room(0)) != RoomLocation::Unknown {
                        act(&mut groups[at], reopen, transfer_id.saturating_sub(back));
                    }
                }
                Op::Copy(at) => {
                    let leaving = groups[at].closed_rooms().map(|(_, to)| to.transfer_id).next();
                    if let Some(transfer_id) = leaving {
                        let [a, b] = &mut groups;
                        match at {
                            0 => copy_room(a, b, transfer_id, 64),
                            _ => copy_room(b, a, transfer_id, 64),
                        }
                    }
                }
                Op::Release(at) => {
                    let leaving = groups[at].closed_rooms().map(|(_, to)| to.transfer_id).next();
                    if let Some(transfer_id) = leaving
                        && groups[1 - at].transfer_status(&room(0), transfer_id) == TransferStatus::Complete
                    {
                        act(&mut groups[at], release, transfer_id);
                        home = 1 - at;
                    }
                }
                Op::Open(at, back) => {
                    let of = transfer_id.saturating_sub(back);
                    let told = groups[1 - at].unconfirmed_transfers().any(|(_, to, gone)| gone && to.transfer_id == of);
                    if told { act(&mut groups[at], open, of); }
                }
                Op::Drop(at, back) => {
                    let of = transfer_id.saturating_sub(back);
                    let told = groups[1 - at].unconfirmed_transfers().any(|(_, to, gone)| !gone && to.transfer_id == of);
                    if told { act(&mut groups[at], drop, of); }
                }
                Op::Confirm(at, back) => {
                    let of = transfer_id.saturating_sub(back);
                    let open = groups[1 - at].transfer_status(&room(0), of) == TransferStatus::Open;
                    let went = groups[at].unconfirmed_transfers().any(|(_, to, gone)| gone && to.transfer_id == of);
                    if !went || open { act(&mut groups[at], confirm, of); }
                }
            }
            let serve = groups.iter().filter(|g| g.location(&room(0)) == RoomLocation::Served);
            prop_assert!(serve.count() <= 1);
            let held: Vec<u64> = groups.iter().filter_map(|g| Some(g.room(&room(0))?.seq())).collect();
            prop_assert!(held.iter().all(|seq| *seq == newest));
        }
    }
}
