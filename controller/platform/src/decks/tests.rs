//! Stored decks. The one of version 2 is on its way from the store `main` to `new`.

use longspan_api::RecordingStore;
use longspan_proto::control::JobStatus;

use super::*;
use crate::jobs::placement::{Edges, test_edges};

const NOW_MS: u64 = 100_000;

fn moving() -> Deck {
    serde_json::from_str(include_str!("deck-v2.json")).unwrap()
}

fn store(name: &str, tenant: &str) -> RecordingStore {
    let store = serde_json::json!({"name": name, "tenant": tenant, "country": "DE",
        "endpoint": "", "bucket": "", "prefix": "", "region": "", "virtual_hosted": false, "access_key": ""});
    serde_json::from_value(store).unwrap()
}

/// Runs a move to its end, and returns its jobs. Each ends with `error`.
fn finish(deck: &mut Deck, error: &str) -> Vec<String> {
    let (mut edges, room, mut jobs) = (test_edges(), RoomActivity::default(), Vec::new());
    for second in 0..20 {
        deck.advance_move(&room, &edges, NOW_MS + second * 1_000);
        let Some((edge, job)) = deck.move_job([None, None]) else {
            continue;
        };
        let deletes = matches!(job.task, Some(Task::Transfer(task)) if task.deletes);
        let verb = if deletes { "delete" } else { "copy to" };
        let store = deck.moving.clone().unwrap().store.unwrap();
        jobs.push(format!("{second} s: {verb} {store}"));
        let edge = edges.get_mut(&edge).unwrap();
        edge.report.as_mut().unwrap().jobs = vec![JobStatus {
            id: job.id,
            is_done: true,
            error: error.into(),
            ..JobStatus::default()
        }];
    }
    assert_eq!(deck.moving, None);
    jobs
}

#[test]
fn the_old_pages_are_deleted_once_edges_know_the_new_ones() {
    let mut deck = moving();
    assert!(deck.uses(Some("main")) && deck.uses(Some("new")));
    assert_eq!(
        finish(&mut deck, ""),
        ["0 s: copy to new", "11 s: delete main"]
    );
    assert_eq!((deck.store.as_deref(), &*deck.country), (Some("new"), "DE"));
}

#[test]
fn a_failed_copy_deletes_nothing() {
    let mut deck = moving();
    assert_eq!(finish(&mut deck, "the same place"), ["0 s: copy to new"]);
    let view = deck.view(&Edges::new());
    assert_eq!(view.store.as_deref(), Some("main"));
    assert_eq!(view.problems, ["it cannot be moved: the same place"]);
}

#[test]
fn a_deletion_or_a_cancellation_removes_the_copy() {
    let (mut deleted, mut cancelled, room) = (moving(), moving(), RoomActivity::default());
    deleted.delete(NOW_MS);
    cancelled
        .begin_move(&store("main", "north"), &room, NOW_MS)
        .unwrap();
    for mut deck in [deleted, cancelled] {
        assert_eq!(finish(&mut deck, ""), ["10 s: delete new"]);
    }
}

#[test]
fn a_deck_stays_with_its_tenant_and_within_its_residency() {
    let (mut deck, mut room) = (moving(), RoomActivity::default());
    room.countries.insert("SG".into());
    deck.moving = None;
    for (tenant, why) in [("south", "another tenant's"), ("north", "residency")] {
        let refused = deck.begin_move(&store("new", tenant), &room, NOW_MS);
        assert!(refused.unwrap_err().contains(why));
    }
}

#[test]
fn a_stored_deck_opens_expires_after_its_last_use_and_is_read_in_its_country() {
    let mut deck: Deck = longspan_store::decode(include_str!("deck-v1.json")).unwrap();
    assert_eq!(
        (&*deck.title, deck.pages, deck.expires_ms()),
        ("分数", 60, 1_000 + 180 * DAY_MS)
    );
    deck.used_ms = 5_000;
    assert_eq!(deck.expires_ms(), 5_000 + 180 * DAY_MS);

    let (mut edges, room) = (test_edges(), RoomActivity::default());
    let holders = |edges: &Edges, asking: &str| {
        Vec::from_iter(
            deck.holders(&room, edges, &asking.parse().unwrap())
                .into_iter()
                .map(String::from),
        )
    };
    assert_eq!(holders(&edges, "e0"), ["e1", "e4", "e7"]);
    assert_eq!(holders(&edges, "e7")[0], "e7");
    edges.retain(|_, edge| edge.info.country != "SG");
    assert_eq!(holders(&edges, "e2")[0], "e2");
}
