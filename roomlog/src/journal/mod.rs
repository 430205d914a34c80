//! A room's journal: its numbered events, who is present through which edge, everybody's attendance, and how far each
//! webhook has received the events. Pure, and part of a group's replicated state.
//!
//! Edges report their own joins and leaves ([`Reporter`]). An identity or stream at several edges begins with the first
//! and ends with the last.

mod backlog;
mod encoding;
mod erasure;
mod late_visits;
mod queue;
mod reporter;
mod stays;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    time::Duration,
};

use longspan_proto::{
    control::{
        Attendee, EdgeSession, EventReport, JournalStatus, RoomEvent, WebhookCursor,
        journal_change::Change,
    },
    ids::{RoomName, SessionId},
    wire::room::Answer,
};

use self::{backlog::Backlog, stays::Leave};
pub use self::{queue::Queue, reporter::Reporter};
use crate::Refusal;

/// An edge without a report or heartbeat for this long is lost. Longer than for presence, because a false leave stays on
/// record.
pub const EDGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The journal of an empty room is removed this long after its last event: a day of retries, and a day to catch up.
pub const RETENTION: Duration = Duration::from_secs(48 * 3_600);
/// The same while webhooks wait for its events, as they do without a controller.
const PENDING_RETENTION: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The memory of a room's events. The oldest are removed first, delivered or not.
// limit: bytes of a room's events | room | The oldest are removed, delivered or not, which leaves a gap in `seq`
const MAX_EVENT_BYTES: usize = 16 << 20;
/// Identities and streams. A further one replaces an absent one, or is ignored.
// limit: identities and streams in a room's attendance | room | A further one replaces one that has left
const MAX_ATTENDEES: usize = 30_000;
/// Edges' sessions. A further one replaces the oldest without attendees, or is refused.
const MAX_SESSIONS: usize = 1_024;
/// The memory of an event, attendee or session without its text.
const FIXED_COST: usize = 200;

/// A stream's name, or an identity; the other is empty.
type Subject = (String, String);

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Journal {
    last_seq: u64,
    /// No webhook waits for the events up to this one.
    settled: u64,
    /// The webhooks that are ahead of `settled`.
    cursors: BTreeMap<String, u64>,
    /// When the room started; 0 after its end.
    started_ms: u64,
    /// The log's time at the last event.
    changed_ms: u64,
    /// It does not expire before this time, because a webhook has not accepted some of its events.
    kept_until_ms: u64,
    events: VecDeque<RoomEvent>,
    event_bytes: usize,
    attendees: BTreeMap<Subject, Attendee>,
    attendee_bytes: usize,
    sessions: BTreeMap<SessionId, EdgeSession>,
    /// Reports of joins before this time are ignored: the room was erased.
    erased_ms: u64,
    backlog: Backlog,
}

impl Journal {
    /// An empty journal. Its numbers begin at the time in µs, above those of any earlier journal of the room.
    pub fn new(now_ms: u64) -> Journal {
        let last_seq = now_ms.saturating_mul(1_000);
        Journal {
            last_seq,
            settled: last_seq,
            changed_ms: now_ms,
            ..Journal::default()
        }
    }

    /// Leaves a gap of more numbers than a room has events. They are those of one second, so a later journal stays above.
    pub(crate) fn skip_numbers(&mut self) {
        let last_seq = self.last_seq.saturating_add(1_000_000);
        let cursors = self.cursors.values_mut().chain([&mut self.settled]);
        cursors
            .filter(|seq| **seq == self.last_seq)
            .for_each(|seq| *seq = last_seq);
        self.last_seq = last_seq;
    }

    /// Applies a change at this time of the log. Only a report has an answer.
    pub fn apply(&mut self, now_ms: u64, change: Change) -> Option<Answer> {
        match change {
            Change::Report(report) => return Some(self.report(now_ms, report)),
            Change::Lost(lost) => {
                let id = session_id(&lost.id);
                if self.held(id) == lost.held {
                    self.lose(now_ms, id, lost.is_undated);
                }
            }
            Change::End(end) => {
                if end.last_seq == self.last_seq && self.is_empty() {
                    let at_ms = match end.at_ms {
                        0 => now_ms,
                        at_ms => at_ms.max(self.latest_ms()).min(now_ms),
                    };
                    self.end(now_ms, at_ms, &end.reason);
                }
            }
            Change::Merge(rules) => {
                if self
                    .backlog
                    .status
                    .is_some_and(|status| status.last_late_ms == rules.last_late_ms)
                {
                    self.merge(now_ms, rules);
                }
            }
            Change::Delivered(WebhookCursor { webhook, seq }) => {
                let cursor = match webhook.is_empty() {
                    true => &mut self.settled,
                    false => self.cursors.entry(webhook).or_default(),
                };
                *cursor = seq.min(self.last_seq).max(*cursor);
                self.cursors.retain(|_, seq| *seq > self.settled);
            }
            Change::KeepUntilMs(until_ms) => self.kept_until_ms = self.kept_until_ms.max(until_ms),
            // The state machine removes the journal.
            Change::Expire(_) | Change::Evict(_) => {}
        }
        None
    }

    /// Applies the events of a report that were not applied before.
    fn report(&mut self, now_ms: u64, report: EventReport) -> Answer {
        let id = session_id(&report.session);
        if !self.sessions.contains_key(&id)
            && report.first == 1
            && let Err(refusal) = self.open_session(id, report.edge)
        {
            return refusal.answer(id, 0);
        }
        let held = self.sessions.get(&id).map_or(0, |session| session.held);
        match (1..=held + 1).contains(&report.first) {
            true => self.revive(id),
            false => self.lose(now_ms, id, true),
        }
        let Some(session) = self.sessions.get_mut(&id).filter(|it| !it.is_lost) else {
            return Refusal::SessionExpired.answer(id, held);
        };
        let known = (held + 1 - report.first) as usize;
        session.held += report.events.len().saturating_sub(known) as u64;
        session.used_ms = now_ms;
        session.can_wait |= report.delay_ms.is_some();
        let (version, delay_ms) = (session.held, report.delay_ms.unwrap_or(0));
        let new = report.events.into_iter().skip(known);
        for mut event in new.filter(|event| subject(event) != Subject::default()) {
            event.at_ms = event.at_ms.min(now_ms);
            match self.must_wait(now_ms, report.delay_ms) {
                true => self.defer(now_ms, id, event, delay_ms),
                false => self.apply_event(now_ms, id, event),
            }
        }
        if report.closed_ms > 0 {
            self.defer_loss(now_ms, id, report.closed_ms.min(now_ms), delay_ms);
        }
        Answer::RosterHeld {
            session: id,
            version,
        }
    }

    fn apply_event(&mut self, now_ms: u64, id: SessionId, event: RoomEvent) {
        match event.ends {
            false => self.begin(now_ms, id, event),
            true => self.leave(
                now_ms,
                id,
                &subject(&event),
                event.at_ms,
                Leave::Reported(&event.reason),
            ),
        }
    }

    fn open_session(&mut self, id: SessionId, edge: String) -> Result<(), Refusal> {
        if self.sessions.len() >= MAX_SESSIONS {
            let unused = self
                .sessions
                .iter()
                .filter(|(id, it)| it.present == 0 && !self.backlog.sessions.contains(*id));
            let oldest = unused.min_by_key(|(_, it)| it.used_ms).map(|(id, _)| *id);
            self.sessions.remove(&oldest.ok_or(Refusal::Full {
                what: "edges",
                limit: MAX_SESSIONS,
            })?);
        }
        let session = EdgeSession {
            id: id.0.to_vec().into(),
            edge,
            ..EdgeSession::default()
        };
        self.sessions.insert(id, session);
        Ok(())
    }

    /// A participant has joined, or a stream has started, at one edge.
    fn begin(&mut self, now_ms: u64, id: SessionId, mut event: RoomEvent) {
        let (subject, ended_ms) = (subject(&event), std::mem::take(&mut event.ended_ms));
        let spares_later = std::mem::take(&mut event.spares_later);
        if event.at_ms < self.erased_ms {
            return;
        }
        // The room was ended and reopened before a controller saw it empty.
        if self.started_ms > 0 && ended_ms > self.started_ms {
            let ended_ms = ended_ms.min(now_ms);
            let later = if spares_later {
                self.joins_after(ended_ms)
            } else {
                Vec::new()
            };
            self.leave_all(now_ms, |_| true, ended_ms, Leave::RoomEnded);
            self.end(now_ms, ended_ms, "ended");
            for (id, join) in later {
                self.begin(now_ms, id, join);
            }
        }
        let Some(mut attendee) = self.take_attendee(&subject) else {
            return;
        };
        if let Some(session) = self.sessions.get_mut(&id) {
            session.present += 1;
            event.edge.clone_from(&session.edge);
        }
        let since_ms = [stays::since(&attendee), vec![event.at_ms]].concat();
        attendee.sessions.push(id.0.to_vec().into());
        attendee.identity.clone_from(&event.identity);
        if attendee.sessions.len() == 1 {
            // An edge that was lost reports the original time again.
            event.at_ms = event.at_ms.max(attendee.left_ms);
            if attendee.joins == 0 {
                attendee.first_joined_ms = event.at_ms;
            }
            attendee.joins = attendee.joins.saturating_add(1);
            attendee.joined_ms = event.at_ms;
            attendee.livekit.clone_from(&event.livekit);
            if !event.name.is_empty() {
                attendee.name.clone_from(&event.name);
            }
            if self.started_ms == 0 {
                self.started_ms = event.at_ms.max(ended_ms).max(1);
                let started = RoomEvent {
                    at_ms: event.at_ms,
                    ..RoomEvent::default()
                };
                self.push(now_ms, started);
            }
            self.push(now_ms, event);
        }
        stays::set_since(&mut attendee, since_ms);
        self.put_attendee(attendee);
    }

    /// The joins and starts of those who are present and came after an end, at edges that did not know of it. No member of
    /// release 0.9.0 is left when it is called, so it may use the time of each session.
    fn joins_after(&self, ended_ms: u64) -> Vec<(SessionId, RoomEvent)> {
        let mut joins = Vec::new();
        for it in self.attendees.values() {
            let sessions = it.sessions.iter().zip(stays::since(it));
            for (id, since_ms) in sessions.filter(|(_, ms)| *ms > ended_ms) {
                let join = RoomEvent {
                    at_ms: since_ms,
                    identity: it.identity.clone(),
                    name: it.name.clone(),
                    stream: it.stream.clone(),
                    livekit: it.livekit.clone(),
                    ..RoomEvent::default()
                };
                joins.push((session_id(id), join));
            }
        }
        joins.sort_by_key(|(_, join)| join.at_ms);
        joins
    }

    /// Removes an attendee in order to change it, or makes a new one. `None` if there is no space.
    fn take_attendee(&mut self, subject: &Subject) -> Option<Attendee> {
        if let Some(known) = self.attendees.remove(subject) {
            self.attendee_bytes -= attendee_cost(&known);
            return Some(known);
        }
        if self.attendees.len() >= MAX_ATTENDEES {
            let mut all = self.attendees.iter();
            let absent = all.find(|(_, it)| it.sessions.is_empty())?.0.clone();
            self.take_attendee(&absent);
        }
        Some(Attendee {
            stream: subject.0.clone(),
            ..Attendee::default()
        })
    }

    fn put_attendee(&mut self, attendee: Attendee) {
        self.attendee_bytes += attendee_cost(&attendee);
        let subject = subject_of(&attendee.stream, &attendee.identity);
        self.attendees.insert(subject, attendee);
    }

    /// A participant has left, or a stream has ended, at one edge.
    fn leave(&mut self, now_ms: u64, id: SessionId, subject: &Subject, at_ms: u64, why: Leave) {
        let (Some(attendee), Some(session)) =
            (self.attendees.get_mut(subject), self.sessions.get_mut(&id))
        else {
            return;
        };
        let Some(position) = attendee.sessions.iter().position(|it| **it == id.0) else {
            return stays::correct(&mut self.events, attendee, session, at_ms);
        };
        if let Leave::Reported(_) = why {
            stays::extend(&mut self.events, attendee, position, session, at_ms);
        }
        stays::end(attendee, position, session, at_ms, why);
        attendee.sessions.remove(position);
        session.present = session.present.saturating_sub(1);
        attendee.left_ms = attendee.left_ms.max(attendee.joined_ms).max(at_ms);
        if attendee.sessions.is_empty() {
            attendee.total_ms += attendee.left_ms - attendee.joined_ms;
            let event = RoomEvent {
                ends: true,
                at_ms: attendee.left_ms,
                identity: attendee.identity.clone(),
                name: attendee.name.clone(),
                stream: attendee.stream.clone(),
                livekit: attendee.livekit.clone(),
                edge: session.edge.clone(),
                reason: why.reason().to_owned(),
                stays: stays::take(attendee, self.last_seq.saturating_add(1)),
                ..RoomEvent::default()
            };
            self.push(now_ms, event);
            // A track's ID is never used again.
            if subject.0.starts_with(longspan_proto::livekit::TRACK_PREFIX) {
                self.take_attendee(subject);
            }
        }
    }

    /// Ends the streams, then the participants, of some edges.
    fn leave_all(&mut self, now_ms: u64, of: impl Fn(SessionId) -> bool, at_ms: u64, why: Leave) {
        let mut leaving = Vec::new();
        for (subject, attendee) in self.attendees.iter().rev() {
            let sessions = attendee.sessions.iter().map(|id| session_id(id));
            leaving.extend(
                sessions
                    .filter(|id| of(*id))
                    .map(|id| (id, subject.clone())),
            );
        }
        for (id, subject) in leaving {
            self.leave(now_ms, id, &subject, at_ms, why);
        }
    }

    fn lose(&mut self, now_ms: u64, id: SessionId, is_undated: bool) {
        if let Some(session) = self
            .sessions
            .get_mut(&id)
            .filter(|session| !session.is_lost)
        {
            (session.is_lost, session.is_undated) = (true, is_undated);
            let heard_ms = now_ms.saturating_sub(EDGE_TIMEOUT.as_millis() as u64);
            match session.can_wait || self.backlog.is_open() {
                true => self.defer_loss(now_ms, id, heard_ms, 0),
                false => self.leave_all(now_ms, |it| it == id, heard_ms, Leave::EdgeLost),
            }
        }
    }

    fn end(&mut self, now_ms: u64, at_ms: u64, reason: &str) {
        if std::mem::take(&mut self.started_ms) > 0 {
            let ended = RoomEvent {
                ends: true,
                at_ms,
                reason: reason.to_owned(),
                ..RoomEvent::default()
            };
            self.push(now_ms, ended);
        }
    }

    fn push(&mut self, now_ms: u64, mut event: RoomEvent) {
        self.last_seq = self.last_seq.saturating_add(1);
        self.changed_ms = now_ms;
        event.seq = self.last_seq;
        event.class_ms = self.events.back().map_or(0, |last| last.class_ms);
        if !event.ends && subject(&event) == Subject::default() {
            // A class from a backlog may be older than the one before it.
            let is_free = self.backlog.is_open()
                && self
                    .events
                    .iter()
                    .all(|other| other.class_ms != event.at_ms);
            event.class_ms = event
                .at_ms
                .max(if is_free { 1 } else { event.class_ms + 1 });
        }
        self.event_bytes += event_cost(&event);
        self.events.push_back(event);
        while self.event_bytes > MAX_EVENT_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.event_bytes -= event_cost(&oldest);
        }
    }

    /// Whether there are neither participants, streams nor waiting events.
    pub fn is_empty(&self) -> bool {
        self.edges().next().is_none() && !self.backlog.is_open()
    }

    /// The sessions of the edges that may have participants or streams, and the number of events held of each.
    pub fn edges(&self) -> impl Iterator<Item = (SessionId, u64)> {
        let present = self.sessions.iter().filter(|(id, it)| {
            !it.is_lost && (it.present > 0 || self.backlog.sessions.contains(*id))
        });
        present.map(|(id, it)| (*id, it.held))
    }

    /// The number of events held of an edge's session; 0 if it is unknown or lost.
    pub fn held(&self, id: SessionId) -> u64 {
        let session = self.sessions.get(&id).filter(|it| !it.is_lost);
        session.map_or(0, |it| it.held)
    }

    /// Whether a controller has to merge or deliver events, or to decide whether the room has ended.
    pub fn is_pending(&self) -> bool {
        self.settled < self.last_seq
            || self.backlog.is_open()
            || (self.started_ms > 0 && self.is_empty())
    }

    /// Whether the leader proposes its removal. Only the leader waits for webhooks, so that members of all releases agree.
    pub fn is_due(&self, now_ms: u64) -> bool {
        let age = Duration::from_millis(now_ms.saturating_sub(self.changed_ms));
        self.has_expired(now_ms) && (self.settled >= self.last_seq || age >= PENDING_RETENTION)
    }

    /// Whether it may be removed at this time.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.changed_ms) >= RETENTION.as_millis() as u64
            && now_ms >= self.kept_until_ms
            && self.edges().next().is_none()
    }

    /// The journal with the lowest rank is removed when its group's are too large: the oldest of those that are
    /// finished, else the largest. One that is kept for a redelivery counts as newer than all other finished ones.
    pub(crate) fn rank(&self) -> (bool, u64) {
        match self.is_finished() {
            true => (false, self.changed_ms.max(self.kept_until_ms)),
            false => (true, u64::MAX - self.cost() as u64),
        }
    }

    /// Whether its class has ended, and its events are delivered.
    pub(crate) fn is_finished(&self) -> bool {
        !self.is_pending() && self.started_ms == 0
    }

    /// The memory that it takes, in bytes. An estimate that is the same at every member.
    pub fn cost(&self) -> usize {
        self.backlog.bytes
            + self.event_bytes
            + self.attendee_bytes
            + (self.sessions.len() + 4) * FIXED_COST
    }

    /// Everything but its events, attendees and sessions.
    pub fn status(&self, room: &RoomName) -> JournalStatus {
        let cursors = self.cursors.iter().map(|(webhook, seq)| WebhookCursor {
            webhook: webhook.clone(),
            seq: *seq,
        });
        JournalStatus {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            last_seq: self.last_seq,
            settled: self.settled,
            cursors: cursors.collect(),
            started_ms: self.started_ms,
            changed_ms: self.changed_ms,
            is_empty: self.is_empty(),
            class_seq: 0,
            kept_until_ms: self.kept_until_ms,
            backlog: self.backlog.status,
        }
    }

    /// The number of the newest event that starts or ends a class, or of the class's first retained event.
    pub fn class_seq(&self) -> u64 {
        let Some(last) = self.events.back().filter(|_| self.started_ms > 0) else {
            return self.last_seq;
        };
        let first = self
            .events
            .partition_point(|event| event.class_ms != last.class_ms);
        self.events.get(first).unwrap_or(last).seq
    }

    /// The retained events after `seq`.
    pub fn events_after(&self, seq: u64) -> impl Iterator<Item = &RoomEvent> {
        let first = self.events.partition_point(|event| event.seq <= seq);
        self.events.range(first..)
    }

    /// The participants, past and present, whose identities come after this one.
    pub fn attendees_after(&self, identity: &str) -> impl Iterator<Item = &Attendee> {
        let after = Bound::Excluded(subject_of("", identity));
        let rest = self.attendees.range((after, Bound::Unbounded));
        rest.map(|(_, it)| it).take_while(|it| it.stream.is_empty())
    }
}

fn subject(event: &RoomEvent) -> Subject {
    subject_of(&event.stream, &event.identity)
}

fn subject_of(stream: &str, identity: &str) -> Subject {
    let identity = if stream.is_empty() { identity } else { "" };
    (stream.to_owned(), identity.to_owned())
}

/// A session's ID from its protobuf field. Requests with another length are not decoded.
pub(crate) fn session_id(bytes: &[u8]) -> SessionId {
    SessionId(bytes.try_into().unwrap_or_default())
}

fn event_cost(it: &RoomEvent) -> usize {
    let texts = [&it.identity, &it.name, &it.stream, &it.edge, &it.reason];
    FIXED_COST + it.livekit.len() + texts.map(String::len).iter().sum::<usize>()
}

fn attendee_cost(it: &Attendee) -> usize {
    FIXED_COST + it.identity.len() + it.name.len() + it.stream.len() + it.livekit.len()
}
