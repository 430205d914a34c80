//! An edge's unreported events of one room: since when they wait, and when they are written to disk. Pure. Times are Unix ms.

use longspan_proto::{
    control::{Erasure, RoomEvent, StoredEvents},
    ids::{NodeId, RoomName},
    wire::room::{Answer, Request},
};

use super::{RETENTION, Reporter};

/// Events are late after this time, which an election or the creation of a group does not take.
const LATE_MS: u64 = 5_000;
/// Events that have waited for this long are written. Without a controller they are late by then.
const SLOW_MS: u64 = 1_000;
/// While a room has users its file is written this often, because after a crash they leave at the file's time.
const REWRITE_MS: u64 = 5_000;
/// A room whose journal has not answered for this long need not be followed.
const STALLED_MS: u64 = 60_000;

/// See the [`Reporter`], to which this adds the time.
#[derive(Debug)]
pub struct Queue {
    reporter: Reporter,
    /// Since when there has been something to report, and from when on that is late.
    waiting: Option<(u64, u64)>,
    answered_ms: u64,
    /// The participants and streams that this process has.
    open: usize,
    /// When its file was written; none: it has changed since.
    written_ms: Option<u64>,
}

impl Queue {
    /// An empty one.
    pub fn new(reporter: Reporter) -> Queue {
        Queue {
            reporter,
            waiting: None,
            answered_ms: 0,
            open: 0,
            written_ms: None,
        }
    }

    /// That of an earlier process.
    pub fn restore(edge: NodeId, stored: StoredEvents) -> Queue {
        let since_ms = stored.report.as_ref().map_or(0, |report| {
            let times = report.events.iter().map(|event| event.at_ms);
            times
                .filter(|at_ms| *at_ms > 0)
                .fold(report.closed_ms, u64::min)
        });
        Queue {
            waiting: Some((since_ms.max(stored.answered_ms), 0)),
            answered_ms: stored.answered_ms,
            written_ms: Some(0),
            ..Queue::new(Reporter::restore(edge, stored))
        }
    }

    /// Queues an event.
    pub fn push(&mut self, now_ms: u64, event: RoomEvent, has_controller: bool) {
        self.open = self
            .open
            .saturating_add_signed(if event.ends { -1 } else { 1 });
        let late_ms = now_ms + if has_controller { LATE_MS } else { SLOW_MS };
        self.waiting.get_or_insert((now_ms, late_ms));
        self.reporter.push(event);
        self.written_ms = None;
    }

    /// The edge stops.
    pub fn end_all(&mut self, now_ms: u64) {
        if std::mem::take(&mut self.open) > 0 {
            self.reporter.end_all(now_ms, "edge_stopped");
            self.written_ms = None;
        }
    }

    /// Erases visits.
    pub fn erase(&mut self, erasure: &Erasure) {
        self.reporter.erase(erasure);
        self.written_ms = None;
    }

    /// Keeps only who is present.
    pub fn forget(&mut self, now_ms: u64) {
        self.reporter.forget_queued();
        if self.open == 0 {
            self.reporter.end_all(now_ms, "");
            self.reporter.forget_queued();
        }
        (self.waiting, self.written_ms) = (Some((now_ms, now_ms)), None);
    }

    /// `has_autonomy`: journals and controllers know late reports.
    pub fn request(&self, now_ms: u64, has_autonomy: bool) -> Request {
        let mut request = self.reporter.request();
        if let Request::Events(report) = &mut request {
            let is_late = self.waiting.is_some_and(|(_, late_ms)| late_ms <= now_ms);
            report.delay_ms = has_autonomy.then_some(if is_late {
                self.waited_ms(now_ms).max(1)
            } else {
                0
            });
        }
        request
    }

    /// Takes the leader's answer.
    pub fn answered(&mut self, now_ms: u64, answer: &Answer) {
        if self.reporter.has_report() {
            self.written_ms = None;
        }
        self.reporter.answered(answer);
        if !self.reporter.has_report() {
            (self.waiting, self.answered_ms) = (None, now_ms);
        } else if self.open > 0
            && matches!(answer, Answer::RosterHeld { .. })
            && let Request::Events(next) = self.reporter.request()
            && next
                .events
                .first()
                .is_some_and(|event| now_ms.abs_diff(event.at_ms) < LATE_MS)
        {
            // A stream of joins may never let the queue run empty.
            (self.waiting, self.answered_ms) = (Some((now_ms, now_ms + LATE_MS)), now_ms);
        }
    }

    fn waited_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.waiting.map_or(now_ms, |(since_ms, _)| since_ms))
    }

    /// Whether the next request is more than a heartbeat.
    pub fn has_report(&self) -> bool {
        self.reporter.has_report()
    }

    /// Whether the journal has all events of the classes up to the room's end at this time.
    pub fn has_reported(&self, ended_ms: u64) -> bool {
        !self.has_report() && !self.reporter.outlasts(ended_ms)
    }

    /// Whether nobody is present, and everything is reported.
    pub fn is_finished(&self) -> bool {
        self.reporter.is_finished()
    }

    /// Whether its events have waited for longer than a journal would keep them.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        u128::from(self.waited_ms(now_ms)) >= RETENTION.as_millis()
    }

    /// Whether its users have gone, its journal does not answer, and its file is complete.
    pub fn can_rest(&self, now_ms: u64) -> bool {
        self.open == 0 && self.written_ms.is_some() && self.waited_ms(now_ms) >= STALLED_MS
    }

    /// Whether its journal is slow or silent.
    pub fn is_at_risk(&self, now_ms: u64) -> bool {
        let is_silent = self.answered_ms > 0 && now_ms.saturating_sub(self.answered_ms) >= LATE_MS;
        is_silent || self.waited_ms(now_ms) >= SLOW_MS
    }

    /// What to write now, if anything. Call [`lost_file`](Self::lost_file) if that fails.
    pub fn poll_write(&mut self, now_ms: u64, room: &RoomName) -> Option<StoredEvents> {
        if self
            .written_ms
            .is_some_and(|at_ms| self.open == 0 || now_ms.abs_diff(at_ms) < REWRITE_MS)
        {
            return None;
        }
        self.written_ms = Some(now_ms);
        Some(StoredEvents {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            answered_ms: self.answered_ms,
            ..self.reporter.stored(now_ms)
        })
    }

    /// Its file has to be written again.
    pub fn lost_file(&mut self) {
        self.written_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::{SessionId, Tenant};

    use super::*;

    #[test]
    fn a_class_is_not_reported_while_one_of_its_users_has_yet_to_leave() {
        let session = SessionId([1; 16]);
        let mut queue = Queue::new(Reporter::new(NodeId::new("edge").unwrap(), session));
        let join = RoomEvent {
            identity: "anna".into(),
            at_ms: 5,
            ..RoomEvent::default()
        };
        queue.push(5, join, true);
        assert!(!queue.has_reported(0));
        queue.answered(
            6,
            &Answer::RosterHeld {
                session,
                version: 1,
            },
        );
        assert!(queue.has_reported(5) && !queue.has_reported(6));
    }

    #[test]
    fn events_that_wait_are_late_are_written_and_expire() {
        let edge = NodeId::new("edge").unwrap();
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: "math".parse().unwrap(),
        };
        let delay = |queue: &Queue, now_ms, has_autonomy| match queue.request(now_ms, has_autonomy)
        {
            Request::Events(report) => report.delay_ms,
            other => panic!("{other:?}"),
        };
        let mut queue = Queue::new(Reporter::new(edge.clone(), SessionId([1; 16])));
        let join = RoomEvent {
            identity: "anna".into(),
            at_ms: 1,
            ..RoomEvent::default()
        };
        queue.push(1, join, true);
        assert!(!queue.is_at_risk(SLOW_MS) && queue.is_at_risk(SLOW_MS + 1));
        assert_eq!(delay(&queue, LATE_MS, true), Some(0));
        assert_eq!(delay(&queue, LATE_MS + 1, true), Some(LATE_MS));
        assert_eq!(delay(&queue, LATE_MS + 1, false), None);
        assert!(
            queue.poll_write(1, &room).is_some() && queue.poll_write(REWRITE_MS, &room).is_none()
        );

        let mut queue = Queue::restore(edge, queue.poll_write(REWRITE_MS + 1, &room).unwrap());
        let kept_ms = RETENTION.as_millis() as u64;
        assert_eq!(delay(&queue, kept_ms, true), Some(kept_ms - 1));
        assert!(queue.can_rest(kept_ms) && queue.poll_write(kept_ms, &room).is_none());
        assert!(!queue.has_expired(kept_ms) && queue.has_expired(kept_ms + 1));
        queue.forget(kept_ms + 1);
        assert!(queue.is_finished());
    }
}
