use std::time::Duration;

use longspan_proto::control::{
    Permissions, Restriction, RoomAction, RoomControl, room_action::Change,
};
use proptest::{prelude::*, sample::Index};

use crate::{
    Request, apply, decide,
    restriction::{self, LASTS_MS},
};

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;

/// What one edge, or the operator API, knows of the room.
#[derive(Clone, Default)]
struct Side(&'static str, RoomControl);

impl Side {
    fn act(&mut self, now_ms: u64, request: Request) -> RoomAction {
        let action = RoomAction {
            edge: self.0.into(),
            ..decide(&self.1, request, Default::default(), now_ms)
        };
        assert!(apply(&mut self.1, &action));
        action
    }

    fn at(&self, edge: &'static str) -> Side {
        Side(edge, self.1.clone())
    }

    fn anna(&self) -> (u64, u64, Option<bool>) {
        let own = restriction::find(&self.1, "anna")
            .cloned()
            .unwrap_or_default();
        (
            own.removed_ms,
            own.banned_until_ms,
            own.permissions.and_then(|it| it.audio),
        )
    }
}

fn ban(time: Duration) -> Request {
    Request::Ban("anna".into(), time)
}

fn audio(audio: Option<bool>) -> Request {
    Request::Permit(
        "anna".into(),
        Permissions {
            audio,
            ..Permissions::default()
        },
        audio.is_none(),
    )
}

fn stop(time: Duration) -> Request {
    Request::Stop("screen".parse().unwrap(), time)
}

#[test]
fn a_lifted_ban_never_returns_but_one_that_was_not_known_stays() {
    let (mut operator, mut cut_off) = (Side::default(), Side("b", RoomControl::default()));
    let (known, unknown) = (
        operator.at("a").act(10, ban(HOUR)),
        cut_off.act(5, ban(HOUR * 2)),
    );
    apply(&mut operator.1, &known);
    operator.act(20, Request::Unban("anna".into()));
    apply(&mut operator.1, &known);
    assert_eq!(
        (operator.anna(), operator.1.restrictions.len()),
        ((0, 0, None), 0)
    );
    apply(&mut operator.1, &unknown);
    assert_eq!(operator.anna(), (5, 5 + 2 * HOUR_MS, None));
}

#[test]
fn a_ban_or_a_stop_shortens_only_those_that_it_knows() {
    let mut operator = Side::default();
    let mut cut_off = operator.at("a");
    let long = [ban(HOUR * 9), stop(HOUR * 9)].map(|it| operator.act(10, it));
    for request in [ban(HOUR), stop(HOUR)] {
        apply(&mut operator.1, &cut_off.act(20, request));
    }
    let ends = |side: &Side| (side.anna().1, side.1.stopped[0].until_ms);
    assert_eq!(ends(&operator), (10 + 9 * HOUR_MS, 10 + 9 * HOUR_MS));
    let mut informed = operator.at("a");
    informed.act(30, ban(HOUR));
    informed.act(30, stop(Duration::ZERO));
    for action in &long {
        apply(&mut informed.1, action);
    }
    assert_eq!(ends(&informed), (30 + HOUR_MS, 30));
}

#[test]
fn a_removal_takes_a_student_off_stage_and_keeps_her_ban_and_her_mute() {
    for (permission, after) in [(Some(true), None), (Some(false), Some(false))] {
        let mut edge = Side::default();
        edge.act(1, ban(HOUR));
        edge.act(2, audio(permission));
        edge.act(3, Request::Remove("anna".into()));
        assert_eq!(edge.anna(), (3, 1 + HOUR_MS, after));
        edge.act(4, Request::Unban("anna".into()));
        assert_eq!(edge.anna(), (0, 0, after));
    }
}

#[test]
fn only_bans_and_removals_outlast_their_class() {
    let mut operator = Side::default();
    let mut cut_off = operator.at("a");
    operator.act(1, audio(Some(false)));
    operator.act(10, Request::End(Duration::ZERO));
    for request in [
        audio(Some(false)),
        stop(HOUR),
        ban(HOUR),
        Request::End(HOUR),
    ] {
        let is_ban = matches!(request, Request::Ban(..));
        assert_eq!(apply(&mut operator.1, &cut_off.act(20, request)), is_ban);
    }
    assert_eq!(operator.anna(), (21, 21 + HOUR_MS, None));
    assert_eq!(
        (operator.1.closed_until_ms, operator.1.stopped.len()),
        (10, 0)
    );
}

#[test]
fn an_end_does_not_close_a_room_that_was_created_afterwards() {
    let end = Side::default().act(8, Request::End(HOUR));
    let mut created = RoomControl {
        decided_ms: 14,
        ..RoomControl::default()
    };
    assert!(apply(&mut created, &end));
    assert_eq!((created.ended_ms, created.closed_until_ms), (8, 0));
    let mut slow_clock = Side("a", created);
    slow_clock.act(9, Request::End(HOUR));
    slow_clock.act(20, Request::End(Duration::ZERO));
    assert_eq!(
        (slow_clock.1.ended_ms, slow_clock.1.closed_until_ms),
        (15, 20)
    );
}

#[test]
fn the_start_of_a_recording_does_not_outlast_its_class() {
    let start = RoomAction {
        at_ms: 5,
        change: Some(Change::StartRecording("rec-1".into())),
        ..RoomAction::default()
    };
    for (ended_ms, applies) in [(4, true), (5, false)] {
        let mut control = RoomControl {
            ended_ms,
            ..RoomControl::default()
        };
        assert_eq!(apply(&mut control, &start), applies);
    }
}

#[test]
fn permissions_last_a_day_a_ban_its_time_and_a_removal_for_ever() {
    let mut edge = Side::default();
    edge.act(1, ban(HOUR * 48));
    edge.act(2, audio(Some(false)));
    let mut at = |now_ms| {
        restriction::expire(&mut edge.1.restrictions[0], now_ms, 0);
        edge.anna()
    };
    assert_eq!(at(2 + LASTS_MS), (1, 1 + 48 * HOUR_MS, Some(false)));
    assert_eq!(at(3 + LASTS_MS), (1, 1 + 48 * HOUR_MS, None));
    assert_eq!(at(36_500 * LASTS_MS), (1, 0, None));
}

#[test]
fn what_release_0_9_has_restricted_can_be_lifted() {
    let restriction = Restriction {
        identity: "anna".into(),
        removed_ms: 5,
        banned_until_ms: HOUR_MS,
        permissions: Some(Permissions {
            audio: Some(false),
            ..Permissions::default()
        }),
        decisions: Vec::new(),
    };
    let mut edge = Side(
        "a",
        RoomControl {
            restrictions: vec![restriction],
            ..RoomControl::default()
        },
    );
    edge.act(10, audio(Some(true)));
    assert_eq!(edge.anna(), (5, HOUR_MS, Some(true)));
    edge.act(11, Request::Unban("anna".into()));
    assert_eq!(edge.anna(), (0, 0, Some(true)));
}

proptest! {
    /// Three authors with clocks of their own decide, and now and then learn of one another's actions.
    #[test]
    fn neither_order_nor_repetition_changes_the_result(
        steps in prop::collection::vec((0..3_usize, 0..9_u8, any::<Index>()), 1..30),
        arrivals in prop::collection::vec(any::<Index>(), 0..40),
    ) {
        let (mut sides, mut actions) = (["", "a", "b"].map(|it| Side(it, RoomControl::default())), Vec::new());
        for (step, (side, kind, other)) in (0..).zip(steps) {
            let request = match kind {
                0 => ban(HOUR * (1 + other.index(3) as u32)),
                1 => Request::Remove("anna".into()),
                2 => Request::Unban("anna".into()),
                3 => audio(Some(false)),
                4 => audio(None),
                5 => stop(HOUR * other.index(3) as u32),
                _ if actions.is_empty() => continue,
                _ => {
                    apply(&mut sides[side].1, other.get(&actions));
                    continue;
                }
            };
            actions.push(sides[side].act(1 + step * 10 + side as u64 * 25, request));
        }
        let (mut in_order, mut shuffled) = <(RoomControl, RoomControl)>::default();
        let early = arrivals.iter().filter(|_| !actions.is_empty()).map(|it| it.get(&actions));
        for action in early.chain(actions.iter().rev()) {
            apply(&mut shuffled, action);
        }
        for action in &actions {
            apply(&mut in_order, action);
        }
        prop_assert_eq!(shuffled, in_order);
    }
}
