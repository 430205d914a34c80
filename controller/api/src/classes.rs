//! Classes: the uses of rooms.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::{Cause, MissingRecords, Recording};

/// One use of a room, from its `room.started` to its `room.ended`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Class {
    /// Its ID, as in `data.class` of its events.
    pub id: String,
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// The title of its booking. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The metadata of its booking. Absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<String>,
    /// When it started, Unix ms.
    pub started_ms: u64,
    /// When it ended, Unix ms. Null while it is running.
    pub ended_ms: Option<u64>,
    /// `ended`, `empty`, or `lost` if its events were lost with their relays.
    pub end_reason: Option<String>,
    /// When it is deleted, Unix ms. Null while it is running, and if it is kept for ever.
    pub expires_ms: Option<u64>,
    /// The number of identities that took part. Null while it is running.
    pub participants: Option<u32>,
    /// The sum of their times. Null while it is running.
    pub participant_minutes: Option<f64>,
    /// What is known of its attendance.
    pub attendance: AttendanceState,
    /// How it went. Absent until half a minute after its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<ClassQuality>,
}

/// How a class went.
// Also part of a stored class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClassQuality {
    /// The participants who lacked audio or video for at least 2 s in all. With any, the class is impaired.
    pub impaired_participants: u32,
    /// The longest time for which one participant lacked audio, in all.
    pub without_audio_s: f64,
    /// The same for video.
    pub without_video_s: f64,
    /// The mean of its viewers' interruptions. Impaired classes are listed by this.
    pub mean_interrupted_s: f64,
    /// The median of its participants' delays. Null if nobody has watched.
    pub delay_ms: Option<u32>,
    /// What interrupted its impaired participants most.
    pub cause: Cause,
    /// The link (`FROM → TO`) or node at fault. Null if it was a user's connection.
    pub culprit: Option<String>,
    /// False if records of a node that has served the class are missing, so that it may have been worse.
    pub is_complete: bool,
}

/// How a class went for one participant.
// Also part of a stored class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ParticipantQuality {
    /// The identity; empty for all anonymous users.
    pub identity: String,
    /// The role of her token. Null for a stream key.
    pub role: Option<String>,
    /// How long she lacked audio, of the stream that lacked most.
    pub without_audio_s: f64,
    /// The same for video.
    pub without_video_s: f64,
    /// The median time from the publisher's edge to her device, without her player's buffer. Null if she has watched nothing.
    pub delay_ms: Option<u32>,
    /// What interrupted her most.
    pub cause: Cause,
    /// The publisher, link (`FROM → TO`), node or viewer at fault.
    pub culprit: Option<String>,
    /// The same for people.
    pub explanation: Option<String>,
}

/// How a class went, and why.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClassReport {
    /// The class, with its `quality`.
    pub class: Class,
    /// Its participants, the worst first; at most 200. Empty if the room's residency keeps them out of history.
    pub participants: Vec<ParticipantQuality>,
    /// The nodes whose records are missing.
    pub missing: Vec<MissingRecords>,
}

string_enum! {
    /// What is known of a class's attendance.
    AttendanceState {
        /// The class is running.
        Live = "live",
        /// It is stored with the class.
        Complete = "complete",
        /// It is stored, but events were lost or an edge has not confirmed its part, so participants or time may be missing.
        Incomplete = "incomplete",
        /// The room's residency does not allow storing it. It can be read for as long as the room's events.
        Confined = "confined",
    }
}

/// One page of classes, the newest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Classes {
    /// The classes.
    pub classes: Vec<Class>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
    /// The controllers whose files may have classes that are missing here, until they have handed those over to the leader.
    /// Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingRecords>,
}

/// A class with what belongs to it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClassDetails {
    /// The class.
    pub class: Class,
    /// The room's recordings of that time, the newest first; at most 100.
    pub recordings: Vec<Recording>,
    /// Null until half a minute after its end.
    pub usage: Option<ClassUsage>,
    /// The edges and relays that have served it: the edges from its end on, and all once it has its usage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The edges whose part of the attendance may be missing. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_attendance: Vec<MissingRecords>,
    /// The nodes whose part of the usage is missing. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_usage: Vec<MissingRecords>,
}

/// The traffic of a class.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClassUsage {
    /// Bytes that edges sent to users.
    pub user_bytes: u64,
    /// Bytes between nodes, counted on each link that they crossed, without FEC.
    pub backbone_bytes: u64,
    /// Bytes of forward error correction between nodes.
    pub fec_bytes: u64,
    /// Those two at the links' prices when it ended, without committed rates.
    pub cost: f64,
    /// False if the part of a node that has served the class is missing.
    pub is_complete: bool,
}

/// Selects classes.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ClassesQuery {
    /// List only this tenant's; with a room, its tenant.
    pub tenant: Option<String>,
    /// List only this room's.
    pub room: Option<String>,
    /// List only those that started at or after this time, Unix ms.
    pub from_ms: Option<u64>,
    /// List only those that started before this time, Unix ms.
    pub to_ms: Option<u64>,
    /// List only those that are impaired or whose `quality` is incomplete, the worst first.
    pub impaired: Option<bool>,
    /// List only those whose room, title or tenant, or a participant's name or identity, contains this text, in any case. A
    /// request searches for about 3 s, so a short or empty page may have a `next`.
    pub search: Option<String>,
    /// List only those that come after the class with this ID.
    pub after: Option<String>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// The path of a class.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ClassPath {
    /// The class's ID.
    pub id: String,
}

/// How long a tenant's classes are kept, with their attendance and usage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClassRetention {
    /// The tenant.
    pub tenant: String,
    /// Seconds after a class's end; 0: for ever.
    pub keep_s: f64,
}

/// Sets how long a tenant's classes are kept.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClassRetentionRequest {
    /// The tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Delete classes this many seconds after their end, also existing ones; 0: never.
    pub keep_s: f64,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}
