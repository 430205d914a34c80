//! The second copies of the recordings and decks in directories ([`Copies`](crate::stores::copies::Copies)).
//!
//! One that has its copies is no longer looked at by the rounds of jobs. So all are swept when a directory changes.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_core::state::{jobs::RoomActivity, query};
use longspan_proto::{
    control::{Job, StoredRecording, Transfer, job::Task},
    ids::NodeId,
};
use longspan_store::{Collection, archive::Query};
use tokio::time::{Instant, sleep};

use super::{Recordings, recording::Recording};
use crate::{
    Error,
    jobs::{Absent, Feature, NEW_LEADER, WORKING, Work, placement::Edges},
    stores::{
        copies::{Copies, Original},
        places::{Places, remote},
    },
};

/// How often the directories are compared with those of the last sweep.
const CHECK: Duration = Duration::from_secs(1);
/// A sweep is repeated after this time anyway: a disk may have room again, or a residency have changed.
const REPEAT: Duration = Duration::from_hours(6);
/// The recordings that are read at once.
const PAGE: usize = 1_000;
/// A sweep waits while this many have a job for a copy. So one disk's recordings do not take all jobs of an edge.
// limit: recordings, or decks, that a sweep copies at once | backbone: none | The others wait
const COPYING: usize = 32;

/// A recording or a deck.
pub(crate) trait Copied: Work {
    fn copies(&self) -> &Copies;
    /// Takes the steps of its copies that are due.
    fn advance_copies(&mut self, room: &RoomActivity, places: &Places);
}

impl Copied for Recording {
    fn copies(&self) -> &Copies {
        &self.progress.copies
    }

    fn advance_copies(&mut self, room: &RoomActivity, places: &Places) {
        let (room, version) = (self.confined(room), self.version());
        let export = self.pending_export().map(|it| it.worker.is_some());
        let it = &mut self.progress;
        let is_uploading = |edge: &NodeId| places.edges.get(edge).is_some_and(|it| it.is_present());
        let original = Original {
            id: &self.id,
            version,
            bytes: it.bytes + it.export.as_ref().map_or(0, |it| it.bytes),
            is_unwanted: self.store.is_some() || it.deleted_ms > 0,
            is_busy: it.worker.is_some()
                || it.failure.is_some()
                || it.moving.as_ref().is_some_and(|it| it.worker.is_some())
                || export == Some(true)
                || (it.recorders.iter()).any(|it| !it.is_done && is_uploading(&it.edge)),
            is_awaited: it.needs_finish || it.moving.is_some() || export.is_some(),
            directory: &mut it.directory,
            country: &mut it.country,
        };
        if it.copies.advance(original, &room, places) {
            (it.needs_finish, it.export) = (true, None);
        }
    }
}

impl Recording {
    /// It changes with its objects.
    pub(super) fn version(&self) -> u64 {
        let export = self.progress.export.as_ref().filter(|it| it.bytes > 0);
        u64::from(self.progress.finished) + export.map_or(0, |it| it.number)
    }

    /// The directories that have it as it is now. None if it is in a bucket.
    pub(super) fn directories(&self) -> Vec<&str> {
        let it = &self.progress;
        match self.store {
            Some(_) => Vec::new(),
            None => it.copies.directories(&it.directory, self.version()),
        }
    }

    /// What an edge is told that reads it from others. None if no edge can be read.
    pub(super) fn remote(
        &self,
        room: &RoomActivity,
        edges: &Edges,
        reader: &NodeId,
    ) -> Option<StoredRecording> {
        remote(self.stored(None), &self.directories(), room, edges, reader)
    }

    pub(super) fn copy_jobs(&self, edges: &Edges) -> Vec<(NodeId, Job)> {
        let write = |room: &RoomActivity, edge: &NodeId| {
            Some(Task::Transfer(Transfer {
                from: Some(self.remote(room, edges, edge)?),
                to: Some(self.stored(None)),
                ..Transfer::default()
            }))
        };
        let delete = || Task::Delete(self.stored(None));
        self.progress.copies.jobs(&self.id, write, delete)
    }
}

impl Recordings {
    /// Runs while this controller leads.
    pub(crate) fn keep_copies(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sweep_when_due())
    }

    async fn sweep_when_due(&self) {
        sleep(NEW_LEADER).await;
        let (mut swept, mut due) = (Vec::new(), Instant::now());
        loop {
            let summary = self.stores.with_places(|places| places.summary()).await;
            if let Ok(summary) = summary
                && (summary != swept || due <= Instant::now())
            {
                let began = Instant::now();
                match self.sweep_copies().await {
                    Ok(()) => (swept, due) = (summary, began + REPEAT),
                    Err(why) => tracing::debug!(%why, "cannot check the copies of recordings"),
                }
                // An edge that comes and goes must not keep the database busy.
                sleep(began.elapsed().min(60 * CHECK)).await;
            }
            sleep(CHECK).await;
        }
    }

    async fn sweep_copies(&self) -> Result<(), Error> {
        if self.stores.directories.read().await?.count(None) == 0 {
            return Ok(());
        }
        let decks = Vec::from_iter(
            self.decks
                .collection()
                .read()
                .await?
                .all()
                .map(|(id, it)| (id.clone(), it.clone())),
        );
        for page in decks.chunks(PAGE) {
            self.wake(&self.decks, page.to_vec(), |_| async { Ok(None) })
                .await?;
        }
        let mut query = Query::default();
        loop {
            let is_concerned = |it: &Recording| it.store.is_none() || !it.copies().is_empty();
            let page = self.all.list(query.clone(), PAGE, is_concerned).await?;
            let next = page.get(PAGE - 1).map(|(id, _)| id.clone());
            let archived = |id: String| async move { Ok(self.all.find(&id, "").await?) };
            self.wake(self, page, archived).await?;
            let Some(next) = next else { return Ok(()) };
            query.below = next;
        }
    }

    /// Takes the first step for those that need one. `archived` reads one that may not be in the store.
    async fn wake<
        F: Feature<Work: Copied>,
        A: Future<Output = Result<Option<Arc<F::Work>>, Error>>,
    >(
        &self,
        feature: &F,
        page: Vec<(String, Arc<F::Work>)>,
        archived: impl Fn(String) -> A,
    ) -> Result<(), Error> {
        let with_rooms = self.cx.backbone.inspect(move |state| {
            let with_room = |(id, it): (String, Arc<F::Work>)| {
                let room = query::room_activity(state, &Work::room(&*it));
                (id, it, room)
            };
            Vec::from_iter(page.into_iter().map(with_room))
        });
        let (mut page, all) = (with_rooms.await?, feature.collection());
        let step = |before: &F::Work, room: &RoomActivity, places: &Places| {
            let mut after = before.clone();
            after.advance_copies(room, places);
            (after != *before).then_some(after)
        };
        let keep_due =
            |places: &Places| page.retain(|(_, it, room)| step(it, room, places).is_some());
        self.stores.with_places(keep_due).await?;
        for (id, _, room) in page {
            while copying(all)? >= COPYING {
                sleep(CHECK).await;
            }
            // It may have changed while the sweep waited.
            let listed = archived(id.clone()).await?;
            let absent = self.cx.backbone.inspect(Absent::of).await?;
            let woken = self.cx.change(|tx| {
                let stored = all.get(tx, &id)?;
                let Some(before) = stored.as_ref().or(listed.as_deref()) else {
                    return Ok(());
                };
                let after = self
                    .stores
                    .places(&absent, |places| step(before, &room, places))?;
                after.map_or(Ok(()), |after| feature.save(tx, &after))
            });
            woken.await?;
            self.board.wake();
        }
        Ok(())
    }
}

fn copying<C: Copied>(all: &Collection<C>) -> Result<usize, Error> {
    let all = all.view()?;
    Ok(all
        .find(WORKING)
        .filter(|(_, it)| it.copies().has_work())
        .count())
}
