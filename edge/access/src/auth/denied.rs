//! Why a user is refused, or a session ends.

/// Why access is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// There is no token, and the edge requires one.
    #[error("a token is required: send it as Authorization: Bearer, ?token= or ?jwt=")]
    Missing,
    /// The token is not valid.
    #[error("the token is not valid: {0}")]
    Invalid(String),
    /// The token is valid, but does not allow this.
    #[error("the token does not grant access: {0}")]
    Forbidden(String),
    /// The application does not allow it; with its reason.
    #[error("the application denied access: {0}")]
    Refused(String),
    /// The application does not say whether it allows it.
    #[error("the application's authorization webhook does not respond; try again")]
    Unanswered,
    /// The stream key is malformed, unknown, expired or revoked.
    #[error("{0}")]
    KeyInvalid(String),
    /// The stream key is for another stream.
    #[error("the stream key is for {own}, not for {requested}")]
    KeyMismatch {
        /// The key's `ROOM/STREAM`.
        own: String,
        /// The one that the client named.
        requested: String,
    },
    /// No controller can check the stream key.
    #[error("cannot check the stream key because no controller responds: {0}")]
    KeyUnchecked(String),
    /// No key has the token's key ID.
    #[error("the token is not valid: its key ID (kid or iss) is unknown or revoked")]
    UnknownKey,
    /// The edge has not got the keys in the store since it started.
    #[error("cannot check the token because no controller responds; try again")]
    KeysUnavailable,
    /// The room's settings are out of reach, or too old.
    #[error("no controller responds, and {0}")]
    SettingsUnavailable(String),
    /// The token has expired during the session.
    #[error("the token has expired; reconnect with a new one")]
    Expired,
    /// The room was ended.
    #[error("the room has ended")]
    RoomEnded,
    /// The room's start time is still to come. `longspan-client` reads both values from the message.
    #[error("the room starts at {}, in {seconds} s", longspan_proto::time::Utc(*starts_ms))]
    NotStarted {
        /// The start time, Unix ms.
        starts_ms: u64,
        /// The time until then.
        seconds: u64,
    },
    /// The user's class is due, but the one before it continues.
    #[error("the previous class is still running; this one starts when that has ended")]
    PreviousClassRunning,
    /// The token names a class that is not in the room's schedule.
    #[error("the token's class has ended, or is not among the room's next bookings")]
    UnscheduledClass,
    /// The identity was removed after its token was issued.
    #[error("this user was removed from the room, and needs a token that was issued later (iat)")]
    Removed,
    /// The identity is banned.
    #[error("this user is banned from the room for another {seconds} s")]
    Banned {
        /// How long.
        seconds: u64,
    },
    /// The identity may publish neither audio nor video.
    #[error("a moderator has forbidden this user to publish audio and video")]
    Muted,
    /// The stream was stopped.
    #[error("a moderator has stopped this stream")]
    StreamStopped,
    /// The room's residency excludes this edge.
    #[error("only edges in {countries} may serve this room (residency); connect to one of them")]
    Residency {
        /// The allowed countries.
        countries: String,
    },
    /// The room has as many participants as it may.
    #[error("the room has reached its limit of {limit} participants (max_participants)")]
    RoomFull {
        /// The limit.
        limit: u32,
    },
    /// The tenant has reached a quota.
    #[error("the tenant has reached its quota {name} of {limit}")]
    Quota {
        /// The quota's name.
        name: &'static str,
        /// Its value.
        limit: String,
    },
    /// The edge is short of CPU.
    #[error("this edge is overloaded (overload.cpu_percent); try another one, or again later")]
    Overloaded,
    /// The tenant or the user has its share of the edge's connections.
    #[error(
        "the tenant or the user has its share of this edge's {limit} connections; try another edge"
    )]
    TooManyConnections {
        /// The limit of the edge.
        limit: usize,
    },
    /// The edge cannot follow a further room, so it does not know who is banned there.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
}

/// The edge serves as many rooms as it may.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this edge has reached its limit of {limit} rooms (limits.rooms)")]
pub struct TooMany {
    /// The limit.
    pub limit: usize,
}

impl Denied {
    /// The error's slug, also for metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            Denied::Missing => "token_missing",
            Denied::Invalid(_) | Denied::UnknownKey => "token_invalid",
            Denied::Expired => "token_expired",
            Denied::RoomEnded | Denied::UnscheduledClass => "room_ended",
            Denied::NotStarted { .. } | Denied::PreviousClassRunning => "not_started",
            Denied::Removed => "removed",
            Denied::Banned { .. } => "banned",
            Denied::Muted => "muted",
            Denied::StreamStopped => "stream_stopped",
            Denied::Residency { .. } => "outside_residency",
            Denied::RoomFull { .. } => "room_full",
            Denied::Quota { .. } => "quota_exceeded",
            Denied::Forbidden(_) | Denied::KeyMismatch { .. } => "forbidden",
            Denied::KeyInvalid(_) => "stream_key_invalid",
            Denied::KeyUnchecked(_) | Denied::KeysUnavailable | Denied::SettingsUnavailable(_) => {
                "unavailable"
            }
            Denied::Overloaded => "overloaded",
            Denied::TooManyConnections { .. } => "too_many_connections",
            Denied::TooManyRooms(_) => "too_many_rooms",
            Denied::Refused(_) => "webhook_denied",
            Denied::Unanswered => "webhook_unanswered",
        }
    }
}
