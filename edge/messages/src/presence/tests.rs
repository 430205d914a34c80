use std::collections::BTreeMap;

use longspan_proto::wire::roster::Roster;
use longspan_rooms::roster::Session;
use proptest::{collection::vec, prelude::*};

use super::*;

const SESSION: SessionId = SessionId([7; 16]);

/// A room's roster, and its reporter.
struct Edge {
    roster: longspan_rooms::roster::Roster,
    reporter: Reporter,
    sessions: BTreeMap<String, Vec<u64>>,
}

impl Edge {
    fn new() -> Edge {
        Edge {
            roster: Default::default(),
            reporter: Reporter::new(SESSION),
            sessions: BTreeMap::new(),
        }
    }

    fn join(&mut self, name: &str) {
        let session = Session {
            is_listed: true,
            ..Session::default()
        };
        let number = self.roster.open((name, ""), session, None, 0, drop);
        self.sessions.entry(name.into()).or_default().push(number);
    }

    fn leave(&mut self, ms: u64, name: &str) {
        let number = self.sessions.get_mut(name).and_then(Vec::pop);
        self.roster.close(name, number.unwrap_or(0), ms);
    }

    fn poll(&mut self, ms: u64) -> Option<Request> {
        self.roster.sweep(None, ms, drop);
        self.reporter.poll(at(ms), &self.roster)
    }
}

fn at(ms: u64) -> Time {
    Time::ZERO + Duration::from_millis(ms)
}

fn roster(edge: &mut Edge, ms: u64) -> Roster {
    match edge.poll(ms) {
        Some(Request::Roster(roster)) => roster,
        other => panic!("{other:?} at {ms}"),
    }
}

fn names(roster: &Roster) -> Vec<&str> {
    let mut names: Vec<&str> = roster.names.iter().map(String::as_str).collect();
    names.sort_unstable();
    names
}

fn join_many(edge: &mut Edge, names: std::ops::Range<usize>) {
    names.for_each(|name| edge.join(&format!("m{name}")));
}

#[test]
fn changes_are_reported_together() {
    let mut edge = Edge::new();
    assert_eq!((edge.poll(0), edge.reporter.poll_timeout()), (None, None));
    edge.join("anna");
    let first = roster(&mut edge, 1_000);
    assert_eq!((first.version, names(&first)), (1, vec!["anna"]));
    edge.join("ben");
    edge.join("carl");
    assert_eq!(edge.poll(1_499), None);
    assert_eq!(edge.reporter.poll_timeout(), Some(at(1_500)));
    let second = roster(&mut edge, 1_500);
    assert_eq!((second.version, second.count, second.joins), (2, 3, 3));
    assert_eq!(names(&second), ["anna", "ben", "carl"]);
}

#[test]
fn a_reconnect_within_the_grace_period_is_not_reported() {
    let mut edge = Edge::new();
    edge.join("anna");
    edge.join("ben");
    // Two devices: one connection is enough to be present.
    edge.join("ben");
    roster(&mut edge, 0);
    edge.reporter.acknowledged(1);
    edge.leave(1_000, "anna");
    edge.leave(1_000, "ben");
    edge.leave(1_000, "stranger");
    assert_eq!(edge.poll(1_001), None);
    edge.join("anna");
    assert!(matches!(edge.poll(9_000), Some(Request::Heartbeat { .. })));
    edge.leave(9_000, "anna");
    edge.poll(11_500);
    assert_eq!(edge.poll(11_999), None);
    let left = roster(&mut edge, 12_000);
    assert_eq!((names(&left), left.joins, left.leaves), (vec!["ben"], 2, 1));
}

#[test]
fn a_roster_is_repeated_until_acknowledged_and_then_heartbeats_follow() {
    let mut edge = Edge::new();
    edge.join("anna");
    let first = roster(&mut edge, 0);
    assert_eq!(edge.poll(1_999), None);
    assert_eq!(roster(&mut edge, 2_000), first, "the same");
    edge.reporter.acknowledged(1);
    let beat = Some(Request::Heartbeat { session: SESSION });
    assert_eq!(edge.poll(3_999), None);
    assert_eq!(edge.poll(4_000), beat);
    // A new leader is asked at once. It has dropped the session.
    edge.reporter.connected();
    assert_eq!(edge.poll(4_001), beat);
    edge.reporter.acknowledged(0);
    assert_eq!(roster(&mut edge, 4_002), first);
    // The log cannot store it: the roster is repeated, but not at once.
    edge.reporter.acknowledged(0);
    assert_eq!(edge.poll(6_001), None);
    assert_eq!(roster(&mut edge, 6_002), first);
    edge.reporter.acknowledged(1);
    // The last member leaves: an empty roster is repeated until it is acknowledged, and then
    // nothing more is sent.
    edge.leave(7_000, "anna");
    let nobody = roster(&mut edge, 10_000);
    assert_eq!((nobody.version, nobody.count), (2, 0));
    assert_eq!(roster(&mut edge, 12_000), nobody);
    edge.reporter.acknowledged(2);
    assert_eq!(
        (edge.poll(99_000), edge.reporter.poll_timeout()),
        (None, None)
    );
    edge.join("anna");
    assert_eq!(roster(&mut edge, 99_000).version, 3);
}

#[test]
fn large_rosters_have_a_stable_sample() {
    let mut edge = Edge::new();
    join_many(&mut edge, 0..MAX_NAMES);
    assert!(roster(&mut edge, 0).whole);
    join_many(&mut edge, MAX_NAMES..MAX_NAMES + 1);
    let many = roster(&mut edge, 500);
    assert_eq!(
        (many.whole, many.count, many.names.len()),
        (false, 501, SAMPLE)
    );
    join_many(&mut edge, 600..620);
    let more = roster(&mut edge, 1_000);
    let same = more.names.iter().filter(|n| many.names.contains(n)).count();
    assert!(same >= SAMPLE / 2, "{same} of the sample stayed");
}

#[test]
fn a_counted_room_is_named_once_it_is_small_enough() {
    let mut edge = Edge::new();
    join_many(&mut edge, 0..30);
    assert!(roster(&mut edge, 0).whole);
    edge.reporter.acknowledged(1);
    edge.reporter.set_room_count(Some(501));
    assert!(!roster(&mut edge, 1_000).whole);
    edge.reporter.acknowledged(2);
    edge.reporter.set_room_count(Some(MAX_NAMED_AGAIN + 1));
    assert!(matches!(edge.poll(9_000), Some(Request::Heartbeat { .. })));
    edge.reporter.set_room_count(Some(MAX_NAMED_AGAIN));
    let named = roster(&mut edge, 9_000);
    assert_eq!((named.whole, named.names.len()), (true, 30));
    edge.reporter.acknowledged(3);
    edge.reporter.set_room_count(None);
    assert!(matches!(edge.poll(20_000), Some(Request::Heartbeat { .. })));
}

#[test]
fn a_new_reporter_omits_earlier_leaves() {
    let mut edge = Edge::new();
    edge.join("anna");
    edge.leave(0, "anna");
    assert_eq!(edge.poll(3_000), None);
    edge.join("ben");
    let first = roster(&mut edge, 3_000);
    assert_eq!((first.joins, first.leaves), (1, 0));
}

#[test]
fn names_are_bounded_in_bytes() {
    let mut edge = Edge::new();
    for n in 0..=128 {
        edge.join(&format!("{n:0128}"));
    }
    let told = roster(&mut edge, 0);
    assert_eq!(
        (told.whole, told.count, told.names.len()),
        (false, 129, SAMPLE)
    );
}

proptest! {
    /// Whatever happens, the log ends up with the members that are here, if the edge is polled
    /// when it asks to be.
    #[test]
    fn the_log_ends_up_with_the_members_here(steps in vec((0usize..8, 0u8..6, 1u64..4_000), 1..120)) {
        let mut edge = Edge::new();
        let mut here: BTreeMap<String, usize> = BTreeMap::new();
        let mut log: Option<Roster> = None;
        let mut now = 0;
        let mut spoke = 0;
        let mut poll = |edge: &mut Edge, now: u64, lost: bool, log: &mut Option<Roster>| {
            while let Some(request) = edge.poll(now) {
                prop_assert!(now >= spoke);
                spoke = now;
                if let Request::Roster(roster) = request {
                    let mut out = bytes::BytesMut::new();
                    roster.encode(&mut out);
                    let mut read = longspan_proto::wire::Reader::new(out.freeze());
                    prop_assert_eq!(&Roster::decode(&mut read), &Ok(roster.clone()));
                    if !lost {
                        *log = Some(roster);
                    }
                }
                let held = log.as_ref().map_or(0, |log| log.version);
                if !lost {
                    edge.reporter.acknowledged(held);
                }
            }
            Ok(())
        };
        for (who, what, wait) in steps {
            let name = format!("m{who}");
            let connections = here.entry(name.clone()).or_default();
            match what {
                0..=1 => { *connections += 1; edge.join(&name); }
                2..=3 if *connections > 0 => { *connections -= 1; edge.leave(now, &name); }
                // The leader has dropped an edge that was silent for too long.
                4 => log = None,
                5 => edge.reporter.connected(),
                _ => {}
            }
            poll(&mut edge, now, what == 3, &mut log)?;
            now += wait;
            poll(&mut edge, now, false, &mut log)?;
        }
        let end = now + 20_000;
        while let Some(due) = edge.reporter.poll_timeout().filter(|due| *due <= at(end)) {
            now = now.max(due.as_micros().div_ceil(1_000));
            poll(&mut edge, now, false, &mut log)?;
        }
        let want: Vec<&str> = here.iter().filter(|(_, c)| **c > 0).map(|(n, _)| n.as_str()).collect();
        let told = log.as_ref().map_or(vec![], names);
        prop_assert_eq!(told, want);
    }
}
