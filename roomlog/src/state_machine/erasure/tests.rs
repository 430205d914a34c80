use bytes::Bytes;
use longspan_proto::{
    control::{EventReport, RoomEvent, journal_change::Change},
    ids::{NodeId, SessionId},
    wire::{
        envelope::Class,
        roster::Roster,
        transfer::{LogId, TransferTarget},
    },
};

use super::*;
use crate::{
    Limits, is_placeholder,
    state_machine::{Applied, Command, Entry},
};

const CUT_OFF: u64 = 10_000;

fn name(text: &str) -> RoomName {
    let (tenant, room) = text.split_once('/').unwrap();
    RoomName {
        tenant: tenant.parse().unwrap(),
        room: room.parse().unwrap(),
    }
}

fn erasure(room: &str, identity: &str) -> Erasure {
    Erasure {
        tenant: "north".into(),
        room: room.into(),
        identity: identity.into(),
        before_ms: CUT_OFF,
        only_messages: false,
    }
}

struct Group {
    machine: StateMachine,
    now_ms: u64,
    sessions: u8,
}

impl Group {
    fn new() -> Group {
        Group {
            machine: StateMachine::new(Limits::default()),
            now_ms: 1_000,
            sessions: 0,
        }
    }

    /// Continues from a snapshot, as a new member would.
    fn apply(&mut self, command: Command) -> Applied {
        let at = self.now_ms;
        let applied = (self.machine).apply(Entry::decode(Entry { at, command }.encode()).unwrap());
        let restored = StateMachine::restore(self.machine.snapshot()).unwrap();
        assert_eq!(restored.cost(), self.machine.cost());
        self.machine = restored;
        applied
    }

    fn session(&mut self) -> SessionId {
        self.sessions += 1;
        SessionId([self.sessions; 16])
    }

    fn say(&mut self, room: &str, from: &str, key: Option<&str>, body: &str) {
        let message = Envelope {
            room: name(room),
            session: self.session(),
            n: 1,
            class: key.map_or(Class::Log, |_| Class::State),
            topic: "topic".into(),
            key: key.map(str::to_owned),
            expected: None,
            revision: 0,
            from: from.into(),
            recipient: None,
            at: 0,
            seq: 0,
            body: Bytes::from(body.to_owned()),
        };
        assert_eq!(self.apply(Command::Publish(message)).published.len(), 1);
    }

    /// Reports a join at this time, with a stream of the same name; and with `leaves` their ends, now.
    fn visit(&mut self, room: &str, identity: &str, at_ms: u64, leaves: bool) {
        let event = |(stream, ends): (&str, bool)| RoomEvent {
            identity: identity.into(),
            name: identity.to_uppercase(),
            stream: stream.into(),
            ends,
            at_ms: if ends { self.now_ms } else { at_ms },
            ..RoomEvent::default()
        };
        let steps = [("", false), (identity, false), (identity, true), ("", true)];
        let events = steps.into_iter().filter(|(_, ends)| leaves || !ends);
        let report = EventReport {
            delay_ms: None,
            closed_ms: 0,
            events: events.map(event).collect(),
            session: self.session().0.to_vec().into(),
            edge: "edge".into(),
            first: 1,
        };
        self.apply(Command::journal(name(room), Change::Report(report)));
    }

    /// Also checks that a second time changes nothing.
    fn erase(&mut self, erasure: &Erasure) -> Vec<Envelope> {
        assert!(self.machine.erasable(erasure, Rules::Basic).items > 0);
        let published = self.apply(Command::Erase(erasure.clone())).published;
        assert_eq!(self.machine.erasable(erasure, Rules::Basic).items, 0);
        let before = self.machine.snapshot();
        assert_eq!(self.apply(Command::Erase(erasure.clone())).published, []);
        assert_eq!(self.machine.snapshot(), before);
        published
    }

    /// Whether the stored state has this text, in any case.
    fn has(&self, text: &str) -> bool {
        let bytes = self.machine.snapshot();
        String::from_utf8_lossy(&bytes)
            .to_lowercase()
            .contains(text)
    }

    fn journal(&self, room: &str) -> &Journal {
        self.machine.journal(&name(room)).unwrap()
    }
}

#[test]
fn a_late_erasure_of_a_tenant_leaves_its_successor_and_other_tenants() {
    let mut group = Group::new();
    for (room, who) in [
        ("north/math", "old-1"),
        ("north/art", "old-2"),
        ("south/math", "sam"),
    ] {
        group.say(room, who, None, who);
        group.say(room, "", Some("board/page"), who);
        group.visit(room, who, 1_000, room != "north/art");
    }
    group.now_ms = CUT_OFF;
    group.say("north/math", "zoe", None, "new chat");
    group.say("north/math", "zoe", Some("hand/zoe"), "new hand");
    group.visit("north/math", "zoe", CUT_OFF, false);

    let published = group.erase(&erasure("", ""));
    assert!(published.len() == 2 && published.iter().all(is_placeholder));
    assert!(!group.has("old-"));
    let keys = |room| group.machine.room(&name(room)).unwrap().snapshot().keys;
    assert_eq!((keys("north/math").len(), keys("south/math").len()), (1, 1));
    assert!(group.has("new chat") && group.has("new hand") && group.has("sam"));
    assert_eq!(group.journal("north/math").events_after(0).count(), 2);
    assert!(group.journal("north/math").is_present("zoe"));
    let art = group.journal("north/art");
    assert!(art.is_empty() && !art.is_pending());

    // An edge that was cut off reports an earlier visit.
    group.visit("north/art", "old-3", 2_000, true);
    assert!(!group.has("old-"));
}

#[test]
fn a_participant_is_erased_among_the_messages_and_events_of_others() {
    let mut group = Group::new();
    let roster = |version, names: &[&str]| Command::SetRoster {
        room: name("north/math"),
        roster: Roster {
            session: SessionId([99; 16]),
            version,
            whole: true,
            count: names.len() as u64,
            joins: 2,
            leaves: version - 1,
            names: names.iter().map(|&name| name.into()).collect(),
        },
    };
    group.say("north/math", "ben", None, "first");
    group.apply(roster(1, &["anna", "ben"]));
    group.say("north/math", "anna", None, "my phone number");
    group.say("north/math", "anna", Some("quiz/7"), "my answer");
    group.say("north/math", "li", Some("stage/anna"), "{}");
    group.say("north/math", "li", Some("stage/ben"), "{}");
    group.say("north/math", "ben", None, "last");
    group.apply(roster(2, &["ben"]));
    group.visit("north/math", "anna", 1_000, true);
    group.visit("north/math", "ben", 1_000, false);
    let events = group.journal("north/math").events_after(0).count();

    group.erase(&erasure("math", "anna"));
    assert!(!group.has("anna") && !group.has("my "));
    assert!(group.has("first") && group.has("last"));
    let room = group.machine.room(&name("north/math")).unwrap().snapshot();
    let keys = room
        .keys
        .iter()
        .filter_map(|message| message.key.as_deref());
    assert_eq!(Vec::from_iter(keys), ["presence/ben", "stage/ben"]);
    let seqs = room.history.iter().map(|message| message.seq);
    assert!(seqs.eq(1..=room.seq));
    assert_eq!(group.journal("north/math").events_after(0).count(), events);
    assert_eq!(group.journal("north/math").attendees_after("").count(), 1);

    // A participant who is connected stays present, from the cut-off on.
    let ben = erasure("", "ben");
    assert_eq!(
        group.machine.erasable(&ben, Rules::Basic).connected,
        ["math"]
    );
    group.erase(&ben);
    let attendee = group.journal("north/math").attendees_after("").next();
    assert_eq!(attendee.unwrap().first_joined_ms, CUT_OFF);
    assert!(group.has("presence/ben") && !group.has("first"));
}

#[test]
fn a_class_that_starts_empty_keeps_the_journal() {
    let mut group = Group::new();
    group.say("north/math", "anna", Some("hand/anna"), "raised");
    group.visit("north/math", "anna", 1_000, true);
    group.erase(&Erasure {
        only_messages: true,
        ..erasure("math", "")
    });
    assert!(!group.has("raised"));
    assert_eq!(group.journal("north/math").attendees_after("").count(), 1);
}

#[test]
fn a_late_erasure_covers_a_held_room_whose_policy_was_reset() {
    let (mut group, room) = (Group::new(), name("north/math"));
    group.apply(Command::Hold {
        room: room.clone(),
        until: 100 * CUT_OFF,
    });
    group.say("north/math", "", None, "welcome");
    group.now_ms = 2 * CUT_OFF;
    let retention = group.machine.max_retention();
    group.apply(Command::SetRetention { room, retention });
    group.erase(&erasure("", ""));
    assert!(!group.has("welcome"));
    let last_used = group.machine.last_used().map(|(_, at)| at);
    assert_eq!(Vec::from_iter(last_used), [group.now_ms]);
}

#[test]
fn a_room_that_is_being_transferred_is_erased_when_it_has_arrived() {
    let (mut source, mut target, all) = (Group::new(), Group::new(), erasure("", ""));
    let (room, transfer_id) = (name("north/math"), 1);
    source.say("north/math", "anna", None, "hello");
    source.visit("north/math", "anna", 1_000, true);
    source.apply(Command::Close {
        room: room.clone(),
        to: TransferTarget {
            transfer_id,
            group: 2,
            nodes: vec![NodeId::new("relay-4").unwrap()],
        },
        log: LogId { group: 1, era: 1 },
    });
    let bytes = source.machine.export(&room).unwrap();
    source.apply(Command::Erase(all.clone()));
    assert_eq!(source.machine.export(&room).unwrap(), bytes);
    target.apply(Command::Part {
        room: room.clone(),
        transfer_id,
        index: 0,
        last: true,
        bytes,
    });
    assert!(source.machine.is_transferring(&all) && target.machine.is_transferring(&all));
    assert!(!target.machine.is_transferring(&erasure("art", "")));

    target.apply(Command::Open { room, transfer_id });
    assert!(target.has("anna") && !target.machine.is_transferring(&all));
    target.erase(&all);
    assert!(!target.has("anna"));
}

#[test]
fn the_command_has_these_bytes() {
    let command = Command::Erase(erasure("a", "b"));
    let bytes = Entry { at: 1, command }.encode();
    assert_eq!(
        &bytes[..],
        b"\x01\x10\x10\x0a\x05north\x12\x01a\x1a\x01b\x20\x90\x4e"
    );
}
