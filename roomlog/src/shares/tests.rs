//! A greedy tenant at the limits of a group, of which only the memory for rooms is scaled down.

use bytes::Bytes;
use longspan_proto::{
    control::{EventReport, RoomEvent},
    wire::envelope::{Envelope, MAX_BODY},
};

use super::*;
use crate::{Limits, state_machine::Entry};

const LOG_BYTES: usize = 32 << 20;

/// A state machine behind its leader's admission.
struct Group {
    state: StateMachine,
    shares: Shares,
    commands: u128,
}

impl Group {
    fn of(tenants: &[&str]) -> Group {
        let state = StateMachine::new(Limits {
            log_bytes: LOG_BYTES,
            ..Limits::default()
        });
        let tenants = tenants.iter().map(|&name| name.to_owned()).collect();
        let shares = Shares::count(
            &state,
            Tenancy {
                tenants,
                ..Tenancy::default()
            },
        );
        Group {
            state,
            shares,
            commands: 0,
        }
    }

    fn shared() -> Group {
        Group::of(&["greedy", "modest"])
    }

    /// Returns whether it is accepted. The leader's tick comes after every 100 commands.
    fn propose(&mut self, command: Command) -> bool {
        self.commands += 1;
        if self.commands.is_multiple_of(100) {
            self.shares = Shares::count(&self.state, self.shares.tenancy.clone());
            for command in self.shares.shed(&self.state) {
                self.apply(command);
            }
        }
        self.shares.admit(&self.state, &command).is_ok() && self.apply(command)
    }

    fn apply(&mut self, command: Command) -> bool {
        let entry = Entry::decode(Entry { at: 1, command }.encode()).unwrap();
        !matches!(self.state.apply(entry).answer, Some(Answer::Refused { .. }))
    }

    fn publish(&mut self, room: RoomName, class: Class, bytes: usize) -> bool {
        self.propose(Command::Publish(Envelope {
            room,
            session: SessionId(self.commands.to_be_bytes()),
            n: 1,
            class,
            topic: "t".into(),
            key: (class == Class::State).then(|| self.commands.to_string()),
            expected: None,
            revision: 0,
            from: self.commands.to_string(),
            recipient: None,
            at: 0,
            seq: 0,
            body: Bytes::from(vec![b'x'; bytes]),
        }))
    }

    /// Reports so many participants, whose names have 200 bytes.
    fn join(&mut self, room: RoomName, participants: usize) {
        let joined = |n| RoomEvent {
            identity: format!("u{n}"),
            name: "x".repeat(200),
            ..RoomEvent::default()
        };
        let report = EventReport {
            delay_ms: None,
            closed_ms: 0,
            session: vec![1; 16].into(),
            edge: "edge".into(),
            first: 1,
            events: (0..participants).map(joined).collect(),
        };
        assert!(self.propose(Command::journal(room, Change::Report(report))));
    }

    fn percent(&self, name: &str) -> u64 {
        let all = self.shares.report(&self.state);
        let usage = all.iter().find(|usage| usage.name == name).unwrap();
        assert_eq!(usage.largest_tenant, "greedy");
        usage.used * 100 / usage.limit
    }
}

fn room(tenant: &str, number: usize) -> RoomName {
    RoomName {
        tenant: tenant.parse().unwrap(),
        room: number.to_string().parse().unwrap(),
    }
}

// greedy: rooms per group
#[test]
fn rooms_are_left_for_other_tenants_if_there_are_any() {
    let fill = |group: &mut Group| {
        let opened = (0..).take_while(|n| group.publish(room("greedy", *n), Class::Log, 1));
        opened.count()
    };
    let (mut alone, mut group) = (Group::of(&["greedy"]), Group::shared());
    assert_eq!(fill(&mut alone), Limits::default().rooms);
    fill(&mut group);
    assert_eq!(group.percent("rooms per group"), 80);
    assert!(group.publish(room("greedy", 0), Class::Log, 1));
    assert!(group.publish(room("modest", 0), Class::Log, 1));
}

// greedy: bytes per group
#[test]
fn state_is_refused_beyond_the_share() {
    let mut group = Group::shared();
    let mut rooms = (0..100).cycle();
    while group.publish(
        room("greedy", rooms.next().unwrap()),
        Class::State,
        MAX_BODY,
    ) {}
    assert!((79..=81).contains(&group.percent("bytes per group")));
    assert!(group.publish(room("modest", 0), Class::State, MAX_BODY));
}

#[test]
fn retained_messages_give_way_only_in_the_largest_tenant() {
    let (mut group, modest) = (Group::shared(), room("modest", 0));
    for _ in 0..10 {
        assert!(group.publish(modest.clone(), Class::Log, 100));
    }
    for n in 0..LOG_BYTES / MAX_BODY * 5 / 4 {
        assert!(group.publish(room("greedy", n % 50), Class::Log, MAX_BODY));
    }
    assert_eq!(group.state.room(&modest).unwrap().first_retained(), 1);
    let max = group.state.max_retention();
    assert!(group.state.rooms().all(|(_, room)| room.retention() == max));
}

// greedy: bytes of journals
#[test]
fn journals_are_evicted_from_the_largest_tenant() {
    let mut group = Group::shared();
    // The state machine would remove the largest journal.
    group.join(room("modest", 0), 100);
    for n in 0..MAX_JOURNAL_BYTES / 40_000 * 5 / 4 {
        group.join(room("greedy", n), 50);
    }
    assert!(group.state.journal(&room("modest", 0)).is_some());
    assert!((79..=87).contains(&group.percent("bytes of journals")));
}
