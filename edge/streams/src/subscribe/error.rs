//! Why a viewer is rejected.

use longspan_access::auth::Denied;
use longspan_proto::ids::{RoomName, Stream};
use longspan_rooms::{TooMany, drain::GoingAway};

/// Why a stream cannot be watched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// Nobody publishes it.
    #[error("the stream {stream:?} is not published in the room {room:?}")]
    UnknownStream {
        /// The room.
        room: String,
        /// The stream.
        stream: String,
    },
    /// The stream has no such rendition.
    #[error("the stream {stream:?} has no rendition {track:?}; available: {known}")]
    UnknownTrack {
        /// The stream.
        stream: String,
        /// The name that was asked for.
        track: String,
        /// The names of its renditions.
        known: String,
    },
    /// No controller has sent the room's state yet.
    #[error(
        "the state of the room {room:?} is unknown: no controller is reachable, or a new leader is still taking over"
    )]
    Unavailable {
        /// The room.
        room: String,
    },
    /// It is published, but no media arrives.
    #[error("the stream {stream:?} is published, but no media arrived within {seconds} s")]
    Silent {
        /// The stream.
        stream: String,
        /// How long this edge waited.
        seconds: u64,
    },
    /// The limit on viewers is reached.
    #[error(
        "this edge has reached its limit of {limit} viewers (limits.viewers), or the user or the tenant has its share of it"
    )]
    TooManyViewers {
        /// The limit.
        limit: usize,
    },
    /// The limit on watched streams is reached.
    #[error(
        "this edge has reached its limit of {limit} watched streams (limits.streams), or the user or the tenant has its share of it"
    )]
    TooManyStreams {
        /// The limit.
        limit: usize,
    },
    /// The viewer needs another audio codec, and the publisher's edge transcodes no further stream.
    #[error(
        "this player needs the audio in another codec, but the publisher's edge has reached its limit of {limit} \
         transcoded streams (limits.transcodes); MP4 with ?audio=opus needs no transcoding"
    )]
    TooManyTranscodes {
        /// The limit.
        limit: usize,
    },
    /// The viewer would get noise.
    #[error(
        "the stream is end-to-end encrypted, so only LiveKit's clients with its key can play it"
    )]
    Encrypted,
    /// The viewer is not in the stream's audience.
    #[error("the stream's publisher does not allow this user to watch it")]
    Private,
    /// The limit on rooms is reached.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
    /// The edge is draining.
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    /// The permit is for something else.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The edge is stopping.
    #[error("this edge is stopping; use another one")]
    Stopping,
}

impl WatchError {
    pub(crate) fn unknown_stream(room: &RoomName, stream: &Stream) -> WatchError {
        WatchError::UnknownStream {
            room: room.room.to_string(),
            stream: stream.to_string(),
        }
    }

    /// The error's code in responses and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            WatchError::UnknownStream { .. } => "unknown_stream",
            WatchError::UnknownTrack { .. } => "unknown_track",
            WatchError::Unavailable { .. } => "unavailable",
            WatchError::Silent { .. } => "silent_stream",
            WatchError::TooManyViewers { .. } => "too_many_viewers",
            WatchError::TooManyStreams { .. } => "too_many_streams",
            WatchError::TooManyTranscodes { .. } => "too_many_transcodes",
            WatchError::Encrypted => "encrypted_stream",
            WatchError::Private => "private_stream",
            WatchError::TooManyRooms(_) => "too_many_rooms",
            WatchError::GoingAway(_) => "going_away",
            WatchError::Denied(denied) => denied.slug(),
            WatchError::Stopping => "stopping",
        }
    }
}
