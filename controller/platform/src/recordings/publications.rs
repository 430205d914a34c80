//! What a recording must have. The controller notes each claim of a stream, and when that ends asks the publisher's edge
//! how far it has come. No recorder is involved. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    control::{Job, Publication, Witness, job::Task},
    ids::NodeId,
};

use super::recording::{Facts, Published, Recording};
use crate::jobs::placement::Edges;

/// Each is about 150 bytes of the recording's record.
// limit: publications in one recording | room | Later ones are recorded but not checked, and the recording is not complete
pub const MAX_PUBLICATIONS: usize = 1_000;

impl Published {
    fn awaits_report(&self) -> bool {
        self.publication.end_ms > 0 && !self.is_reported
    }

    pub(super) fn is(&self, stream: &str, generation: u64) -> bool {
        self.publication.generation == generation && self.publication.stream == stream
    }
}

impl Recording {
    pub(super) fn follow_publications(
        &mut self,
        &Facts {
            now_ms,
            room,
            edges,
            ..
        }: &Facts,
    ) {
        if self.progress.finished > 0 || self.progress.worker.is_some() {
            return;
        }
        let job = self.witness_id();
        let it = &mut self.progress;
        for known in it
            .published
            .iter_mut()
            .filter(|known| known.awaits_report())
        {
            let Some(status) = edges.get(&known.edge).and_then(|edge| edge.status(&job)) else {
                continue;
            };
            let mut reports = status.published.iter();
            match reports.find(|report| known.is(&report.stream, report.generation)) {
                // It has lost its claim, and still publishes.
                Some(report) if report.end_ms == 0 => {}
                Some(report) => (known.publication, known.is_reported) = (report.clone(), true),
                // The edge has restarted.
                None => known.is_reported = true,
            }
        }
        for (stream, claim) in &room.streams {
            let is_known = |known: &Published| known.is(stream, claim.generation.0);
            if (1..claim.claimed_ms).contains(&it.ended_ms) || it.published.iter().any(is_known) {
                continue;
            } else if it.published.len() == MAX_PUBLICATIONS {
                it.has_unchecked = true;
                break;
            }
            it.published.push(Published {
                publication: Publication {
                    stream: stream.to_string(),
                    generation: claim.generation.0,
                    start_ms: claim.claimed_ms,
                    ..Publication::default()
                },
                edge: claim.origin.clone(),
                is_reported: false,
            });
        }
        let all = it.published.iter_mut().map(|known| &mut known.publication);
        for open in all.filter(|publication| publication.end_ms == 0) {
            let claim = room.streams.get(open.stream.as_str());
            if it.ended_ms > 0 {
                open.end_ms = it.ended_ms;
            } else if claim.is_none_or(|claim| claim.generation.0 != open.generation) {
                open.end_ms = now_ms;
            }
        }
    }

    /// Whether the last publisher of a stream has lost its claim, and its edge has yet to confirm the end.
    pub(super) fn may_be_published(&self, facts: &Facts) -> bool {
        let mut streams = BTreeSet::new();
        let all = self.progress.published.iter().rev();
        let mut last = all.filter(|known| streams.insert(&known.publication.stream));
        last.any(|known| {
            known.awaits_report()
                && !facts.absent.handed_over.contains(known.edge.as_str())
                && (facts.edges.contains_key(&known.edge)
                    || facts.absent.down.contains(&known.edge))
        })
    }

    /// Whether an edge that responds has still to report.
    pub(super) fn awaits_witness(&self, edges: &Edges) -> bool {
        let published = self.progress.published.iter();
        let publishers = published
            .filter(|known| known.awaits_report())
            .map(|known| &known.edge);
        (publishers.chain(self.awaited())).any(|id| edges.get(id).is_some_and(|edge| !edge.is_lost))
    }

    /// The jobs that ask for the reports.
    pub fn witness_jobs(&self, edges: &Edges) -> Vec<(NodeId, Job)> {
        let it = &self.progress;
        let mut wanted = BTreeMap::<&NodeId, Vec<Publication>>::new();
        for known in it.published.iter().filter(|known| known.awaits_report()) {
            if it.finished == 0 && edges.contains_key(&known.edge) {
                wanted
                    .entry(&known.edge)
                    .or_default()
                    .push(known.publication.clone());
            }
        }
        let job = |(edge, wanted): (&NodeId, _)| {
            let task = Some(Task::Witness(Witness {
                tenant: self.tenant.to_string(),
                room: self.room.to_string(),
                until_ms: it.ended_ms,
                wanted,
                since_ms: 0,
            }));
            let id = self.witness_id();
            (edge.clone(), Job { id, task })
        };
        let jobs = wanted.into_iter().map(job);
        jobs.chain(self.confirmation_jobs(edges)).collect()
    }

    /// Changes when more is asked, so that no earlier answer is taken for a new one.
    fn witness_id(&self) -> String {
        let all = self.progress.published.iter();
        let ended = all.filter(|known| known.publication.end_ms > 0).count();
        format!("{}/witness/{ended}/{}", self.id, self.progress.ended_ms)
    }
}
