//! Adds up the attendance of one class from its events. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_core::state::{State, query};
use longspan_proto::{
    control::{Attendee, RoomEvent, Stay},
    ids::{NodeId, RoomName},
    version::CURRENT,
};

use super::{
    class::{Absence, Absences, Confirmations, End, Visitor},
    visits::Visits,
};

/// What a journal has in place of an erased identity.
const ERASED: &str = "(erased)";

/// A join that is less than this before its class's start does not change that, in ms. Clocks may differ by as much.
const EARLY_MS: u64 = 1_000;
/// A class whose end is stored later than this has ended without a controller, in ms.
const LATE_MS: u64 = 10_000;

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
    /// The number of the last event that was reported after its end, or that may be corrected then; 0: there is none.
    pub amended_seq: u64,
    /// Some visits among its events belong to an earlier class.
    has_lent: bool,
    /// The edges in its events, each with the time of its earliest join.
    edges: BTreeMap<String, u64>,
    /// Those that fell silent while they had participants or streams.
    lost: BTreeSet<String>,
    pub(super) last_seq: u64,
    erased: Vec<String>,
    visitors: BTreeMap<String, Visits>,
}

/// The classes in a journal's events.
pub fn registers_of(events: Vec<RoomEvent>) -> Vec<Register> {
    let (mut leaves, mut next_leaves) = (BTreeMap::new(), Vec::new());
    for event in events.iter().rev() {
        if event.ends && event.stream.is_empty() {
            leaves.insert(&event.identity, event.at_ms);
        }
        next_leaves.push(leaves.get(&event.identity).copied());
    }
    let mut registers = Vec::new();
    for (event, left_ms) in events.into_iter().zip(next_leaves.into_iter().rev()) {
        add(&mut registers, event, left_ms);
    }
    registers
}

/// Adds the next event to the register of its class. `left_ms`: the next leave of its identity.
fn add(registers: &mut Vec<Register>, event: RoomEvent, left_ms: Option<u64>) {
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
    let Some((register, earlier)) = registers.split_last_mut() else {
        return;
    };
    register.is_complete &= std::mem::replace(&mut register.last_seq, event.seq) + 1 == event.seq;
    if let Some(own) = earlier
        .iter_mut()
        .rfind(|it| it.takes_late(&event, left_ms))
    {
        (own.amended_seq, register.has_lent) = (event.seq, true);
        return own.visit(event);
    }
    if !event.edge.is_empty() {
        let first_ms = register.edges.entry(event.edge.clone()).or_insert(u64::MAX);
        if event.stream.is_empty() && !event.ends {
            *first_ms = event.at_ms.min(*first_ms);
        }
        if event.reason == "edge_lost" {
            register.lost.insert(event.edge.clone());
        }
    }
    // The journal corrects these when their edges report.
    if !event.stays.is_empty() {
        register.amended_seq = event.seq;
    }
    if is_about_room {
        register.end = event.ends.then_some(event);
    } else if event.stream.is_empty() && event.identity != ERASED {
        register.visit(event);
    }
}

/// For each edge whose events the journal has all numbered: why the class that began at `class_ms` still lacks its part, if
/// it does. Empty while a late visit has not ended.
pub fn confirmations(
    registers: &[Register],
    class_ms: u64,
    end: &End,
    reported: Vec<String>,
) -> Confirmations {
    // The journal may have dropped its events.
    let first = registers.iter().position(|it| it.class_ms == class_ms);
    let from_own = registers[first.unwrap_or(0)..].iter();
    let (own, later): (Vec<_>, Vec<_>) = from_own.partition(|it| it.class_ms == class_ms);
    if own
        .iter()
        .any(|it| it.is_amended() && it.visitors.values().any(Visits::is_present))
    {
        return Vec::new();
    }
    let estimates = own.iter().flat_map(|it| it.estimates());
    let undated = BTreeSet::from_iter(
        estimates
            .filter(|it| it.is_undated)
            .map(|it| &it.estimated_for),
    );
    let confirm = |edge: String| {
        let mut first_joins = later.iter().filter_map(|it| it.edges.get(&edge));
        let absence = match first_joins.any(|first_ms| *first_ms < end.at_ms) {
            true => Some(Absence::Late),
            false => undated.contains(&edge).then_some(Absence::Undated),
        };
        (edge, absence)
    };
    reported.into_iter().map(confirm).collect()
}

/// What the leader knows of the edges of a class that has ended.
#[derive(Debug)]
pub struct Witnesses {
    /// As [`query::presence`] has it.
    pub presence: BTreeMap<String, bool>,
    /// Those that may have served it, beside those in its events.
    others: Vec<NodeId>,
    /// They have stopped after reporting everything.
    handed_over: BTreeSet<String>,
    /// Edges of release 0.9.0 cannot confirm, so one that is in contact is not asked.
    asks_all: bool,
}

impl Witnesses {
    /// As of `now_ms`, for a class that has these [`edges`](Register::edges) and this time.
    pub fn of(
        state: &State,
        room: &RoomName,
        edges: &[String],
        time: Range<u64>,
        now_ms: u64,
    ) -> Witnesses {
        let is_late = now_ms > time.end + LATE_MS;
        Witnesses {
            presence: query::presence(state),
            others: query::witnesses(state, room, edges, time.start, is_late),
            handed_over: query::handed_over(state),
            asks_all: query::backbone_version(state) >= CURRENT,
        }
    }

    /// An edge that was not lost, and has handed over or is no node any more, has left in order.
    fn is_absent(&self, edge: &str) -> bool {
        self.presence.get(edge) == Some(&false) && !self.handed_over.contains(edge)
    }

    fn has_to_confirm(&self, edge: &str) -> bool {
        self.is_absent(edge)
            || (self.asks_all
                && !self.handed_over.contains(edge)
                && self.presence.get(edge) == Some(&true))
    }
}

impl Register {
    /// Whether it has visits that were reported after its end, or may get them.
    pub fn is_amended(&self) -> bool {
        self.amended_seq > 0
    }

    /// Whether an event after its end is of a visit that lies within it. If somebody has ended it, so is a visit that began
    /// during it at an edge that was lost. Otherwise that user may still be present.
    fn takes_late(&self, event: &RoomEvent, left_ms: Option<u64>) -> bool {
        let Some(end) = &self.end else { return false };
        let is_visit = event.stream.is_empty() && !["", ERASED].contains(&event.identity.as_str());
        self.is_complete
            && is_visit
            && match event.ends {
                false => {
                    (self.class_ms..=end.at_ms).contains(&event.at_ms)
                        && (left_ms.is_some_and(|ms| ms <= end.at_ms)
                            || (end.reason == "ended" && self.lost.contains(&event.edge)))
                }
                true => self
                    .visitors
                    .get(&event.identity)
                    .is_some_and(Visits::is_present),
            }
    }

    /// Whether an identity has joined it.
    pub fn has(&self, identity: &str) -> bool {
        self.visitors.contains_key(identity)
    }

    /// The edges in its events.
    pub fn edges(&self) -> Vec<String> {
        self.edges.keys().cloned().collect()
    }

    /// Whether it consists only of the late visits of an earlier class, and so is no class.
    pub fn is_void(&self) -> bool {
        self.has_lent && self.visitors.is_empty()
    }

    fn estimates(&self) -> impl Iterator<Item = &Stay> {
        self.visitors.values().flat_map(Visits::estimates)
    }

    /// The edges in its events that are out of contact.
    pub(super) fn absent(&self, witnesses: &Witnesses) -> Absences {
        let absent = self.edges.keys().filter(|edge| witnesses.is_absent(edge));
        absent
            .map(|edge| (edge.clone(), Absence::Awaited))
            .collect()
    }

    /// Whether it has a join that may belong to a class with this end. The journal dates a repeated join at the estimated
    /// leave, which may be the end itself.
    pub(super) fn begins_by(&self, ended_ms: u64) -> bool {
        self.edges.values().any(|first_ms| *first_ms <= ended_ms)
    }

    fn visit(&mut self, event: RoomEvent) {
        let new = |identity: &String| {
            let visitor = Visitor(identity.clone(), String::new(), event.at_ms, 0, 0, 0);
            Visits::new(visitor, None)
        };
        let visits = self.visitors.entry(event.identity.clone());
        visits.or_insert_with_key(new).add(event);
    }

    /// Leaves out a person who had joined before this time.
    pub fn erase(&mut self, identity: &str, before_ms: u64) {
        let has_joined = |it: &Visits| it.first_joined_ms() < before_ms;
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
                    Visits::new(visitor, (left_ms == 0).then_some(attendee.joined_ms)),
                );
            } else if first_joined_ms <= ended_ms && left_ms >= self.class_ms {
                self.is_complete = false;
            }
        }
    }

    /// The end of its class and the attendance, once it has ended. Its edges have yet to [confirm](End::confirm) that.
    pub fn finish(mut self, witnesses: &Witnesses) -> Option<(End, Vec<Visitor>)> {
        let (event, class_ms) = (self.end.take()?, self.class_ms);
        let all = self
            .edges
            .keys()
            .cloned()
            .chain(witnesses.others.iter().map(NodeId::to_string));
        let missing = all.filter(|edge| self.lost.contains(edge) || witnesses.has_to_confirm(edge));
        let missing = missing.chain(self.estimates().map(|it| it.estimated_for.clone()));
        let mut end = End {
            at_ms: event.at_ms.max(class_ms),
            reason: event.reason,
            is_complete: self.is_complete,
            nodes: self.edges.keys().cloned().collect(),
            unreported: missing.map(|edge| (edge, Absence::Awaited)).collect(),
            ..End::default()
        };
        let later = self.visitors.values().map(|it| it.stayed_after(end.at_ms));
        let last_ms = later.fold(end.at_ms, u64::max);
        let mut visitors = self.visitors(end.at_ms);
        // Those who joined after the end, at an edge that did not know of it, continue in the next class.
        visitors.retain(|Visitor(_, _, first_ms, .., total_ms)| {
            *first_ms <= end.at_ms || *total_ms > 0
        });
        // If they have left before any edge knew of it, the class has lasted that long.
        end.at_ms = last_ms;
        let earlier = visitors
            .iter()
            .filter_map(|Visitor(_, _, first_ms, left_ms, ..)| {
                (first_ms + EARLY_MS < class_ms || (1..class_ms).contains(left_ms))
                    .then_some(*first_ms)
            });
        end.first_joined_ms = earlier.min();
        end.participants = visitors.len() as u32;
        end.participant_ms = visitors.iter().map(|Visitor(.., total_ms)| total_ms).sum();
        Some((end, visitors))
    }

    /// Everybody's time until now, ordered by identity.
    pub fn visitors(self, now_ms: u64) -> Vec<Visitor> {
        let all = self.visitors.into_values();
        all.map(|it| it.sum(self.class_ms, now_ms)).collect()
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
        let mut events = Vec::new();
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
            events.push(event);
        }
        registers_of(events)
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

    /// Of events at one edge, as (class, identity, why it ends, time).
    fn told(events: &[(u64, &str, &str, u64)]) -> Vec<Register> {
        let event =
            |(seq, &(class_ms, identity, reason, at_ms)): (u64, &(u64, &str, &str, u64))| {
                RoomEvent {
                    seq,
                    class_ms,
                    identity: identity.into(),
                    ends: !reason.is_empty(),
                    reason: reason.into(),
                    at_ms,
                    edge: if identity.is_empty() { "" } else { "a" }.into(),
                    ..RoomEvent::default()
                }
            };
        registers_of((1..).zip(events).map(event).collect())
    }

    #[test]
    fn a_late_visit_at_a_lost_edge_completes_its_class_and_makes_no_other() {
        let registers = told(&[
            (10, "", "", 10),
            (10, "ann", "", 10),
            (10, "ann", "edge_lost", 15),
            (10, "", "ended", 15),
            (15, "", "", 15),
            (15, "ann", "", 15),
            (15, "ann", "left", 32),
            (15, "", "ended", 32),
        ]);
        let [first, second] = registers.try_into().unwrap();
        assert!(first.is_amended() && second.is_void());
        assert_eq!(first.visitors(30), [visitor("ann", 10, 32, 2, 22)]);
    }

    #[test]
    fn a_join_at_the_very_end_of_a_class_has_that_class_read_again() {
        let registers = told(&[
            (10, "", "ended", 15),
            (20, "", "", 20),
            (20, "ann", "", 15),
            (20, "ann", "left", 15),
        ]);
        assert!(registers[1].begins_by(15) && !registers[1].begins_by(14));
    }

    #[test]
    fn a_late_visit_at_another_edge_belongs_to_the_class_within_which_it_lies() {
        let registers = told(&[
            (10, "", "", 10),
            (10, "", "empty", 30),
            (12, "", "", 12),
            (12, "ann", "", 12),
            (12, "bob", "", 20),
            (12, "ann", "left", 25),
            (12, "bob", "left", 40),
        ]);
        let [first, second] = registers.try_into().unwrap();
        assert_eq!(first.visitors(50), [visitor("ann", 12, 25, 1, 13)]);
        assert_eq!(second.visitors(50), [visitor("bob", 20, 40, 1, 20)]);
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
