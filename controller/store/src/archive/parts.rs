//! Which controllers have history in their [files](super::HistoryFile), and how that reaches the leader.
//!
//! A controller that does not lead puts its rows back into the store. The leader moves them on from there, like any others.

use std::{collections::BTreeMap, ops::ControlFlow};

use longspan_proto::ids::NodeId;
use serde::{Deserialize, Serialize};

use super::{HistoryFile, file::Filed};
use crate::{BULK, Compare, Error, Resource, Store, Txn, Write};

/// What one step hands over. At one step a second, the store's revisions stay within etcd's quota.
const STEP_ROWS: usize = 1_000;
const STEP_BYTES: usize = 512 << 10;

/// The history in one controller's file. It is stored before those rows are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// For each kind, the latest end of a row, Unix ms.
    pub until_ms: BTreeMap<String, u64>,
    /// The same for an earlier file that was lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_ms: BTreeMap<String, u64>,
}

impl Resource for Part {
    const KIND: &str = "history file";
    const KEYS: &[&str] = &["platform/history-files/{}"];
    type Id = NodeId;
}

impl Part {
    pub(super) fn with(mut self, rows: &[Filed]) -> Part {
        for row in rows {
            let until_ms = self.until_ms.entry(row.kind.clone()).or_default();
            *until_ms = row.columns.to_ms.max(*until_ms);
        }
        self
    }
}

impl HistoryFile {
    /// Moves some rows to the store, unless that has a version of them. Returns whether there were any.
    pub async fn hand_over(&self, store: &dyn Store) -> Result<bool, Error> {
        let _moving = self.moving.lock().await;
        let (mut count, mut bytes) = (0, 0);
        let rows = self.some(move |row| {
            (count, bytes) = (count + 1, bytes + row.value.len());
            match count < STEP_ROWS && bytes < STEP_BYTES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        let (rows, key) = (rows.await?, Part::key(&self.owner));
        if rows.is_empty() {
            if store.get(&key).await?.is_some() {
                if self.bytes().is_none() {
                    tracing::warn!("this controller's file of history is gone, and its rows too");
                }
                let (compares, writes) = (Vec::new(), vec![Write::Delete(key)]);
                store.commit(Txn { compares, writes }).await?;
            }
            self.remove();
            return Ok(false);
        }
        // A store that was restored may not know of this file.
        let known = |part: Option<Part>| Ok::<_, Error>(part.unwrap_or_default().with(&rows));
        store.update_unfenced(&self.owner, known).await?;
        for rows in rows.chunks(2 * BULK) {
            if !put_absent(store, rows).await? {
                for row in rows.chunks(1) {
                    put_absent(store, row).await?;
                }
            }
        }
        let ids = rows.into_iter().map(|row| (row.kind, row.columns.id));
        self.write(ids.collect(), Vec::new()).await.map(|()| true)
    }
}

/// Puts all rows, or none if the store has one of them.
async fn put_absent(store: &dyn Store, rows: &[Filed]) -> Result<bool, Error> {
    let change = |row: &Filed| {
        let put = Write::put(row.key.clone(), row.value.clone());
        (Compare::Absent(row.key.clone()), put)
    };
    // A restored store can repeat the number of an audit record, and a transaction writes a key only once.
    if rows.array_windows().any(|[a, b]| a.key == b.key) {
        return Ok(false);
    }
    let (compares, writes) = rows.iter().map(change).unzip();
    match store.commit(Txn { compares, writes }).await {
        Err(Error::Conflict) => Ok(false),
        committed => committed.map(|_| true),
    }
}
