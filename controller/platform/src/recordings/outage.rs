//! Merges what edges have recorded without a controller into a recording. Pure. Edges repeat their reports, so each step
//! is idempotent.

use longspan_api::RoomEventType;
use longspan_proto::{
    control::{RecorderReport, SeenPublication},
    ids::NodeId,
};

use super::{
    publications::MAX_PUBLICATIONS,
    recorders::MAX_RECORDERS,
    recording::{Facts, Published, Recorder, Recording},
};

/// How long the reports of its recorders are waited for. Relays may deliver its start before they are back.
pub(super) const REPORTS_AWAITED_MS: u64 = 120_000;
/// After those reports, the room's other actions and its claims arrive within this time.
const SETTLING_MS: u64 = 5_000;

impl Recording {
    /// Whether it takes no step yet: it may have ended long ago, or have more than is known.
    pub(super) fn awaits_reports(&self, now_ms: u64) -> bool {
        let outage = self.progress.outage.as_ref();
        self.progress.deleted_ms == 0 && outage.is_some_and(|it| now_ms < it.awaited_until_ms)
    }

    /// Makes an edge a recorder that has become one by itself, unless it is known.
    pub(super) fn add_recorder(&mut self, edge: &NodeId, report: &RecorderReport, facts: &Facts) {
        let all = &self.progress.recorders;
        if all.len() >= MAX_RECORDERS || all.iter().any(|known| known.edge == *edge) {
            return;
        } else if all.is_empty() && self.progress.deleted_ms == 0 {
            let now_ms = self.started_ms;
            self.announce(&Facts { now_ms, ..*facts }, RoomEventType::RecordingStarted);
        }
        self.progress.recorders.push(Recorder {
            edge: edge.clone(),
            country: report.country.clone(),
            since_ms: report.since_ms,
            until_ms: if self.progress.ended_ms > 0 {
                facts.now_ms
            } else {
                0
            },
            is_done: false,
        });
    }

    /// Takes the report of an edge's job.
    pub(super) fn merge_report(&mut self, edge: &NodeId, report: &RecorderReport, facts: &Facts) {
        let is_done = |known: &Recorder| known.edge == *edge && known.is_done;
        let it = &mut self.progress;
        if !report.is_assigned {
            // It has a spool again.
            let again = it.recorders.iter_mut().filter(|known| is_done(known));
            again.for_each(|known| (known.until_ms, known.is_done) = (facts.now_ms, false));
            self.add_recorder(edge, report, facts);
        } else if it.finished > 0 && it.recorders.iter().any(is_done) {
            return;
        }
        if self.progress.deleted_ms > 0 {
            return;
        }
        self.merge_end(report, facts);
        let (before, was_in_doubt) = (self.progress.published.clone(), self.is_in_doubt());
        for seen in &report.published {
            self.merge_publication(edge, seen);
        }
        let it = &mut self.progress;
        it.needs_finish |= it.ended_ms > 0 && it.published != before;
        it.has_begun |= !it.published.is_empty();
        // It has stopped, and the recording has not. It may get a new job.
        for own in it.recorders.iter_mut().filter(|known| known.edge == *edge) {
            if own.until_ms == 0 && own.since_ms <= report.ended_ms {
                own.until_ms = facts.now_ms;
            }
        }
        // A job that began after the end takes nothing from what the edge's earlier job has seen.
        let is_late = (1..report.since_ms).contains(&it.ended_ms);
        let outage = it.outage.get_or_insert_default();
        let is_whole = outage.reports.entry(edge.clone()).or_default();
        *is_whole = !report.is_partial || (is_late && *is_whole);
        if (it.recorders.iter()).all(|known| outage.reports.contains_key(&known.edge)) {
            outage.awaited_until_ms = outage.awaited_until_ms.min(facts.now_ms + SETTLING_MS);
        }
        // Its manifest states that too.
        self.progress.needs_finish |=
            self.progress.ended_ms > 0 && self.is_in_doubt() != was_in_doubt;
    }

    /// The earliest end wins. An automatic one does not count if the class has continued in another country.
    pub(super) fn merge_end(&mut self, report: &RecorderReport, facts: &Facts) {
        let at_ms = report.ended_ms.max(self.started_ms);
        let continued_abroad = self.progress.published.iter().any(|known| {
            let edge = facts.edges.get(&known.edge);
            edge.is_some_and(|edge| edge.info.country != report.country)
                && !(1..=at_ms).contains(&known.publication.end_ms)
        });
        let it = &mut self.progress;
        if report.ended_ms == 0 || it.deleted_ms > 0 || (continued_abroad && !report.is_stopped) {
            return;
        }
        // The next class's end may have reached the controller before that of its own class.
        let is_earlier = it.class_ended_ms == 0 || at_ms < it.class_ended_ms;
        if !report.is_stopped && is_earlier && at_ms <= facts.room.ended_ms {
            it.class_ended_ms = at_ms;
            it.needs_finish |= it.ended_ms > 0;
        }
        let was_given_up = it.has_unchecked && it.published.len() < MAX_PUBLICATIONS;
        if was_given_up {
            (it.has_unchecked, it.outage) = (false, Some(it.outage.take().unwrap_or_default()));
        } else if (1..=at_ms).contains(&it.ended_ms) {
            return;
        }
        it.blocks_policy |= report.is_stopped;
        it.ended_ms = 0;
        self.end(facts.now_ms, at_ms);
    }

    /// The publisher's own edge knows best.
    pub(super) fn merge_publication(&mut self, reporter: &NodeId, seen: &SeenPublication) {
        let (Some(publication), Ok(edge)) = (&seen.publication, seen.edge.parse::<NodeId>()) else {
            return;
        };
        let new = Published {
            is_reported: edge == *reporter && publication.end_ms > 0,
            publication: publication.clone(),
            edge,
        };
        let it = &mut self.progress;
        let is_full = it.published.len() >= MAX_PUBLICATIONS;
        match (it.published.iter_mut())
            .find(|known| known.is(&publication.stream, publication.generation))
        {
            None if (1..publication.start_ms).contains(&it.ended_ms) => {}
            None if is_full => it.has_unchecked = true,
            None => it.published.push(new),
            Some(known) if known.publication.is_exact => {}
            Some(known) if new.is_reported => *known = new,
            Some(known) if known.is_reported => {}
            Some(Published {
                publication: known, ..
            }) => known.end_ms = known.end_ms.max(publication.end_ms),
        }
    }
}
