//! The times at each edge that leaves carry.

use super::*;

/// The stays of all leaves, with the edge of each estimate, and `?` if that is undated.
fn stays(journal: &Journal) -> Vec<String> {
    let all = journal.events.iter().flat_map(|event| &event.stays);
    let texts = all.map(|it| {
        let doubt = if it.is_undated { "?" } else { "" };
        format!("{}..{}{}{doubt}", it.from_ms, it.until_ms, it.estimated_for)
    });
    texts.collect()
}

#[test]
fn a_break_between_two_edges_shows_although_the_join_was_reported_first() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    group.report(&mut two, [event("anna", false, 500)]);
    group.restore();
    group.report(&mut one, [event("anna", true, 200)]);
    group.report(&mut two, [event("anna", true, 600)]);
    assert_eq!(stays(group.journal()), ["100..200", "500..600"]);
}

#[test]
fn a_lost_edge_that_returns_reports_the_true_stay() {
    let (mut group, mut edge) = (Group::new(), reporter(1));
    group.report(&mut edge, [event("anna", false, 100)]);
    group.now_ms = 60_000;
    group.lose(|_| true);
    group.report(&mut edge, [event("anna", true, 200)]);
    assert_eq!(stays(group.journal()), ["100..50000edge-1", "100..200"]);
}

#[test]
fn a_leave_that_is_reported_after_the_next_class_began_corrects_its_stay() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    let reopened = RoomEvent {
        ended_ms: 700,
        ..event("ben", false, 800)
    };
    group.report(&mut two, [reopened]);
    assert_eq!(stays(group.journal()), ["100..700edge-1?"]);

    let mut encoded = BytesMut::new();
    group.journal().encode(&room(), &mut encoded);
    let stored = include_str!("../fixture-v1-stays.hex").trim();
    assert_eq!(longspan_proto::text::hex(&encoded), stored);

    group.restore();
    group.report(&mut one, [event("anna", true, 200)]);
    assert_eq!(stays(group.journal()), ["100..200"]);
}

#[test]
fn a_lost_edge_that_returns_in_the_next_class_corrects_the_stay_in_its_own() {
    let (mut group, mut one, mut two) = (Group::new(), reporter(1), reporter(2));
    group.report(&mut one, [event("anna", false, 100)]);
    group.now_ms = 60_000;
    group.lose(|_| true);
    group.now_ms = 95_000;
    let reopened = RoomEvent {
        ended_ms: 90_000,
        ..event("anna", false, 91_000)
    };
    group.report(&mut two, [reopened]);
    group.report(&mut one, [event("anna", true, 80_000)]);
    assert_eq!(stays(group.journal()), ["100..80000"]);
}
