//! Moves a finished recording to another store. An edge copies it; then it is finished again in its new place, which checks
//! the copy; then an edge deletes the old one.

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{Bucket, Job, JobStatus, Transfer, job::Task},
    ids::NodeId,
};
use longspan_store::Author;

use super::{
    Recordings,
    recording::{Facts, Recording},
};
use crate::{
    Error,
    jobs::placement::{Edges, Need, choose},
    stores::moves::{GONE_MS, Move, OVERLAP_MS, Worker},
};

impl Recording {
    /// What the edge that moves it requires.
    pub(super) fn move_need<'a>(&'a self, need: Need<'a>) -> Need<'a> {
        let other = self.progress.moving.as_ref();
        let has_directory =
            self.store.is_none() || other.is_some_and(|other| other.store.is_none());
        Need {
            directory: has_directory.then_some(&self.progress.directory),
            ..need
        }
    }

    /// What that edge last said.
    pub(super) fn move_status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let (edge, id) = self.move_job_id()?;
        edges.get(edge)?.status(&id)
    }

    fn move_job_id(&self) -> Option<(&NodeId, String)> {
        self.progress.moving.as_ref()?.job_id(&self.id)
    }

    /// Its job, with the buckets of the recording and of its second place.
    pub fn move_job(&self, buckets: [Option<&Bucket>; 2]) -> Option<(NodeId, Job)> {
        let (edge, id) = self.move_job_id()?;
        let [from, to] = buckets.map(|bucket| Some(self.stored(bucket)));
        let deletes = self.progress.moving.as_ref()?.unwanted_ms > 0;
        let task = Some(Task::Transfer(Transfer {
            from,
            to,
            deletes,
            pages: 0,
        }));
        Some((edge.clone(), Job { id, task }))
    }

    pub(super) fn advance_move(&mut self, facts: &Facts) {
        let (now_ms, edges, it) = (facts.now_ms, facts.edges, &self.progress);
        let Some(mut other) = it.moving.clone() else {
            return;
        };
        let is_settled = it.worker.is_none()
            && !it.needs_finish
            && !self.is_uploading(edges)
            && self
                .pending_export()
                .is_none_or(|export| export.worker.is_none());
        let is_due = it.deleted_ms > 0
            || (is_settled && it.failure.is_none() && now_ms >= other.unwanted_ms + OVERLAP_MS);
        let status = self.move_status(edges).filter(|status| status.is_done);
        if let Some(status) = status.filter(|_| is_due) {
            other.worker = None;
            let it = &mut self.progress;
            it.move_failure = Some(status.error.clone()).filter(|why| !why.is_empty());
            if other.unwanted_ms > 0 || it.move_failure.is_some() {
                it.moving = None;
                return;
            }
            std::mem::swap(&mut self.store, &mut other.store);
            std::mem::swap(&mut it.country, &mut other.country);
            (other.unwanted_ms, it.needs_finish) = (now_ms, true);
        } else {
            let is_present = |edge| edges.get(edge).is_some_and(|edge| !edge.is_lost);
            let worker = other.worker.as_ref();
            if !is_due || !worker.is_some_and(|worker| is_present(&worker.edge)) {
                let room = self.working_room(facts.room);
                let edge = choose(edges.values(), self.move_need(self.need(&room, false)), &[]);
                other.worker = edge
                    .filter(|_| is_due)
                    .map(|edge| Worker::new(edge, now_ms));
            }
        }
        // No edge has the old directory any more.
        let is_abandoned = is_due
            && other.worker.is_none()
            && (1..now_ms.saturating_sub(GONE_MS)).contains(&other.unwanted_ms);
        self.progress.moving = (!is_abandoned).then_some(other);
    }
}

impl Recordings {
    /// Begins to move a recording to a store. Its present store cancels a move that is still copying.
    pub async fn move_to(
        &self,
        id: &str,
        to: &str,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let found = self.find(id, None).await?;
        let room = found.confined(
            &self
                .board
                .settled_activity(&self.cx.backbone, &found.name())
                .await?,
        );
        let store = self
            .stores
            .buckets
            .read()
            .await?
            .get(&to.to_owned())
            .cloned();
        let store = store.ok_or_else(|| Error::NotFound(format!("store {}", to.escape_debug())))?;
        let (tenant, country) = (&store.settings.tenant, &store.settings.country);
        let change = |recording: &mut Recording| {
            let (is_there, state) = (recording.store.as_deref() == Some(to), recording.state());
            let why = match &mut recording.progress.moving {
                Some(other) if is_there && other.unwanted_ms == 0 => {
                    other.unwanted_ms = unix_ms();
                    return Ok(());
                }
                _ if is_there => return Ok(()),
                Some(other) if other.store.as_deref() == Some(to) && other.unwanted_ms == 0 => {
                    return Ok(());
                }
                Some(_) => "it is being moved".to_owned(),
                None if state != api::RecordingState::Ready => format!("its state is {state}"),
                None if tenant
                    .as_ref()
                    .is_some_and(|own| **own != *recording.tenant) =>
                {
                    "that store is another tenant's".to_owned()
                }
                None if !room.allows(country) => {
                    format!("{country} is outside its room's residency")
                }
                moving @ None => {
                    *moving = Some(Move {
                        store: Some(to.to_owned()),
                        country: country.clone(),
                        unwanted_ms: 0,
                        worker: None,
                    });
                    recording.progress.move_failure = None;
                    return Ok(());
                }
            };
            Err(Error::Refused(format!("cannot move {id} to {to}: {why}")))
        };
        self.change(&found, change, author, &format!("moved to {to}"))
            .await?;
        self.get(id, None).await
    }
}
