//! Events that wait for a controller, because the journal alone cannot tell to which class they belong
//! (docs/decisions/events.md).
//!
//! A backlog begins with a late report, a lost edge, or a report after a break. All further events join it, until a
//! controller has it merged.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    control::{BacklogMerge, BacklogStatus, RoomEvent, WaitingEvent},
    ids::SessionId,
};

use super::{EDGE_TIMEOUT, Journal, Leave, Subject, event_cost, session_id, subject};

/// No class ends before its room has been empty for this long, in ms.
const BREAK_MS: u64 = 20_000;
// limit: bytes of a room's events that wait for a controller | room | They are merged into one class
const MAX_BYTES: usize = 16 << 20;
/// Leaves are numbered nearly in the order of their times, so the latest is among this many last events.
const LAST_EVENTS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub status: Option<BacklogStatus>,
    /// In the order of their arrival. One without a subject ends all of its session.
    pub events: Vec<(SessionId, RoomEvent)>,
    pub sessions: BTreeSet<SessionId>,
    pub bytes: usize,
}

impl Backlog {
    pub fn restore(status: Option<BacklogStatus>, stored: Vec<WaitingEvent>) -> Backlog {
        let mut backlog = Backlog {
            status,
            ..Backlog::default()
        };
        for WaitingEvent { session, event } in stored {
            backlog.push(session_id(&session), event.unwrap_or_default());
        }
        backlog
    }

    pub fn stored(&self) -> Vec<WaitingEvent> {
        let stored = self.events.iter().map(|(id, event)| WaitingEvent {
            session: id.0.to_vec().into(),
            event: Some(event.clone()),
        });
        stored.collect()
    }

    pub fn is_open(&self) -> bool {
        self.status.is_some()
    }

    fn push(&mut self, id: SessionId, event: RoomEvent) {
        self.bytes += event_cost(&event);
        self.sessions.insert(id);
        self.events.push((id, event));
    }

    /// Changes the events, and removes those that are left blank.
    pub fn edit(&mut self, change: impl FnOnce(&mut [(SessionId, RoomEvent)])) {
        let mut events = self.take();
        change(&mut events);
        events.retain(|(_, event)| *event != RoomEvent::default());
        events
            .into_iter()
            .for_each(|(id, event)| self.push(id, event));
    }

    fn take(&mut self) -> Vec<(SessionId, RoomEvent)> {
        (self.sessions, self.bytes) = Default::default();
        std::mem::take(&mut self.events)
    }

    /// Takes the events in the order of their times. Those of one subject at one edge keep their order.
    fn take_sorted(&mut self) -> Vec<(SessionId, RoomEvent)> {
        let (mut events, mut latest) = (self.take(), BTreeMap::<_, u64>::new());
        for (id, event) in &mut events {
            let of_subject = latest.entry((*id, subject(event))).or_default();
            event.at_ms = event.at_ms.max(*of_subject);
            *of_subject = event.at_ms;
            let of_session = latest.entry((*id, Subject::default())).or_default();
            *of_session = event.at_ms.max(*of_session);
        }
        events.sort_by_key(|(_, event)| event.at_ms);
        events
    }
}

impl Journal {
    /// Whether the events of a report with this delay have to wait.
    pub(super) fn must_wait(&self, now_ms: u64, delay_ms: Option<u64>) -> bool {
        let is_after_break = self.started_ms > 0
            && now_ms.saturating_sub(self.changed_ms) >= BREAK_MS
            && self.is_empty();
        self.backlog.is_open() || delay_ms.is_some_and(|delay_ms| delay_ms > 0 || is_after_break)
    }

    pub(super) fn defer(&mut self, now_ms: u64, id: SessionId, event: RoomEvent, delay_ms: u64) {
        let status = self.backlog.status.get_or_insert(BacklogStatus {
            since_ms: now_ms,
            ..BacklogStatus::default()
        });
        if delay_ms > 0 {
            if status.first_late_ms == 0 {
                status.first_late_ms = now_ms;
            }
            (status.last_late_ms, status.delay_ms) = (now_ms, status.delay_ms.max(delay_ms));
        }
        self.changed_ms = now_ms;
        self.backlog.push(id, event);
        if self.backlog.bytes > MAX_BYTES {
            self.merge(now_ms, BacklogMerge::default());
        }
    }

    /// Defers the end of all participants and streams of an edge.
    pub(super) fn defer_loss(&mut self, now_ms: u64, id: SessionId, at_ms: u64, delay_ms: u64) {
        let loss = RoomEvent {
            ends: true,
            at_ms,
            ..RoomEvent::default()
        };
        self.defer(now_ms, id, loss, delay_ms);
    }

    /// A lost edge that reports before its loss is merged continues its session.
    pub(super) fn revive(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.is_lost
            && self.backlog.sessions.contains(&id)
        {
            (session.is_lost, session.is_undated) = (false, false);
            self.backlog.edit(|events| {
                if let Some((_, loss)) = events.iter_mut().rfind(|(of, _)| *of == id) {
                    *loss = RoomEvent::default();
                }
            });
        }
    }

    /// Applies the waiting events, and ends the classes between them.
    pub(super) fn merge(&mut self, now_ms: u64, rules: BacklogMerge) {
        let events = self.backlog.take_sorted();
        let late_visits = match rules.adds_late_visits {
            true => self.late_visits(&events),
            false => BTreeMap::new(),
        };
        let ends = events.iter().filter(|_| rules.shares_ends);
        let ends = BTreeSet::from_iter(ends.map(|(_, event)| event.ended_ms));
        for (position, (id, mut event)) in events.into_iter().enumerate() {
            if subject(&event) == Subject::default() {
                // An edge that had nobody left was only silent. It may still repeat its last report.
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.is_lost &= session.present > 0;
                    session.is_undated &= session.is_lost;
                }
                self.leave_all(now_ms, |of| of == id, event.at_ms, Leave::EdgeLost);
                continue;
            }
            // An edge that was lost later still has its participants here. They bridge a break, but not an end.
            let occupied = || self.sessions.values().filter(|it| it.present > 0);
            if !event.ends && self.started_ms > 0 && occupied().all(|it| it.is_lost) {
                let is_own = self.sessions.get(&id).is_some_and(|it| it.present > 0);
                let known = ends.range(..=event.at_ms).next_back().filter(|_| !is_own);
                event.ended_ms = event.ended_ms.max(known.copied().unwrap_or(0));
                if occupied().next().is_none() {
                    self.end_before(now_ms, &mut event, rules);
                }
            }
            if let Some(visit) = late_visits.get(&position) {
                self.add_late_visit(now_ms, id, &event, visit);
                if !visit.continues {
                    continue;
                }
            }
            self.apply_event(now_ms, id, event);
        }
        self.backlog.status = None;
        // The room has been empty since its last event, not since the merge.
        let reported_ms = self
            .latest_ms()
            .saturating_add(EDGE_TIMEOUT.as_millis() as u64);
        self.changed_ms = now_ms.min(reported_ms);
    }

    /// Ends the class of an empty room if a controller would have done so before this join.
    fn end_before(&mut self, now_ms: u64, join: &mut RoomEvent, rules: BacklogMerge) {
        let emptied_ms = self.latest_ms();
        let limit_ms = match (rules.created_from_ms..rules.created_until_ms).contains(&emptied_ms) {
            true => rules.created_empty_ms,
            false => rules.empty_ms,
        };
        let due_ms = emptied_ms.saturating_add(limit_ms);
        if (emptied_ms..join.at_ms).contains(&rules.created_until_ms) {
            join.ended_ms = join.ended_ms.max(rules.created_until_ms);
        }
        let was_ended = self.started_ms < join.ended_ms && join.ended_ms <= due_ms;
        if was_ended {
            self.end(now_ms, join.ended_ms.max(emptied_ms), "ended");
        } else if limit_ms > 0 && due_ms <= join.at_ms {
            self.end(now_ms, due_ms, "empty");
        }
    }

    /// The time of the latest event of the newest class.
    pub(super) fn latest_ms(&self) -> u64 {
        let class_ms = self.events.back().map(|last| last.class_ms);
        let last = self.events.iter().rev().take(LAST_EVENTS);
        let own = last.filter(|event| Some(event.class_ms) == class_ms);
        own.map(|event| event.at_ms)
            .max()
            .unwrap_or(self.changed_ms)
    }
}
