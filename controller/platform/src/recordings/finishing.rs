//! Has one edge merge a recording that has ended, or delete it. Pure.

use longspan_api::RoomEventType;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::ids::NodeId;

use super::recording::{Facts, Recorder, Recording, Sequel};
use crate::{
    jobs::placement::choose,
    stores::moves::{GONE_MS, Worker},
};

/// How long the first finish waits for the slower recorder.
const UPLOAD_MS: u64 = 10_000;
/// A recording that is not stored this long after its end counts as failed. Its jobs continue.
const FAILED_MS: u64 = 3_600_000;

impl Recording {
    /// Drops a worker that is lost, and chooses one if it `is_wanted`.
    fn keep_worker(&mut self, facts: &Facts, is_wanted: bool) {
        let is_present = |edge: &NodeId| facts.edges.get(edge).is_some_and(|it| !it.is_lost);
        if self
            .progress
            .worker
            .take_if(|it| !is_present(&it.edge))
            .is_some()
        {
            self.progress.needs_finish = true;
        }
        if self.progress.worker.is_none() && is_wanted {
            let room = self.working_room(facts.room);
            let edge = choose(facts.edges.values(), self.need(&room, false), &[]);
            self.progress.worker = edge.map(|edge| Worker::new(edge, facts.now_ms));
            self.progress.needs_finish &= edge.is_none();
        }
    }

    /// Where edges that work on its objects should be.
    pub(super) fn working_room(&self, room: &RoomActivity) -> RoomActivity {
        let (mut room, recorders) = (self.confined(room), &self.progress.recorders);
        // Data that is stored stays where it is after a change of residency, and must still be finished or deleted.
        if !room.allows(&self.progress.country) {
            room.countries = recorders.iter().map(|it| it.country.clone()).collect();
        }
        room.origins = recorders.iter().map(|it| it.edge.clone()).collect();
        room.edges.clone_from(&room.origins);
        room
    }

    pub(super) fn finish(&mut self, facts: &Facts) {
        let (now_ms, all) = (facts.now_ms, &self.progress.recorders);
        let Some(stopped_ms) = all.iter().map(|it| it.until_ms).max() else {
            self.progress.needs_finish = false;
            return self.fail(facts, "no edge could record it".into());
        };
        let is_one_done = all.iter().any(|it| it.is_done && it.until_ms == stopped_ms);
        let is_late = now_ms >= stopped_ms + UPLOAD_MS;
        let may_start = (!self.is_uploading(facts.edges) || (is_one_done && is_late))
            && (!self.awaits_witness(facts.edges) || is_late);
        if self.progress.finished == 0 && now_ms >= stopped_ms + FAILED_MS {
            self.fail(
                facts,
                "it could not be stored within an hour of its end".into(),
            );
        }
        self.keep_worker(facts, self.progress.needs_finish && may_start);
        // Until its first finish nobody takes it for complete.
        if self.progress.finished == 0 && !self.progress.needs_finish {
            self.forget_given();
        }
        let Some((is_done, summary)) = self
            .worker_status(facts.edges)
            .and_then(|it| Some((it.is_done, it.summary.clone()?)))
        else {
            return;
        };
        let withheld = self.withheld();
        let has_erased = self.note_erased(&summary, now_ms);
        if has_erased && summary.is_empty && self.progress.failure.is_none() {
            return self.delete(now_ms);
        }
        let is_confirmed = !self.progress.needs_finish && self.forget_given();
        let it = &mut self.progress;
        for found in &summary.sequels {
            it.sequels.entry(found.id.clone()).or_insert(Sequel {
                started_ms: found.started_ms,
                ended_ms: found.ended_ms,
                is_listed: false,
            });
        }
        let is_changed =
            is_confirmed || (it.gaps, it.missing_ms) != (summary.gaps, summary.missing_ms);
        let away = it.recorders.iter().find(|recorder| !recorder.is_done);
        let why_empty = match (it.streams, away) {
            (0, _) if let Some(why) = withheld => why.into(),
            (0, None) => "nothing was recorded".into(),
            (0, Some(Recorder { edge, .. })) => {
                format!("nothing is stored yet; the spool of {edge} may still have it")
            }
            _ => "its files are missing in its store".into(),
        };
        (it.bytes, it.streams) = (summary.bytes, summary.streams);
        (it.gaps, it.missing_ms) = (summary.gaps, summary.missing_ms);
        let is_new = it
            .worker
            .as_mut()
            .is_some_and(|it| !std::mem::replace(&mut it.has_published, true));
        it.worker.take_if(|_| is_done);
        it.finished += u32::from(is_new || has_erased);
        if summary.is_empty || (withheld.is_some() && summary.streams == 0) {
            self.fail(facts, why_empty);
        } else if is_new && (it.failure.take().is_some() || it.finished == 1) {
            self.announce(facts, RoomEventType::RecordingReady);
        } else if is_changed {
            (it.events).retain(|event| event.kind != RoomEventType::RecordingUpdated);
            self.announce(facts, RoomEventType::RecordingUpdated);
        }
        // A recorder that is not done would report them again.
        let it = &self.progress;
        let is_reported = it.outage.is_some() && it.recorders.iter().any(|it| !it.is_done);
        if is_done && self.is_complete() && !is_reported {
            self.progress.published.clear();
        }
    }

    pub(super) fn purge(&mut self, facts: &Facts) {
        self.keep_worker(facts, !self.progress.is_purged);
        // No edge has its directory any more.
        let is_abandoned =
            self.progress.worker.is_none() && facts.now_ms > self.progress.deleted_ms + GONE_MS;
        if is_abandoned || self.worker_status(facts.edges).is_some_and(|it| it.is_done) {
            (self.progress.is_purged, self.progress.worker) = (true, None);
        }
    }
}
