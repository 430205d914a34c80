//! What the backbone has reported as done or complete, judged by what users did.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use longspan_platform::classes::class::{End, Visitor};
use longspan_proto::ids::RoomName;

use super::{Invariant, broken};
use crate::{
    World,
    records::{User, Visit},
};

/// Clocks differ by up to this, so either of two decisions within it may count as the later one.
const SKEW: Duration = Duration::from_millis(1_100);
/// The same for the time of one visit, in ms.
const VISIT_MS: u64 = 1_100;
/// The same if its edge was lost, which is dated by the last heartbeat or file (docs/developer/events.md).
const LOST_VISIT_MS: u64 = 8_000 + VISIT_MS;

impl World {
    /// [`Invariant::Banned`] for a user who gets a frame.
    pub(crate) fn check_not_banned(&self, user: usize) {
        let User {
            edge,
            stream,
            identity,
            ..
        } = &self.records.users[user];
        for ban in &self.records.bans {
            holds!(
                Invariant::Banned,
                (&ban.room, &ban.identity) != (&self.streams[*stream].room, identity)
                    || ban.unreached.contains(edge),
                "{identity} gets a frame at {} (node {edge}), {:?} after {ban:?}",
                self.layout.name(*edge),
                self.now.saturating_since(ban.answered)
            );
        }
    }

    /// [`Invariant::ClassStarts`]: no end from before a room's creation closes it.
    pub(crate) fn check_rooms_open(&self) {
        for (room, created) in &self.records.created {
            let is_open = self
                .records
                .ended
                .get(room)
                .is_none_or(|ended| *ended + SKEW < *created);
            holds!(
                Invariant::ClassStarts,
                !is_open
                    || !self
                        .stored_control(room)
                        .is_closed(self.control_time().unix_ms),
                "{room} was created at {created:?}, and an earlier end has closed it"
            );
        }
    }

    /// [`Invariant::Complete`] for a room's classes. The two sides of a border may have classes at the same time, so a visit
    /// may be in any class that overlaps it.
    pub(crate) fn check_attendance(&self, room: &RoomName) {
        let users = || {
            self.records
                .users
                .iter()
                .filter(|user| self.streams[user.stream].room == *room)
        };
        let classes = self
            .records
            .classes
            .iter()
            .filter(|(key, _)| key.0 == *room);
        let classes = Vec::from_iter(classes.map(|((_, class_ms), (end, visitors))| {
            (
                end.first_joined_ms.unwrap_or(*class_ms)..end.at_ms,
                end,
                visitors,
            )
        }));
        for (time, end, visitors) in classes.iter().filter(|it| it.1.has_whole_attendance()) {
            // A visit that outlasts the end of its class stays in that class.
            let is_earlier = |visit: &Visit| {
                let has_start = |other: &Range<u64>| {
                    (other.start..other.end + VISIT_MS).contains(&(visit.joined_ms + VISIT_MS / 2))
                };
                visit.joined_ms < time.start
                    && classes.iter().any(|it| it.0 != *time && has_start(&it.0))
            };
            for identity in BTreeSet::from_iter(users().map(|user| &user.identity)) {
                let own = users().filter(|user| user.identity == *identity);
                let visits =
                    own.flat_map(|user| user.visits.iter().map(|visit| (user.edge, visit)));
                let near = time.start.saturating_sub(VISIT_MS)..time.end + VISIT_MS;
                let visits =
                    Vec::from_iter(visits.filter(|(_, visit)| overlap(&span(visit), &near)));
                let due = visits.iter().filter(|(edge, visit)| {
                    !is_earlier(visit) && self.took_part(*edge, visit, end, time)
                });
                let due = Vec::from_iter(due.map(|(_, visit)| {
                    // An edge that is killed during a pause, or just after it, has served nobody since the pause began.
                    let paused_ms = visit.paused_ms.filter(|_| visit.has_crashed);
                    let end_ms = paused_ms.unwrap_or(span(visit).end);
                    visit.joined_ms.max(time.start)..end_ms.min(time.end)
                }));
                let all = Vec::from_iter(visits.iter().map(|(_, visit)| span(visit)));
                let tolerance: u64 = visits
                    .iter()
                    .map(|(edge, it)| self.precision(room, *edge, it))
                    .sum();
                let listed = |visitors: &[Visitor]| {
                    visitors
                        .iter()
                        .find(|it| it.0 == *identity)
                        .map_or(0, |Visitor(.., total_ms)| *total_ms)
                };
                let anywhere: u64 = classes
                    .iter()
                    .filter(|it| overlap(&it.0, time))
                    .map(|it| listed(it.2))
                    .sum();
                holds!(
                    Invariant::Complete,
                    covered(due.clone()) <= anywhere + tolerance
                        && listed(visitors).saturating_sub(tolerance) <= covered(all.clone()),
                    "{identity} was in {room} during {all:?}, and its class of {time:?} has {} ms; due: {due:?}",
                    listed(visitors)
                );
            }
        }
    }

    /// How exactly a journal can know the duration of a visit, in ms.
    fn precision(&self, room: &RoomName, edge: usize, visit: &Visit) -> u64 {
        let near = visit.joined_ms..span(visit).end.saturating_add(LOST_VISIT_MS);
        let mut lost = self.records.journals[room].lost.iter();
        match visit.has_crashed || lost.any(|(other, at_ms)| *other == edge && near.contains(at_ms))
        {
            true => LOST_VISIT_MS,
            false => VISIT_MS,
        }
    }

    /// A user is in a class if her edge has served it, or she has got frames from one that has.
    fn took_part(&self, edge: usize, visit: &Visit, end: &End, time: &Range<u64>) -> bool {
        let has_served = |edge: usize| end.nodes.contains(self.layout.name(edge).as_str());
        let mut frames = visit
            .frames
            .iter()
            .filter(|(at_ms, _)| (time.start + VISIT_MS..time.end).contains(at_ms));
        has_served(edge) || frames.any(|(_, origin)| has_served(*origin))
    }

    /// [`Invariant::Complete`] when all nodes have been back for long: no class waits for one.
    pub(crate) fn check_settled(&self) {
        for ((room, class_ms), (end, _)) in &self.records.classes {
            holds!(
                Invariant::Complete,
                !end.unreported
                    .keys()
                    .any(|edge| end.awaits_attendance(edge)),
                "the class of {room} at {class_ms} still waits: {end:?}"
            );
        }
    }
}

fn span(visit: &Visit) -> Range<u64> {
    visit.joined_ms..visit.left_ms.unwrap_or(u64::MAX)
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start < b.end && b.start < a.end
}

/// The time that is in any of these spans.
fn covered(mut spans: Vec<Range<u64>>) -> u64 {
    spans.sort_by_key(|span| span.start);
    let add = |(sum, last), span: &Range<u64>| {
        (
            sum + span.end.saturating_sub(span.start.max(last)),
            span.end.max(last),
        )
    };
    spans.iter().fold((0, 0), add).0
}
