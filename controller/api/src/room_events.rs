//! A room's events, attendance and messages.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use crate::UnreachedEdge;

string_enum! {
    /// What happened in a room.
    RoomEventType {
        /// The first participant joined, or the first stream started.
        RoomStarted = "room.started",
        /// The room was ended, or has been empty for a while.
        RoomEnded = "room.ended",
        /// A stream got a publisher.
        StreamStarted = "stream.started",
        /// A stream lost its last publisher.
        StreamEnded = "stream.ended",
        /// A LiveKit client has published a track of a stream.
        TrackPublished = "track.published",
        /// That track has ended.
        TrackUnpublished = "track.unpublished",
        /// An identity's first session began.
        ParticipantJoined = "participant.joined",
        /// An identity's last session ended.
        ParticipantLeft = "participant.left",
        /// A recording has begun.
        RecordingStarted = "recording.started",
        /// A recording's files are written. `is_complete` says whether it has all that was published.
        RecordingReady = "recording.ready",
        /// The gaps of a recording that was ready have changed: a recorder has returned, or an object is damaged.
        RecordingUpdated = "recording.updated",
        /// A recording has failed. If its store recovers, `recording.ready` follows.
        RecordingFailed = "recording.failed",
        /// A recording's export is ready.
        RecordingExported = "recording.exported",
        /// A recording's export has failed.
        RecordingExportFailed = "recording.export_failed",
        /// A restream destination receives the stream, for the first time or again.
        RestreamStarted = "restream.started",
        /// The push to a destination has failed, and is tried again.
        RestreamFailed = "restream.failed",
        /// The stream has ended, or the destination was removed.
        RestreamEnded = "restream.ended",
        /// It is known how a class went, half a minute after its end; or its figures have changed.
        ClassAssessed = "class.assessed",
        /// Somebody has tested the webhook. Its room is `test`.
        WebhookTest = "webhook.test",
    }
}

/// An event of a room; also the body of a webhook request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomEvent {
    /// Unique, and the same in each attempt to deliver it.
    pub id: String,
    /// Increases by one with each event of the room. It does not start at 1. 0 in the events of recordings and restreams.
    pub seq: u64,
    /// What happened.
    #[serde(rename = "type")]
    pub kind: RoomEventType,
    /// When it happened, in RFC 3339.
    pub timestamp: String,
    /// Where and to whom.
    pub data: RoomEventData,
}

/// The details of an event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomEventData {
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// The ID of the class. Absent in the events of restreams, in a `recording.started` that precedes the class, and
    /// if a relay before 0.3.0 began the class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The title of its booked class. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_title: Option<String>,
    /// The metadata of its booked class. Absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_metadata: Option<String>,
    /// When it happened, Unix ms.
    pub at_ms: u64,
    /// The participant, or the stream's publisher.
    pub identity: Option<String>,
    /// The `name` claim of the participant's token.
    pub name: Option<String>,
    /// The stream.
    pub stream: Option<String>,
    /// The edge of the participant, publisher or restream.
    pub edge: Option<String>,
    /// Why a participant left or a stream ended: `disconnected`, `removed`, `room_ended`, `edge_stopped` or
    /// `edge_lost`; for a stream also `stream_stopped`. Why a room ended: `ended` or `empty`. Why a restream
    /// ended: `stream_ended` or `removed`. Why a recording or restream failed, for people.
    pub reason: Option<String>,
    /// How the class went. Only in `class.assessed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<crate::ClassQuality>,
    /// The same for its participants, the worst first; at most 200.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub participants: Option<Vec<crate::ParticipantQuality>>,
    /// The recording's ID. Only in its events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recording: Option<String>,
    /// Whether the recording has all that was published. Only in `recording.ready` and `recording.updated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_complete: Option<bool>,
    /// The number of its gaps. Only in the same events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gaps: Option<u32>,
    /// The length of these gaps together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_ms: Option<u64>,
    /// The restream's ID. Only in its events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restream: Option<String>,
    /// What only LiveKit's webhooks get of it: a part of their `WebhookEvent`.
    #[serde(skip)]
    pub livekit: Vec<u8>,
}

/// One page of a room's events, the oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomEvents {
    /// The events.
    pub events: Vec<RoomEvent>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<u64>,
}

/// Selects a page of events or messages.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SequenceQuery {
    /// List only those with a higher `seq`.
    pub after: Option<u64>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// Who has been in a room, ordered by identity.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Attendance {
    /// The participants.
    pub participants: Vec<Attendee>,
    /// For a class that has ended: the edges whose part may be missing. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<crate::MissingRecords>,
}

/// One identity's time in a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Attendee {
    /// The subject of its tokens.
    pub identity: String,
    /// The `name` claim of its token. Empty without one.
    pub name: String,
    /// When it first joined, Unix ms.
    pub first_joined_ms: u64,
    /// When it last left, Unix ms. Null while it is in the room.
    pub last_left_ms: Option<u64>,
    /// How often it joined.
    pub joins: u32,
    /// Its total time in the room, in seconds.
    pub duration_s: f64,
}

/// Selects the time zone of a file.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TimeZoneQuery {
    /// Hours ahead of UTC, such as 8 or -3.5. Default: 0.
    pub utc_offset: Option<f64>,
}

/// Sends a message to a room, or to one member.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MessageRequest {
    /// Its topic. At most 64 bytes.
    pub topic: String,
    /// Any JSON value.
    pub body: Value,
    /// Send it only to the connected members with this identity, as an `ephemeral` message. Default: append it to
    /// the room's message log.
    pub to: Option<String>,
}

/// Sets or deletes a key of a room's state.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StateRequest {
    /// Its topic. At most 64 bytes.
    pub topic: String,
    /// The key. At most 128 bytes.
    pub key: String,
    /// Any JSON value. Null deletes the key.
    #[serde(default)]
    pub body: Value,
}

/// The result of sending a message or setting state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MessageSent {
    /// Its sequence number in the room's message log. Null with `to`.
    pub seq: Option<u64>,
    /// With `to`: the number of connections that it was sent to.
    pub connections: Option<u32>,
    /// With `to`: the edges that were not reached.
    pub unreached: Vec<UnreachedEdge>,
}

/// One page of a room's retained messages, the oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomMessages {
    /// The messages, without those of presence.
    pub messages: Vec<RoomMessage>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<u64>,
}

/// One page of a room's state, ordered by key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomState {
    /// The message that set each key, without those of presence. Its `seq` is the key's revision.
    pub state: Vec<RoomMessage>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

/// Selects a page of a room's state.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StateQuery {
    /// List only the keys after this one.
    pub after: Option<String>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// A message in a room's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomMessage {
    /// Its sequence number.
    pub seq: u64,
    /// When it was appended, Unix ms.
    pub at_ms: u64,
    /// The member who sent it. Empty for the application.
    pub from: String,
    /// Its topic.
    pub topic: String,
    /// The key, if it changes the room's state.
    pub key: Option<String>,
    /// Its body. Byte strings are in base64url.
    pub body: Value,
}
