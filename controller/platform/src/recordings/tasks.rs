//! The jobs that follow from a recording, and what edges report of them. Pure.

use std::collections::BTreeSet;

use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Bucket, Job, JobStatus, StoredExport, StoredRecording, job::Task},
    ids::NodeId,
};

use super::recording::{Export, Recorder, Recording};
use crate::{
    jobs::placement::{Edges, Need},
    stores::moves::Worker,
};

impl Recording {
    /// Its room, with the residency that it was recorded under if the room's policy is gone.
    pub fn confined(&self, room: &RoomActivity) -> RoomActivity {
        let mut room = room.clone();
        if room.policy_expires.is_none() && !self.progress.residency.is_empty() {
            let own = &self.progress.residency;
            let both = BTreeSet::from_iter(own.intersection(&room.countries).cloned());
            room.countries = if both.is_empty() { own.clone() } else { both };
        }
        room
    }

    /// What its jobs require.
    pub fn need<'a>(&'a self, room: &'a RoomActivity, spools: bool) -> Need<'a> {
        let directory = self.store.is_none().then_some(&*self.progress.directory);
        Need {
            room,
            directory,
            spools,
        }
    }

    /// What edges are told of it.
    pub fn stored(&self, bucket: Option<&Bucket>) -> StoredRecording {
        StoredRecording {
            id: self.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            started_ms: self.started_ms,
            ended_ms: self.progress.ended_ms,
            class_ended_ms: self.progress.class_ended_ms,
            bucket: bucket.cloned(),
            recorders: self
                .progress
                .recorders
                .iter()
                .map(|it| it.edge.to_string())
                .collect(),
            finished: self.progress.finished,
            is_packed: self.progress.is_packed,
            is_in_doubt: self.is_in_doubt(),
            store: self.store.clone().unwrap_or_default(),
            country: self.progress.country.clone(),
            export: (self.progress.export.as_ref())
                .filter(|export| export.bytes > 0)
                .map(|&Export { number, bytes, .. }| StoredExport { number, bytes }),
            ..StoredRecording::default()
        }
    }

    /// The jobs that edges should have.
    pub fn jobs(&self, bucket: Option<&Bucket>) -> Vec<(NodeId, Job)> {
        let (it, stored) = (&self.progress, self.stored(bucket));
        let job = |edge: &NodeId, id, task| {
            let task = Some(if it.deleted_ms > 0 {
                Task::Delete(stored.clone())
            } else {
                task
            });
            (edge.clone(), Job { id, task })
        };
        let recorders = it
            .recorders
            .iter()
            .filter(|it| !it.is_done)
            .map(|recorder| {
                let ends = [recorder.until_ms, it.ended_ms]
                    .into_iter()
                    .filter(|it| *it > 0);
                let ended_ms = ends.min().unwrap_or(0);
                let task = Task::Record(StoredRecording {
                    ended_ms,
                    continues: ended_ms != it.ended_ms,
                    ..stored.clone()
                });
                job(
                    &recorder.edge,
                    self.job_id("record", recorder.since_ms),
                    task,
                )
            });
        let finish = |worker: &Worker| {
            let task = Task::Finish(StoredRecording {
                published: Vec::from_iter(it.published.iter().map(|it| it.publication.clone())),
                verifies: it.verified_ms > 0,
                erasures: self.due_erasures(),
                ..stored.clone()
            });
            job(&worker.edge, self.job_id("finish", worker.since_ms), task)
        };
        let mut jobs: Vec<_> = recorders.chain(it.worker.as_ref().map(finish)).collect();
        jobs.sort_by(|a, b| a.0.cmp(&b.0));
        jobs.dedup();
        jobs
    }

    fn job_id(&self, kind: &str, since_ms: u64) -> String {
        match self.progress.deleted_ms {
            0 => format!("{}/{kind}/{since_ms}", self.id),
            _ => format!("{}/delete", self.id),
        }
    }

    /// What a recorder last said.
    pub fn recorder_status<'a>(
        &self,
        recorder: &Recorder,
        edges: &'a Edges,
    ) -> Option<&'a JobStatus> {
        edges
            .get(&recorder.edge)?
            .status(&self.job_id("record", recorder.since_ms))
    }

    /// What the worker last said.
    pub fn worker_status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let worker = self.progress.worker.as_ref()?;
        edges
            .get(&worker.edge)?
            .status(&self.job_id("finish", worker.since_ms))
    }

    /// Whether a recorder can be relied on.
    pub fn is_healthy(&self, recorder: &Recorder, edges: &Edges) -> bool {
        let edge = edges.get(&recorder.edge);
        let is_failing = self
            .recorder_status(recorder, edges)
            .is_some_and(|it| it.is_failing);
        recorder.until_ms == 0 && edge.is_some_and(|it| !it.is_lost) && !is_failing
    }

    /// Whether a recorder loses media. One that drains also fails, so that it is replaced, but without an error.
    pub(super) fn is_losing(&self, recorder: &Recorder, edges: &Edges) -> bool {
        let status = self.recorder_status(recorder, edges);
        status.is_some_and(|it| it.is_failing && !it.error.is_empty())
    }

    /// Whether a recorder that responds has not uploaded everything.
    pub(super) fn is_uploading(&self, edges: &Edges) -> bool {
        let mut all = self.progress.recorders.iter();
        all.any(|it| !it.is_done && edges.get(&it.edge).is_some_and(|edge| !edge.is_lost))
    }
}
