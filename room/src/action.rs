//! Makes a room action of a moderator's request.

use std::time::Duration;

use longspan_proto::{
    control::{
        Decision, Permissions, Restriction, RoomAction, RoomControl, StoppedStream,
        room_action::Change,
    },
    ids::Stream,
};
use serde::{Deserialize, Serialize};

use crate::{
    decisions::{highest, of_stop},
    restriction::{complete, find_any},
};

/// What a moderator can do.
#[derive(Debug, Clone)]
pub enum Request {
    /// Close an identity's sessions, and refuse its earlier tokens.
    Remove(String),
    /// Also refuse all its tokens for this long.
    Ban(String, Duration),
    /// Accept all its tokens again.
    Unban(String),
    /// Set its permissions that are present; `true`: reset the others.
    Permit(String, Permissions, bool),
    /// Disconnect a stream's publisher, and refuse new ones for this long.
    Stop(Stream, Duration),
    /// Close all sessions, and refuse new ones for this long.
    End(Duration),
    /// Close all sessions, unless the class has ended meanwhile.
    EndClass {
        /// Names the class: the one that followed this end of the room.
        after_ms: u64,
    },
}

impl Request {
    /// The identity that it concerns.
    pub fn identity(&self) -> Option<&str> {
        match self {
            Request::Remove(it)
            | Request::Ban(it, _)
            | Request::Unban(it)
            | Request::Permit(it, ..) => Some(it),
            Request::Stop(..) | Request::End(_) | Request::EndClass { .. } => None,
        }
    }
}

/// The `details` of an action that moderates: mainly what its author knew. It lifts nothing else.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// For the audit log.
    pub reason: String,
    /// The revision of the room's state, by which a leader of release 0.9.0 tells what was known.
    revision: u64,
    /// It lifts a ban and a removal.
    pub is_unban: bool,
    /// It resets the permissions that it does not set.
    pub(crate) is_reset: bool,
    /// Names the action's class: the one that followed this end of the room.
    pub(crate) class_after_ms: Option<u64>,
    /// The decisions about its identity or stream. Release 0.9.0 notes only their results, in the next two fields.
    pub(crate) seen: Option<Vec<Decision>>,
    pub(crate) permissions: SeenPermissions,
    pub(crate) stopped_until_ms: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SeenPermissions {
    pub audio: Option<bool>,
    pub video: Option<bool>,
    pub messages: Option<bool>,
}

impl Details {
    /// For an action that is decided at an edge, whose state of the room has this revision.
    pub fn new(reason: &str, revision: u64) -> Details {
        Details {
            reason: reason.to_owned(),
            revision,
            ..Details::default()
        }
    }

    /// An action whose details cannot be read knew nothing.
    pub fn of(action: &RoomAction) -> Details {
        serde_json::from_str(&action.details).unwrap_or_default()
    }
}

/// The action for a request in a room with this state. The caller adds its ID, its room and its author.
///
/// Its time is later than all that it replaces, whatever other clocks say: sessions end only when a time advances.
pub fn decide(
    control: &RoomControl,
    request: Request,
    mut details: Details,
    now_ms: u64,
) -> RoomAction {
    details.class_after_ms = Some(control.ended_ms);
    let mut seen = Vec::new();
    if let Some(known) = request.identity().and_then(|it| find_any(control, it)) {
        let Permissions {
            audio,
            video,
            messages,
        } = known.permissions.unwrap_or_default();
        details.permissions = SeenPermissions {
            audio,
            video,
            messages,
        };
        let mut known = known.clone();
        complete(&mut known, control.ended_ms.saturating_add(1));
        seen = known.decisions;
    } else if let Request::Stop(stream, _) = &request
        && let Some(known) = control.stopped.iter().find(|it| *it.stream == **stream)
    {
        (seen, details.stopped_until_ms) = (of_stop(known), known.until_ms);
    }
    let last_ms = highest(&seen, |it| it.at_ms)
        .max(control.ended_ms)
        .max(control.decided_ms);
    let at_ms = now_ms.max(last_ms.saturating_add(1));
    let after = |time: Duration| at_ms.saturating_add(time.as_millis() as u64);
    let restrict = |identity, removed_ms, banned_until_ms, permissions| {
        Change::Restrict(Restriction {
            identity,
            removed_ms,
            banned_until_ms,
            permissions,
            decisions: Vec::new(),
        })
    };
    details.seen = Some(seen);
    details.is_unban = matches!(request, Request::Unban(_));
    details.is_reset = matches!(request, Request::Permit(.., true));
    let change = match request {
        Request::Remove(identity) => restrict(identity, at_ms, 0, None),
        Request::Ban(identity, time) => restrict(identity, at_ms, after(time), None),
        Request::Unban(identity) => restrict(identity, 0, 0, None),
        Request::Permit(identity, permissions, _) => restrict(identity, 0, 0, Some(permissions)),
        Request::Stop(stream, time) => Change::Stop(StoppedStream {
            stream: stream.to_string(),
            stopped_ms: at_ms,
            until_ms: after(time),
            decisions: Vec::new(),
        }),
        Request::End(time) => Change::End(after(time)),
        Request::EndClass { after_ms } => {
            details.class_after_ms = Some(after_ms);
            Change::End(at_ms)
        }
    };
    RoomAction {
        at_ms,
        change: Some(change),
        details: serde_json::to_string(&details).expect("all keys are text"),
        ..RoomAction::default()
    }
}
