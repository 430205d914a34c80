//! The transitions between the [`Phase`]s of a recording. Pure.
//!
//! | from | event | to |
//! |---|---|---|
//! | `Recording` | the [`Class`] is over, a request, a new residency, the start of the class that it has rehearsed, a second recording, [`MAX_MS`] | `Finishing` |
//! | `Finishing` | the worker is done | `Stored` |
//! | `Stored` | a late upload, a verification, the erasure of a participant | `Finishing` |
//! | any of these | a request, retention, an erasure of its room or of all that it has | `Deleting` |
//! | `Deleting` | the worker is done, or no edge has the directory | `Deleted` |

use longspan_api::RoomEventType;
use longspan_core::state::{UNKNOWN_FOR, jobs::RoomActivity};

use longspan_room::recording as rules;

use super::recording::{Event, Facts, MAX_MS, Phase, Progress, Recording};
use crate::jobs::placement::Edges;

/// How long a class is waited for while a publisher's edge cannot be asked.
pub(super) const UNKNOWN_MS: u64 = UNKNOWN_FOR.as_millis() as u64;

/// What is known of the class that is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Or it may be.
    Running,
    /// It has ended then.
    Over(u64),
    /// It was last heard of then, and is no longer waited for.
    GivenUp(u64),
}

impl Recording {
    /// Takes all steps that are due.
    pub fn advance(&mut self, facts: &Facts) {
        self.note_room_end(facts.room);
        if self.awaits_reports(facts.now_ms) {
            return;
        } else if self.phase() == Phase::Recording {
            self.follow_room(facts);
        } else if self.progress.blocks_policy || self.progress.is_displaced {
            let is_running = self.class(facts, false) == Class::Running;
            let has_successor = facts
                .room
                .announced
                .as_ref()
                .is_some_and(|id| *id != self.id);
            self.progress.blocks_policy &= is_running;
            self.progress.is_displaced &= is_running && !has_successor;
        }
        match self.phase() {
            Phase::Recording => {
                self.keep_recorders(facts);
                self.note_interruption(facts);
                self.note_orphaning(facts);
                self.follow_publications(facts);
                self.follow_confirmations(facts);
                self.follow_directory(facts.edges);
                self.follow_uploads(facts);
            }
            Phase::Finishing | Phase::Stored => {
                self.follow_publications(facts);
                self.follow_confirmations(facts);
                self.follow_directory(facts.edges);
                self.progress.needs_finish |= self.follow_uploads(facts);
                self.finish(facts);
                self.advance_erasures(facts);
            }
            Phase::Deleting | Phase::Deleted => {
                self.follow_uploads(facts);
                self.purge(facts);
            }
        }
        self.advance_move(facts);
    }

    /// The next class is booked for `starts_ms`. If it has that class's rehearsal, another recording follows then.
    pub fn part_from_class(&mut self, now_ms: u64, starts_ms: u64) {
        let it = &mut self.progress;
        let mut starts = it.published.iter().map(|it| it.publication.start_ms);
        let is_early = self.started_ms < starts_ms && starts.any(|ms| ms < starts_ms);
        let until_ms = if it.ended_ms > 0 { it.ended_ms } else { now_ms };
        if it.has_rehearsal || !is_early || until_ms < starts_ms {
            return;
        }
        it.has_rehearsal = true;
        // The file that LiveKit's Egress has requested is to have the class.
        if it.ended_ms == 0 && it.egress.is_none() {
            it.is_displaced = true;
            self.end(now_ms, now_ms);
        }
    }

    /// A recorder that learns of the room's end late may have stored the next class.
    fn note_room_end(&mut self, room: &RoomActivity) {
        let it = &mut self.progress;
        let may_grow = it.finished == 0 || it.recorders.iter().any(|it| !it.is_done);
        if it.class_ended_ms == 0 && room.ended_ms > self.started_ms && may_grow {
            it.class_ended_ms = room.ended_ms;
            it.needs_finish |= it.worker.is_some();
        }
    }

    /// Ends it with its class.
    fn follow_room(&mut self, facts: &Facts) {
        let (now_ms, room) = (facts.now_ms, facts.room);
        let countries = room
            .countries
            .iter()
            .filter(|_| room.policy_expires == Some(true));
        self.progress.residency = countries.cloned().collect();
        let is_misplaced =
            !self.progress.recorders.is_empty() && !room.allows(&self.progress.country);
        let is_unknown = room.published_ms.is_none() && self.may_be_published(facts);
        let has_met = match self.progress.is_orphaned {
            true => !self.progress.is_interrupted,
            false => self.progress.outage.is_some(),
        };
        match self.class(facts, is_unknown) {
            Class::Over(at_ms) => self.end(now_ms, at_ms),
            Class::GivenUp(at_ms) => {
                self.progress.has_unchecked = true;
                self.end(now_ms, at_ms);
            }
            Class::Running if is_misplaced || now_ms >= self.started_ms + MAX_MS => {
                self.progress.is_displaced = is_misplaced;
                self.end(now_ms, now_ms)
            }
            // Both sides of a partition have recorded the room.
            Class::Running
                if has_met && room.announced.as_ref().is_some_and(|id| *id != self.id) =>
            {
                self.end(now_ms, now_ms)
            }
            Class::Running => {}
        }
    }

    /// Notes since when the room is empty or without a stream. `is_unknown`: a publisher may only be cut off.
    fn class(&mut self, &Facts { now_ms, room, .. }: &Facts, is_unknown: bool) -> Class {
        let it = &mut self.progress;
        it.has_begun |= room.published_ms.is_some();
        let mut class = rules::Class {
            has_begun: it.has_begun || it.ended_ms > 0,
            unpublished_ms: it.unpublished_ms,
            empty_ms: it.empty_ms,
        };
        // A recording that was stopped must not start again when a border opens.
        let is_awaited = it.ended_ms > 0 && room.is_unheard;
        // A new leader may not know of streams and users yet, so it begins no wait.
        let may_lack = |since_ms| is_awaited || (room.is_uncertain && since_ms == 0);
        class.observe(
            now_ms,
            room.published_ms.is_some() || may_lack(it.unpublished_ms),
            room.has_sessions || may_lack(it.empty_ms),
        );
        (it.unpublished_ms, it.empty_ms) = (class.unpublished_ms, class.empty_ms);
        let over = if is_unknown {
            Class::GivenUp
        } else {
            Class::Over
        };
        if room.ended_ms > self.started_ms {
            Class::Over(room.ended_ms)
        } else if let Some(at_ms) = class
            .end(now_ms, is_unknown.then_some(UNKNOWN_MS))
            .filter(|_| !room.is_uncertain)
        {
            // An edge that was cut off has reported how long its publishers continued.
            let ends = it.published.iter().map(|known| known.publication.end_ms);
            over(ends.fold(at_ms, u64::max).min(now_ms))
        } else {
            Class::Running
        }
    }

    /// Whether it is orphaned or a rehearsal, or the residency that ended it has been undone, so that its class is to be recorded again.
    pub fn needs_successor(&self, room: &RoomActivity) -> bool {
        self.progress.is_displaced
            && room.ended_ms <= self.started_ms
            && room.allows(&self.progress.country)
    }

    /// Has every segment read, and its gaps listed again.
    pub fn verify(&mut self, now_ms: u64) {
        (self.progress.verified_ms, self.progress.needs_finish) = (now_ms, true);
    }

    /// Ends it at `at_ms`, unless it has ended.
    pub fn end(&mut self, now_ms: u64, at_ms: u64) {
        let it = &mut self.progress;
        if it.ended_ms == 0 {
            (it.ended_ms, it.needs_finish) = (at_ms.max(self.started_ms), true);
            let running = it.recorders.iter_mut().filter(|it| it.until_ms == 0);
            running.for_each(|it| it.until_ms = now_ms);
        }
    }

    /// Has its objects and spools deleted.
    pub fn delete(&mut self, now_ms: u64) {
        self.progress.blocks_policy |= self.progress.ended_ms == 0;
        self.progress.is_displaced = false;
        self.end(now_ms, now_ms);
        if self.progress.deleted_ms == 0 {
            self.progress.deleted_ms = now_ms;
            self.progress.is_purged = self.progress.recorders.is_empty();
            self.progress.published.clear();
            self.progress.confirmations.clear();
            self.progress.erasures.clear();
            self.progress.people = None;
            self.progress.export = None;
            self.progress.egress = None;
            (self.progress.moving.iter_mut()).for_each(|other| other.unwanted_ms = now_ms);
        }
    }

    /// Marks it as failed, and tells the webhooks once.
    pub fn fail(&mut self, facts: &Facts, why: String) {
        if self.progress.failure.is_none() {
            self.progress.failure = Some(why);
            self.announce(facts, RoomEventType::RecordingFailed);
        }
    }

    /// What is left of a new one that a limit has refused: no objects and no jobs, only its failure.
    pub fn refused(
        mut self,
        now_ms: u64,
        room: &RoomActivity,
        webhooks: &[String],
        why: String,
    ) -> Recording {
        self.progress = Progress {
            ended_ms: now_ms.max(self.started_ms),
            blocks_policy: true,
            is_purged: true,
            ..Progress::default()
        };
        let edges = &Edges::new();
        let facts = Facts {
            now_ms,
            room,
            edges,
            absent: &Default::default(),
            webhooks,
        };
        self.fail(&facts, why);
        self
    }

    pub(super) fn announce(&mut self, facts: &Facts, kind: RoomEventType) {
        let (at_ms, waiting) = (facts.now_ms, facts.webhooks.to_vec());
        if !waiting.is_empty() {
            self.progress.events.push(Event {
                kind,
                at_ms,
                waiting,
            });
        }
    }
}
