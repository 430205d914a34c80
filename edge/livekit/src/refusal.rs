//! Why a client cannot connect.

use longspan_access::auth::Denied;
use longspan_rooms::{TooMany, drain::GoingAway};
use longspan_webrtc::OpenError;

/// Why a client cannot connect.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// It may not.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Its request is malformed, or asks for what is not supported.
    #[error("{0}")]
    Invalid(String),
    /// The edge is draining or stopping, and no other takes the client.
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    /// The limit on rooms is reached.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
    /// The limit on participants is reached.
    #[error("the room has reached its limit of {0} LiveKit participants at this edge; try another")]
    Full(usize),
    /// No WebRTC session can be opened.
    #[error(transparent)]
    WebRtc(#[from] OpenError),
    /// It may succeed later, or at another edge.
    #[error("{0}")]
    Unavailable(String),
}
