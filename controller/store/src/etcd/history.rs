//! etcd's revisions: whether they went back, and which may be forgotten.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use etcd_client::GetOptions;

use super::{
    calls::Calls,
    convert::{Keys, range_end},
    fault,
};
use crate::{Error, Revision};

/// The prefix of all keys of a backbone, of any version.
pub const OURS: &str = "/longspan/";

/// What is known of etcd's history.
pub struct History {
    /// The newest revision that was seen.
    newest: AtomicU64,
    /// Whether it is removed, if an operator said so.
    compact: Option<bool>,
    /// It was logged that it is not removed.
    is_told: AtomicBool,
}

impl History {
    pub fn new(compact: Option<bool>) -> History {
        History {
            newest: AtomicU64::new(0),
            compact,
            is_told: AtomicBool::new(false),
        }
    }

    /// To be read before a call whose answer is then given to [`check`](History::check).
    pub fn newest(&self) -> Revision {
        self.newest.load(Ordering::Relaxed)
    }

    /// Fails once if etcd is at an earlier revision than before the call: it was emptied or restored from a backup
    /// while no call failed. The answers to reads and commits are never older than what was answered before them.
    pub fn check(&self, before: Revision, now: Revision) -> Result<(), Error> {
        if now >= before {
            self.newest.fetch_max(now, Ordering::Relaxed);
            return Ok(());
        }
        self.newest.store(now, Ordering::Relaxed);
        Err(Error::Unavailable(format!(
            "etcd went back from revision {before} to {now}: it was wiped or restored from a backup"
        )))
    }

    /// Whether nobody else needs the history: compaction removes that of all keys.
    pub async fn may_compact(&self, calls: &Calls, keys: &Keys) -> Result<bool, Error> {
        if let Some(told) = self.compact {
            return Ok(told);
        }
        let ours = keys.full(OURS);
        let beside = [
            (vec![0], ours.clone().into_bytes()),
            (range_end(&ours), vec![0]),
        ];
        for (from, to) in beside {
            let options = GetOptions::new()
                .with_range(to)
                .with_limit(1)
                .with_keys_only();
            let found = calls.repeatable(|mut member| {
                let (from, options) = (from.clone(), options.clone());
                async move {
                    match member.kv.get(from, Some(options)).await {
                        Ok(answer) => Ok(!answer.kvs().is_empty()),
                        // Whoever may see a part only shares it with others.
                        Err(error) if fault::is_forbidden(&error) => Ok(true),
                        Err(error) => Err(error),
                    }
                }
            });
            if found.await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Logs once that the history is left to others.
    pub fn leave(&self) {
        if self.compact.is_none() && !self.is_told.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "etcd is shared, so this controller does not compact it: its history grows until etcd is full, \
                 unless etcd runs with --auto-compaction-retention or store.compact is true"
            );
        }
    }
}
