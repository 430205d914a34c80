//! Erases a room's events and attendance, or one participant in them.
//!
//! The journal itself stays until it expires, so that edges' reports continue and late ones restore nothing. A
//! participant's events stay without their names, because webhooks' cursors count on consecutive numbers.

use std::collections::{BTreeMap, VecDeque};

use longspan_proto::{
    control::{Attendee, Erasure, RoomEvent},
    erasure::MARGIN_MS,
    ids::SessionId,
};

use super::{Journal, Subject, event_cost, session_id, subject, subject_of};

/// What events have in place of an erased identity, and of the streams that were named for it.
const ERASED: &str = "(erased)";

impl Journal {
    /// The number of events and attendees that an erasure would change.
    pub(crate) fn erasable(&self, erasure: &Erasure) -> usize {
        let events = match erasure.identity.is_empty() {
            true => self.events_before(erasure),
            false => (self.events.iter())
                .filter(|event| self.is_erased_event(erasure, event))
                .count(),
        };
        let waiting = self
            .backlog
            .events
            .iter()
            .filter(|(_, event)| is_erased(erasure, event));
        events + waiting.count() + self.erasable_attendees(erasure).count()
    }

    /// Whether a participant is connected.
    pub(crate) fn is_present(&self, identity: &str) -> bool {
        let attendee = self.attendees.get(&subject_of("", identity));
        attendee.is_some_and(|attendee| !attendee.sessions.is_empty())
    }

    pub(crate) fn erase(&mut self, erasure: &Erasure) {
        // The end of a late visit may still be on its way.
        let is_current = self
            .backlog
            .status
            .is_some_and(|status| status.delay_ms == 0);
        self.backlog.edit(|events| {
            erase_visits(
                erasure,
                is_current,
                events.iter_mut().map(|(id, event)| (*id, event)),
            );
        });
        match erasure.identity.is_empty() {
            true => self.remove_events(erasure),
            false => self.anonymise_events(erasure),
        }
        self.event_bytes = self.events.iter().map(event_cost).sum();
        for subject in Vec::from_iter(self.erasable_attendees(erasure).cloned()) {
            if let Some(attendee) = self.take_attendee(&subject) {
                self.erase_attendee(erasure, attendee);
            }
        }
    }

    /// The number of events before the first join after the cut-off. Until then, later events only end what is erased.
    fn events_before(&self, erasure: &Erasure) -> usize {
        let events = self.events.iter();
        let events = events.take_while(|event| event.ends || event.at_ms < erasure.before_ms);
        events.count()
    }

    fn remove_events(&mut self, erasure: &Erasure) {
        self.events.drain(..self.events_before(erasure));
        let first = self.events.front();
        self.settled = (self.settled).max(first.map_or(self.last_seq, |event| event.seq - 1));
        self.cursors.retain(|_, seq| *seq > self.settled);
        if self.events.is_empty() {
            self.started_ms = 0;
        }
        self.erased_ms = (self.erased_ms).max(erasure.before_ms.saturating_sub(MARGIN_MS));
    }

    /// A visit that began before the cut-off is erased with its end, unless it is still running.
    fn is_erased_event(&self, erasure: &Erasure, event: &RoomEvent) -> bool {
        let is_last_visit_erased = || {
            let attendee = (self.attendees).get(&subject_of(&event.stream, &event.identity));
            attendee.is_some_and(|attendee| attendee.joined_ms < erasure.before_ms)
        };
        event.identity == erasure.identity
            && event.identity != ERASED
            && (event.at_ms < erasure.before_ms || is_last_visit_erased())
    }

    fn anonymise_events(&mut self, erasure: &Erasure) {
        let mut events = std::mem::take(&mut self.events);
        for event in &mut events {
            if self.is_erased_event(erasure, event) {
                (event.identity, event.name) = (ERASED.into(), String::new());
                event.livekit.clear();
                if erasure.names_stream(&event.stream) {
                    event.stream = ERASED.into();
                }
            }
        }
        self.events = events;
    }

    fn erasable_attendees(&self, erasure: &Erasure) -> impl Iterator<Item = &Subject> {
        let erased = self.attendees.iter().filter(|(_, attendee)| {
            attendee.first_joined_ms < erasure.before_ms
                && erasure.covers_identity(&attendee.identity)
        });
        erased.map(|(subject, _)| subject)
    }

    /// Whether the end of its visit waits in the backlog.
    fn is_leaving(&self, attendee: &Attendee) -> bool {
        let own = [
            subject_of(&attendee.stream, &attendee.identity),
            Subject::default(),
        ];
        attendee.sessions.iter().all(|id| {
            let mut waiting = self.backlog.events.iter();
            waiting.any(|(of, event)| {
                *of == session_id(id) && event.ends && own.contains(&subject(event))
            })
        })
    }

    /// Puts back the last visit of an attendee that was taken out, as far as it is after the cut-off.
    fn erase_attendee(&mut self, erasure: &Erasure, mut attendee: Attendee) {
        let is_present = !attendee.sessions.is_empty();
        // An erased room was ended first, so an earlier session is only waiting for its edge's report.
        let continues = is_present && !erasure.identity.is_empty() && !self.is_leaving(&attendee);
        if attendee.joined_ms < erasure.before_ms && !continues {
            for id in &attendee.sessions {
                if let Some(session) = self.sessions.get_mut(&session_id(id)) {
                    session.present = session.present.saturating_sub(1);
                }
            }
            return;
        }
        attendee.joined_ms = attendee.joined_ms.max(erasure.before_ms);
        (attendee.first_joined_ms, attendee.joins) = (attendee.joined_ms, 1);
        attendee.since_ms.clear();
        attendee.stays.clear();
        match is_present {
            true => (attendee.left_ms, attendee.total_ms) = (0, 0),
            false => attendee.total_ms = attendee.left_ms.saturating_sub(attendee.joined_ms),
        }
        self.put_attendee(attendee);
    }
}

/// Whether this is a join or start that an erasure covers.
pub(super) fn is_erased(erasure: &Erasure, event: &RoomEvent) -> bool {
    !event.ends && event.at_ms < erasure.before_ms && erasure.covers_identity(&event.identity)
}

/// Blanks the erased visits among events that have no numbers yet. If they are current, a participant without a leave
/// is still there, and joins at the cut-off.
pub(super) fn erase_visits<'a>(
    erasure: &Erasure,
    is_current: bool,
    events: impl Iterator<Item = (SessionId, &'a mut RoomEvent)>,
) {
    let mut open = BTreeMap::<SessionId, BTreeMap<Subject, VecDeque<&mut RoomEvent>>>::new();
    for (id, event) in events {
        let (joins, subject) = (open.entry(id).or_default(), subject(event));
        if !event.ends {
            joins.entry(subject).or_default().push_back(event);
        } else if subject == Subject::default() {
            let all = std::mem::take(joins).into_values().flatten();
            all.filter(|join| is_erased(erasure, join))
                .for_each(|join| *join = RoomEvent::default());
        } else if let Some(join) = joins.get_mut(&subject).and_then(VecDeque::pop_front)
            && is_erased(erasure, join)
        {
            (*join, *event) = (RoomEvent::default(), RoomEvent::default());
        }
    }
    let running = open.into_values().flat_map(BTreeMap::into_values).flatten();
    for join in running.filter(|join| is_erased(erasure, join)) {
        match erasure.identity.is_empty() || !is_current {
            true => *join = RoomEvent::default(),
            false => join.at_ms = erasure.before_ms,
        }
    }
}
