//! An edge's side of a room's journal: which events it still has to report. Pure.
//!
//! Contract: send [`Reporter::request`], and pass its answer to [`Reporter::answered`]. A request without an answer is
//! simply made again. Events are numbered within a session, so the journal applies each once.

use std::collections::{BTreeMap, VecDeque};

use longspan_proto::{
    control::{Erasure, EventReport, RoomEvent, StoredEvents},
    ids::{NodeId, SessionId},
    wire::room::{Answer, MAX_REPORT, Request},
};
use prost::Message;

use super::{
    Subject,
    erasure::{erase_visits, is_erased},
    session_id, subject,
};
use crate::Refusal;

/// Events that wait for the leader. Beyond this only who is present is kept: twice the members that an edge admits.
// limit: events at an edge that reaches no relay | room | Only who is present is kept
const MAX_QUEUED: usize = 100_000;

/// An edge that reaches its journal gets an answer within this time, in ms.
const HEARD_MS: u64 = 3_000;

/// The events that an edge still has to report of one room.
#[derive(Debug)]
pub struct Reporter {
    edge: NodeId,
    session: SessionId,
    /// The number of events that the journal holds of the session.
    held: u64,
    /// The joins and starts among them that have not ended.
    present: BTreeMap<Subject, Vec<RoomEvent>>,
    /// The events after them.
    queue: VecDeque<RoomEvent>,
    /// A heartbeat's answer was unexpected. A report's goes through the log, so it is never stale.
    is_unsure: bool,
    /// When the process that had these events ended; 0: it is this one.
    closed_ms: u64,
    /// That process reached the journal until its end, so the journal's own time for its loss is right.
    was_heard: bool,
}

impl Reporter {
    /// `session` must be random.
    pub fn new(edge: NodeId, session: SessionId) -> Reporter {
        Reporter {
            edge,
            session,
            held: 0,
            present: BTreeMap::new(),
            queue: VecDeque::new(),
            is_unsure: false,
            closed_ms: 0,
            was_heard: false,
        }
    }

    /// Continues the reports of an earlier process. Those who were present leave at the time of its last file.
    pub fn restore(edge: NodeId, stored: StoredEvents) -> Reporter {
        let report = stored.report.unwrap_or_default();
        let mut reporter = Reporter {
            held: report.first.saturating_sub(1),
            queue: report.events.into(),
            closed_ms: report.closed_ms.max(1),
            was_heard: report.closed_ms.saturating_sub(stored.answered_ms) < HEARD_MS,
            ..Reporter::new(edge, session_id(&report.session))
        };
        for event in stored.present {
            track(&mut reporter.present, event);
        }
        reporter
    }

    /// What [`restore`](Self::restore) needs if the process ends now. The caller adds the room and `answered_ms`.
    pub fn stored(&self, now_ms: u64) -> StoredEvents {
        let closed_ms = if self.closed_ms > 0 {
            self.closed_ms
        } else {
            now_ms
        };
        StoredEvents {
            report: Some(self.report(self.queue.iter().cloned().collect(), closed_ms)),
            present: self.present.values().flatten().cloned().collect(),
            ..StoredEvents::default()
        }
    }

    /// Erases visits. Their events stay as blanks, because the journal may have counted them.
    pub fn erase(&mut self, erasure: &Erasure) {
        let (session, is_closed) = (self.session, self.closed_ms > 0);
        erase_visits(
            erasure,
            !is_closed,
            self.queue.iter_mut().map(|event| (session, event)),
        );
        // The journal erases the reported joins itself, but a new session would repeat them.
        for (of, joins) in &mut self.present {
            let has_left = || {
                self.queue
                    .iter()
                    .any(|event| event.ends && subject(event) == *of)
            };
            joins.retain_mut(|join| {
                if !is_erased(erasure, join) {
                    return true;
                }
                join.at_ms = erasure.before_ms;
                !is_closed && !erasure.identity.is_empty() && !has_left()
            });
        }
        self.present.retain(|_, joins| !joins.is_empty());
    }

    /// Queues an event.
    pub fn push(&mut self, event: RoomEvent) {
        self.queue.push_back(event);
        if self.queue.len() > MAX_QUEUED {
            self.forget_queued();
        }
    }

    /// Gives up the queued events, except the joins and starts that have not ended.
    pub fn forget_queued(&mut self) {
        self.acknowledge(u64::MAX);
        self.restart();
    }

    /// Queues the end of all streams and participants.
    pub fn end_all(&mut self, at_ms: u64, reason: &str) {
        let mut present = self.present.clone();
        for event in &self.queue {
            track(&mut present, event.clone());
        }
        let ends = present.into_values().rev().flatten().map(|it| RoomEvent {
            ends: true,
            at_ms,
            reason: reason.to_owned(),
            ..it
        });
        self.queue.extend(ends);
    }

    /// Whether the next request is more than a heartbeat.
    pub fn has_report(&self) -> bool {
        self.is_unsure || !self.queue.is_empty() || (self.closed_ms > 0 && !self.is_finished())
    }

    /// Whether somebody is present who has joined before the room's end at this time, and so is about to leave.
    pub fn outlasts(&self, ended_ms: u64) -> bool {
        let mut joins = self.present.values().flatten();
        joins.any(|join| join.at_ms.max(join.ended_ms) < ended_ms)
    }

    /// Whether nobody is present, and everything is reported.
    pub fn is_finished(&self) -> bool {
        self.present.is_empty() && self.queue.is_empty()
    }

    /// The next request to the leader.
    pub fn request(&self) -> Request {
        let session = self.session;
        if !self.has_report() {
            return Request::Heartbeat { session };
        }
        let mut bytes = 0;
        let fitting = self.queue.iter().take_while(|event| {
            bytes += event.encoded_len();
            bytes <= MAX_REPORT / 2
        });
        let closed_ms = if self.queue.is_empty() {
            self.closed_ms
        } else {
            0
        };
        Request::Events(self.report(fitting.cloned().collect(), closed_ms))
    }

    fn report(&self, events: Vec<RoomEvent>, closed_ms: u64) -> EventReport {
        EventReport {
            session: self.session.0.to_vec().into(),
            edge: self.edge.to_string(),
            first: self.held + 1,
            events,
            delay_ms: None,
            closed_ms,
        }
    }

    /// Takes the leader's answer.
    pub fn answered(&mut self, answer: &Answer) {
        match answer {
            Answer::RosterHeld { session, version } if *session == self.session => {
                self.is_unsure = *version < self.held;
                if self.closed_ms > 0 && self.queue.is_empty() {
                    self.present.clear();
                }
                self.acknowledge(*version);
            }
            Answer::Refused {
                session, n, slug, ..
            } if *session == self.session && slug == Refusal::SessionExpired.slug() => {
                self.acknowledge(*n);
                if self.was_heard {
                    self.present.clear();
                }
                self.restart();
            }
            _ => {}
        }
    }

    fn acknowledge(&mut self, held: u64) {
        while self.held < held
            && let Some(event) = self.queue.pop_front()
        {
            self.held += 1;
            track(&mut self.present, event);
        }
    }

    /// Begins a new session, in which everybody who is present joins again.
    fn restart(&mut self) {
        let next = u128::from_be_bytes(self.session.0).wrapping_add(1);
        (self.session, self.held, self.is_unsure) = (SessionId(next.to_be_bytes()), 0, false);
        let present = std::mem::take(&mut self.present).into_values().flatten();
        self.queue = present.chain(self.queue.drain(..)).collect();
    }
}

/// A stream has two publishers while one replaces the other.
fn track(present: &mut BTreeMap<Subject, Vec<RoomEvent>>, event: RoomEvent) {
    let subject = subject(&event);
    if subject == Subject::default() {
        return;
    }
    if !event.ends {
        return present.entry(subject).or_default().push(event);
    }
    match present.get_mut(&subject) {
        Some(begun) if begun.len() > 1 => drop(begun.remove(0)),
        _ => drop(present.remove(&subject)),
    }
}
