//! Clearing a sheet of the whiteboard.

use longspan_proto::version::PREVIOUS;

use super::*;
use crate::{is_cleared_stroke, state_machine::Applied};

const OTHERS: [&str; 4] = [
    "board/ink/2/a",
    "board/page",
    "board/stroke/10/a",
    "hand/anna",
];

impl Leader {
    /// It has a stroke and a bundle on the sheet 1.
    fn with_board() -> Leader {
        let mut leader = Leader::new();
        for key in ["board/stroke/1/a", "board/ink/1/b"].iter().chain(&OTHERS) {
            assert!(leader.set("anna", key, vec![1]));
        }
        leader
    }

    fn clear(&mut self) -> Envelope {
        let Command::Publish(message) = self.message("li", "board/clear/1", Vec::new()) else {
            unreachable!();
        };
        let topic = "board".into();
        Envelope { topic, ..message }
    }

    fn entry(&self, message: Envelope) -> Entry {
        let shares = Shares::count(&self.state, Tenancy::default());
        let command = choose(
            &self.state,
            &shares,
            || self.backbone,
            Command::Publish(message),
        );
        Entry { at: 1, command }
    }

    fn commit(&mut self, message: Envelope) -> Applied {
        let entry = Entry::decode(self.entry(message).encode()).unwrap();
        self.state.apply(entry)
    }

    fn all_keys(&self) -> Vec<String> {
        let keys = self.state.room(&room()).unwrap().snapshot().keys;
        keys.into_iter().filter_map(|message| message.key).collect()
    }
}

#[test]
fn one_entry_deletes_the_strokes_of_one_sheet_and_publishes_each_deletion() {
    let mut leader = Leader::with_board();
    let clear = leader.clear();
    let applied = leader.commit(clear);
    assert!(matches!(applied.answer, Some(Answer::Acked { seq: 9, .. })));
    let published = applied.published.iter().map(|message| {
        assert!(message.body.is_empty() && message.from == "li");
        (
            message.seq,
            message.key.as_deref().unwrap(),
            is_cleared_stroke(message),
        )
    });
    assert_eq!(
        Vec::from_iter(published),
        [
            (7, "board/stroke/1/a", true),
            (8, "board/ink/1/b", true),
            (9, "board/clear/1", false)
        ]
    );
    assert_eq!(leader.all_keys(), OTHERS);
    let cost = leader.state.cost();
    leader.state = StateMachine::restore(leader.state.snapshot()).unwrap();
    assert_eq!(leader.all_keys(), OTHERS);
    assert_eq!(leader.state.cost(), cost);
}

#[test]
fn a_duplicate_spares_the_strokes_that_were_drawn_since() {
    let mut leader = Leader::with_board();
    let clear = leader.clear();
    let first = leader.commit(clear.clone());
    assert!(leader.set("anna", "board/stroke/1/later", vec![1]));
    let second = leader.commit(clear);
    assert_eq!(
        (second.answer, second.published),
        (first.answer, Vec::new())
    );
    assert!(leader.all_keys().contains(&"board/stroke/1/later".into()));
}

#[test]
fn a_full_board_has_its_whole_budget_again() {
    for bytes in [1, 16_000] {
        let mut leader = Leader::new();
        let full = leader.fill("li", "board/ink/1/", bytes);
        let clear = leader.clear();
        assert_eq!(leader.commit(clear).published.len(), full.0 + 1);
        assert_eq!(leader.fill("li", "board/ink/2/", bytes), full);
    }
}

#[test]
fn a_refused_or_different_message_deletes_no_stroke() {
    let changes: [fn(&mut Envelope); 4] = [
        |message| message.expected = Some(5),
        |message| message.n += 1,
        |message| message.topic = "notes".into(),
        |message| message.body = vec![1].into(),
    ];
    for change in changes {
        let mut leader = Leader::with_board();
        let mut message = leader.clear();
        change(&mut message);
        leader.commit(message);
        assert!(leader.all_keys().contains(&"board/stroke/1/a".into()));
    }
}

#[test]
fn the_command_has_its_number_and_waits_for_the_backbone_version() {
    let mut leader = Leader::new();
    let clear = leader.clear();
    let mut message = bytes::BytesMut::new();
    clear.encode(&mut message);
    for (backbone, head) in [(CURRENT, &b"\x01\x14"[..]), (PREVIOUS, b"\x01\x12\x01")] {
        leader.backbone = backbone;
        assert_eq!(
            leader.entry(clear.clone()).encode(),
            [head, &message].concat()
        );
    }
}
