//! When a class ends, and when the events that wait in a journal are merged (docs/decisions/events.md). Pure. Times are ms.

use longspan_core::state::{State, controls::resource::Control, key::GroupId, query};
use longspan_proto::{
    control::{BacklogMerge, BacklogStatus, JournalStatus, RoomEnd, journal_change::Change},
    version::CURRENT,
};
use longspan_room::schedule;

/// A room that opened by itself ends when it has been empty for this long, in ms.
const EMPTY_MS: u64 = 20_000;
/// The same for a created room, which may have breaks.
const CREATED_EMPTY_MS: u64 = 3_600_000;
/// The same for a booked class, which lasts at most this long.
const BOOKED_EMPTY_MS: u64 = 24 * 3_600_000;
/// What has been due for longer than this happened without a controller.
const OVERDUE_MS: u64 = 5_000;
/// Edges that are connected deliver their backlogs within this time of each other.
const QUIET_MS: u64 = 5_000;
// limit: time for which late events wait for other edges, in ms | room | Those that come later make a class of their own, or join the running one
const MAX_WAIT_MS: u64 = 300_000;

/// What the leader knows of the nodes, for the journals of one group.
#[derive(Debug, Default)]
pub struct Outlook {
    is_just_back: bool,
    is_any_edge_away: bool,
    /// The members of a group must all apply a merge in the same way.
    is_upgraded: bool,
}

impl Outlook {
    /// As of now.
    pub fn of(state: &State, group: GroupId) -> Outlook {
        Outlook {
            is_just_back: query::is_just_back(state, group),
            is_any_edge_away: query::is_any_edge_away(state),
            is_upgraded: query::backbone_version(state) >= CURRENT,
        }
    }

    /// While the ends from an outage still arrive, an empty room may be waiting for its own.
    pub fn note_late_end(&mut self, recorded_ms: u64, now_ms: u64) {
        self.is_just_back |= now_ms.abs_diff(recorded_ms) < QUIET_MS;
    }
}

/// The merge or the end that is due in a journal. `has_unseen_users`: some of the room's users are cut off.
pub fn next_change(
    status: &JournalStatus,
    control: &Control,
    outlook: &Outlook,
    has_unseen_users: bool,
    now_ms: u64,
) -> Option<Change> {
    if let Some(backlog) = status.backlog {
        return merge(backlog, control, outlook, has_unseen_users, now_ms).map(Change::Merge);
    }
    // A room whose users are cut off is not empty.
    let is_certain =
        |reason: &&str| *reason == "ended" || !(has_unseen_users || outlook.is_just_back);
    Some(Change::End(RoomEnd {
        reason: end_reason(status, control, now_ms)
            .filter(is_certain)?
            .into(),
        last_seq: status.last_seq,
        at_ms: overdue_end(status, control, now_ms),
    }))
}

/// How a backlog is merged; none: more of it may come.
fn merge(
    backlog: BacklogStatus,
    control: &Control,
    outlook: &Outlook,
    has_unseen_users: bool,
    now_ms: u64,
) -> Option<BacklogMerge> {
    let is_late = backlog.delay_ms > 0;
    let is_live = !is_late && now_ms.saturating_sub(backlog.since_ms) < OVERDUE_MS;
    // After a short outage, an edge that is away is unlikely to have been part of it.
    let wait_ms = backlog
        .delay_ms
        .saturating_mul(2)
        .clamp(QUIET_MS, MAX_WAIT_MS);
    let expects_more = is_late
        && now_ms.abs_diff(backlog.first_late_ms) < wait_ms
        && (outlook.is_any_edge_away || now_ms.abs_diff(backlog.last_late_ms) < QUIET_MS);
    if expects_more || (outlook.is_just_back && !is_live) {
        return None;
    }
    let one_class = BacklogMerge {
        last_late_ms: backlog.last_late_ms,
        // Stored log entries without it are applied without their late visits.
        adds_late_visits: true,
        shares_ends: outlook.is_upgraded,
        ..BacklogMerge::default()
    };
    Some(match is_live && has_unseen_users {
        true => one_class,
        false => BacklogMerge {
            empty_ms: EMPTY_MS,
            created_empty_ms: match control.created_ms {
                0 => EMPTY_MS,
                _ if control.booked_until_ms() > 0 => BOOKED_EMPTY_MS,
                _ => control
                    .end_when_empty_ms
                    .filter(|_| !is_live)
                    .unwrap_or(CREATED_EMPTY_MS),
            },
            created_from_ms: control.created_ms,
            created_until_ms: if control.is_created() {
                u64::MAX
            } else {
                control.ended_ms
            },
            ..one_class
        },
    })
}

/// When somebody has ended the journal's class. An end that was overtaken counts unless the class has continued.
fn ended_ms(status: &JournalStatus, control: &Control) -> Option<u64> {
    let overtaken_ms = control
        .overtaken_ms
        .filter(|ms| status.changed_ms < ms + EMPTY_MS);
    let ends = [Some(control.ended_ms), overtaken_ms];
    ends.into_iter()
        .flatten()
        .find(|ms| *ms > status.started_ms)
}

/// When a class that ends now would have ended with a controller; 0: about now.
fn overdue_end(status: &JournalStatus, control: &Control, now_ms: u64) -> u64 {
    let ended_ms = ended_ms(status, control);
    let was_ended = ended_ms.is_some();
    let limit_ms = match control.is_created() || (was_ended && control.created_ms > 0) {
        true => control.end_when_empty_ms.unwrap_or(CREATED_EMPTY_MS),
        false => EMPTY_MS,
    };
    let end_ms = (status.changed_ms + limit_ms).min(ended_ms.unwrap_or(u64::MAX));
    if was_ended || end_ms + OVERDUE_MS < now_ms {
        end_ms
    } else {
        0
    }
}

/// Whether a room that ends when it is empty has had a class that no controller saw.
pub(super) fn has_started_unseen(status: &JournalStatus, control: &Control) -> bool {
    control.is_created()
        && control.end_when_empty_ms.is_some()
        && control.started_ms == 0
        && status.is_empty
        && status.started_ms >= control.created_ms
        && !control.is_before_start(status.changed_ms.saturating_sub(EMPTY_MS))
}

/// Why the room ends now, if it does. Its participants leave first.
pub(super) fn end_reason(
    status: &JournalStatus,
    control: &Control,
    now_ms: u64,
) -> Option<&'static str> {
    if status.started_ms == 0 || !status.is_empty {
        return None;
    }
    if ended_ms(status, control).is_some() {
        return Some("ended");
    } else if (control.start_ms()..control.booked_until_ms()).contains(&now_ms) {
        return None;
    }
    let limit = match control.is_created() {
        true => CREATED_EMPTY_MS,
        false => EMPTY_MS,
    };
    (now_ms.saturating_sub(status.changed_ms) >= limit).then_some("empty")
}

/// When the first class in the schedule of a room without sessions has ended, if it has. What is written after that time belongs
/// to the next class. `used_ms`: when the room was last seen with sessions.
pub(crate) fn booked_end(
    journal: Option<&JournalStatus>,
    control: &Control,
    used_ms: u64,
    now_ms: u64,
) -> Option<u64> {
    if journal.is_some_and(|it| !it.is_empty || it.backlog.is_some()) {
        return None;
    }
    let own = journal.filter(|it| it.started_ms > 0 && it.changed_ms > control.ended_ms);
    let emptied_ms = own.map_or(0, |it| it.changed_ms).max(used_ms);
    let classes = &control.schedule;
    let at_ms = match control.booked_until_ms() {
        0 if !schedule::is_next_due(classes, now_ms + schedule::EARLY_MS) => return None,
        0 if emptied_ms == 0 => now_ms,
        0 => emptied_ms + EMPTY_MS,
        _ if !schedule::is_over(classes, emptied_ms, now_ms) => return None,
        ends_ms => emptied_ms.max(ends_ms),
    };
    (!control.is_before_start(now_ms)).then_some(at_ms.max(control.start_ms()).min(now_ms))
}

/// When a class in the room's schedule has ended, if it is the journal's and has been empty for too long.
pub(super) fn scheduled_end(status: &JournalStatus, control: &Control) -> Option<u64> {
    let is_own = control.schedule.first()?.starts_ms <= status.changed_ms;
    (is_own && ended_ms(status, control).is_none()).then_some(status.changed_ms + EMPTY_MS)
}

/// The permissions that were set up to this time end with the class. Later ones were set for the next class.
pub(super) fn permissions_end(status: &JournalStatus, control: &Control) -> u64 {
    // `room end` has ended them itself, and a visit before the start time is not the class that they were set for.
    match ended_ms(status, control).is_some() || control.is_before_start(status.changed_ms) {
        true => 0,
        false => status.changed_ms + EMPTY_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_class_ends_for_being_empty_while_late_ends_arrive() {
        let status = JournalStatus {
            started_ms: 1,
            is_empty: true,
            ..JournalStatus::default()
        };
        let ends = |now_ms| {
            let mut outlook = Outlook::default();
            outlook.note_late_end(60_000, now_ms);
            next_change(&status, &Control::default(), &outlook, false, now_ms).is_some()
        };
        assert!(!ends(60_001) && ends(60_000 + QUIET_MS));
    }

    #[test]
    fn late_events_wait_for_other_edges_but_not_for_ever() {
        for (delay_ms, is_any_edge_away, wait_ms) in [
            (3_600_000, false, QUIET_MS),
            (3_600_000, true, MAX_WAIT_MS),
            (6_000, true, 12_000),
        ] {
            let backlog = BacklogStatus {
                since_ms: 1,
                first_late_ms: 1,
                last_late_ms: 1,
                delay_ms,
            };
            let outlook = Outlook {
                is_any_edge_away,
                ..Outlook::default()
            };
            let at = |now_ms| merge(backlog, &Control::default(), &outlook, true, now_ms);
            assert_eq!(at(wait_ms), None);
            assert_eq!(at(wait_ms + 1).unwrap().empty_ms, EMPTY_MS);
        }
    }

    #[test]
    fn an_overtaken_end_ends_its_class_unless_that_has_continued() {
        let control = Control {
            created_ms: 60_000,
            overtaken_ms: Some(50_000),
            ..Control::default()
        };
        for (changed_ms, reason) in [(50_100, Some("ended")), (90_000, None)] {
            let status = JournalStatus {
                started_ms: 1,
                changed_ms,
                is_empty: true,
                ..JournalStatus::default()
            };
            assert_eq!(end_reason(&status, &control, 100_000), reason);
        }
    }

    #[test]
    fn a_booked_class_is_dated_by_its_time_or_its_last_user() {
        let class = |starts_ms, ends_ms| longspan_proto::control::ScheduledClass {
            starts_ms,
            ends_ms,
            ..Default::default()
        };
        for (ends_ms, left_ms, now_ms, expected) in [
            (5_000, 2_000, 4_999, None),
            (5_000, 2_000, 60_000, Some(5_000)),
            (5_000, 9_000, 10_000, None),
            (5_000, 9_000, 60_000, Some(9_000)),
            (0, 2_000, 60_000, None),
            (0, 2_000, 99_000, Some(2_000 + EMPTY_MS)),
        ] {
            let control = Control {
                schedule: vec![class(1_000, ends_ms), class(100_000, 200_000)],
                ..Control::default()
            };
            let mut journal = JournalStatus {
                started_ms: 1_000,
                changed_ms: left_ms,
                is_empty: true,
                ..JournalStatus::default()
            };
            assert_eq!(booked_end(Some(&journal), &control, 0, now_ms), expected);
            journal.is_empty = false;
            assert_eq!(booked_end(Some(&journal), &control, 0, now_ms), None);
        }
    }

    #[test]
    fn a_break_does_not_end_a_booked_class() {
        let status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            is_empty: true,
            ..JournalStatus::default()
        };
        for (ends_ms, reason) in [(3 * CREATED_EMPTY_MS, None), (0, Some("empty"))] {
            let class = longspan_proto::control::ScheduledClass {
                starts_ms: 100,
                ends_ms,
                ..Default::default()
            };
            let control = Control {
                created_ms: 1,
                schedule: vec![class],
                ..Control::default()
            };
            assert_eq!(end_reason(&status, &control, 2 * CREATED_EMPTY_MS), reason);
            assert_eq!(scheduled_end(&status, &control), Some(200 + EMPTY_MS));
        }
    }

    #[test]
    fn a_break_ends_no_class_whose_users_are_cut_off() {
        let rules = merge(
            BacklogStatus::default(),
            &Control::default(),
            &Outlook::default(),
            true,
            0,
        );
        let one_class = BacklogMerge {
            adds_late_visits: true,
            ..BacklogMerge::default()
        };
        assert_eq!(rules, Some(one_class));
    }

    #[test]
    fn a_class_that_ended_in_an_outage_gets_its_true_time() {
        let status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            ..JournalStatus::default()
        };
        for (created_ms, ended_ms, end_ms) in [
            (0, 0, 200 + EMPTY_MS),
            (50, 0, 200 + CREATED_EMPTY_MS),
            (50, 90_000, 90_000),
        ] {
            let control = Control {
                created_ms,
                ended_ms,
                ..Control::default()
            };
            assert_eq!(overdue_end(&status, &control, 24 * 3_600_000), end_ms);
            assert_eq!(overdue_end(&status, &control, end_ms + 1), ended_ms);
        }
    }

    #[test]
    fn permissions_for_the_next_class_outlast_the_end_of_this_one() {
        let status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            ..JournalStatus::default()
        };
        for (created_ms, ended_ms, starts_ms, until_ms) in [
            (0, 0, None, 200 + EMPTY_MS),
            (50, 40, Some(150), 200 + EMPTY_MS),
            (50, 0, Some(300), 0),
            (160, 150, None, 0),
        ] {
            let control = Control {
                created_ms,
                ended_ms,
                starts_ms,
                ..Control::default()
            };
            assert_eq!(permissions_end(&status, &control), until_ms, "{control:?}");
        }
    }

    #[test]
    fn an_empty_room_ends_when_it_was_ended_or_has_been_empty_for_long() {
        let mut status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            is_empty: true,
            ..JournalStatus::default()
        };
        let control = |created_ms, ended_ms| Control {
            created_ms,
            ended_ms,
            ..Control::default()
        };
        for (control, empty_ms, reason) in [
            (control(0, 0), EMPTY_MS - 1, None),
            (control(0, 0), EMPTY_MS, Some("empty")),
            (control(50, 0), CREATED_EMPTY_MS - 1, None),
            (control(50, 0), CREATED_EMPTY_MS, Some("empty")),
            (control(50, 150), 0, Some("ended")),
            (control(160, 150), 0, Some("ended")),
            (control(50, 40), 0, None),
        ] {
            assert_eq!(end_reason(&status, &control, 200 + empty_ms), reason);
        }
        status.is_empty = false;
        assert_eq!(end_reason(&status, &control(50, 150), 200), None);
    }
}
