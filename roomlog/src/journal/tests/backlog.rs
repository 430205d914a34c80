//! Classes that no controller has seen.

use longspan_proto::control::{Erasure, StoredEvents};

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn rules() -> BacklogMerge {
    BacklogMerge {
        empty_ms: 20_000,
        created_empty_ms: HOUR_MS,
        adds_late_visits: true,
        ..BacklogMerge::default()
    }
}

fn visit(identity: &str, from_ms: u64, to_ms: u64) -> [RoomEvent; 2] {
    [(false, from_ms), (true, to_ms)].map(|(ends, at_ms)| RoomEvent {
        reason: String::new(),
        ..event(identity, ends, at_ms)
    })
}

/// A group that edges reach after a day.
fn late() -> Group {
    Group {
        now_ms: 24 * HOUR_MS,
        delay_ms: Some(HOUR_MS),
        ..Group::new()
    }
}

fn restored(stored: &StoredEvents) -> Reporter {
    Reporter::restore(NodeId::new("edge-1").unwrap(), stored.clone())
}

fn merged(group: &mut Group, rules: BacklogMerge) -> String {
    group.restore();
    group.merge(rules);
    group.story().join(", ")
}

#[test]
fn the_backlogs_of_two_edges_give_each_class_once() {
    for (created_until_ms, between) in [
        (0, "-@110000 empty, +@200000, "),
        (150_000, "-@150000 ended, +@200000, "),
        (u64::MAX, ""),
    ] {
        let mut group = late();
        let visits = [
            visit("anna", 200, 300),
            visit("anna", 80_000, 90_000),
            visit("anna", 200_000, 200_100),
        ];
        group.report(&mut reporter(1), visits.concat());
        group.now_ms += 60_000;
        group.lose(|_| true);
        group.report(&mut reporter(2), visit("ben", 100, 85_000));
        assert!(group.story().is_empty() && group.journal().is_pending());
        let first = "+@100, +ben@100, +anna@200, -anna@300, +anna@80000, -ben@85000, -anna@90000";
        assert_eq!(
            merged(
                &mut group,
                BacklogMerge {
                    created_until_ms,
                    ..rules()
                }
            ),
            format!("{first}, {between}+anna@200000, -anna@200100")
        );
        assert!(group.journal().is_empty() && group.journal().changed_ms < HOUR_MS);
    }
}

#[test]
fn two_classes_that_were_reported_on_time_stay_two() {
    let mut group = Group {
        delay_ms: Some(0),
        ..Group::new()
    };
    group.report(&mut reporter(1), visit("anna", 100, 900));
    group.now_ms = 60_000;
    group.report(&mut reporter(2), visit("anna", 59_000, 60_000));
    group.now_ms = 24 * HOUR_MS;
    group.change(Change::Expire(Default::default()));
    group.merge(rules());
    let (last_seq, reason) = (group.journal().last_seq, "empty".into());
    group.change(Change::End(RoomEnd {
        last_seq,
        reason,
        at_ms: 80_000,
    }));
    assert_eq!(
        group.story().join(", "),
        "+@100, +anna@100, -anna@900, -@20900 empty, +@59000, +anna@59000, -anna@60000, -@80000 empty"
    );
}

#[test]
fn the_users_of_a_lost_edge_do_not_keep_later_visits_in_a_class_that_was_ended() {
    let mut group = Group {
        delay_ms: Some(0),
        ..Group::new()
    };
    group.report(&mut reporter(1), [event("anna", false, 100)]);
    (group.now_ms, group.delay_ms) = (40_000, Some(5_000));
    group.lose(|_| true);
    group.report(&mut reporter(2), visit("max", 20_000, 25_000));
    let informed = RoomEvent {
        ended_ms: 10_000,
        ..event("ben", false, 35_000)
    };
    group.report(&mut reporter(3), [informed]);
    let rules = BacklogMerge {
        shares_ends: true,
        ..rules()
    };
    assert_eq!(
        merged(&mut group, rules),
        "+@100, +anna@100, -anna@10000 room_ended, -@10000 ended, +@20000, +max@20000, -max@25000, +ben@35000"
    );
}

#[test]
fn a_restarted_edge_ends_its_sessions_at_its_crash_and_reports_them_once() {
    let (mut group, mut edge) = (
        Group {
            delay_ms: Some(0),
            ..Group::new()
        },
        reporter(1),
    );
    group.report(&mut edge, [event("anna", false, 100)]);
    edge.push(event("ben", false, 200));
    let stored = edge.stored(50_000);
    // The relays were down too, and miss the edge only now.
    (group.now_ms, group.delay_ms) = (HOUR_MS, Some(HOUR_MS));
    group.lose(|_| true);
    for _ in 0..2 {
        let mut edge = restored(&stored);
        group.report(&mut edge, []);
        assert!(edge.is_finished());
        group.lose(|_| true);
        assert_eq!(
            merged(&mut group, rules()),
            "+@100, +anna@100, +ben@200, -ben@50000 edge_lost, -anna@50000 edge_lost"
        );
    }
}

#[test]
fn an_erasure_holds_at_the_edge_and_in_the_backlog() {
    let cases = [("anna", "+@150, +ben@150, -ben@400"), ("", "")];
    for ((identity, left), is_at_edge) in cases
        .into_iter()
        .flat_map(|case| [(case, true), (case, false)])
    {
        let erasure = Erasure {
            tenant: room().tenant.to_string(),
            identity: identity.into(),
            before_ms: 900,
            ..Erasure::default()
        };
        let (mut group, mut edge) = (late(), reporter(1));
        for event in [visit("anna", 100, 200), visit("ben", 150, 400)].concat() {
            edge.push(event);
        }
        edge.push(event("anna", false, 450));
        if is_at_edge {
            edge = restored(&edge.stored(500));
            edge.erase(&erasure);
            assert!(!format!("{:?}", edge.stored(0)).contains("anna"));
        }
        group.report(&mut edge, []);
        assert_eq!(group.journal().erasable(&erasure) == 0, is_at_edge);
        group.apply(Command::Erase(erasure));
        assert_eq!(merged(&mut group, rules()), left);
    }
}

/// Anna's visits abroad are numbered before those at two edges behind the border. Returns her seconds, first join and last leave.
fn on_both_sides(
    abroad: &[(u64, u64)],
    is_still_abroad: bool,
    at_home: [(u64, u64); 2],
    rules: BacklogMerge,
) -> [u64; 3] {
    let seconds = |(from, to): (u64, u64)| visit("anna", from * 1_000, to * 1_000);
    let (mut group, mut edge) = (late(), reporter(1));
    let mut events = Vec::from_iter(abroad.iter().copied().flat_map(seconds));
    let leave = events.pop_if(|_| is_still_abroad);
    group.report(&mut edge, events);
    group.merge(rules);
    for (number, visit) in (2..).zip(at_home) {
        group.report(&mut reporter(number), seconds(visit));
    }
    merged(&mut group, rules);
    group.report(&mut edge, leave);
    let story = merged(&mut group, rules);

    let journal = group.journal();
    let own = Vec::from_iter(journal.events_after(0).filter(|it| it.identity == "anna"));
    assert!(
        own.chunks(2).all(|it| !it[0].ends && it[1].ends) && journal.is_empty(),
        "{story}"
    );
    let anna = journal.attendees_after("").next().unwrap();
    assert_eq!(
        anna.total_ms,
        own.chunks(2)
            .map(|it| it[1].at_ms - it[0].at_ms)
            .sum::<u64>(),
        "{story}"
    );
    [anna.total_ms, anna.first_joined_ms, anna.left_ms].map(|ms| ms / 1_000)
}

#[test]
fn each_second_of_a_user_on_both_sides_of_a_border_counts_once() {
    let abroad = [(30, 40), (70, 80)];
    let times = [10, 20, 30, 35, 50, 75, 90];
    let visits = times.iter().flat_map(|from| times.map(|to| (*from, to)));
    let visits = Vec::from_iter(visits.filter(|(from, to)| from < to));
    for at_home in visits.iter().flat_map(|a| visits.iter().map(|b| [*a, *b])) {
        let all = Vec::from_iter(BTreeSet::from_iter(
            abroad
                .iter()
                .chain(&at_home)
                .flat_map(|(from, to)| *from..*to),
        ));
        for is_still_abroad in [false, true] {
            assert_eq!(
                on_both_sides(&abroad, is_still_abroad, at_home, rules()),
                [all.len() as u64, all[0], all[all.len() - 1] + 1],
                "{at_home:?} {is_still_abroad}"
            );
        }
    }
}

#[test]
fn late_visits_are_added_only_when_all_members_can() {
    let older = BacklogMerge {
        adds_late_visits: false,
        ..rules()
    };
    assert_eq!(
        on_both_sides(&[(30, 40)], false, [(10, 50); 2], older),
        [20, 30, 50]
    );
}

#[test]
fn a_new_event_does_not_remove_the_file_of_a_queue_whose_journal_is_silent() {
    let (mut group, mut queue) = (Group::new(), Queue::new(reporter(1)));
    queue.push(1_000, event("anna", false, 1_000), true);
    assert!(!queue.is_at_risk(1_000));
    queue.answered(1_000, &group.request(&queue.request(1_000, true)));
    assert!(!queue.is_at_risk(2_000) && queue.is_at_risk(60_000));
    queue.push(60_000, event("anna", true, 60_000), true);
    assert!(queue.is_at_risk(60_000));
}
