//! A seeded simulation of edges, two groups and a controller, and single cases. Raft has its own simulations, so a group
//! is one state machine here, which is replaced by its snapshot now and then.

mod backlog;
mod stays;

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    control::{BacklogMerge, RoomEnd},
    ids::{NodeId, Tenant},
    wire::{
        room::Request,
        transfer::{LogId, PART, TransferTarget},
    },
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::{
    Limits,
    state_machine::{Command, Entry, StateMachine},
};

const SEEDS: u64 = 60;
const STEPS: usize = 600;

fn room() -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().unwrap(),
    }
}

fn reporter(number: u64) -> Reporter {
    let session = SessionId((u128::from(number) << 64).to_be_bytes());
    Reporter::new(NodeId::new(&format!("edge-{number}")).unwrap(), session)
}

fn event(identity: &str, ends: bool, at_ms: u64) -> RoomEvent {
    RoomEvent {
        identity: identity.into(),
        ends,
        at_ms,
        reason: if ends { "disconnected" } else { "" }.into(),
        ..RoomEvent::default()
    }
}

struct Group {
    machine: StateMachine,
    now_ms: u64,
    /// What edges say in their reports.
    delay_ms: Option<u64>,
}

impl Group {
    fn new() -> Group {
        Group {
            machine: StateMachine::new(Limits::default()),
            now_ms: 1_000,
            delay_ms: None,
        }
    }

    fn apply(&mut self, command: Command) -> Option<Answer> {
        let at = self.now_ms;
        let entry = Entry::decode(Entry { at, command }.encode()).unwrap();
        self.machine.apply(entry).answer
    }

    fn change(&mut self, change: Change) -> Option<Answer> {
        self.apply(Command::journal(room(), change))
    }

    fn journal(&self) -> &Journal {
        self.machine.journal(&room()).unwrap()
    }

    fn request(&mut self, request: &Request) -> Answer {
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes);
        match Request::decode(bytes.freeze()).unwrap() {
            Request::Events(report) => {
                let delay_ms = self.delay_ms;
                self.change(Change::Report(EventReport { delay_ms, ..report }))
                    .unwrap()
            }
            Request::Heartbeat { session } => {
                let journal = self.machine.journal(&room());
                let version = journal.map_or(0, |it| it.held(session));
                Answer::RosterHeld { session, version }
            }
            other => panic!("{other:?}"),
        }
    }

    fn report(&mut self, edge: &mut Reporter, events: impl IntoIterator<Item = RoomEvent>) {
        events.into_iter().for_each(|it| edge.push(it));
        edge.answered(&self.request(&edge.request()));
        while edge.has_report() {
            edge.answered(&self.request(&edge.request()));
        }
    }

    fn lose(&mut self, which: impl Fn(usize) -> bool) {
        let journal = self.machine.journal(&room());
        let edges: Vec<_> = journal.into_iter().flat_map(Journal::edges).collect();
        for (_, (id, held)) in edges.into_iter().enumerate().filter(|it| which(it.0)) {
            self.change(Change::Lost(EdgeSession {
                id: id.0.to_vec().into(),
                held,
                ..EdgeSession::default()
            }));
        }
    }

    fn merge(&mut self, rules: BacklogMerge) {
        let status = self
            .machine
            .journal(&room())
            .and_then(|journal| journal.backlog.status);
        let last_late_ms = status.unwrap_or_default().last_late_ms;
        self.change(Change::Merge(BacklogMerge {
            last_late_ms,
            ..rules
        }));
    }

    fn restore(&mut self) {
        let snapshot = self.machine.snapshot();
        self.machine = StateMachine::restore(snapshot.clone()).unwrap();
        assert_eq!(self.machine.snapshot(), snapshot);
    }

    /// Moves the room to the other group, and exchanges the two.
    fn transfer(&mut self, other: &mut Group, transfer_id: u64) {
        let to = TransferTarget {
            transfer_id,
            group: 2,
            nodes: Vec::new(),
        };
        let (room, log) = (room, LogId { group: 1, era: 1 });
        self.apply(Command::Close {
            room: room(),
            to,
            log,
        });
        let bytes = self.machine.export(&room()).unwrap();
        other.now_ms = self.now_ms;
        for (index, part) in bytes.chunks(PART).enumerate() {
            other.apply(Command::Part {
                room: room(),
                transfer_id,
                index: index as u64,
                last: (index + 1) * PART >= bytes.len(),
                bytes: Bytes::copy_from_slice(part),
            });
        }
        other.restore();
        self.apply(Command::Release {
            room: room(),
            transfer_id,
        });
        other.apply(Command::Open {
            room: room(),
            transfer_id,
        });
        assert!(self.machine.journal(&room()).is_none());
        std::mem::swap(self, other);
    }

    fn story(&self) -> Vec<String> {
        let line = |it: &RoomEvent| {
            let sign = if it.ends { '-' } else { '+' };
            format!("{sign}{}@{} {}", it.identity, it.at_ms, it.reason)
        };
        let events = self.journal().events_after(0);
        events.map(|it| line(it).trim().to_owned()).collect()
    }
}

struct World {
    rng: ChaCha8Rng,
    group: Group,
    other: Group,
    /// Each with the identities that are connected to it.
    edges: Vec<(Reporter, BTreeSet<String>)>,
    /// Requests that were sent; any may arrive again, however late.
    sent: Vec<Request>,
    /// Identities that join once, with their edge. They must be reported unless it crashes.
    guests: BTreeMap<String, usize>,
    received: Vec<RoomEvent>,
    last_number: u64,
}

impl World {
    fn step(&mut self) {
        self.group.now_ms += self.rng.random_range(0..200);
        self.last_number += 1;
        let at = self.rng.random_range(0..self.edges.len());
        let ((edge, connected), now_ms) = (&mut self.edges[at], self.group.now_ms);
        match self.rng.random_range(0..100) {
            0..25 => {
                let identity = format!("student-{}", self.rng.random_range(0..8));
                let leaves = !connected.insert(identity.clone()) && connected.remove(&identity);
                edge.push(event(&identity, leaves, now_ms));
            }
            25..35 => {
                let identity = format!("guest-{}", self.last_number);
                edge.push(event(&identity, false, now_ms));
                edge.push(event(&identity, true, now_ms));
                self.guests.insert(identity, at);
            }
            35..70 => {
                self.sent.push(edge.request());
                if self.rng.random_ratio(4, 5) {
                    let answer = self.group.request(&edge.request());
                    if self.rng.random_ratio(4, 5) {
                        edge.answered(&answer);
                    }
                }
            }
            70..76 if !self.sent.is_empty() => {
                let late = &self.sent[self.rng.random_range(0..self.sent.len())];
                self.group.request(late);
            }
            76..78 => {
                self.edges[at] = (reporter(self.last_number), BTreeSet::new());
                self.guests.retain(|_, edge| *edge != at);
            }
            78..82 => self.group.lose(|index| index == at),
            82..84 => self.group.restore(),
            84 => self.group.transfer(&mut self.other, self.last_number),
            _ => {
                let (count, commits) = (self.rng.random_range(0..20), self.rng.random_ratio(3, 4));
                self.deliver(count, commits);
            }
        }
    }

    /// What a controller does. It may die before it commits the cursor.
    fn deliver(&mut self, count: usize, commits: bool) {
        self.group.merge(BacklogMerge {
            empty_ms: 300,
            adds_late_visits: true,
            ..BacklogMerge::default()
        });
        let Some(journal) = self.group.machine.journal(&room()) else {
            return;
        };
        let (mut seq, last_seq) = (journal.settled, journal.last_seq);
        for event in journal.events_after(seq).take(count) {
            seq = event.seq;
            match self.received.iter().rfind(|it| it.seq == seq) {
                Some(first) => {
                    let mut corrected = first.clone();
                    for (stay, now) in corrected.stays.iter_mut().zip(&event.stays) {
                        // An edge that returns corrects what was estimated for it.
                        if !stay.estimated_for.is_empty() {
                            stay.clone_from(now);
                        }
                    }
                    assert_eq!(corrected, *event, "a number names one event");
                }
                None => self.received.push(event.clone()),
            }
        }
        if commits {
            let (webhook, reason) = (String::new(), "empty".into());
            self.group
                .change(Change::Delivered(WebhookCursor { webhook, seq }));
            self.group.change(Change::End(RoomEnd {
                last_seq,
                reason,
                at_ms: 0,
            }));
        }
    }

    fn check(mut self) {
        self.group.lose(|_| true);
        for (edge, _) in &mut self.edges {
            self.group.report(edge, []);
        }
        self.deliver(usize::MAX, true);
        self.deliver(usize::MAX, true);
        let numbers = self.received.windows(2);
        assert!(numbers.into_iter().all(|it| it[0].seq + 1 == it[1].seq));
        // The empty identity is the room.
        let (mut since, mut totals) = (BTreeMap::new(), BTreeMap::<_, (u32, u64)>::new());
        for it in &self.received {
            let (joins, total_ms) = totals.entry(it.identity.as_str()).or_default();
            if it.ends {
                let joined_ms = since
                    .remove(&it.identity)
                    .expect("only who is there leaves");
                *total_ms += it.at_ms - joined_ms;
            } else {
                assert_eq!(since.insert(&it.identity, it.at_ms), None, "{it:?}");
                *joins += 1;
            }
            assert!(since.is_empty() || since.contains_key(&String::new()));
        }
        let present = since.into_keys().filter(|it| !it.is_empty());
        let connected = self.edges.iter().flat_map(|it| &it.1);
        assert_eq!(BTreeSet::from_iter(present), BTreeSet::from_iter(connected));
        for guest in self.guests.keys() {
            assert!(totals.contains_key(guest.as_str()), "{guest} is missing");
        }
        for it in self.group.journal().attendees_after("") {
            assert_eq!((it.joins, it.total_ms), totals[it.identity.as_str()]);
        }
    }
}

#[test]
fn every_event_arrives_in_order_under_faults() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = World {
            rng: ChaCha8Rng::seed_from_u64(seed),
            group: Group::new(),
            other: Group::new(),
            edges: (1..=3).map(|it| (reporter(it), BTreeSet::new())).collect(),
            sent: Vec::new(),
            guests: BTreeMap::new(),
            received: Vec::new(),
            last_number: 3,
        };
        for _ in 0..STEPS {
            // With odd seeds events may wait, and some reports are late.
            world.group.delay_ms = (seed % 2 == 1).then(|| world.rng.random_range(0..2));
            world.step();
        }
        world.check();
    }
}

#[test]
fn an_identity_at_two_edges_joins_once_and_a_lost_edge_that_returns_leaves_no_gap() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    group.report(&mut two, [event("anna", false, 200)]);
    group.report(&mut one, [event("anna", true, 300)]);
    assert!(one.is_finished());
    group.now_ms = 15_000;
    group.lose(|_| true);
    group.report(&mut two, []);
    let story = ["+@100", "+anna@100", "-anna@5000 edge_lost", "+anna@5000"];
    assert_eq!(group.story(), story);
}

#[test]
fn a_join_after_the_end_of_a_room_starts_it_again() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    let reopened = RoomEvent {
        ended_ms: 200,
        ..event("ben", false, 300)
    };
    group.report(&mut two, [reopened.clone()]);
    group.report(&mut one, [event("anna", true, 400), reopened]);
    let story = ["-anna@200 room_ended", "-@200 ended", "+@300", "+ben@300"];
    assert_eq!(group.story()[2..], story);
}

#[test]
fn a_join_after_an_end_that_its_edge_did_not_know_continues_in_the_next_class() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(
        &mut one,
        [event("anna", false, 100), event("raj", false, 250)],
    );
    let reopened = RoomEvent {
        ended_ms: 200,
        spares_later: true,
        ..event("ben", false, 300)
    };
    group.report(&mut two, [reopened]);
    group.report(&mut one, [event("raj", true, 400)]);
    let story = [
        "-@200 ended",
        "+@250",
        "+raj@250",
        "+ben@300",
        "-raj@400 disconnected",
    ];
    assert_eq!(group.story()[5..], story);
}

#[test]
fn a_user_of_both_classes_continues_at_the_edge_where_she_has_joined_after_the_end() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    let reopened = RoomEvent {
        ended_ms: 200,
        spares_later: true,
        ..event("ben", false, 300)
    };
    group.report(&mut two, [event("anna", false, 250), reopened]);
    assert_eq!(group.story()[4..], ["+@250", "+anna@250", "+ben@300"]);
}

#[test]
fn a_journal_is_bounded_and_expires() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    let visit = |n| [false, true].map(|ends| event(&format!("{n:032}"), ends, 100));
    group.report(&mut edge, (0..MAX_EVENT_BYTES / 400).flat_map(visit));
    let journal = group.journal();
    assert_eq!(journal.attendees.len(), MAX_ATTENDEES);
    assert!(journal.event_bytes <= MAX_EVENT_BYTES);
    assert!(journal.events[0].seq > journal.settled + 1);
    for (later, is_kept) in [(RETENTION.as_millis() as u64 - 1, true), (1, false)] {
        group.now_ms += later;
        group.change(Change::Expire(Default::default()));
        assert_eq!(group.machine.journal(&room()).is_some(), is_kept);
    }
}

#[test]
fn a_journal_waits_for_its_webhooks_beyond_its_retention() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    group.report(
        &mut edge,
        [false, true].map(|ends| event("anna", ends, 100)),
    );
    let [soon, late] =
        [RETENTION, PENDING_RETENTION].map(|time| group.now_ms + time.as_millis() as u64);
    assert!(!group.journal().is_due(soon) && group.journal().is_due(late));
    let (webhook, seq) = (String::new(), group.journal().last_seq);
    group.change(Change::Delivered(WebhookCursor { webhook, seq }));
    assert!(group.journal().is_due(soon));
}

#[test]
fn a_journal_is_kept_for_a_redelivery() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    group.report(
        &mut edge,
        [false, true].map(|ends| event("anna", ends, 100)),
    );
    let until_ms = group.now_ms + 10 * RETENTION.as_millis() as u64;
    for ms in [until_ms, until_ms - 5] {
        group.change(Change::KeepUntilMs(ms));
    }
    let mut encoded = BytesMut::new();
    group.journal().encode(&room(), &mut encoded);
    let decoded = Journal::decode(&mut longspan_proto::wire::Reader::new(encoded.freeze()));
    assert_eq!(decoded.unwrap().kept_until_ms, until_ms);
    for (now_ms, is_kept) in [(until_ms - 1, true), (until_ms, false)] {
        group.now_ms = now_ms;
        group.change(Change::Expire(Default::default()));
        assert_eq!(group.machine.journal(&room()).is_some(), is_kept);
    }
}

#[test]
fn journals_only_append_to_the_formats_of_the_release_before() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    edge.push(event("anna", false, 100));
    let Request::Events(report) = edge.request() else {
        panic!("it has a report")
    };
    let encode = |command| Entry { at: 1_000, command }.encode();
    let skipped = Command::Drop {
        room: room(),
        transfer_id: 0,
    };
    let entry = encode(Command::journal(room(), Change::Report(report)));
    assert!(entry.starts_with(&encode(skipped.clone())));
    group.apply(skipped);
    let without = group.machine.snapshot();
    group.report(&mut edge, []);
    let with = group.machine.snapshot();
    let journal = with.strip_prefix(&without[..]).expect("the same rooms");
    let stored = [&entry[..], journal].map(longspan_proto::text::hex);
    assert_eq!(
        stored.join("\n"),
        include_str!("fixture-v1-classes.hex").trim()
    );

    // Before 0.3.0 events named no class.
    let earlier = include_str!("fixture-v1.hex")
        .lines()
        .nth(1)
        .expect("a journal");
    let byte = |at| u8::from_str_radix(&earlier[at..at + 2], 16).expect("hex");
    let snapshot = without
        .iter()
        .copied()
        .chain((0..earlier.len()).step_by(2).map(byte));
    let snapshot = Bytes::from_iter(snapshot);
    assert_eq!(
        StateMachine::restore(snapshot.clone())
            .expect("it opens")
            .snapshot(),
        snapshot
    );
}

#[test]
fn events_name_their_class() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    let mut starts = Vec::new();
    for _ in 0..2 {
        group.report(
            &mut edge,
            [false, true].map(|ends| event("anna", ends, 100)),
        );
        let journal = group.journal();
        let last_seq = journal.last_seq;
        assert_eq!(journal.class_seq(), last_seq - 2);
        starts.extend([journal.events[journal.events.len() - 3].class_ms; 4]);
        let reason = "empty".into();
        group.change(Change::End(RoomEnd {
            last_seq,
            reason,
            at_ms: 0,
        }));
        assert_eq!(group.journal().class_seq(), last_seq + 1);
    }
    assert!(0 < starts[0] && starts[0] < starts[4]);
    assert_eq!(
        Vec::from_iter(group.journal().events.iter().map(|event| event.class_ms)),
        starts
    );
}

#[test]
fn a_track_ends_with_its_description_and_leaves_no_attendee() {
    let (mut journal, mut edge) = (Journal::new(1_000), reporter(1));
    edge.push(RoomEvent {
        stream: "@TR_1".into(),
        livekit: "track".into(),
        ..event("anna", false, 1_000)
    });
    let Request::Events(report) = edge.request() else {
        panic!("no report")
    };
    let session = session_id(&report.session);
    journal.report(1_000, report);
    journal.lose(20_000, session, false);
    let end = journal.events.back().unwrap();
    assert_eq!((end.ends, &end.livekit[..]), (true, &b"track"[..]));
    assert_eq!((journal.attendees.len(), journal.attendee_bytes), (0, 0));
}
