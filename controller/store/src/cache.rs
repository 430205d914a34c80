//! Keeps the leader's tables equal to the store. Only the store's watch changes them.
//!
//! Each top-level prefix is read and watched by itself, so API tokens are available while half a million recordings are
//! still being read.

use std::{sync::Arc, time::Duration};

use longspan_proto::backoff::Backoff;
use tokio::{
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{Entry, Error, Event, RETRY_PAUSE, Revision, Store};

/// How long a request waits for the cache to be read, or for the watch to report a commit.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A table, whatever its kind. It ignores the keys of other kinds.
pub(crate) trait Sink: Send + Sync {
    /// Takes all entries.
    fn replace(&self, entries: &[Entry]);
    /// Takes one change.
    fn apply(&self, event: &Event);
}

/// The watch of one prefix.
pub(crate) struct Feed {
    pub prefix: String,
    /// Its tables have all changes up to this revision. None: they must not be used.
    applied: watch::Sender<Option<Revision>>,
    reload: Notify,
}

impl Feed {
    pub fn new(prefix: String) -> Feed {
        Feed {
            prefix,
            applied: watch::Sender::new(None),
            reload: Notify::new(),
        }
    }

    /// One that watches nothing, and whose tables may be used.
    pub fn loaded() -> Feed {
        let feed = Feed::new(String::new());
        feed.applied.send_replace(Some(0));
        feed
    }

    pub fn is_loaded(&self) -> bool {
        self.applied.borrow().is_some()
    }

    /// Waits a moment until the tables have a revision, and returns whether they do.
    pub async fn reaches(&self, revision: Revision) -> bool {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= Some(revision));
        timeout(TIMEOUT, reached).await.is_ok()
    }

    /// Waits for a commit below the prefix. If the watch does not report it, the tables are outdated.
    pub async fn catch_up(&self, revision: Revision) {
        if !self.reaches(revision).await {
            self.invalidate();
        }
    }

    /// Has the tables read again, and withholds them until then.
    pub fn invalidate(&self) {
        self.reload();
        self.applied.send_replace(None);
    }

    /// Has the tables read again.
    pub fn reload(&self) {
        self.reload.notify_one();
    }

    /// Fills the tables and follows the store. While the store is lost they keep their contents.
    pub async fn run(&self, store: &dyn Store, tables: Vec<Arc<dyn Sink>>) {
        let mut backoff = Backoff::default();
        loop {
            if let Err(why) = self.follow(store, &tables, &mut backoff).await {
                tracing::debug!(%why, prefix = self.prefix, "the cache has lost the store");
                sleep(backoff.next(RETRY_PAUSE, rand::random())).await;
            }
        }
    }

    /// Returns when the tables have to be read again.
    async fn follow(
        &self,
        store: &dyn Store,
        tables: &[Arc<dyn Sink>],
        backoff: &mut Backoff,
    ) -> Result<(), Error> {
        let snapshot = store.read(&self.prefix, None).await?;
        let (revision, filled) = (snapshot.revision, tables.to_vec());
        let fill = move || {
            filled
                .iter()
                .for_each(|table| table.replace(&snapshot.entries))
        };
        let filled = spawn_blocking(fill).await;
        filled.map_err(|why| Error::Unavailable(why.to_string()))?;
        self.applied.send_replace(Some(revision));
        let mut watch = store.watch(&self.prefix, revision + 1);
        loop {
            let batch = tokio::select! {
                biased;
                () = self.reload.notified() => return Ok(()),
                batch = watch.next() => batch?,
            };
            backoff.reset();
            for event in &batch.events {
                tables.iter().for_each(|table| table.apply(event));
            }
            self.applied.send_replace(Some(batch.revision));
        }
    }
}
