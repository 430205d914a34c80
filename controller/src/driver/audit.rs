//! The audit records (`audit/…` in the store): who changed what. They are numbered; the oldest are deleted.

use longspan_api::AuditRecord;
use longspan_proto::ids::NodeId;
use serde_json::Value;

use crate::{
    state::{Event, key::ROOT, record},
    store::{Entry, Error, Snapshot, Store, Txn, Write},
};

/// Records kept in the store. The oldest is deleted with each new one.
const RECORDS: u64 = 10_000;

/// Their prefix below [`ROOT`].
pub const PREFIX: &str = "audit/";

fn prefix() -> String {
    format!("{ROOT}{PREFIX}")
}

fn key(n: u64) -> String {
    // Padded, so that keys are ordered by number.
    format!("{}{n:012}", prefix())
}

/// The number after that of the last record in a snapshot.
pub fn next(snapshot: &Snapshot) -> u64 {
    let prefix = prefix();
    let number = |entry: &Entry| entry.key.strip_prefix(&*prefix)?.parse::<u64>().ok();
    let last = snapshot.entries.iter().rev().find_map(number);
    last.map_or(1, |n| n + 1)
}

/// The audit record of an event; none for routine events.
pub fn entry(controller: &NodeId, at_ms: u64, event: &Event) -> Option<Value> {
    let what = match event {
        Event::Leading { .. } | Event::EraRaised { .. } => event,
        Event::GroupsMade { .. } | Event::GroupChanged { .. } | Event::GroupsRestored { .. } => {
            event
        }
        Event::JoinTokenMade { owner, .. }
        | Event::JoinTokenRevoked { owner, .. }
        | Event::Changed { owner, .. }
        | Event::StreamKeyMade { owner, .. }
        | Event::StreamKeyRevoked { owner, .. } => {
            return Some(record::audit(at_ms, &format!("operator {owner}"), event));
        }
        Event::NodeEnrolled { .. } | Event::NodeRefused { .. } => event,
        // The start of a move is written with the room's record.
        Event::RoomMoved { .. } | Event::RoomMoveFailed { .. } => event,
        Event::GroupsRefused { .. } | Event::DiskRefused { .. } => event,
        Event::StreamClaimed {
            took_over: Some(_), ..
        } => event,
        _ => return None,
    };
    Some(record::audit(
        at_ms,
        &format!("controller {controller}"),
        what,
    ))
}

/// The writes that make a record number `n`.
pub fn writes(n: u64, record: &Value) -> Vec<Write> {
    let mut writes = vec![Write::Put {
        key: key(n),
        value: record.to_string(),
        lease: None,
    }];
    if let Some(old) = n.checked_sub(RECORDS) {
        writes.push(Write::Delete(key(old)));
    }
    writes
}

/// Writes a record as number `n`.
pub async fn write(store: &dyn Store, n: u64, record: &Value) -> Result<(), Error> {
    let (compares, writes) = (Vec::new(), writes(n, record));
    store.commit(Txn { compares, writes }).await.map(|_| ())
}

/// The newest `limit` records, the newest first.
pub async fn read(store: &dyn Store, limit: usize) -> Result<Vec<AuditRecord>, Error> {
    let snapshot = store.read(&prefix(), None).await?;
    let newest = snapshot.entries.iter().rev().take(limit);
    Ok(newest
        .filter_map(|entry| serde_json::from_str(&entry.value).ok())
        .collect())
}
