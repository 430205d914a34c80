//! The edges of a recorded class confirm what was published at them, because the controller misses the claims of an edge
//! that is out of contact. An edge is asked when the recording ends, and when it returns. Pure.

use longspan_api::MissingRecords;
use longspan_proto::{
    control::{Job, SeenPublication, Witness, job::Task},
    ids::NodeId,
};

use super::recording::{Confirmation, Facts, Recording};
use crate::{
    jobs::{Absent, placement::Edges},
    stores::moves::GONE_MS,
};

/// For this long after the end, in ms, the room's users are still those of the recorded class.
const SAME_CLASS_MS: u64 = 10_000;

impl Recording {
    /// Notes the edges that have to confirm, and takes their answers.
    pub(super) fn follow_confirmations(&mut self, facts: &Facts) {
        let Facts {
            now_ms,
            room,
            edges,
            absent: Absent {
                down, handed_over, ..
            },
            ..
        } = *facts;
        let (it, job) = (&self.progress, self.confirmation_id());
        let has_ended = it.ended_ms > 0;
        if !has_ended
            || (it.finished == 0 && it.worker.is_none() && now_ms < it.ended_ms + SAME_CLASS_MS)
        {
            let is_due = |id: &&NodeId| {
                edges
                    .get(*id)
                    .map_or(down.contains(*id), |edge| has_ended || edge.is_lost)
            };
            for id in room.occupied.iter().filter(is_due) {
                self.progress
                    .confirmations
                    .entry(id.clone())
                    .or_insert(Confirmation::Awaited);
            }
        }
        // Its recorders have seen only their side of a partition, and the users on the other side may have left since.
        if let Some(outage) = self.progress.outage.as_mut()
            && has_ended
            && !std::mem::replace(&mut outage.has_asked_edges, true)
        {
            for (id, _) in edges.iter().filter(|(_, edge)| !edge.is_lost) {
                let known = self.progress.confirmations.entry(id.clone());
                known.or_insert(Confirmation::Awaited);
            }
        }
        for id in Vec::from_iter(self.awaited().cloned()) {
            let edge = edges.get(&id);
            let status = edge
                .filter(|edge| edge.is_present())
                .and_then(|edge| edge.status(&job));
            if status.is_some() || handed_over.contains(id.as_str()) {
                let published = status.iter().flat_map(|it| &it.published);
                // The controller has the claims of those that continue.
                for publication in published.filter(|it| it.end_ms > 0) {
                    let (edge, publication) = (id.to_string(), Some(publication.clone()));
                    self.merge_publication(&id, &SeenPublication { edge, publication });
                }
                self.progress.needs_finish |= has_ended;
                match has_ended {
                    true => self.progress.confirmations.insert(id, Confirmation::Given),
                    false => self.progress.confirmations.remove(&id),
                };
            } else if (edge.is_none() && !down.contains(&id))
                || (has_ended && now_ms > self.progress.ended_ms + GONE_MS)
            {
                self.progress
                    .confirmations
                    .insert(id, Confirmation::Abandoned);
            }
        }
    }

    /// The edges that may still confirm.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &NodeId> {
        let all = self.progress.confirmations.iter();
        all.filter_map(|(id, state)| (*state == Confirmation::Awaited).then_some(id))
    }

    /// Forgets the confirmations that a finish covers. Returns whether there were any.
    pub(super) fn forget_given(&mut self) -> bool {
        let all = &mut self.progress.confirmations;
        all.extract_if(.., |_, state| *state == Confirmation::Given)
            .count()
            > 0
    }

    /// The jobs that ask those edges.
    pub(super) fn confirmation_jobs(&self, edges: &Edges) -> impl Iterator<Item = (NodeId, Job)> {
        self.awaited()
            .filter(|id| edges.contains_key(*id))
            .map(|edge| {
                let task = Some(Task::Witness(Witness {
                    tenant: self.tenant.to_string(),
                    room: self.room.to_string(),
                    wanted: Vec::new(),
                    since_ms: self.started_ms,
                    until_ms: self.progress.ended_ms,
                }));
                let id = self.confirmation_id();
                (edge.clone(), Job { id, task })
            })
    }

    /// The edges whose part a finished recording may lack. Before its first finish, those that are out of contact.
    pub(super) fn missing(&self, edges: &Edges) -> Vec<MissingRecords> {
        let it = &self.progress;
        let is_away = |id: &NodeId| !edges.get(id).is_some_and(|edge| edge.is_present());
        let all = it.confirmations.iter();
        let all = all.filter(|(id, _)| it.finished > 0 || (it.ended_ms > 0 && is_away(id)));
        let missing = all.map(|(id, state)| MissingRecords {
            node: id.to_string(),
            reason: match state {
                Confirmation::Awaited => "it has not confirmed what was published there",
                Confirmation::Given => "what was published there is being checked",
                Confirmation::Abandoned => "it was removed, or was away for a week, before it confirmed what was published there",
            }
            .into(),
        });
        missing.collect()
    }

    /// An answer from before the end does not count after it.
    fn confirmation_id(&self) -> String {
        format!("{}/confirm/{}", self.id, self.progress.ended_ms)
    }
}
