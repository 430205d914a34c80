//! Visits that are reported after a later one of the same user, who was on both sides of a partition.
//!
//! Numbered events never change. So the times that they do not cover are added as further visits.

use std::{collections::BTreeMap, ops::Range};

use longspan_proto::{control::RoomEvent, ids::SessionId};

use super::{Journal, Leave, session_id, stays, subject};

/// A shorter time is a difference between clocks, in ms.
const SHORTEST_MS: u64 = 1_000;
/// The late visits of a user with more joins in the room are not added.
const MAX_JOINS: usize = 1_000;
/// Why the added visits end.
const REASON: Leave = Leave::Reported("disconnected");

/// What the numbered events lack of one visit.
pub(super) struct LateVisit {
    parts: Vec<Range<u64>>,
    /// It also lasts beyond the user's last numbered event.
    pub continues: bool,
}

impl Journal {
    /// The late visits in a sorted backlog, by the position of their join.
    pub(super) fn late_visits(
        &self,
        backlog: &[(SessionId, RoomEvent)],
    ) -> BTreeMap<usize, LateVisit> {
        // By session and identity. The empty identity is the loss of the edge.
        let (mut next_leave, mut late) = (BTreeMap::new(), Vec::new());
        for (position, (id, event)) in backlog.iter().enumerate().rev() {
            let identity = event.identity.as_str();
            if !event.stream.is_empty() {
                continue;
            } else if event.ends {
                next_leave.insert((id, identity), event.at_ms);
            } else if let Some(attendee) = self.attendees.get(&subject(event))
                && (self.erased_ms..attendee.joined_ms).contains(&event.at_ms)
            {
                let leaves = [identity, ""].map(|who| next_leave.get(&(id, who)).copied());
                let left_ms = leaves.into_iter().flatten().min().unwrap_or(u64::MAX);
                late.push((position, attendee, event.at_ms..left_ms));
            }
        }

        let mut covered =
            BTreeMap::from_iter(late.iter().map(|(_, it, _)| (&it.identity, Vec::new())));
        for event in self.events.iter().filter(|it| it.stream.is_empty()) {
            let Some(visits) = covered.get_mut(&event.identity) else {
                continue;
            };
            if !event.ends {
                visits.push(event.at_ms..u64::MAX);
            } else if let Some(last) = visits.last_mut() {
                last.end = event.at_ms;
            }
        }
        // If the journal has dropped a visit, its time might count twice.
        late.retain(|(_, it, _)| covered[&it.identity].len() >= it.joins as usize);

        let mut found = BTreeMap::new();
        for (position, attendee, visit) in late.into_iter().rev() {
            let covered = covered.entry(&attendee.identity).or_default();
            if covered.len() > MAX_JOINS {
                continue;
            }
            let parts = cover(covered, visit.start..visit.end.min(attendee.joined_ms));
            if !parts.is_empty() {
                let continues = visit.end > attendee.joined_ms.max(attendee.left_ms);
                found.insert(position, LateVisit { parts, continues });
            }
        }
        found
    }

    /// A user who is present leaves before it and joins again after it, because a user's events alternate.
    pub(super) fn add_late_visit(
        &mut self,
        now_ms: u64,
        id: SessionId,
        join: &RoomEvent,
        visit: &LateVisit,
    ) {
        let subject = &subject(join);
        let Some(before) = self.attendees.get(subject).cloned() else {
            return;
        };
        let join_at = |at_ms| RoomEvent {
            at_ms,
            ..join.clone()
        };
        let latest_ms = before.joined_ms.max(before.left_ms);
        for session in &before.sessions {
            self.leave(now_ms, session_id(session), subject, latest_ms, REASON);
        }
        for part in &visit.parts {
            self.attendees
                .entry(subject.clone())
                .and_modify(|it| it.left_ms = 0);
            self.begin(now_ms, id, join_at(part.start));
            self.leave(now_ms, id, subject, part.end, REASON);
            self.attendees.entry(subject.clone()).and_modify(|it| {
                it.first_joined_ms = it.first_joined_ms.min(part.start);
                (it.joined_ms, it.left_ms) = (before.joined_ms, latest_ms);
            });
        }
        for session in &before.sessions {
            self.begin(now_ms, session_id(session), join_at(latest_ms));
        }
        self.attendees
            .entry(subject.clone())
            .and_modify(|it| stays::set_since(it, stays::since(&before)));
    }
}

/// Adds the parts of `wanted` that `covered` lacks, and returns them.
fn cover(covered: &mut Vec<Range<u64>>, wanted: Range<u64>) -> Vec<Range<u64>> {
    covered.sort_by_key(|it| it.start);
    let (mut parts, mut from_ms) = (Vec::new(), wanted.start);
    for next in covered.iter().chain([&(wanted.end..wanted.end)]) {
        let until_ms = next.start.min(wanted.end);
        if until_ms.saturating_sub(from_ms) >= SHORTEST_MS {
            parts.push(from_ms..until_ms);
        }
        from_ms = from_ms.max(next.end);
    }
    covered.extend_from_slice(&parts);
    parts
}
