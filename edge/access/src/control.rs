//! What a room's control means for one user: whether a session may begin or continue, and what it may publish. Pure.

use longspan_proto::{
    control::RoomControl,
    ids::Stream,
    own_stream::{is_own, stream_of},
    user_token::Role,
};
use longspan_room::restriction::find as restriction;

use crate::{
    auth::{Access, Denied},
    sources::Media,
};

/// How far an edge's clock may be ahead of the one that has dated an end or a stop, in ms.
const SKEW_MS: u64 = 2_000;

/// When a room was last ended, an identity removed and a stream stopped, as an edge knew it at one time. A session ends when
/// one of them advances, unless it began after that end or stop had lapsed: it then belongs to a later class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    known_ms: u64,
    /// The time of each, and until when it refuses sessions.
    end: (u64, u64),
    stop: (u64, u64),
    removed_ms: u64,
}

/// What a user may publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rights {
    /// Audio.
    pub audio: bool,
    /// Video.
    pub video: bool,
    /// Messages, as far as the token's grants go.
    pub messages: bool,
}

impl Marks {
    /// Those that concern an identity, and the stream that it publishes.
    pub fn new(
        control: &RoomControl,
        identity: &str,
        published: Option<&Stream>,
        now_ms: u64,
    ) -> Marks {
        let stop = control
            .stopped
            .iter()
            .find(|it| published.is_some_and(|own| **own == *it.stream));
        Marks {
            known_ms: now_ms,
            end: (control.ended_ms, control.closed_until_ms),
            removed_ms: restriction(control, identity).map_or(0, |it| it.removed_ms),
            stop: stop.map_or((0, 0), |it| (it.stopped_ms, it.until_ms)),
        }
    }

    /// Why a session that began at these marks has ended by `now`.
    pub fn check(self, now: Marks) -> Result<(), Denied> {
        let applies = |(before_ms, _), (at_ms, until_ms): (u64, u64)| {
            at_ms > before_ms && self.known_ms < until_ms.max(at_ms.saturating_add(SKEW_MS))
        };
        if applies(self.end, now.end) {
            Err(Denied::RoomEnded)
        } else if now.removed_ms > self.removed_ms {
            Err(Denied::Removed)
        } else if applies(self.stop, now.stop) {
            Err(Denied::StreamStopped)
        } else {
            Ok(())
        }
    }
}

impl Rights {
    /// A permission of the room overrides the token. `source`: what the token allows of a stream's source.
    pub fn new(control: &RoomControl, access: &Access, source: Media) -> Rights {
        let set = restriction(control, &access.identity).and_then(|it| it.permissions);
        let set = set.unwrap_or_default();
        Rights {
            audio: set.audio.unwrap_or(access.can_publish && source.audio),
            video: set.video.unwrap_or(access.can_publish && source.video),
            messages: set.messages.unwrap_or(access.can_publish_data),
        }
    }
}

/// Whether the user is neither banned nor removed.
pub fn check_identity(control: &RoomControl, access: &Access, now_ms: u64) -> Result<(), Denied> {
    if let Some(restriction) = restriction(control, &access.identity) {
        if now_ms < restriction.banned_until_ms {
            let seconds = (restriction.banned_until_ms - now_ms).div_ceil(1_000);
            return Err(Denied::Banned { seconds });
        }
        if access.issued_ms < restriction.removed_ms {
            return Err(Denied::Removed);
        }
    }
    Ok(())
}

/// Whether the user's class has started. An administrator may enter the next class early, to prepare it.
fn check_class(control: &RoomControl, access: &Access, now_ms: u64) -> Result<(), Denied> {
    let (mut starts_ms, mut is_first) = (control.starts_ms, true);
    if let Some(id) = &access.class {
        let at = control.schedule.iter().position(|it| it.id == *id);
        let at = at.ok_or(Denied::UnscheduledClass)?;
        (starts_ms, is_first) = (control.schedule[at].starts_ms, at == 0);
    }
    if is_first && (access.is_admin || starts_ms <= now_ms) {
        Ok(())
    } else if starts_ms <= now_ms {
        Err(Denied::PreviousClassRunning)
    } else {
        let seconds = (starts_ms - now_ms).div_ceil(1_000);
        Err(Denied::NotStarted { starts_ms, seconds })
    }
}

/// Whether the user may have a session now, which publishes `published` if that is given.
pub fn check(
    control: &RoomControl,
    access: &Access,
    published: Option<&Stream>,
    now_ms: u64,
) -> Result<(), Denied> {
    if now_ms < control.closed_until_ms {
        return Err(Denied::RoomEnded);
    }
    check_identity(control, access, now_ms)?;
    check_class(control, access, now_ms)?;
    let Some(stream) = published else {
        return Ok(());
    };
    if control
        .stopped
        .iter()
        .any(|it| *it.stream == **stream && now_ms < it.until_ms)
    {
        return Err(Denied::StreamStopped);
    }
    let rights = Rights::new(control, access, Media::ALL);
    let chooses_names = access.can_publish && access.role != Some(Role::Student);
    match (rights.audio || rights.video, access.can_publish) {
        (true, _) if chooses_names || is_own(stream, &access.identity) => Ok(()),
        (true, _) => Err(Denied::Forbidden(format!(
            "a student, or a user without video.canPublish, may publish only the streams {0} and {0}-screen",
            stream_of(&access.identity)
        ))),
        (false, true) => Err(Denied::Muted),
        (false, false) => Err(Denied::Forbidden("video.canPublish is false, as it is by default for a student, and no moderator has allowed this user to publish".into())),
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::{
        control::{Permissions, Restriction, ScheduledClass, StoppedStream},
        ids::{RoomName, Tenant},
    };

    use super::*;

    fn student(identity: &str, issued_ms: u64) -> Access {
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: "math".parse().unwrap(),
        };
        Access {
            issued_ms,
            can_publish: false,
            ..Access::without_grants(room, identity.into(), None)
        }
    }

    fn with(restriction: Restriction) -> RoomControl {
        RoomControl {
            restrictions: vec![restriction],
            ..RoomControl::default()
        }
    }

    #[test]
    fn a_removal_refuses_earlier_tokens_and_a_ban_all() {
        let control = with(Restriction {
            identity: "anna".into(),
            removed_ms: 5_000,
            banned_until_ms: 9_000,
            ..Restriction::default()
        });
        let check = |identity, issued_ms, now_ms| {
            check(&control, &student(identity, issued_ms), None, now_ms)
        };
        assert_eq!(
            check("anna", 6_000, 8_999),
            Err(Denied::Banned { seconds: 1 })
        );
        assert_eq!(check("anna", 5_000, 9_000), Ok(()));
        assert_eq!(check("anna", 4_999, 9_000), Err(Denied::Removed));
        assert_eq!(check("anna", 0, 9_000), Err(Denied::Removed));
        assert_eq!(check("ben", 0, 6_000), Ok(()));
    }

    #[test]
    fn only_administrators_enter_before_the_start() {
        let control = RoomControl {
            starts_ms: 60_000,
            ..RoomControl::default()
        };
        let mut anna = student("anna", 0);
        let refusal = check(&control, &anna, None, 58_999).unwrap_err();
        assert_eq!(
            refusal.to_string(),
            "the room starts at 1970-01-01T00:01:00Z, in 2 s"
        );
        assert_eq!(check(&control, &anna, None, 60_000), Ok(()));
        anna.is_admin = true;
        assert_eq!(check(&control, &anna, None, 0), Ok(()));
    }

    #[test]
    fn a_token_that_names_a_class_enters_no_other() {
        let class = |id: &str, starts_ms| ScheduledClass {
            id: id.into(),
            starts_ms,
            ..ScheduledClass::default()
        };
        let control = RoomControl {
            starts_ms: 1_000,
            schedule: vec![class("first", 1_000), class("second", 5_000)],
            ..RoomControl::default()
        };
        let early = |starts_ms, seconds| Err(Denied::NotStarted { starts_ms, seconds });
        for (class, is_admin, now_ms, expected) in [
            ("first", false, 0, early(1_000, 1)),
            ("first", true, 0, Ok(())),
            ("first", false, 9_000, Ok(())),
            ("second", true, 2_000, early(5_000, 3)),
            ("second", false, 5_000, Err(Denied::PreviousClassRunning)),
            ("yesterday", true, 2_000, Err(Denied::UnscheduledClass)),
        ] {
            let access = Access {
                class: Some(class.into()),
                is_admin,
                ..student("anna", 0)
            };
            assert_eq!(check(&control, &access, None, now_ms), expected, "{class}");
        }
    }

    #[test]
    fn a_student_on_stage_publishes_only_under_her_own_name() {
        let control = with(Restriction {
            identity: "安 a".into(),
            permissions: Some(Permissions {
                audio: Some(true),
                ..Permissions::default()
            }),
            ..Restriction::default()
        });
        let may = |identity, stream: &str| {
            check(
                &control,
                &student(identity, 0),
                Some(&stream.parse().unwrap()),
                0,
            )
            .is_ok()
        };
        for suffix in ["", "-screen", "~g2", "~g2-screen"] {
            assert!(may("安 a", &format!("~e5~ae~89~20a{suffix}")), "{suffix}");
        }
        for stream in [
            "teacher",
            "~e5~ae~89~20ab",
            "~e5~ae~89~20a~20b",
            "~e5~ae~89~20a~g",
        ] {
            assert!(!may("安 a", stream), "{stream}");
        }
        assert!(!may("ben", "ben"));
    }

    #[test]
    fn a_student_who_may_always_publish_does_not_choose_names() {
        let may = |role, stream: &str| {
            let anna = Access {
                can_publish: true,
                role,
                ..student("anna", 0)
            };
            check(
                &RoomControl::default(),
                &anna,
                Some(&stream.parse().unwrap()),
                0,
            )
            .is_ok()
        };
        assert!(may(Some(Role::Student), "anna") && may(Some(Role::Student), "anna-screen"));
        assert!(!may(Some(Role::Student), "ms-li"));
        assert!(may(None, "ms-li") && may(Some(Role::Assistant), "ms-li"));
    }

    #[test]
    fn an_end_that_an_edge_learns_late_spares_the_next_class() {
        let check = |began_ms, closed_until_ms| {
            let ended = RoomControl {
                ended_ms: 10_000,
                closed_until_ms,
                ..RoomControl::default()
            };
            let began = Marks::new(&RoomControl::default(), "anna", None, began_ms);
            began.check(Marks::new(&ended, "anna", None, 60_000))
        };
        assert_eq!(check(9_999 + SKEW_MS, 0), Err(Denied::RoomEnded));
        assert_eq!(check(10_000 + SKEW_MS, 0), Ok(()));
        assert_eq!(check(29_999, 30_000), Err(Denied::RoomEnded));
        assert_eq!(check(30_000, 30_000), Ok(()));
    }

    #[test]
    fn a_session_ends_by_a_change_that_has_expired_before_its_edge_learns_of_it() {
        let stream: Stream = "teacher".parse().unwrap();
        let marks = |control: &RoomControl| Marks::new(control, "anna", Some(&stream), 0);
        let before = RoomControl {
            ended_ms: 1,
            ..RoomControl::default()
        };
        let ended = RoomControl {
            ended_ms: 2,
            ..RoomControl::default()
        };
        let stop = StoppedStream {
            stream: "teacher".into(),
            stopped_ms: 2,
            until_ms: 2,
            decisions: Vec::new(),
        };
        let stopped = RoomControl {
            stopped: vec![stop],
            ..before.clone()
        };
        assert_eq!(marks(&before).check(marks(&ended)), Err(Denied::RoomEnded));
        assert_eq!(
            marks(&before).check(marks(&stopped)),
            Err(Denied::StreamStopped)
        );
        // The record has expired.
        assert_eq!(
            marks(&stopped).check(marks(&RoomControl::default())),
            Ok(())
        );
    }
}
