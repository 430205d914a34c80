mod clearing;

use std::collections::BTreeMap;

use bytes::Bytes;
use ciborium::{Value, cbor};
use longspan_proto::{
    control::{Erasure, Tenancy},
    ids::{RoomName, SessionId},
    wire::{
        envelope::Class,
        room::Answer,
        roster::Roster,
        transfer::{LogId, PART, TransferTarget},
    },
};

use super::*;
use crate::{Limits, state_machine::Entry};

fn room() -> RoomName {
    RoomName {
        tenant: "north".parse().unwrap(),
        room: "math".parse().unwrap(),
    }
}

struct Leader {
    state: StateMachine,
    /// It applies its commands under the basic rules, as stored logs have them.
    is_basic: bool,
    backbone: Version,
    n: u64,
}

impl Leader {
    fn new() -> Leader {
        Leader {
            state: StateMachine::new(Limits::default()),
            is_basic: false,
            backbone: CURRENT,
            n: 0,
        }
    }

    fn basic() -> Leader {
        Leader {
            is_basic: true,
            ..Leader::new()
        }
    }

    /// Proposes all before it applies any. Returns the refusals.
    fn run(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<String> {
        let shares = Shares::count(&self.state, Tenancy::default());
        let proposed = |command| match self.is_basic {
            true => command,
            false => choose(&self.state, &shares, || self.backbone, command),
        };
        let mut refusals = Vec::new();
        for command in Vec::from_iter(commands.into_iter().map(proposed)) {
            let entry = Entry::decode(Entry { at: 1, command }.encode()).unwrap();
            if let Some(Answer::Refused { slug, .. }) = self.state.apply(entry).answer {
                refusals.push(slug);
            }
        }
        refusals
    }

    fn message(&mut self, from: &str, key: &str, body: Vec<u8>) -> Command {
        self.n += 1;
        Command::Publish(Envelope {
            room: room(),
            session: SessionId([1; 16]),
            n: self.n,
            class: Class::State,
            topic: "t".into(),
            key: Some(key.into()),
            expected: None,
            revision: 0,
            from: from.into(),
            recipient: None,
            at: 0,
            seq: 0,
            body: body.into(),
        })
    }

    /// Returns whether it was accepted.
    fn set(&mut self, from: &str, key: &str, body: Vec<u8>) -> bool {
        let message = self.message(from, key, body);
        self.run([message]).is_empty()
    }

    /// Writes keys in bursts until one is refused. Returns how many were accepted, and the refusal.
    fn fill(&mut self, from: &str, prefix: &str, bytes: usize) -> (usize, String) {
        let mut accepted = 0;
        loop {
            let write = |_| self.message(from, &format!("{prefix}{:06}", self.n), vec![1; bytes]);
            let burst = Vec::from_iter((0..200).map(write));
            let mut refusals = self.run(burst);
            accepted += 200 - refusals.len();
            if let Some(refusal) = refusals.pop() {
                return (accepted, refusal);
            }
        }
    }

    fn fill_everything(&mut self, bytes: usize) {
        for member in ["li", "a", "b", "c", "d", "e"] {
            self.fill(member, "vote/", bytes);
        }
        for prefix in [
            "board/ink/1/",
            "hand/",
            "breakout/to/",
            "room/chat/",
            "poll/",
            "stage/",
        ] {
            assert!(self.fill("li", prefix, bytes).0 > 100, "{prefix}");
        }
    }

    fn restart(&mut self) {
        let restored = StateMachine::restore(self.state.snapshot()).unwrap();
        assert_eq!(restored.cost(), self.state.cost());
        self.state = restored;
    }

    fn keys(&self) -> BTreeMap<String, Bytes> {
        let keys = self.state.room(&room()).unwrap().snapshot().keys;
        keys.into_iter()
            .map(|it| (it.key.unwrap(), it.body))
            .collect()
    }

    fn erase(&mut self, identity: &str, before_ms: u64) {
        self.run([Command::Erase(Erasure {
            tenant: "north".into(),
            identity: identity.into(),
            before_ms,
            ..Erasure::default()
        })]);
    }
}

fn body(value: Result<Value, ciborium::value::Error>) -> Vec<u8> {
    let mut out = Vec::new();
    ciborium::into_writer(&value.unwrap(), &mut out).unwrap();
    out
}

#[test]
fn a_room_that_is_full_under_the_basic_rules_gets_the_budget_for_strokes() {
    let mut it = Leader::basic();
    assert_eq!(
        it.fill("li", "board/stroke/1/", 9),
        (2_000, "member_full".into())
    );
    assert!(!it.set("li", "board/page", vec![1]));
    it.restart();
    it.is_basic = false;
    assert_eq!(
        it.fill("li", "board/ink/1/", 9),
        (8_000, "room_full".into())
    );
    assert_eq!(it.fill("li", "app/", 9), (2_000, "member_full".into()));
    it.restart();
    assert!(it.set("li", "board/stroke/1/000000", vec![2; 99]));
    assert!(it.set("li", "board/stroke/1/000000", Vec::new()));
    assert_eq!(it.fill("ben", "board/ink/2/", 9).0, 1);
}

#[test]
fn a_burst_across_the_general_limit_loses_no_stroke() {
    let filled = Leader::new().fill("li", "board/ink/1/", 16_000);
    assert_eq!(filled, ((8 << 20) / 16_181, "room_full".into()));
}

#[test]
fn strokes_leave_a_part_of_the_groups_memory() {
    let mut it = Leader::new();
    it.state = StateMachine::new(Limits {
        log_bytes: 4 << 20,
        ..Limits::default()
    });
    assert!(it.fill("li", "board/ink/1/", 1_000).0 > 2_000);
    assert!(it.set("li", "poll/open", vec![1; 16_000]));
}

#[test]
fn a_class_is_controlled_in_a_room_that_is_full_of_keys_or_bytes() {
    for bytes in [1, 2_000] {
        let mut it = Leader::new();
        it.fill_everything(bytes);
        for key in [
            "board/page",
            "board/view",
            "room/chat",
            "room/mute",
            "poll/open",
            "poll/count",
            "breakout/open",
        ] {
            assert!(it.set("li", key, vec![1; 16_000]), "{key}");
        }
        let names = Vec::from_iter((0..500).map(|id| format!("m{id:03}")));
        let roster = Roster {
            session: SessionId([2; 16]),
            whole: true,
            joins: 500,
            leaves: 0,
            version: 1,
            count: 500,
            names,
        };
        it.run([Command::SetRoster {
            room: room(),
            roster,
        }]);
        it.restart();
        assert!(it.keys().contains_key("presence/m499"));
        let messages = it.keys().len() + it.state.limits().history_messages;
        assert!(messages <= 32 << 10, "what an edge loads");
    }
}

#[test]
fn a_large_room_moves_only_under_the_classroom_rules() {
    let (mut source, transfer_id) = (Leader::new(), 1);
    source.fill_everything(1);
    let to = TransferTarget {
        transfer_id,
        group: 2,
        nodes: vec!["relay".parse().unwrap()],
    };
    let log = LogId { group: 1, era: 1 };
    source.run([Command::Close {
        room: room(),
        to,
        log,
    }]);
    let exported = source.state.export(&room()).unwrap();
    for mut target in [Leader::basic(), Leader::new()] {
        let mut refusals = Vec::new();
        for (index, bytes) in exported.chunks(PART).enumerate() {
            refusals.extend(target.run([Command::Part {
                room: room(),
                transfer_id,
                index: index as u64,
                last: (index + 1) * PART >= exported.len(),
                bytes: exported.slice_ref(bytes),
            }]));
        }
        target.restart();
        target.run([Command::Open {
            room: room(),
            transfer_id,
        }]);
        match target.is_basic {
            false => assert!(target.keys() == source.keys()),
            true => assert_eq!(refusals, ["not_moved"]),
        }
    }
}

#[test]
fn an_erasure_removes_every_mention_and_leaves_the_others_muted() {
    let mut it = Leader::basic();
    let mute = |except: &[&str]| body(cbor!({"all" => true, "except" => except}));
    for (member, name) in [("anna", "Anna Wu"), ("ben", "Ben Ma")] {
        for prefix in [
            "room/chat",
            "room/pen",
            "breakout/to",
            "board/pen",
            "longspan.name",
        ] {
            it.set(
                "",
                &format!("{prefix}/{member}"),
                body(cbor!({"name" => name})),
            );
        }
        it.set("li", "caption/en", body(cbor!({"speaker" => member})));
        it.set(
            "li",
            &format!("caption/{}", it.n),
            body(cbor!({"speaker" => name})),
        );
        it.set("li", "room/mute", mute(&["anna", member]));
    }
    it.set("li", "caption/invalid", vec![0x81; 16_000]);
    let before = it.keys();
    it.erase("anna", 2);
    it.is_basic = false;
    it.erase("anna", 1);
    it.erase("nna", 2);
    assert!(it.keys() == before);

    it.erase("anna", 2);
    it.restart();
    let stored = it.state.snapshot();
    assert!(
        !String::from_utf8_lossy(&stored)
            .to_lowercase()
            .contains("anna")
    );
    assert_eq!(it.keys().len(), before.len() - 6);
    assert_eq!(it.keys()["room/mute"], mute(&["ben"]));
    it.erase("anna", 2);
    assert_eq!(it.state.snapshot(), stored);
}

#[test]
fn the_rules_are_one_byte_before_the_command() {
    let command = Command::Classroom(Box::new(Command::Erase(Erasure::default())));
    assert_eq!(&Entry { at: 1, command }.encode()[..], b"\x01\x12\x10\x00");
    assert!(Entry::decode(Bytes::from_static(b"\x01\x12\x12\x10\x00")).is_err());
}
