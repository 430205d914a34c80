//! Keeps two edges recording, and follows their uploads. Pure.

use std::collections::BTreeSet;

use longspan_api::RoomEventType;

use super::recording::{Facts, Recorder, Recording};
use crate::{
    jobs::placement::{Edge, Edges, Need, choose},
    stores::moves::GONE_MS,
};

/// Edges that record at once.
const COPIES: usize = 2;
/// The edges that one recording may use up.
pub(super) const MAX_RECORDERS: usize = 32;
/// A recorder replaces another one after this time, by which it has caught up.
const SETTLED_MS: u64 = 3_000;
/// Lost recorders that no edge can replace are waited for this long, so that a brief fault does not divide a recording.
const ORPHANED_MS: u64 = 15_000;

impl Recording {
    pub(super) fn keep_recorders(&mut self, facts: &Facts) {
        let (now_ms, edges) = (facts.now_ms, facts.edges);
        let is_reliable = |this: &Recording, it: &Recorder| {
            let is_free = edges.get(&it.edge).is_some_and(|it| it.info.is_free);
            this.is_healthy(it, edges) && is_free && facts.room.allows(&it.country)
        };
        loop {
            let all = &self.progress.recorders;
            let reliable = all.iter().filter(|it| is_reliable(self, it));
            let regions: Vec<_> = reliable
                .map(|it| edges[&it.edge].info.region.clone())
                .collect();
            let unused =
                edges
                    .values()
                    .filter(|edge| match all.iter().find(|it| it.edge == edge.info.id) {
                        // Its new job takes over the spool.
                        Some(earlier) => earlier.until_ms > 0,
                        None => all.len() < MAX_RECORDERS,
                    });
            let is_needed = regions.len() < COPIES;
            let Some(edge) = is_needed
                .then(|| choose(unused, self.need(facts.room, true), &regions))
                .flatten()
            else {
                break;
            };
            if all.is_empty() {
                if self.store.is_none() {
                    self.progress.directory = edge.directory().into();
                    self.progress.country.clone_from(&edge.info.country);
                }
                self.announce(facts, RoomEventType::RecordingStarted);
            }
            self.progress.recorders.retain(|it| it.edge != edge.info.id);
            self.progress.recorders.push(Recorder {
                edge: edge.info.id.clone(),
                country: edge.info.country.clone(),
                since_ms: now_ms,
                until_ms: 0,
                is_done: false,
            });
        }
        // One that fails stays until others have taken over: it may recover first.
        let all = self.progress.recorders.iter();
        let settled = all.filter(|it| is_reliable(self, it) && now_ms >= it.since_ms + SETTLED_MS);
        let kept: Vec<_> = settled.take(COPIES).map(|it| it.edge.clone()).collect();
        for it in self
            .progress
            .recorders
            .iter_mut()
            .filter(|it| it.until_ms == 0)
        {
            // An ephemeral edge that leaves must empty its spool, even if only one other records.
            let report = edges.get(&it.edge).and_then(|edge| edge.report.as_ref());
            let enough = if report.is_some_and(|it| it.is_leaving) {
                1
            } else {
                COPIES
            };
            if !facts.room.allows(&it.country) || (kept.len() >= enough && !kept.contains(&it.edge))
            {
                it.until_ms = now_ms;
            }
        }
    }

    pub(super) fn note_interruption(&mut self, &Facts { room, edges, .. }: &Facts) {
        let records = |recorder: &Recorder| {
            // One that drains fails without an error.
            let status = self.recorder_status(recorder, edges);
            let is_losing = status.is_some_and(|it| it.is_failing && !it.error.is_empty());
            let edge = edges.get(&recorder.edge);
            recorder.until_ms == 0 && !is_losing && edge.is_some_and(|edge| !edge.is_lost)
        };
        if !room.is_uncertain {
            self.progress.is_interrupted = !self.progress.recorders.iter().any(records);
        }
    }

    /// Asks for a successor when nobody in reach records what is published.
    pub(super) fn note_orphaning(
        &mut self,
        &Facts {
            now_ms,
            room,
            edges,
            ..
        }: &Facts,
    ) {
        let anywhere = Need {
            directory: Some(""),
            ..self.need(room, true)
        };
        let mut origins = room.streams.values().filter_map(|it| edges.get(&it.origin));
        let has_alternative =
            self.store.is_none() && origins.any(|edge| edge.obstacle(anywhere).is_none());
        let it = &mut self.progress;
        let is_lost =
            |recorder: &Recorder| edges.get(&recorder.edge).is_none_or(|edge| edge.is_lost);
        if room.announced.as_ref() != Some(&self.id) {
            it.is_displaced = false;
        } else if room.is_uncertain || !has_alternative || !it.recorders.iter().all(is_lost) {
            // Once it is orphaned, its successor may be starting.
            it.unreached_ms = 0;
        } else if it.unreached_ms == 0 {
            it.unreached_ms = now_ms;
        } else if now_ms >= it.unreached_ms + ORPHANED_MS && !it.is_orphaned {
            (it.is_orphaned, it.is_displaced) = (true, true);
        }
    }

    /// Its recorders write to whatever is mounted at their `recording.directory` now.
    pub(super) fn follow_directory(&mut self, edges: &Edges) {
        let it = &mut self.progress;
        if self.store.is_some() || it.finished > 0 {
            return;
        }
        let of = |recorder: &Recorder| edges.get(&recorder.edge).map_or("", Edge::directory);
        let now = BTreeSet::from_iter(it.recorders.iter().map(of));
        if let [only] = Vec::from_iter(now)[..]
            && !only.is_empty()
            && only != it.directory
        {
            it.directory = only.into();
        }
    }

    /// Notes which recorders are done, and returns whether one has just emptied its spool.
    pub(super) fn follow_uploads(&mut self, facts: &Facts) -> bool {
        let mut has_more = false;
        for at in 0..self.progress.recorders.len() {
            let recorder = &self.progress.recorders[at];
            let has_uploaded = self
                .recorder_status(recorder, facts.edges)
                .is_some_and(|it| it.is_done);
            let is_gone = facts.now_ms > recorder.until_ms + GONE_MS
                || facts.absent.handed_over.contains(recorder.edge.as_str());
            if recorder.until_ms > 0 && !recorder.is_done && (has_uploaded || is_gone) {
                self.progress.recorders[at].is_done = true;
                has_more |= has_uploaded;
            }
        }
        has_more
    }
}
