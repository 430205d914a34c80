//! Keeps two edges recording, and follows their uploads. Pure.

use std::collections::BTreeSet;

use longspan_api::RoomEventType;
use longspan_proto::ids::NodeId;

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
/// Useless recorders that no edge can replace are waited for this long, so that a brief fault does not divide a recording.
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
            self.assign(edge, facts);
        }
        self.approach_publishers(facts);
        // One that fails stays until others have taken over: it may recover first.
        let all = self.progress.recorders.iter();
        let settled = all.filter(|it| is_reliable(self, it) && now_ms >= it.since_ms + SETTLED_MS);
        let mut settled = Vec::from_iter(settled);
        settled.sort_by_key(|it| self.unreached(it, facts).len());
        let mut kept = Vec::from_iter(settled.iter().take(COPIES).map(|it| it.edge.clone()));
        let lacked = settled.iter().take(COPIES);
        let lacked = BTreeSet::from_iter(lacked.flat_map(|it| self.unreached(it, facts)));
        let (copies, running) = (kept.len(), self.running());
        let helpers = running.filter(|it| !lacked.is_subset(&self.unreached(it, facts)));
        kept.extend(helpers.map(|it| it.edge.clone()));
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
            if !facts.room.allows(&it.country) || (copies >= enough && !kept.contains(&it.edge)) {
                it.until_ms = now_ms;
            }
        }
    }

    fn assign(&mut self, edge: &Edge, facts: &Facts) {
        if self.progress.recorders.is_empty() {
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
            since_ms: facts.now_ms,
            until_ms: 0,
            is_done: false,
        });
    }

    fn running(&self) -> impl Iterator<Item = &Recorder> {
        (self.progress.recorders.iter()).filter(|it| it.until_ms == 0)
    }

    fn receives(&self, recorder: &Recorder, stream: &str, edges: &Edges) -> bool {
        let status = self.recorder_status(recorder, edges);
        status.is_none_or(|status| status.unreceived.iter().all(|it| it != stream))
    }

    /// The edges whose streams a recorder does not get, although they respond.
    fn unreached<'a>(&self, recorder: &Recorder, facts: &Facts<'a>) -> BTreeSet<&'a NodeId> {
        let (streams, edges) = (facts.room.streams.iter(), facts.edges);
        let lacked = streams.filter(|(stream, _)| !self.receives(recorder, stream, edges));
        let origins = lacked.map(|(_, claim)| &claim.origin);
        BTreeSet::from_iter(origins.filter(|id| edges.get(*id).is_some_and(|it| !it.is_lost)))
    }

    /// For a stream that a recorder does not get, adds its publisher's edge, or else another one in that region.
    fn approach_publishers(&mut self, facts: &Facts) {
        let (edges, running) = (facts.edges, self.running());
        for id in BTreeSet::from_iter(running.flat_map(|it| self.unreached(it, facts))) {
            let (all, region) = (&self.progress.recorders, &edges[id].info.region);
            let is_served = self.running().any(|it| {
                let is_near = (edges.get(&it.edge)).is_some_and(|it| it.info.region == *region);
                is_near && self.is_healthy(it, edges) && !self.unreached(it, facts).contains(id)
            });
            // One that has been tried would be tried for ever.
            let untried = edges.values().filter(|edge| {
                let earlier = all.iter().find(|it| it.edge == edge.info.id);
                edge.info.region == *region
                    && edge.obstacle(self.need(facts.room, true)).is_none()
                    && earlier.map_or(all.len() < MAX_RECORDERS, |it| {
                        it.edge == *id && it.until_ms > 0
                    })
            });
            if let Some(edge) = untried.min_by_key(|edge| (edge.info.id != *id, edge.jobs.total()))
                && !is_served
            {
                self.assign(edge, facts);
            }
        }
    }

    /// Whether a recorder is lost, or gets none of the room's streams.
    fn is_useless(&self, recorder: &Recorder, &Facts { room, edges, .. }: &Facts) -> bool {
        let lacks = |stream: &str| !self.receives(recorder, stream, edges);
        edges.get(&recorder.edge).is_none_or(|edge| edge.is_lost)
            || (!room.streams.is_empty() && room.streams.keys().all(|stream| lacks(stream)))
    }

    pub(super) fn note_interruption(&mut self, facts: &Facts) {
        let Facts { room, edges, .. } = *facts;
        let status = |recorder: &Recorder| self.recorder_status(recorder, edges);
        let working = Vec::from_iter(self.running().filter(|recorder| {
            !self.is_losing(recorder, edges) && !self.is_useless(recorder, facts)
        }));
        let is_stored = |stream: &str| working.iter().any(|it| self.receives(it, stream, edges));
        let lacks_stream = !room.streams.keys().all(|stream| is_stored(stream))
            || (working.iter()).any(|it| status(it).is_some_and(|it| it.has_withheld));
        if !room.is_uncertain {
            self.progress.is_interrupted = working.is_empty();
            self.progress.lacks_stream = lacks_stream;
        }
    }

    /// Asks for a successor when nobody in reach records what is published.
    pub(super) fn note_orphaning(&mut self, facts: &Facts) {
        let Facts {
            now_ms,
            room,
            edges,
            ..
        } = *facts;
        let anywhere = Need {
            directory: Some(""),
            ..self.need(room, true)
        };
        let mut origins = room.streams.values().filter_map(|it| edges.get(&it.origin));
        // If the publisher's own edge does not get the stream, a successor would not either.
        let is_untried = |edge: &Edge| self.running().all(|it| it.edge != edge.info.id);
        let has_alternative = self.store.is_none()
            && origins.any(|edge| edge.obstacle(anywhere).is_none() && is_untried(edge));
        let is_unreached = self.running().all(|it| self.is_useless(it, facts));
        let it = &mut self.progress;
        if room.announced.as_ref() != Some(&self.id) {
            it.is_displaced = false;
        } else if room.is_uncertain || !has_alternative || !is_unreached {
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
