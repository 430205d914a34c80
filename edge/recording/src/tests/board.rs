//! Pages of messages that are stored as changes.

use super::*;
use crate::{archive::page_path, manifest::PAGE_MS};

const PAGES: u64 = 13;

/// A full board, and then a stroke, an erased one and a chat message in each minute.
fn entries() -> impl Iterator<Item = (Entry, Bytes)> {
    let stroke = json!({"at": 1, "body": "x".repeat(100)});
    let board = Value::from_iter((0..1_000).map(|n| (format!("ink/{n}"), stroke.clone())));
    let snapshot = json!({"t": "state", "at": STARTED_MS, "seq": 0, "state": board});
    let message = |seq: u64| {
        let (class, key, body) = match seq % 3 {
            0 => ("state", json!(format!("ink/new/{seq}")), json!("y")),
            1 => ("state", json!(format!("ink/{seq}")), Value::Null),
            _ => ("log", Value::Null, json!("hello")),
        };
        let at = STARTED_MS + seq * PAGE_MS / 3;
        json!({"t": "ev", "seq": seq, "from": "li", "at": at, "class": class, "topic": "chat", "key": key, "body": body})
    };
    let lines = [snapshot].into_iter().chain((1..3 * PAGES).map(message));
    lines.map(|line| {
        let (at_ms, data) = (line["at"].as_u64().unwrap(), format!("{line}\n"));
        let messages = index::Messages {
            is_state: line["t"] == "state",
            bytes: data.len() as u64,
            ..index::Messages::mark("a", at_ms)
        };
        (Entry::Messages(messages), data.into())
    })
}

#[tokio::test]
async fn a_large_board_is_stored_in_few_pages_and_served_in_all() {
    for (stores_changes, with_board) in [(true, 2), (false, PAGES)] {
        let directory = TempDir::new().unwrap();
        let recording = StoredRecording {
            ended_ms: STARTED_MS + PAGES * PAGE_MS - 1,
            finished: 1,
            ..packed()
        };
        let mut archive = archive(directory.path(), recording);
        archive.stores_changes = stores_changes;
        upload(&archive, "a", entries()).await;
        finish(&archive).await;
        let (mut large, mut expected) = (0, Vec::new());
        for number in 0..PAGES {
            let stored = archive.storage.get(&page_path(number)).await.unwrap();
            large += u64::from(stored.len() > 1_000);
            expected.push(archive.merge_page(number).await.unwrap());
        }
        assert_eq!((large, archive.manifest().format), (with_board, 3));

        // Without an index only the stored pages can answer.
        let reader = super::archive(directory.path(), archive.recording.clone());
        for (number, expected) in (0..).zip(&expected) {
            assert!(reader.page(number).await.unwrap() == expected, "{number}");
        }
        archive.storage.delete(vec![page_path(1)]).await.unwrap();
        assert!(archive.page(5).await.unwrap() == expected[5]);
    }
}
