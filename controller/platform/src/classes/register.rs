//! Adds up the attendance of one class from its events. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::control::{Attendee, RoomEvent};

use super::class::{Absence, End, Visitor};

/// What a journal has in place of an erased identity.
const ERASED: &str = "(erased)";

/// A join that is less than this before its class's start was not reported late, in ms.
const LATE_MS: u64 = 5_000;

/// The events of a class so far.
#[derive(Debug, Default)]
pub struct Register {
    /// Names the class.
    pub class_ms: u64,
    /// The number of its first event.
    pub first_seq: u64,
    /// It has all events since the start.
    pub is_complete: bool,
    /// The event that ends it.
    pub end: Option<RoomEvent>,
    /// The edges in its events, each with the time of its earliest one.
    edges: BTreeMap<String, u64>,
    /// Those that fell silent while they had participants or streams.
    lost: BTreeSet<String>,
    last_seq: u64,
    erased: Vec<String>,
    /// Each with the time of its join, while it is present.
    visitors: BTreeMap<String, (Visitor, Option<u64>)>,
}

/// Adds the next event of a journal to the register of its class.
pub fn add(registers: &mut Vec<Register>, event: RoomEvent) {
    let is_about_room = event.identity.is_empty() && event.stream.is_empty();
    if registers
        .last()
        .is_none_or(|last| last.class_ms != event.class_ms)
    {
        registers.push(Register {
            class_ms: event.class_ms,
            first_seq: event.seq,
            is_complete: is_about_room && !event.ends,
            last_seq: event.seq.saturating_sub(1),
            ..Register::default()
        });
    }
    let Some(register) = registers.last_mut() else {
        return;
    };
    register.is_complete &= std::mem::replace(&mut register.last_seq, event.seq) + 1 == event.seq;
    if !event.edge.is_empty() {
        let first_ms = register.edges.entry(event.edge.clone()).or_insert(u64::MAX);
        *first_ms = event.at_ms.min(*first_ms);
        if event.reason == "edge_lost" {
            register.lost.insert(event.edge.clone());
        }
    }
    if is_about_room {
        register.end = event.ends.then_some(event);
    } else if event.stream.is_empty() && event.identity != ERASED {
        register.visit(event);
    }
}

impl Register {
    fn visit(&mut self, event: RoomEvent) {
        let (at_ms, identity) = (event.at_ms, event.identity);
        let new = || {
            (
                Visitor(identity.clone(), String::new(), at_ms, 0, 0, 0),
                None,
            )
        };
        let (visitor, joined_ms) = self.visitors.entry(identity.clone()).or_insert_with(new);
        let Visitor(_, name, first_ms, left_ms, joins, total_ms) = visitor;
        if !event.name.is_empty() {
            *name = event.name;
        }
        // A visit behind a closed border comes after later ones.
        if event.ends {
            *left_ms = at_ms.max(*left_ms);
            *total_ms += at_ms.saturating_sub(joined_ms.take().unwrap_or(at_ms));
        } else {
            (*first_ms, *joins, *joined_ms) =
                (at_ms.min(*first_ms), joins.saturating_add(1), Some(at_ms));
        }
    }

    /// Leaves out a person who had joined before this time.
    pub fn erase(&mut self, identity: &str, before_ms: u64) {
        let has_joined =
            |(Visitor(_, _, first_joined_ms, ..), _): &(Visitor, _)| *first_joined_ms < before_ms;
        if self.visitors.get(identity).is_some_and(has_joined) {
            self.visitors.remove(identity);
            self.erased.push(identity.to_owned());
        }
    }

    /// Makes up for lost events with the journal's totals. They cover all classes of the room, so they are exact only for
    /// those who took part in no other.
    pub fn complete(&mut self, attendees: Vec<Attendee>) {
        let ended_ms = self.end.as_ref().map_or(u64::MAX, |end| end.at_ms);
        self.is_complete = true;
        for attendee in attendees {
            let left_ms = if attendee.sessions.is_empty() {
                attendee.left_ms
            } else {
                u64::MAX
            };
            let Attendee {
                identity,
                name,
                first_joined_ms,
                joins,
                total_ms,
                ..
            } = attendee;
            if self.erased.contains(&identity) {
                continue;
            } else if first_joined_ms >= self.class_ms && left_ms <= ended_ms {
                let left_ms = if left_ms == u64::MAX { 0 } else { left_ms };
                let visitor = Visitor(
                    identity.clone(),
                    name,
                    first_joined_ms,
                    left_ms,
                    joins,
                    total_ms,
                );
                self.visitors.insert(
                    identity,
                    (visitor, (left_ms == 0).then_some(attendee.joined_ms)),
                );
            } else if first_joined_ms <= ended_ms && left_ms >= self.class_ms {
                self.is_complete = false;
            }
        }
    }

    /// The end of its class and the attendance, once it has ended. `presence`: as [`presence`](longspan_core::state::query::presence) has it.
    pub fn finish(mut self, presence: &BTreeMap<String, bool>) -> Option<(End, Vec<Visitor>)> {
        let (event, class_ms) = (self.end.take()?, self.class_ms);
        // An edge that is neither lost nor a node any more has left in order.
        let is_missing =
            |edge: &&String| self.lost.contains(*edge) || presence.get(*edge) == Some(&false);
        let missing = self.edges.keys().filter(is_missing);
        let mut end = End {
            at_ms: event.at_ms.max(class_ms),
            reason: event.reason,
            is_complete: self.is_complete,
            nodes: self.edges.keys().cloned().collect(),
            unreported: missing
                .map(|edge| (edge.clone(), Absence::Awaited))
                .collect(),
            ..End::default()
        };
        let visitors = self.visitors(end.at_ms);
        let joins = visitors.iter().map(|Visitor(_, _, first_ms, ..)| *first_ms);
        end.first_joined_ms = joins.min().filter(|ms| ms + LATE_MS < class_ms);
        end.participants = visitors.len() as u32;
        end.participant_ms = visitors.iter().map(|Visitor(.., total_ms)| total_ms).sum();
        Some((end, visitors))
    }

    /// Whether it has an edge's events from before this time.
    pub fn has_events_before(&self, edge: &str, at_ms: u64) -> bool {
        self.edges
            .get(edge)
            .is_some_and(|first_ms| *first_ms < at_ms)
    }

    /// Everybody's time until now, ordered by identity.
    pub fn visitors(self, now_ms: u64) -> Vec<Visitor> {
        let until_now = |(mut visitor, joined_ms): (Visitor, Option<u64>)| {
            let Visitor(.., left_ms, _, total_ms) = &mut visitor;
            if let Some(joined_ms) = joined_ms {
                (*left_ms, *total_ms) = (0, *total_ms + now_ms.saturating_sub(joined_ms));
            }
            visitor
        };
        self.visitors.into_values().map(until_now).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two classes, as (class, identity, whether it ends, time).
    const EVENTS: [(u64, &str, bool, u64); 11] = [
        (10, "", false, 10),
        (10, "ann", false, 10),
        (10, "bob", false, 12),
        (10, "ann", true, 15),
        (10, "ann", false, 20),
        (10, "ann", true, 30),
        (10, "bob", true, 30),
        (10, "", true, 31),
        (50, "", false, 50),
        (50, "ann", false, 50),
        (50, "eve", false, 55),
    ];

    fn registers(skipped: usize) -> Vec<Register> {
        let mut registers = Vec::new();
        for (seq, (class_ms, identity, ends, at_ms)) in (1..).zip(EVENTS).skip(skipped) {
            let identity = identity.into();
            let event = RoomEvent {
                seq,
                class_ms,
                identity,
                ends,
                at_ms,
                ..RoomEvent::default()
            };
            add(&mut registers, event);
        }
        registers
    }

    fn visitor(identity: &str, first_ms: u64, left_ms: u64, joins: u32, total_ms: u64) -> Visitor {
        Visitor(
            identity.into(),
            String::new(),
            first_ms,
            left_ms,
            joins,
            total_ms,
        )
    }

    #[test]
    fn a_late_visit_moves_only_the_first_join() {
        let mut first = registers(0).remove(0);
        for (ends, at_ms) in [(false, 2), (true, 6)] {
            first.visit(RoomEvent {
                identity: "ann".into(),
                ends,
                at_ms,
                ..RoomEvent::default()
            });
        }
        assert_eq!(first.visitors(60)[0], visitor("ann", 2, 30, 3, 19));
    }

    #[test]
    fn each_class_of_a_room_has_its_own_attendance() {
        let [first, second] = registers(0).try_into().unwrap();
        assert!(
            first.is_complete && first.end.is_some() && second.is_complete && second.end.is_none()
        );
        assert_eq!(
            first.visitors(60),
            [visitor("ann", 10, 30, 2, 15), visitor("bob", 12, 30, 1, 18)]
        );
        assert_eq!(
            second.visitors(60),
            [visitor("ann", 50, 0, 1, 10), visitor("eve", 55, 0, 1, 5)]
        );
    }

    #[test]
    fn totals_replace_lost_events_only_where_they_are_exact() {
        let attendee = |identity: &str, first_joined_ms, left_ms, total_ms| Attendee {
            identity: identity.into(),
            first_joined_ms,
            left_ms,
            total_ms,
            joins: 1,
            ..Attendee::default()
        };
        for (ann_left_ms, is_complete) in [(30, true), (70, false)] {
            let mut first = registers(4).remove(0);
            assert!(!first.is_complete);
            first.complete(vec![
                attendee("ann", 10, ann_left_ms, 15),
                attendee("bob", 12, 30, 18),
                attendee("eve", 55, 70, 15),
            ]);
            assert_eq!(first.is_complete, is_complete);
            assert_eq!(first.visitors(80)[1..], [visitor("bob", 12, 30, 1, 18)]);
        }
    }
}
