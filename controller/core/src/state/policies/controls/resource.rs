//! The resources below `platform/` that the state mirrors. Times are Unix ms; 0: never.

use std::collections::BTreeMap;

use longspan_api::{Permissions, Quotas};
use longspan_proto::{
    control::{self, Decision, RoomControl, ScheduledClass, StoppedStream},
    ids::{self, Region, RoomName, Stream},
};
use longspan_room::restriction::{self, LASTS_MS};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use crate::state::{key, resource::Policy};

pub(in crate::state) const DAY_MS: u64 = 24 * 3_600_000;

/// How long a created room lasts without use: longer than a summer holiday.
pub(in crate::state) const UNUSED_MS: u64 = 180 * DAY_MS;

/// A tenant. The tenant `default` exists without one of these.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Tenant {
    /// When it was created.
    pub created_ms: u64,
    /// Its quotas.
    pub quotas: Quotas,
    /// What applies where a room's own policy has no value.
    pub policy: Option<Policy>,
    /// Its rooms are created without earlier messages and state, also if no class has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start_empty: bool,
    /// The next class in its rooms begins with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_state: bool,
    /// Whether LiveKit's sessions continue after their tokens have expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub livekit_refresh: bool,
    /// Whether LiveKit's clients share public chat and captions with their rooms' messages, which are stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub livekit_chat: bool,
    /// The home region of its rooms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<Region>,
}

impl Tenant {
    /// A new one. With the time 0 it is the `default` of a new backbone.
    pub fn new(created_ms: u64) -> Tenant {
        Tenant {
            created_ms,
            livekit_refresh: true,
            livekit_chat: true,
            ..Tenant::default()
        }
    }

    /// Whether others leave it a share of each limit. An unused `default` needs none.
    pub fn has_share(&self) -> bool {
        // An unused tenant `default` of an upgraded backbone differs from a new one only in this setting.
        let livekit_chat = true;
        Tenant {
            livekit_chat,
            ..self.clone()
        } != Tenant::new(0)
    }
}

impl Resource for Tenant {
    const KIND: &str = "tenant";
    const KEYS: &[&str] = key::TENANT;
    const LIMIT: Limit = Limit::total(10_000, "tenants", "remove unused ones");
    type Id = ids::Tenant;
}

/// A room that was created or ended, or has stopped streams.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Control {
    /// When it was created last.
    pub created_ms: u64,
    /// A start time that was set before the backbone had bookings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_ms: Option<u64>,
    /// What edges know of its bookings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub schedule: Vec<ScheduledClass>,
    /// Its expected size.
    #[serde(flatten)]
    pub expected: longspan_api::Expected,
    /// When somebody first joined after that. Only recorded with `end_when_empty_ms`.
    pub started_ms: u64,
    /// When it was last created or used, to within a day. None: not recorded yet, and it does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_ms: Option<u64>,
    /// When it was ended last.
    pub ended_ms: u64,
    /// When it was last created or ended, also if it was so already.
    pub decided_ms: u64,
    /// The time of the last end that was recorded only when the next class had streams. It has changed nothing, but its class is over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overtaken_ms: Option<u64>,
    /// It refuses participants until then.
    pub closed_until_ms: u64,
    /// The application's text.
    pub metadata: Option<String>,
    /// The participant limit.
    pub max_participants: Option<u32>,
    /// It ends when it has been empty for this long.
    pub end_when_empty_ms: Option<u64>,
    /// LiveKit's `empty_timeout`: it ends if nobody joins within this time. Such a room is not closed after it was empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_unjoined_ms: Option<u64>,
    /// The agents that were requested for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dispatches: Vec<Dispatch>,
    /// The class after the end at this time inherits the messages and state of the earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherits_ms: Option<u64>,
    /// It has opted in to P2P delivery.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub p2p: bool,
    /// When its video is transcoded; none: on demand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transcoding: Option<longspan_api::Transcoding>,
    /// Its home region; none: its tenant's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<Region>,
    /// Streams that were stopped.
    pub stopped: BTreeMap<Stream, Stop>,
    /// The ID of the recording in progress, which users are told of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recording: Option<String>,
    /// No edge is known to record it now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_recording_interrupted: bool,
}

/// A request for one of LiveKit's agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dispatch {
    /// Random.
    pub id: String,
    /// The name under which its workers register.
    pub agent_name: String,
    /// The deployment of those workers. Empty: production.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub deployment: String,
    /// The application's text for the agent.
    pub metadata: String,
    /// See `metadata`.
    pub attributes: BTreeMap<String, String>,
    /// When it was requested.
    pub created_ms: u64,
}

/// A stopped stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// When it was stopped.
    pub at_ms: u64,
    /// It cannot be published before then.
    pub until_ms: u64,
    /// What those follow from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<Decision>,
}

impl Control {
    /// The part to which [room actions](longspan_room::apply) apply.
    pub fn state(&self) -> RoomControl {
        let stopped = self.stopped.iter().map(|(stream, stop)| StoppedStream {
            stream: stream.to_string(),
            stopped_ms: stop.at_ms,
            until_ms: stop.until_ms,
            decisions: stop.decisions.clone(),
        });
        RoomControl {
            ended_ms: self.ended_ms,
            decided_ms: self.decided_ms.max(self.created_ms),
            closed_until_ms: self.closed_until_ms,
            stopped: stopped.collect(),
            starts_ms: self.start_ms(),
            schedule: self.schedule.clone(),
            ..RoomControl::default()
        }
    }

    /// Takes what an action has made of that part.
    pub fn set_state(&mut self, state: RoomControl) {
        if state.decided_ms > self.decided_ms.max(self.created_ms) {
            self.decided_ms = state.decided_ms;
            self.dispatches.clear();
        } else if state.ended_ms > self.ended_ms && self.is_created() {
            // An end that is recorded after the next creation does not undo that.
            self.created_ms = state.decided_ms.max(state.ended_ms + 1);
        }
        // A room with bookings keeps its settings from class to class.
        if !self.schedule.is_empty()
            && state.ended_ms > self.ended_ms
            && state.closed_until_ms <= state.ended_ms
        {
            (self.created_ms, self.started_ms) = (self.created_ms.max(state.ended_ms + 1), 0);
        }
        self.schedule = state.schedule;
        (self.ended_ms, self.closed_until_ms) = (state.ended_ms, state.closed_until_ms);
        let stopped = state.stopped.into_iter().filter_map(|it| {
            let stop = Stop {
                at_ms: it.stopped_ms,
                until_ms: it.until_ms,
                decisions: it.decisions,
            };
            Some((it.stream.parse().ok()?, stop))
        });
        self.stopped = stopped.collect();
    }

    /// The index of those with an [`unjoined_deadline`](Control::unjoined_deadline).
    pub const UNJOINED: &str = "unjoined";

    /// The index of those with a schedule.
    pub const SCHEDULED: &str = "scheduled";

    /// When it ends unless somebody joins.
    pub fn unjoined_deadline(&self) -> Option<u64> {
        let limit_ms = self
            .end_unjoined_ms
            .filter(|_| self.is_created() && self.started_ms == 0)?;
        Some(
            self.created_ms
                .max(self.start_ms())
                .max(self.booked_until_ms())
                + limit_ms,
        )
    }

    /// LiveKit's `empty_timeout` and `departure_timeout` in seconds; 0 without them.
    pub fn livekit_timeouts(&self) -> (u32, u32) {
        let both = self
            .end_unjoined_ms
            .zip(self.end_when_empty_ms)
            .filter(|_| self.is_created());
        both.map_or((0, 0), |(empty, departure)| {
            ((empty / 1_000) as u32, (departure / 1_000) as u32)
        })
    }

    /// Whether it was created and has not ended since. Only then do its settings apply.
    pub fn is_created(&self) -> bool {
        self.created_ms > self.ended_ms
    }

    /// Whether `used_ms` has to be set now. `is_open`: the room has been in use within the last hour.
    pub fn is_use_due(&self, is_open: bool, now_ms: u64) -> bool {
        self.is_created()
            && self
                .used_ms
                .is_none_or(|used_ms| is_open && used_ms + DAY_MS < now_ms)
    }

    /// Before this time it admits only room administrators.
    pub fn start_ms(&self) -> u64 {
        let first = self.schedule.first().map(|it| it.starts_ms);
        (first.or(self.starts_ms.filter(|_| self.is_created()))).unwrap_or(0)
    }

    /// Whether that time is still to come.
    pub fn is_before_start(&self, now_ms: u64) -> bool {
        now_ms < self.start_ms()
    }

    /// The booked end of its present or next class, before which no break ends that; 0: it has none.
    pub fn booked_until_ms(&self) -> u64 {
        self.schedule.first().map_or(0, |it| it.ends_ms)
    }

    /// Whether it refuses participants.
    pub fn is_closed(&self, now_ms: u64) -> bool {
        now_ms < self.closed_until_ms
    }
}

impl Resource for Control {
    const KIND: &str = "room";
    const KEYS: &[&str] = key::CONTROL;
    const LIMIT: Limit = Limit::per_tenant(50_000, "created rooms", "end those that are over");
    /// A running recording would restore its indicator.
    const IS_REMOVED_LAST: bool = true;
    type Id = RoomName;

    fn tenant(&self, room: &RoomName) -> Option<ids::Tenant> {
        Some(room.tenant.clone())
    }

    fn indexes(&self, _: &RoomName) -> Vec<String> {
        let unjoined = self.unjoined_deadline().map(|_| Control::UNJOINED);
        let scheduled = self.schedule.first().map(|_| Control::SCHEDULED);
        (unjoined.into_iter().chain(scheduled).map(str::to_owned)).collect()
    }

    fn is_over(&self) -> bool {
        !self.is_created()
    }

    /// It outlasts the permissions that its end has cancelled.
    fn has_expired(&self, now_ms: u64) -> bool {
        let stops = self.stopped.values().map(|stop| stop.until_ms);
        let last = stops.fold(self.ended_ms.max(self.closed_until_ms), u64::max);
        let starts_ms = (self.schedule.last()).map_or(self.start_ms(), |it| it.starts_ms);
        let is_abandoned = self
            .used_ms
            .is_some_and(|used_ms| used_ms.max(starts_ms) + UNUSED_MS < now_ms);
        (!self.is_created() || is_abandoned) && self.recording.is_none() && last + LASTS_MS < now_ms
    }
}

/// What one identity may not do in a room.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restriction {
    /// The subject of its tokens.
    pub identity: String,
    /// Tokens that were issued before are refused. It never expires, because tokens and stream keys may have any lifetime.
    pub removed_ms: u64,
    /// All tokens are refused until then.
    pub banned_until_ms: u64,
    /// What it may publish.
    pub permissions: Permissions,
    /// When the permissions were changed.
    pub permissions_ms: u64,
    /// What the other fields follow from. They are kept for a day after all is lifted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<Decision>,
}

impl Restriction {
    /// The parts that have not expired, in a room that was last ended at `ended_ms`.
    pub fn current(&self, now_ms: u64, ended_ms: u64) -> control::Restriction {
        let Permissions {
            audio,
            video,
            messages,
        } = self.permissions;
        let mut current = control::Restriction {
            identity: self.identity.clone(),
            removed_ms: self.removed_ms,
            banned_until_ms: self.banned_until_ms,
            permissions: Some(control::Permissions {
                audio,
                video,
                messages,
            }),
            decisions: self.decisions.clone(),
        };
        restriction::complete(&mut current, self.permissions_ms);
        restriction::expire(&mut current, now_ms, ended_ms);
        current
    }
}

impl From<control::Restriction> for Restriction {
    fn from(it: control::Restriction) -> Restriction {
        Restriction {
            permissions_ms: restriction::permissions_ms(&it),
            identity: it.identity,
            removed_ms: it.removed_ms,
            banned_until_ms: it.banned_until_ms,
            permissions: it.permissions.unwrap_or_default().into(),
            decisions: it.decisions,
        }
    }
}

impl Resource for Restriction {
    const KIND: &str = "restriction";
    const KEYS: &[&str] = key::RESTRICTION;
    const LIMIT: Limit = Limit::per_tenant(100_000, "restricted identities", "unban some");
    /// The room, and the hash of the identity.
    type Id = (RoomName, String);

    fn tenant(&self, (room, _): &Self::Id) -> Option<ids::Tenant> {
        Some(room.tenant.clone())
    }

    fn room(&self, (room, _): &Self::Id) -> Option<ids::Room> {
        Some(room.room.clone())
    }

    fn indexes(&self, (room, _): &Self::Id) -> Vec<String> {
        vec![room.to_string()]
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.current(now_ms, 0).decisions.is_empty()
    }

    fn is_over(&self) -> bool {
        (self.removed_ms, self.banned_until_ms, self.permissions) == Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_end_with_the_room_or_after_a_day_and_a_removal_never() {
        let at = 100 * DAY_MS;
        let muted = Restriction {
            permissions: Permissions {
                audio: Some(false),
                ..Permissions::default()
            },
            permissions_ms: at,
            ..Restriction::default()
        };
        let audio = |now_ms, ended_ms| muted.current(now_ms, ended_ms).permissions?.audio;
        assert_eq!(audio(at + DAY_MS, at - 1), Some(false));
        assert_eq!(audio(at + DAY_MS + 1, 0), None);
        assert_eq!(audio(at + 2, at + 1), None);
        assert!(muted.has_expired(at + DAY_MS + 1));
        let banned = Restriction {
            removed_ms: at,
            banned_until_ms: at + 40 * DAY_MS,
            ..Restriction::default()
        };
        let after = |days| {
            let current = banned.current(at + days * DAY_MS, at + 1);
            (current.removed_ms, current.banned_until_ms)
        };
        assert_eq!(
            [after(39), after(40)],
            [(at, banned.banned_until_ms), (at, 0)]
        );
        assert!(!banned.has_expired(at + 36_500 * DAY_MS));
    }

    #[test]
    fn stored_decisions_stay_readable() {
        let stored = r#"{"identity":"ann","removed_ms":5,"banned_until_ms":900,"permissions":{},"permissions_ms":0,"decisions":[{"matter":1,"author":7,"at_ms":5,"value":900}]}"#;
        let current = serde_json::from_str::<Restriction>(stored)
            .unwrap()
            .current(6, 0);
        let ban = Decision {
            matter: 1,
            author: 7,
            at_ms: 5,
            value: 900,
        };
        assert_eq!(
            (current.banned_until_ms, current.decisions),
            (900, vec![ban])
        );
        let stored = r#"{"created_ms":9,"ended_ms":2,"decided_ms":9,"overtaken_ms":8,"stopped":{"cam":{"at_ms":5,"until_ms":900,"decisions":[{"matter":5,"author":7,"at_ms":5,"value":900}]}}}"#;
        let room: Control = serde_json::from_str(stored).unwrap();
        assert_eq!(room.overtaken_ms, Some(8));
        assert_eq!(
            room.state().stopped[0].decisions,
            [Decision { matter: 5, ..ban }]
        );
    }

    #[test]
    fn a_stored_schedule_stays_readable_and_its_end_leaves_the_room_created() {
        let stored = r#"{"created_ms":1,"schedule":[{"id":"cls-1","starts_ms":5,"ends_ms":9,"title":"Fractions"}]}"#;
        let mut room: Control = serde_json::from_str(stored).unwrap();
        assert_eq!((room.start_ms(), room.booked_until_ms()), (5, 9));
        let (mut state, request) = (
            room.state(),
            longspan_room::Request::EndClass { after_ms: 0 },
        );
        let end = longspan_room::decide(&state, request, Default::default(), 10);
        longspan_room::apply(&mut state, &end);
        room.set_state(state);
        assert!(room.is_created() && room.schedule.is_empty() && room.ended_ms == 10);
    }

    #[test]
    fn an_end_from_before_the_last_creation_leaves_the_room_created() {
        let mut room = Control {
            created_ms: 1,
            decided_ms: 9,
            ..Control::default()
        };
        room.set_state(RoomControl {
            ended_ms: 5,
            ..room.state()
        });
        assert_eq!((room.ended_ms, room.created_ms), (5, 9));
    }

    #[test]
    fn a_created_room_expires_180_days_after_its_last_use() {
        let mut room = Control {
            created_ms: 1,
            ..Control::default()
        };
        assert!(
            room.is_use_due(false, DAY_MS),
            "a room of an earlier release"
        );
        room.used_ms = Some(10 * DAY_MS);
        assert!(!room.is_use_due(true, 11 * DAY_MS) && !room.is_use_due(false, 12 * DAY_MS));
        assert!(room.is_use_due(true, 12 * DAY_MS));
        assert!(!room.has_expired(190 * DAY_MS) && room.has_expired(191 * DAY_MS));
        room.starts_ms = Some(300 * DAY_MS);
        assert!(!room.has_expired(480 * DAY_MS) && room.has_expired(481 * DAY_MS));
    }

    #[test]
    fn a_created_room_is_kept_and_an_ended_one_outlasts_its_permissions() {
        let mut room = Control {
            created_ms: 1,
            ..Control::default()
        };
        assert!(!room.has_expired(1_000 * DAY_MS));
        (room.ended_ms, room.closed_until_ms) = (10, 20);
        assert!(room.is_closed(19) && !room.is_closed(20));
        assert!(!room.has_expired(20 + DAY_MS) && room.has_expired(21 + DAY_MS));
    }
}
