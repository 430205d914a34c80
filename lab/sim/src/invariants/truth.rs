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
/// A visit that ends with its edge's process ends at the last heartbeat or file, which is up to 5 s old.
const CRASHED_VISIT_MS: u64 = 6_100;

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

    /// [`Invariant::Complete`] for a room's classes.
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
            .filter(|(key, class)| key.0 == *room && class.0.has_whole_attendance());
        for ((_, class_ms), (end, visitors)) in classes {
            let time = end.first_joined_ms.unwrap_or(*class_ms)..end.at_ms;
            for identity in BTreeSet::from_iter(users().map(|user| &user.identity)) {
                let own = users().filter(|user| user.identity == *identity);
                let visits = own.flat_map(|user| {
                    user.visits
                        .iter()
                        .filter(|it| self.took_part(user.edge, it, end, &time))
                });
                let visits = Vec::from_iter(visits);
                let tolerance: u64 = visits
                    .iter()
                    .map(|it| {
                        if it.has_crashed {
                            CRASHED_VISIT_MS
                        } else {
                            VISIT_MS
                        }
                    })
                    .sum();
                let spans = Vec::from_iter(visits.iter().map(|visit| within(visit, &time)));
                let listed = visitors
                    .iter()
                    .find(|Visitor(listed, ..)| listed == identity);
                holds!(
                    Invariant::Complete,
                    listed
                        .map_or(0, |Visitor(.., total_ms)| *total_ms)
                        .abs_diff(covered(spans.clone()))
                        <= tolerance + VISIT_MS,
                    "{identity} was in {room} during {spans:?}, and its class of {time:?} at {:?} has {listed:?}",
                    end.nodes
                );
            }
        }
    }

    /// A user is in a class if her edge has served it, or she has got frames from one that has.
    fn took_part(&self, edge: usize, visit: &Visit, end: &End, time: &Range<u64>) -> bool {
        let has_served = |edge: usize| end.nodes.contains(self.layout.name(edge).as_str());
        let mut frames = visit
            .frames
            .iter()
            .filter(|(at_ms, _)| (time.start + VISIT_MS..time.end).contains(at_ms));
        !within(visit, time).is_empty()
            && (has_served(edge) || frames.any(|(_, origin)| has_served(*origin)))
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

fn within(visit: &Visit, time: &Range<u64>) -> Range<u64> {
    visit.joined_ms.max(time.start)..visit.left_ms.unwrap_or(u64::MAX).min(time.end)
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
