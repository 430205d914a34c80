use super::*;

fn open(
    all: &mut Roster,
    identity: &str,
    protocol: &'static str,
    now_ms: u64,
) -> (u64, Vec<Change>) {
    let mut changes = Vec::new();
    let session = Session {
        protocol,
        is_listed: matches!(protocol, "ws" | "livekit"),
        is_guest: identity.starts_with("m-"),
        is_agent: identity.starts_with("agent"),
        ..Session::default()
    };
    let control = RoomControl::default();
    let id = all.open((identity, ""), session, Some(&control), now_ms, |it| {
        changes.push(it)
    });
    (id, changes)
}

fn sweep(all: &mut Roster, control: &RoomControl, now_ms: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    all.sweep(Some(control), now_ms, |it| changes.push(it));
    changes
}

#[test]
fn a_reconnect_and_the_pause_between_hls_requests_are_no_leave() {
    let (mut all, control) = (Roster::default(), RoomControl::default());
    let (first, changes) = open(&mut all, "anna", "ws", 0);
    assert!(matches!(changes[..], [Change::Joined { at_ms: 0, .. }]));
    all.close("anna", first, 100);
    let (second, changes) = open(&mut all, "anna", "hls", 99 + RECONNECT_MS);
    assert_eq!(changes, []);
    all.close("anna", second, 4_000);
    assert_eq!(sweep(&mut all, &control, 3_999 + HLS_MS), []);
    let left = Change::Left {
        identity: "anna".into(),
        at_ms: 4_000,
        reason: "disconnected",
    };
    assert_eq!(sweep(&mut all, &control, 4_000 + HLS_MS), [left]);
}

#[test]
fn a_viewer_at_a_cdn_keeps_its_place_until_its_renewal_is_overdue() {
    let (mut all, control) = (Roster::default(), RoomControl::default());
    let (anna, ben) = (
        open(&mut all, "anna", "ws", 0).0,
        open(&mut all, "ben", "hls", 0).0,
    );
    all.expect_hls_request("ben", 60_000);
    all.close("anna", anna, 0);
    all.close("ben", ben, 0);
    assert_eq!(["anna", "ben", "chen"].map(|it| all.before(it)), [0, 1, 2]);
    sweep(&mut all, &control, 59_999 + HLS_MS);
    assert_eq!((all.count(), all.before("ben")), (1, 1));
    sweep(&mut all, &control, 60_000 + HLS_MS);
    assert_eq!(all.count(), 0);
}

#[test]
fn everybody_leaves_at_once_when_the_room_ends() {
    let mut all = Roster::default();
    open(&mut all, "anna", "ws", 0);
    let ended = RoomControl {
        ended_ms: 1,
        ..RoomControl::default()
    };
    assert_eq!(all.page(&ended, "", 10, 1), []);
    assert!(matches!(
        sweep(&mut all, &ended, 1)[..],
        [Change::Left {
            reason: "room_ended",
            ..
        }]
    ));
}

#[test]
fn somebody_at_two_edges_counts_once() {
    let mut all = Roster::default();
    open(&mut all, "anna", "ws", 0);
    let identities = ["anna", "ben", "chen"].map(hash).into();
    all.set_elsewhere(Elsewhere {
        participants: 3,
        bps: 0,
        identities,
    });
    assert!(all.contains("ben") && !all.contains("dora"));
    open(&mut all, "ben", "flv", 0);
    assert_eq!(all.total(), 3);
    open(&mut all, "dora", "flv", 0);
    assert_eq!(all.total(), 4);
}

fn members(all: &Roster) -> Vec<(&str, &str)> {
    let members = Vec::from_iter(all.members().map(|it| (it.identity, it.protocol)));
    let MemberCounts { present, bytes, .. } = all.member_counts();
    assert_eq!(present, members.len() as u64);
    assert_eq!(bytes, members.iter().map(|it| it.0.len()).sum::<usize>());
    members
}

#[test]
fn a_participant_is_a_member_while_any_protocol_lists_it() {
    let (mut all, control) = (Roster::default(), RoomControl::default());
    open(&mut all, "anna", "flv", 0);
    assert_eq!(members(&all), []);
    let [page, app] = ["ws", "livekit"].map(|protocol| open(&mut all, "anna", protocol, 0).0);
    all.close("anna", app, 0);
    sweep(&mut all, &control, 10_000);
    all.close("anna", page, 10_000);
    sweep(&mut all, &control, 9_999 + RECONNECT_MS);
    assert_eq!(members(&all), [("anna", "ws")]);
    assert_eq!(sweep(&mut all, &control, 10_000 + RECONNECT_MS), []);
    assert_eq!((members(&all), all.count()), (vec![], 1));
}

#[test]
fn a_guest_is_a_member_and_no_participant() {
    let (mut all, control) = (Roster::default(), RoomControl::default());
    let (session, changes) = open(&mut all, "m-1", "ws", 0);
    assert_eq!((changes, members(&all)), (vec![], vec![("m-1", "ws")]));
    assert_eq!(
        (all.total(), all.connected(0), all.hashes().count()),
        (0, 0, 0)
    );
    assert_eq!(all.page(&control, "", 10, 0), []);
    all.close("m-1", session, 0);
    assert_eq!(sweep(&mut all, &control, RECONNECT_MS), []);
    assert_eq!((members(&all), all.count()), (vec![], 0));
}

#[test]
fn the_end_of_an_earlier_class_removes_nobody_who_came_before_the_control() {
    let mut all = Roster::default();
    let session = Session {
        is_listed: true,
        ..Session::default()
    };
    all.open(("anna", ""), session, None, 0, drop);
    all.sweep(None, 1, drop);
    let ended = |ended_ms| RoomControl {
        ended_ms,
        ..RoomControl::default()
    };
    assert_eq!(sweep(&mut all, &ended(1), 2), []);
    assert_eq!(members(&all).len(), 1);
    assert_eq!(sweep(&mut all, &ended(2), 3).len(), 1);
    assert_eq!(members(&all), []);
}
