//! The leader's copy of the records below `restreams/`, which only it changes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::{StreamExt, stream};
use tokio::sync::{Mutex, MutexGuard};

use super::restream::Restream;
use crate::{
    platform::{Error, Platform, records, vault::Cipher},
    state::key::ROOT,
};

/// Concurrent writes to the store.
const WRITES: usize = 32;

/// What one controller has of restreams.
#[derive(Default)]
pub struct Restreams {
    /// Held from reading a record until its change is stored.
    registry: Mutex<Registry>,
    /// The registry is known to equal the store.
    is_current: AtomicBool,
}

#[derive(Default)]
pub(super) struct Registry {
    /// By ID, which is in the order of creation.
    pub all: BTreeMap<String, Arc<Restream>>,
    /// Once there is a record, unless the vault cannot be opened.
    pub cipher: Option<Cipher>,
}

impl Restreams {
    /// Has the records read again before their next use.
    pub(super) fn invalidate(&self) {
        self.is_current.store(false, Relaxed);
    }
}

fn key(id: &str) -> String {
    format!("{ROOT}restreams/{id}")
}

impl Platform {
    pub(super) async fn lock_restreams(&self) -> Result<MutexGuard<'_, Registry>, Error> {
        let mut registry = self.restreams.registry.lock().await;
        if !self.restreams.is_current.load(Relaxed) {
            let all = records::list(self.store(), &key("")).await?.into_iter();
            registry.all = all.map(|(id, it)| (id, Arc::new(it))).collect();
            if registry.cipher.is_none() && !registry.all.is_empty() {
                registry.cipher = match self.vault.open(self.store()).await {
                    Err(why @ Error::Unavailable(_)) => return Err(why),
                    opened => opened.ok(),
                };
            }
            self.restreams.is_current.store(true, Relaxed);
        }
        Ok(registry)
    }

    /// Stores new and changed records, and deletes those of which nothing is left.
    pub(super) async fn store_restreams(
        &self,
        registry: &mut Registry,
        changed: Vec<Restream>,
    ) -> Result<(), Error> {
        if changed.is_empty() {
            return Ok(());
        }
        // The outcome of a write that fails or is cancelled is unknown.
        let was_current = self.restreams.is_current.swap(false, Relaxed);
        let changes = changed
            .into_iter()
            .map(|it| (registry.all.get(&it.id).cloned(), it));
        let writes: Vec<_> = changes
            .map(|(before, after)| self.store_restream(before, after))
            .collect();
        let mut results = stream::iter(writes).buffer_unordered(WRITES);
        while let Some(result) = results.next().await {
            match result? {
                (id, Some(after)) => registry.all.insert(id, Arc::new(after)),
                (id, None) => registry.all.remove(&id),
            };
        }
        self.restreams.is_current.store(was_current, Relaxed);
        Ok(())
    }

    /// Fails if the record is not `before`: a former leader must not undo what its successor has stored.
    async fn store_restream(
        &self,
        before: Option<Arc<Restream>>,
        after: Restream,
    ) -> Result<(String, Option<Restream>), Error> {
        let id = after.id.clone();
        let after = Some(after).filter(|it| it.secrets.is_some() || !it.progress.events.is_empty());
        let replace = |stored: Option<Restream>| match stored.as_ref() == before.as_deref() {
            true => Ok(after.clone()),
            false => Err(Error::Unavailable(format!(
                "restream {id} has just been changed"
            ))),
        };
        records::update(self.store(), &key(&id), replace).await?;
        Ok((id, after))
    }
}
